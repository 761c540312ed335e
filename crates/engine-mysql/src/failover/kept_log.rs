//! Before a rebuild: saves the part of the copy's log that the primary does not have.
//!
//! The comparison of the two logs (`follow.rs`) finds this part. The whole files of the binary log are saved,
//! from the file in which the part begins. They get a second name in `kept/`, and need no more space. Files
//! on another file system are copied, if there is enough space.

use std::path::{Path, PathBuf};

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_tree, sync_dir};
use trine_engine_core::common::kept_log::{self, KeptLogNote};
use trine_engine_core::common::safe_fs;
use trine_engine_core::history::DivergedLog;

use crate::backup::end_before;
use crate::dialect::Dialect;
use crate::log_end;
use crate::paths::own;
use crate::replication::binlogs_in;
use crate::state::Mysql;

impl Mysql {
    /// Remembers which part of the copy's log the primary does not have.
    pub(crate) fn set_diverged_log(&self, found: Option<DivergedLog>) {
        *self.diverged_log.lock() = found;
    }

    /// Before a rebuild: saves the part of the log that the primary does not have. The copy receives no log
    /// any more.
    ///
    /// # Errors
    /// There is no space. Other errors do not stop a rebuild, because the old copy may be damaged.
    pub(crate) async fn save_diverged_log(&self) -> Result<(), EngineError> {
        let found = self.diverged_log.lock().clone();
        let Some(found) = found else { return Ok(()) };
        let _lock = self.operation_lock.lock().await;
        kept_log::check_before_rebuild(self.save_log_after(&found))
    }

    /// Saves the log after the fork in `kept/`. Does nothing if this was done before.
    fn save_log_after(&self, found: &DivergedLog) -> Result<(), EngineError> {
        let (from, to) = (found.fork.end, found.own.end);
        let kept = self.paths.home.join("kept");
        let (last_epoch, count) = (log_end::epoch_of(to), log_end::count_of(to));
        let folder = kept.join(format!("{}-{last_epoch}-{count}", found.epoch));
        if kept_log::is_complete(&folder) {
            return Ok(());
        }
        remove_tree(&folder)?;
        save_files(&self.paths.logs(), self.config.dialect, from, &folder)?;
        // The end of a lost primary's log, if the database could not apply it.
        let tail = self.own_file(own::SAVED_LOG_TAIL);
        if tail.exists() {
            save_files(&tail, self.config.dialect, from, &folder.join("not-applied"))?;
        }
        let show = |number| format!("{}:{}", log_end::epoch_of(number), log_end::count_of(number));
        let note = KeptLogNote {
            node: self.config.me.as_str(),
            rewound_to_epoch: found.epoch.0,
            cut_off_epoch: last_epoch.0,
            from: show(from),
            to: show(to),
            unix_seconds: self.clock.wall().as_secs(),
            how_to_read: "mysqlbinlog --verbose FILES, or mariadb-binlog --verbose FILES",
        };
        note.write(&kept, &folder)
    }
}

/// Saves the binary log's files in `data` that may have transactions after `from`.
fn save_files(data: &Path, dialect: Dialect, from: u64, folder: &Path) -> Result<(), EngineError> {
    let files = binlogs_in(data).map_err(EngineError::io("read", data))?;
    safe_fs::make_folder(folder, 0o700, None).map_err(EngineError::io("create the directory", folder))?;
    let mut elsewhere = Vec::new();
    for file in files_after(&files, dialect, from) {
        let to = folder.join(file.file_name().unwrap_or_default());
        if !safe_fs::link(file, &to).map_err(EngineError::io("save the end of the binlog in", &to))? {
            elsewhere.push((file.as_path(), to));
        }
    }
    if !elsewhere.is_empty() {
        copy_files(&elsewhere, folder, kept_log::free_space(folder)?)?;
    }
    sync_dir(folder)
}

/// Copies files to new paths in `folder`. `free` is the free space there, in bytes.
///
/// # Errors
/// There is no space for all of the files, or a file can't be copied.
fn copy_files(files: &[(&Path, PathBuf)], folder: &Path, free: u64) -> Result<(), EngineError> {
    let mut needed = 0_u64;
    for (file, _) in files {
        let found = safe_fs::open(file).and_then(|file| file.metadata());
        needed = needed.saturating_add(found.map_err(EngineError::io("read", *file))?.len());
    }
    kept_log::check_space(folder, needed, free)?;
    for (file, to) in files {
        safe_fs::copy(file, to, 0o600, None).map_err(EngineError::io("save the end of the binlog in", to))?;
    }
    Ok(())
}

/// Returns the files from the one in which the transactions after `from` begin. If no file says what is
/// before it, all files are returned.
fn files_after(files: &[PathBuf], dialect: Dialect, from: u64) -> &[PathBuf] {
    let first = files.iter().rposition(|file| end_before(file, dialect).is_some_and(|end| end <= from));
    files.get(first.unwrap_or(0)..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::backup::testing::{event, mariadb_start};
    use crate::binlog_format::{MAGIC, kind};
    use crate::dialect::GtidSet;

    #[test]
    fn the_files_from_the_fork_on() {
        let folder = tempfile::tempdir().unwrap();
        for (name, last) in [("binlog.000001", 0), ("binlog.000002", 50), ("binlog.000003", 90)] {
            fs::write(folder.path().join(name), mariadb_start(last)).unwrap();
        }
        fs::write(folder.path().join("binlog.000004"), "").unwrap();
        let files = binlogs_in(folder.path()).unwrap();
        for (from, first) in [(0, 0), (49, 0), (50, 1), (89, 1), (90, 2), (1000, 2)] {
            assert_eq!(files_after(&files, Dialect::MariaDb, from), &files[first..], "{from}");
        }
        assert_eq!(files_after(&files[3..], Dialect::MariaDb, 5), &files[3..]);
        let to = folder.path().join("kept/part");
        save_files(folder.path(), Dialect::MariaDb, 60, &to).unwrap();
        assert_eq!(binlogs_in(&to).unwrap().len(), 3);
        assert_eq!(fs::read(to.join("binlog.000002")).unwrap(), mariadb_start(50));
    }

    #[test]
    fn the_transactions_before_a_file_of_mysql() {
        let set = GtidSet::parse("aaaaaaaa-0000-0000-0000-000000000001:1-5").unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let begun = [&MAGIC[..], &event(kind::FORMAT, &[1; 80])].concat();
        for (list, end) in
            [(event(kind::MYSQL_PREVIOUS_GTIDS, &set.encode().unwrap()), Some(5)), (vec![], None)]
        {
            fs::write(file.path(), [&begun[..], &list].concat()).unwrap();
            assert_eq!(end_before(file.path(), Dialect::MySql), end);
        }
    }

    #[test]
    fn files_that_are_copied_never_fill_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let (file, copy) = (dir.path().join("binlog.000001"), dir.path().join("copy"));
        fs::write(&file, [7_u8; 100]).unwrap();
        let files = [(file.as_path(), copy.clone())];
        assert!(copy_files(&files, dir.path(), 199).unwrap_err().is_no_space());
        assert!(!copy.exists());
        copy_files(&files, dir.path(), 200).unwrap();
        assert_eq!(fs::read(&copy).unwrap(), [7_u8; 100]);
    }
}

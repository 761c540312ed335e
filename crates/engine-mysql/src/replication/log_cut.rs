//! Cuts the unfinished end off the last file of a log, and keeps it.
//!
//! What a crash leaves is told from damage only by its appearance: a sector that a disk has lost looks like
//! one that was never written. So the bytes behind the cut may have acknowledged commits.

use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::sync_dir;
use trine_engine_core::common::kept_log::{self, KeptLogNote};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;

use super::binlogs_in;
use super::relay_log::unreadable;
use crate::binlog_format::FLAGS;
use crate::binlog_reader::{Checked, EventFile, end_of_events};
use crate::state::Mysql;

impl Mysql {
    /// Before a start: cuts the binary log. MySQL would do so itself, at any damage, and keep nothing.
    pub(crate) async fn cut_binlog(&self) -> Result<u64, EngineError> {
        let logs = self.paths.logs();
        let files = binlogs_in(&logs).map_err(EngineError::io("read", logs))?;
        match files.last().filter(|last| !is_closed(last)) {
            Some(last) => self.cut_log(last, "the end of its binlog").await,
            None => Ok(0),
        }
    }

    /// Cuts a file off where its events end, durably. Returns how many bytes it has lost.
    ///
    /// # Errors
    /// [`EngineError::StartFailed`]: the file is damaged. Or the rest can't be kept, and so is not cut off.
    pub(super) async fn cut_log(&self, file: &Path, what: &str) -> Result<u64, EngineError> {
        let path = file.to_owned();
        let found = blocking(move || end_of_events(&path).and_then(|end| Ok((end, has_data(&path, end)?))));
        let (end, has_rest) = found.await.map_err(unreadable(what))?;
        let failed = || EngineError::io("cut off the end of", file);
        let output = safe_fs::open_for_update(file).map_err(failed())?;
        let length = output.metadata().map_err(failed())?.len();
        if has_rest {
            self.keep_rest(file, end, length)?;
        }
        output.set_len(end.min(length)).and_then(|()| output.sync_all()).map_err(failed())?;
        Ok(length.saturating_sub(end))
    }

    fn keep_rest(&self, file: &Path, end: u64, length: u64) -> Result<(), EngineError> {
        let (name, node) = (file.file_name().unwrap_or_default().to_string_lossy(), self.config.me.as_str());
        let kept = self.paths.home.join("kept");
        let folder = kept.join(format!("cut-{}-{name}", self.clock.wall_ms()));
        let failed = || EngineError::io("save the end of the binlog in", &folder);
        let bytes = length.saturating_sub(end);
        kept_log::check_space(&folder, bytes, kept_log::free_space(&self.paths.home)?)?;
        let copy = || {
            safe_fs::make_folder(&folder, 0o700, None)?;
            let (mut from, mut to) =
                (safe_fs::open(file)?, safe_fs::create(&folder.join("rest"), 0o600, None)?);
            from.seek(SeekFrom::Start(end))?;
            io::copy(&mut from, &mut to)?;
            to.sync_all()
        };
        copy().map_err(failed())?;
        sync_dir(&folder)?;
        let epoch = self.epochs.lock().rows.last().map(|row| row.epoch);
        let note = KeptLogNote {
            node,
            rewound_to_epoch: epoch.unwrap_or(0),
            cut_off_epoch: epoch.unwrap_or(0),
            from: format!("{name}:{end}"),
            to: format!("{name}:{length}"),
            unix_seconds: self.clock.wall().as_secs(),
            how_to_read: "the file `rest` has these bytes; it begins with an unfinished or damaged event",
        };
        note.write(&kept, &folder)?;
        self.notice(format!(
            "{node} has cut {bytes} bytes off {name}, which a crash has left unfinished or the disk has \
             damaged: they are kept in {}",
            folder.display()
        ));
        Ok(())
    }
}

/// Whether the database has closed this file of its binary log, and so has flushed it.
pub(super) fn is_closed(file: &Path) -> bool {
    let format = EventFile::open(file, Checked::All).and_then(|mut file| file.format_event());
    format.is_ok_and(|event| event.is_some_and(|event| event.get(FLAGS).is_some_and(|flags| flags & 1 == 0)))
}

/// Whether a file has anything but zeros from the offset `at` on.
fn has_data(file: &Path, at: u64) -> io::Result<bool> {
    let mut input = BufReader::new(safe_fs::open(file)?);
    input.seek(SeekFrom::Start(at))?;
    while let piece @ [_, ..] = input.fill_buf()? {
        if piece.iter().any(|byte| *byte != 0) {
            return Ok(true);
        }
        let length = piece.len();
        input.consume(length);
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::backup::testing::{mariadb_rows, mariadb_start};
    use crate::testing::engine_in_old_folder;

    #[test]
    fn nothing_is_cut_before_it_is_kept_and_damage_is_not_cut() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_in_old_folder(dir.path());
        let (file, kept) = (dir.path().join("received.000001"), engine.paths.home.join("kept"));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let cut = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            (runtime.block_on(engine.cut_log(&file, "the log")), fs::read(&file).unwrap())
        };
        let (whole, rows) = ([mariadb_start(4), mariadb_rows(5, 20)].concat(), mariadb_rows(6, 20));
        assert_eq!(cut(&[&whole[..], &[0; 999]].concat()).1, whole);
        assert!(!kept.exists() && engine.recent_notices().is_empty(), "zeros are not kept");

        let mut damaged = [&whole[..], &rows].concat();
        damaged[whole.len() - 40] ^= 1;
        assert!(matches!(cut(&damaged), (Err(EngineError::StartFailed { .. }), left) if left == damaged));

        let holed = [&whole[..], &[0; 4096], &rows].concat();
        fs::write(&kept, "no folder").unwrap();
        assert!(matches!(cut(&holed), (Err(EngineError::Io { .. }), left) if left == holed));
        fs::remove_file(&kept).unwrap();
        for bytes in [holed, [&whole, &rows[..30]].concat()] {
            assert_eq!(cut(&bytes).1, whole);
            let folder = fs::read_dir(&kept).unwrap().next().unwrap().unwrap().path();
            assert_eq!(fs::read(folder.join("rest")).unwrap(), bytes[whole.len()..]);
            assert!(kept_log::is_complete(&folder));
            assert!(engine.recent_notices().iter().any(|text| text.contains(folder.to_str().unwrap())));
            fs::remove_dir_all(folder).unwrap();
        }
    }
}

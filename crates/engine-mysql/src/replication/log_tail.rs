//! The end of a lost primary's log, which perhaps nobody has acknowledged.
//!
//! When MariaDB starts again, it commits everything in its binary log, and can't undo this. If it is told
//! that it was not the primary (`--init-rpl-role=SLAVE`), it cuts off what it had not committed yet. But
//! standbys may have acknowledged some of that. So the agent sets the end of the log aside before the start,
//! and treats it like a relay log that is not applied yet:
//!
//! - As long as there is no other primary, all of it counts. It is applied before the position is reported.
//! - Behind a new primary, it is applied as far as the new primary has it. Nobody has acknowledged the rest,
//!   which is only kept in `kept/`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_tree, sync_dir};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_engine_core::history::{DivergedLog, EpochHistory, Fork};

use super::relay_log::unreadable;
use crate::dialect::mariadb::{Gtid, binlog, log_ends};
use crate::log_end::{self, LogEnd};
use crate::paths::own;
use crate::state::Mysql;

/// What the names of the binary log's files begin with (`log_bin` in `settings.rs`).
const BINLOG_PREFIX: &str = "binlog.";

impl Mysql {
    /// Before a start: sets the end of the log aside if the last run was a primary's. Returns whether there
    /// is such an end.
    ///
    /// If an earlier start has set an end aside, this end stays. It is not part of the database's log yet:
    /// the database does not become a primary before it is applied.
    pub(super) fn save_tail(&self) -> Result<bool, EngineError> {
        let (saved, fresh) = (self.own_file(own::SAVED_LOG_TAIL), self.own_file(own::SAVED_LOG_TAIL_NEW));
        if saved.exists() {
            return Ok(true);
        }
        let data = &self.paths.data;
        let failed = || EngineError::io("save the end of the binlog in", data);
        if !self.paths.leading().exists() {
            return Ok(false);
        }
        if let Err(e) = self.copy_tail(&fresh) {
            // The incomplete files may be what fills the disk.
            let _ = remove_tree(&fresh);
            return Err(e);
        }
        safe_fs::rename(&fresh, &saved).map_err(failed())?;
        sync_dir(data)?;
        Ok(true)
    }

    fn copy_tail(&self, fresh: &Path) -> Result<(), EngineError> {
        let data = &self.paths.data;
        let failed = || EngineError::io("save the end of the binlog in", data);
        remove_tree(fresh)?;
        self.account.make_dir(fresh)?;
        let files = uncommitted_files(&self.paths.logs()).map_err(unreadable("the end of its binlog"))?;
        copy_files(&files, fresh, self.account.owner()).map_err(failed())?;
        sync_dir(fresh)
    }

    /// Removes the end that was set aside, because the database has committed all of it.
    pub(super) fn remove_saved_tail(&self) -> Result<(), EngineError> {
        remove_tree(&self.own_file(own::SAVED_LOG_TAIL))?;
        sync_dir(&self.paths.data)
    }

    /// Applies all of the end that was set aside, as a part of this copy's log.
    pub(super) async fn apply_saved_tail(&self) -> Result<(), EngineError> {
        let Some((files, last)) = self.saved_tail(u64::MAX).await? else { return Ok(()) };
        self.apply_up_to(&files, &last.into()).await?;
        self.remove_saved_tail()
    }

    /// Behind a primary with this history: applies the part of the end that the primary has. If there is
    /// more, moves the files to `kept/`.
    pub(super) async fn apply_common_tail(&self, history: &EpochHistory) -> Result<(), EngineError> {
        let Some((_, last)) = self.saved_tail(u64::MAX).await? else { return Ok(()) };
        let epoch = log_end::epoch_of(last.number);
        // If the primary's log has no part of this epoch, the two logs have nothing of the epoch in common.
        let fork = history.end_of(epoch).unwrap_or(log_end::first_of(epoch).saturating_sub(1));
        if last.number <= fork {
            return self.apply_saved_tail().await;
        }
        // If the end can't be applied, the copy is rebuilt, and the end has to be saved before.
        let own = EpochHistory { epoch, end: last.number, ..history.clone() };
        let diverged = DivergedLog { own, fork: Fork { epoch, end: fork }, epoch: history.epoch };
        self.set_diverged_log(Some(diverged));
        let mut session = self.session().await?;
        let (applied, written) = log_ends(&mut session).await?;
        self.return_session(session);
        let reached = applied.furthest(written).number;
        if reached > fork {
            // Even without the end, the copy has more than the primary. Then applying all of it makes no
            // difference.
            return self.apply_saved_tail().await;
        }
        if let Some((files, common)) = self.saved_tail(fork).await? {
            self.apply_up_to(&files, &common.into()).await?;
        }
        let kept = self.paths.home.join("kept");
        let to = kept.join(format!("unacknowledged-of-epoch-{epoch}"));
        tracing::warn!(
            %epoch, from = fork, to = last.number, folder = %to.display(),
            "cut off transactions that no standby had acknowledged"
        );
        let failed = || EngineError::io("save the cut-off transactions in", &to);
        fs::create_dir_all(&kept).map_err(failed())?;
        remove_tree(&to)?;
        safe_fs::rename(&self.own_file(own::SAVED_LOG_TAIL), &to).map_err(failed())?;
        self.set_diverged_log(None);
        sync_dir(&kept)?;
        sync_dir(&self.paths.data)
    }

    /// Returns the files that were set aside, and the last transaction in them that is not after `limit`.
    async fn saved_tail(&self, limit: u64) -> Result<Option<(Vec<PathBuf>, Gtid)>, EngineError> {
        let saved = self.own_file(own::SAVED_LOG_TAIL);
        if !saved.exists() {
            return Ok(None);
        }
        let folder = saved.clone();
        let found = blocking(move || {
            let files = binlogs_in(&folder)?;
            let mut last: Option<Gtid> = None;
            for file in &files {
                let found = binlog::last_complete(file, limit)?;
                last = last.into_iter().chain(found).max_by_key(|g| g.number);
            }
            Ok::<_, io::Error>(last.map(|last| (files, last)))
        });
        let found = found.await.map_err(unreadable("the end of its binlog"))?;
        if found.is_none() && limit == u64::MAX {
            self.remove_saved_tail()?;
        }
        Ok(found)
    }

    async fn apply_up_to(&self, files: &[PathBuf], last: &LogEnd) -> Result<(), EngineError> {
        self.apply_logs(files, last, "the end of its binlog").await
    }
}

/// Copies files to a folder, durably, and gives the copies to `owner`.
fn copy_files(files: &[PathBuf], folder: &Path, owner: safe_fs::Owner) -> io::Result<()> {
    files.iter().try_for_each(|file| {
        let to = folder.join(file.file_name().unwrap_or_default());
        safe_fs::copy(file, &to, 0o600, owner)
    })
}

/// Returns the binary log's files in a folder, in order.
pub(crate) fn binlogs_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let number = name.strip_prefix(BINLOG_PREFIX);
        if number.is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit())) {
            files.push(entry.path());
        }
    }
    // Sorted as numbers: a higher number may have more digits.
    files.sort_by_key(|f| (f.as_os_str().len(), f.clone()));
    Ok(files)
}

/// Returns the files that may have uncommitted transactions: from the file that the last one names, to the
/// last one.
pub(super) fn uncommitted_files(data: &Path) -> io::Result<Vec<PathBuf>> {
    let files = binlogs_in(data)?;
    let Some(last) = files.last() else { return Ok(files) };
    let first = binlog::checkpoint(last)?;
    let at =
        first.and_then(|name| files.iter().position(|f| f.file_name().is_some_and(|n| n == name.as_str())));
    // If the last file names none, all files are returned.
    Ok(files.into_iter().skip(at.unwrap_or(0)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The copies are given to the database's user, who must not get any other file in this way.
    #[test]
    fn links_are_not_copied() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::create_dir(at("saved")).unwrap();
        fs::write(at("node.key"), "secret").unwrap();
        std::os::unix::fs::symlink(at("node.key"), at("binlog.000001")).unwrap();
        fs::write(at("binlog.000002"), "").unwrap();
        let files = uncommitted_files(folder.path()).unwrap();
        assert_eq!(files, [at("binlog.000001"), at("binlog.000002")]);
        assert!(copy_files(&files, &at("saved"), None).is_err());
        assert!(!at("saved/binlog.000001").exists());
        copy_files(&files[1..], &at("saved"), None).unwrap();
        assert!(at("saved/binlog.000002").exists());
    }

    #[test]
    fn the_log_in_its_order() {
        let folder = tempfile::tempdir().unwrap();
        for name in [
            "binlog.1000000",
            "binlog.000009",
            "binlog.999999",
            "binlog.index",
            "binlog.state",
            "received.000001",
        ] {
            fs::write(folder.path().join(name), "").unwrap();
        }
        let found = binlogs_in(folder.path()).unwrap();
        assert_eq!(
            found,
            ["binlog.000009", "binlog.999999", "binlog.1000000"].map(|n| folder.path().join(n))
        );
        assert_eq!(uncommitted_files(folder.path()).unwrap(), found);
    }
}

//! Relay logs that the database would delete.
//!
//! A standby acknowledges a transaction once the transaction is in its relay log, and applies it later. When
//! MariaDB with GTIDs starts, it deletes its relay log and fetches the transactions from its primary again.
//! But the primary may be gone, and this relay log may have been the only copy. So the agent sets the files
//! aside before a start. After the start it applies the transactions that the database has not applied.

use std::path::{Path, PathBuf};
use std::{fs, io};

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_tree, sync_dir};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;

use super::saved_channel::write_log;
use crate::dialect::mariadb::{binlog, log_ends};
use crate::log_end::LogEnd;
use crate::paths::own;
use crate::state::Mysql;

/// What the names of the relay log's files begin with (`relay_log` in `settings.rs`).
const RELAY_LOG_PREFIX: &str = "received.";

impl Mysql {
    /// Before a start: moves the relay log out of the database's way.
    ///
    /// If an earlier start has set files aside that are not applied yet, these files stay, and the relay log
    /// that is there now is deleted. It has nothing new, as a database follows nobody before those files are
    /// applied.
    pub(crate) fn save_relay_log(&self) -> Result<(), EngineError> {
        let (saved, fresh) = (self.log_file(own::SAVED_RELAY_LOG), self.log_file(own::SAVED_RELAY_LOG_NEW));
        let logs = &self.paths.logs();
        let failed = || EngineError::io("save the relay log in", logs);
        if !saved.exists() {
            self.account.make_dir(&fresh)?;
            for name in relay_log_files(logs).map_err(failed())? {
                safe_fs::rename(&logs.join(&name), &fresh.join(&name)).map_err(failed())?;
            }
            sync_dir(&fresh)?;
            sync_dir(logs)?;
            safe_fs::rename(&fresh, &saved).map_err(failed())?;
        } else {
            for name in relay_log_files(logs).map_err(failed())? {
                safe_fs::remove(&logs.join(&name)).map_err(failed())?;
            }
        }
        sync_dir(logs)
    }

    /// After a start: applies the relay log that was set aside, and removes it.
    pub(super) async fn apply_saved_relay_log(&self) -> Result<(), EngineError> {
        let saved = self.log_file(own::SAVED_RELAY_LOG);
        if !saved.exists() {
            return Ok(());
        }
        let files = numbered_files(&saved).map_err(unreadable("the relay log"))?;
        if let Some(last) = files.last() {
            self.cut_log(last, "the relay log").await?;
        }
        let all = files.clone();
        let last = blocking(move || last_in_relay_log(&all)).await.map_err(unreadable("the relay log"))?;
        for file in &files {
            self.account.chown(file)?;
        }
        self.apply_logs(&files, &last, "the relay log").await?;
        remove_tree(&saved)?;
        sync_dir(&self.paths.logs())
    }

    /// Applies the transactions in these files that the database has not applied, up to the transaction
    /// `last`. Then checks that the database has them.
    ///
    /// # Errors
    /// [`EngineError::StartFailed`]: the copy can't apply what it has acknowledged, so it can't be used.
    pub(super) async fn apply_logs(
        &self,
        files: &[PathBuf],
        last: &LogEnd,
        what: &'static str,
    ) -> Result<(), EngineError> {
        let mut session = self.session().await?;
        self.close_channel(&mut session).await?;
        let (applied, written) = log_ends(&mut session).await?;
        let applied = applied.furthest(written);
        if last.number > applied.number {
            tracing::warn!(
                applied = applied.number,
                last = last.number,
                "applying transactions that were not applied before the start: {what}"
            );
            let failed =
                |log: String| EngineError::StartFailed { why: format!("{what} can't be applied"), log };
            // `mariadb-binlog` with a client is no substitute for the applier. It makes two transactions of
            // `create table … select`, and is bound by the limits for clients, such as `max_allowed_packet`.
            let (files, to) = (files.to_vec(), last.number);
            let fault = self.apply_on_channel(move |log| write_log(&files, applied.number, to, log)).await;
            let fault = fault.map_err(|e| failed(e.chain()))?;
            let reached = self.log_end(&mut session).await?.number;
            if let Some((code, why)) = fault {
                self.set_replay_fault(reached..to, code, why.clone());
                return Err(failed(why));
            }
            if reached < last.number {
                return Err(failed(format!(
                    "it ends at transaction {}, but could be applied only up to {reached}",
                    last.number
                )));
            }
        }
        self.return_session(session);
        Ok(())
    }
}

/// For `map_err`: returns the error for a part of this copy's log that can't be read. This part may have
/// acknowledged transactions, so the copy can't be used, and the files stay.
pub(super) fn unreadable(what: &str) -> impl FnOnce(io::Error) -> EngineError {
    let why = format!("{what} can't be read");
    move |source| EngineError::StartFailed { why, log: source.to_string() }
}

/// Returns the names of the relay log's files in a folder, including the index file.
fn relay_log_files(folder: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(folder)?.map(|e| Ok(e?.file_name().to_string_lossy().into_owned()));
    let mut found = names
        .filter(|n| n.as_ref().map_or(true, |n| n.starts_with(RELAY_LOG_PREFIX)))
        .collect::<io::Result<Vec<_>>>()?;
    found.sort();
    Ok(found)
}

/// Returns the files of a relay log in their order.
fn numbered_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let numbered =
        |n: &String| n.rsplit_once('.').is_some_and(|(_, n)| n.bytes().all(|b| b.is_ascii_digit()));
    Ok(relay_log_files(folder)?.into_iter().filter(numbered).map(|n| folder.join(n)).collect())
}

/// Returns the last complete transaction in the files of a relay log.
fn last_in_relay_log(files: &[PathBuf]) -> io::Result<LogEnd> {
    // From the last file to the first, so that the rest of a long transaction gets to its beginning.
    for (at, file) in files.iter().enumerate().rev() {
        let before = at.checked_sub(1).and_then(|before| files.get(before)).map(PathBuf::as_path);
        if binlog::move_rest(file, before)? {
            tracing::info!(file = %file.display(), "the relay log file began within a transaction");
        }
    }
    let mut last = LogEnd::default();
    for file in files {
        last = last.furthest(binlog::last_complete(file, u64::MAX)?.map(LogEnd::from).unwrap_or_default());
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_received_log_is_taken() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["received.000002", "received.000001", "received.index", "ibdata1", "binlog.000001"] {
            fs::write(folder.path().join(name), "").unwrap();
        }
        assert_eq!(
            relay_log_files(folder.path()).unwrap(),
            ["received.000001", "received.000002", "received.index"]
        );
        let files = numbered_files(folder.path()).unwrap();
        assert_eq!(files, ["received.000001", "received.000002"].map(|n| folder.path().join(n)));
        assert_eq!(last_in_relay_log(&files).unwrap(), LogEnd::default());
    }
}

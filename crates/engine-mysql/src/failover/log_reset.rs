//! A binary log that somebody has reset (`reset master`, `reset binary logs and gtids`).
//!
//! Such a log begins again, with file positions and GTIDs that were used before. So its end is not a position
//! in the cluster's log any more. But the data still has the list of epochs, by which the agent notices the
//! reset.

use std::fs;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, sync_dir};
use trine_engine_core::common::safe_fs;

use crate::log_end;
use crate::paths::BINLOG_PREFIX;
use crate::session::MysqlSession;
use crate::state::Mysql;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long the log may lack an epoch that is in the data. A commit shows in the data a moment before its
/// GTID shows in the log.
const COMMIT_DELAY: Duration = Duration::from_secs(1);

impl Mysql {
    /// On a standby, or on a former primary that was started again: returns whether the log lacks an epoch
    /// that is in the data. Elections rest on this: the position of such a copy says less than the copy has.
    pub(crate) async fn is_log_reset(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        let last = self.epochs(session).await?.last().map_or(0, |last| last.epoch);
        self.lacks_epoch(session, last).await
    }

    /// On a primary: returns whether its log lacks transactions that it once had, or the primary's own
    /// epoch.
    pub(crate) async fn is_own_log_reset(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        let Some(epoch) = self.leading() else { return Ok(false) };
        if self.end_unless_shortened(session).await?.is_none() {
            return Ok(true);
        }
        let epochs = match self.epochs(session).await {
            // The maintenance creates the table again. Until then, nothing shows a reset.
            Err(EngineError::NeedsRebuild(_)) => Vec::new(),
            other => other?,
        };
        let begun = epochs.iter().any(|e| e.epoch == epoch.0);
        self.lacks_epoch(session, if begun { epoch.0 } else { 0 }).await
    }

    /// On a primary: returns the end of its log, unless that lies before an earlier one. A restored dump can
    /// set the GTIDs right after a reset, to a number of this very epoch.
    pub(crate) async fn end_unless_shortened(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<u64>, EngineError> {
        let from = self.running().from;
        let before = from.max(self.running().reached);
        let end = self.log_end(session).await?.number;
        let mut running = self.running();
        running.reached = running.reached.max(end);
        Ok((end >= before).then_some(end))
    }

    /// Returns whether the log does not reach `epoch`, which is in the data.
    async fn lacks_epoch(&self, session: &mut MysqlSession, epoch: u64) -> Result<bool, EngineError> {
        let began = self.clock.now();
        // No timeout around the query: a session with an unread answer gives this answer to the next query.
        while log_end::epoch_of(self.log_end(session).await?.number).0 < epoch {
            if self.clock.now().since(began) >= COMMIT_DELAY {
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Ends a primary whose log was reset. Its commits would be answered with OK, and no standby would have
    /// them.
    pub(crate) fn kill_after_log_reset(&self) {
        tracing::error!(
            "somebody has reset this primary's binlog: the database is ended, so that another node becomes \
             the primary"
        );
        self.standby_registry.close();
        self.guard.kill();
    }

    /// Before a copy is replaced: keeps a log that was reset, as it may have what no other node has.
    pub(crate) fn save_reset_log(&self) -> Result<(), EngineError> {
        let logs = self.paths.logs();
        let mark = self.paths.reset_log();
        if !mark.exists() {
            return Ok(());
        }
        if !logs.exists() {
            return remove_file(&mark);
        }
        let to = self.paths.home.join("kept/log-that-was-reset");
        let failed = || EngineError::io("save the reset binlog in", &to);
        fs::create_dir_all(&to).map_err(failed())?;
        for entry in fs::read_dir(logs).map_err(failed())? {
            let entry = entry.map_err(failed())?;
            if entry.file_name().to_string_lossy().starts_with(BINLOG_PREFIX) {
                let (file, kept) = (entry.path(), to.join(entry.file_name()));
                // The log may be on another disk.
                safe_fs::rename(&file, &kept)
                    .or_else(|_| safe_fs::copy(&file, &kept, 0o600, None))
                    .map_err(failed())?;
            }
        }
        tracing::warn!(
            folder = %to.display(),
            "saved the reset binlog: it may contain transactions that no other node has"
        );
        sync_dir(&to)?;
        remove_file(&mark)
    }

    /// Notes that this copy's log was reset.
    pub(crate) fn mark_log_reset(&self) -> Result<(), EngineError> {
        let mark = self.paths.reset_log();
        safe_fs::write(&mark, b"", 0o644, None, true).map_err(EngineError::io("write", mark))
    }
}

//! Cuts a standby off from its primary, until the standby is told to follow again.

use std::fs;
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::guard::process_tree;
use trine_protocol::Position;

use super::position::wal_receivers;
use crate::Postgres;
use crate::config::LiveSettings;
use crate::paths::remove_tree;

/// How often the engine checks whether the WAL receiver is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long the WAL receiver may take to end. After this time the whole database is killed.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(5);

impl Postgres {
    pub(crate) async fn seal(&self) -> Result<trine_engine_core::Sealed, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let session = self.session_unless_closed().await?;
        self.cut_replication().await?;
        let Some(session) = session else {
            let log = self.closed_log().await?;
            return Ok(trine_engine_core::Sealed::at(Position { epoch: log.epoch, offset: log.end }));
        };
        let position = self.sealed_position(&session).await?;
        self.return_session(session);
        Ok(position)
    }

    pub(crate) async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let Some(session) = self.session_unless_closed().await? else { return Ok(None) };
        self.cut_replication().await?;
        let end = self.unreplayed_end(&session).await?;
        self.return_session(session);
        Ok(end)
    }

    /// Stops the flow of the log into this copy, and makes sure that it can't start again.
    ///
    /// The WAL receiver connects with credentials that were made for this one upstream. These credentials are
    /// removed first. If the database then still tries to connect with its old settings, no upstream accepts
    /// the connection. A receiver that had read the credentials before has the title of a WAL receiver by
    /// now. When no such process is left, no log arrives, and none will arrive.
    pub(crate) async fn cut_replication(&self) -> Result<(), EngineError> {
        self.end_early_receiver().await?;
        let postmaster = self.database_pid()?;
        let sealed = LiveSettings { link: None, ..self.live() };
        self.remove_credentials(&sealed)?;
        if self.live() != sealed {
            self.write_live(&sealed)?;
            self.reload()?;
        }
        let began = self.clock.now();
        loop {
            let found = wal_receivers(postmaster);
            if found.is_empty() {
                return Ok(());
            }
            if self.clock.now().since(began) > self.clock.patient(TERMINATE_TIMEOUT) {
                tracing::error!(receivers = ?found, "can't end the WAL receiver: the database is killed");
                self.guard.kill();
                return Err(EngineError::Timeout("end its WAL receiver"));
            }
            for pid in found.into_iter().filter_map(process_tree::pid) {
                let _ = kill_process(pid, Signal::TERM);
                // The process may be frozen. It would then react to the signal only after it continues.
                let _ = kill_process(pid, Signal::CONT);
            }
            self.database_pid()?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Removes the credentials for all upstreams, except those that `live` uses.
    pub(crate) fn remove_credentials(&self, live: &LiveSettings) -> Result<(), EngineError> {
        let keep = live.link.as_ref().map(|link| link.folder.as_str());
        let folder = &self.paths.sockets;
        for entry in fs::read_dir(folder).map_err(EngineError::io("read", folder))? {
            let entry = entry.map_err(EngineError::io("read", folder))?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name.starts_with("link-") && keep != Some(&*name) {
                remove_tree(&entry.path())?;
            }
        }
        Ok(())
    }
}

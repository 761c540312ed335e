//! The ways in which PostgreSQL ends a commit's wait for the standbys.
//!
//! After a cancel or the end of a session, it logs a warning before it shows the commit. After the death of
//! the postmaster it logs nothing, so the other processes are kept from noticing this death.

use std::fs::{self, File};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use tokio::runtime::Handle;
use trine_engine_core::EngineError;
use trine_engine_core::common::answer_gate::WaitWitness;
use trine_engine_core::common::log_watch::LogWatch;
use trine_protocol::Epoch;

use crate::{Postgres, config};

/// A part of both warnings of `SyncRepWaitForLSN`.
pub(super) const WARNING: &str = "wait for synchronous replication";
/// Functions such as `pg_logical_slot_get_changes` also show commits that still wait. They choose the end of
/// what they read, then log this, and then answer. From version 19 on it is a debug message, and only the
/// search in `async_commits` finds these calls.
const DECODING: &str = "starting logical decoding for slot";

#[derive(Debug)]
struct PostgresWitness {
    engine: Weak<Postgres>,
    threads: Handle,
    epoch: Epoch,
    database: u32,
    log: Arc<LogWatch>,
    decoding: Option<Arc<LogWatch>>,
    /// A process learns of the postmaster's death from a pipe without a writer. While the agent is a writer,
    /// commits go on waiting until the guard kills them.
    _pipes: Vec<File>,
}

#[async_trait]
impl WaitWitness for PostgresWitness {
    fn is_quiet(&self) -> bool {
        self.log.is_quiet() && self.decoding.as_ref().is_none_or(|log| log.is_quiet())
    }

    async fn settle(&self) -> Result<(), EngineError> {
        let engine = self.engine.upgrade().ok_or(EngineError::NotRunning)?;
        let (log, epoch) = (Arc::clone(&self.log), self.epoch);
        let (decoding, database) = (self.decoding.clone(), self.database);
        let settled = self.threads.spawn(async move {
            if let Some(decoding) = decoding {
                decoding.settle(engine.await_sync_rule(database)).await?;
            }
            log.settle(engine.pass_barrier(epoch)).await
        });
        settled.await.unwrap_or(Err(EngineError::NotRunning))
    }
}

impl Postgres {
    /// Gives the primary of `epoch` the gate for its answers, unless it has one.
    pub(super) async fn watch_waits(self: &Arc<Self>, epoch: Epoch) -> Result<(), EngineError> {
        let database = self.database_pid()?;
        if self.gate.of(database).is_none() {
            let log = LogWatch::open(database, &self.paths.log, WARNING).await?;
            let decoding = if self.may_decode(database) {
                Some(LogWatch::open(database, &self.paths.log, DECODING).await?)
            } else {
                None
            };
            let (engine, threads, _pipes) = (Arc::downgrade(self), Handle::current(), pipes_of(database));
            self.gate
                .set(database, PostgresWitness { engine, threads, epoch, database, log, decoding, _pipes });
        }
        Ok(())
    }

    /// The user's `log_min_messages`, but with all warnings. As an argument, no reload can change it.
    pub(crate) fn log_level_argument(&self) -> String {
        const KEY: &str = "log_min_messages";
        let altered = self.paths.data.join("postgresql.auto.conf");
        let altered = trine_engine_core::common::safe_fs::read_to_string(&altered).unwrap_or_default();
        let altered = config::settings_in(&altered);
        let wanted = altered.get(KEY).or(self.parameters().get(KEY)).cloned().unwrap_or_default();
        format!("--{KEY}={}", with_warnings(&wanted))
    }
}

/// Replaces each level that is not known to show warnings. From version 19 on, the value is a list such as
/// `error, autovacuum:debug1`.
fn with_warnings(levels: &str) -> String {
    let levels = levels.to_lowercase().replace('"', "");
    let entries = levels.split(',').map(str::trim).map(|entry| {
        let (process, level) = entry.split_at(entry.rfind(':').map_or(0, |colon| colon + 1));
        let shows_warnings = level.starts_with("debug") || ["info", "notice"].contains(&level);
        format!("{process}{}", if shows_warnings { level } else { "warning" })
    });
    entries.collect::<Vec<_>>().join(",")
}

/// Opens the pipes that a process writes to.
fn pipes_of(process: u32) -> Vec<File> {
    // The mode of a link there says how the file is open.
    let is_written = |fd: &fs::DirEntry| fd.metadata().is_ok_and(|m| m.permissions().mode() & 0o200 != 0);
    let written = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    let paths = written.filter(is_written).map(|fd| fd.path());
    let pipes = paths.filter(|fd| fs::metadata(fd).is_ok_and(|m| m.file_type().is_fifo()));
    pipes.filter_map(|fd| File::options().read(true).write(true).open(fd).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_level_hides_warnings() {
        for (wanted, used) in [
            ("", "warning"),
            (" LOG", "warning"),
            ("debug2", "debug2"),
            ("error, autovacuum:debug1", "warning,autovacuum:debug1"),
            ("\"Backend:error\",info,syslogger:log", "backend:warning,info,syslogger:warning"),
        ] {
            assert_eq!(with_warnings(wanted), used);
        }
    }
}

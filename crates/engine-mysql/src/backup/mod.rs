//! Backups to the store, and restores.
//!
//! | file | what |
//! |---|---|
//! | `log_file.rs`, `log_reader.rs` | the transactions in one file of the binary log, and in all its files |
//! | `ddl_scan.rs` | finds the tables that new DDL in the log names |
//! | `expiry.rs` | keeps the files that the store lacks |
//! | `trim.rs` | removes the files that nobody needs, before the disk is full |
//! | `snapshot.rs`, `folder.rs` | a consistent copy of the data, and its files |
//! | `recover.rs`, `relay_writer.rs` | the replay, by the database's own applier |
//! | `replica.rs` | a read replica, which replays the log as it arrives |
//! | `rebuild.rs`, `missing_log.rs` | a new copy of a node from the store; the log that a standby lacks |
//! | `check.rs` | checks the tables of a restored copy |
//! | `testing.rs` | log files for unit tests |
//!
//! An offset is the number of a transaction (`log_end.rs`). Each node has its own files and its own bytes for
//! a transaction, but the same number. So any node can go on where another one has stopped.

mod check;
mod ddl_scan;
mod expiry;
mod folder;
mod log_file;
mod log_reader;
mod missing_log;
mod rebuild;
mod recover;
mod relay_writer;
mod replica;
mod snapshot;
#[cfg(test)]
pub(crate) mod testing;
mod trim;

pub(crate) use self::log_file::end_before;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::timeout;
use trine_engine_core::common::files::{remove_file, remove_tree};
use trine_engine_core::guard::blocking;
use trine_engine_core::{BackupSource, EngineError, LogRead, Snapshot};
use trine_protocol::{Epoch, Position, SyncRule};
use trine_store::{LogHistory, LogReader};

use super::dialect::{Dialect, GtidSet};
use super::log_end;
use super::memory_tables::VolatileTables;
use super::paths::own;
use super::session::MysqlSession;
use super::state::Mysql;
use log_file::LogFormat;
use log_reader::{BinlogReader, LogRequest};

pub(super) use replica::MysqlReplica;

/// How long the commit that a new log in the store begins with may wait for the standbys.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The backups of MariaDB or MySQL on this node.
#[derive(Debug)]
pub(super) struct MysqlBackups {
    mysql: Arc<Mysql>,
    /// The connections for short statements, each with the id of its database's process.
    idle: Mutex<Vec<(u32, MysqlSession)>>,
    reader: Arc<Mutex<BinlogReader>>,
    /// Held while the folder of a snapshot is in use.
    scratch_lock: Arc<AsyncMutex<()>>,
    /// Those of the last base backup, or of the first look if another agent has made it.
    volatile: AsyncMutex<Option<VolatileTables>>,
    /// See [`BackupSource::last_replay_barrier`]. 0: never.
    replay_barrier_ms: AtomicU64,
    /// See [`BackupSource::unfit_log`].
    unfit_log: Mutex<Option<Range<u64>>>,
}

impl Mysql {
    async fn log_format(&self, session: &mut MysqlSession) -> Result<LogFormat, EngineError> {
        const ACTION: &str = "report which transactions its binlog lacks";
        match self.config.dialect {
            Dialect::MariaDb => Ok(LogFormat::MariaDb),
            Dialect::MySql => {
                let text: String = session.value(ACTION, "select @@global.gtid_purged").await?;
                let purged = GtidSet::parse(&text).map_err(|_| EngineError::Unreadable { action: ACTION })?;
                Ok(LogFormat::MySql { purged })
            }
        }
    }
}

impl MysqlBackups {
    pub(super) fn new(mysql: Arc<Mysql>) -> Self {
        Self {
            mysql,
            idle: Mutex::default(),
            reader: Arc::default(),
            scratch_lock: Arc::default(),
            volatile: AsyncMutex::default(),
            replay_barrier_ms: AtomicU64::new(0),
            unfit_log: Mutex::default(),
        }
    }

    /// Returns a connection with the id of its database's process. The engine's own connections belong to
    /// another runtime.
    async fn session(&self) -> Result<(u32, MysqlSession), EngineError> {
        let process = self.mysql.database_pid()?;
        let idle = self.idle.lock().pop();
        match idle.filter(|(of, _)| *of == process) {
            Some(idle) => Ok(idle),
            None => Ok((process, self.mysql.new_session().await?)),
        }
    }

    fn return_session(&self, process: u32, session: MysqlSession) {
        self.idle.lock().push((process, session));
    }

    /// The number of the last transaction that this node has applied or written.
    async fn own_end(&self) -> Result<u64, EngineError> {
        let (process, mut session) = self.session().await?;
        let end = self.mysql.log_end(&mut session).await?.number;
        self.return_session(process, session);
        Ok(end)
    }

    /// Fails if this copy's numbers may stand for other transactions than the primary's numbers. The check
    /// holds for all that was read before it.
    async fn check_not_diverged(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let mysql = &self.mysql;
        let reset = || Some("somebody has reset its binlog".to_owned());
        let why = match mysql.leading() {
            Some(_) if mysql.is_own_log_reset(session).await? => reset(),
            Some(_) => None,
            None if mysql.is_log_reset(session).await? => reset(),
            None => mysql.errant_transactions(session).await?,
        };
        why.map_or(Ok(()), |why| Err(EngineError::BackupFailed(format!("this copy can't be used: {why}"))))
    }

    /// Asks for a new base backup if a MEMORY table has become durable. `renew`: a backup begins or ends.
    async fn watch_volatile_tables(&self, renew: bool) -> Result<(), EngineError> {
        let (process, mut session) = self.session().await?;
        let mut known = self.volatile.lock().await;
        if let Some(tables) = &*known
            && tables.any_became_durable(&mut session).await?
        {
            self.replay_barrier_ms.store(self.mysql.clock.wall_ms(), Ordering::Relaxed);
            *known = None;
        }
        if renew || known.is_none() {
            *known = Some(VolatileTables::find(&mut session).await?);
        }
        self.return_session(process, session);
        Ok(())
    }

    /// Removes the folder of a snapshot that has ended, also that of an earlier agent.
    async fn remove_scratch(&self) {
        let Ok(unused) = self.scratch_lock.clone().try_lock_owned() else { return };
        let scratch = self.scratch();
        let remove = move || {
            let _unused = unused;
            remove_tree(&scratch)
        };
        if let Err(error) = blocking(remove).await {
            tracing::debug!(error = error.chain(), "can't remove the copy that a base backup was made from");
        }
    }
}

#[async_trait]
impl BackupSource for MysqlBackups {
    async fn log_end(&self) -> Result<Position, EngineError> {
        self.mysql.must_be_primary("read the end of the binlog")?;
        Ok(log_end::position(self.own_end().await?))
    }

    /// A transaction is committed only after its acknowledgment.
    async fn acknowledged_end(&self, _rule: &SyncRule) -> Result<u64, EngineError> {
        const ACTION: &str = "report what is acknowledged";
        if self.mysql.config.dialect != Dialect::MariaDb {
            return self.own_end().await;
        }
        let (process, mut session) = self.session().await?;
        let file = session.status(ACTION, "binlog_snapshot_file").await?;
        let at: u64 = session.status(ACTION, "binlog_snapshot_position").await?.parse().unwrap_or(0);
        let asked = format!("select coalesce(binlog_gtid_pos({}, {at}), '')", crate::session::literal(&file));
        let list: String = session.value(ACTION, &asked).await?;
        self.return_session(process, session);
        Ok(crate::dialect::mariadb::last_in_list(&list).map_or(0, |end| end.number))
    }

    /// The log in the store begins with the last transaction. So it is not empty in an idle cluster.
    async fn checkpoint(&self) -> Result<u64, EngineError> {
        const ACTION: &str = "begin the binlog in the store";
        let epoch = self.mysql.must_be_primary(ACTION)?;
        let (history, end) = (LogHistory { earlier: Vec::new(), epoch }, self.own_end().await?);
        if log_end::epoch_of(end) != epoch {
            return Err(EngineError::BackupFailed(format!("its binlog does not end in its epoch {epoch}")));
        }
        if self.read_log(&history, end - 1, end).await? != LogRead::Gone {
            return Ok(end - 1);
        }
        let (_, mut session) = self.session().await?;
        let commit = timeout(COMMIT_TIMEOUT, session.run(ACTION, &self.mysql.mark_statement(epoch))).await;
        commit.map_err(|_| EngineError::Timeout(ACTION))??;
        Ok(self.own_end().await?.saturating_sub(1))
    }

    async fn read_log(&self, history: &LogHistory, from: u64, to: u64) -> Result<LogRead, EngineError> {
        let (process, mut session) = self.session().await?;
        let end = self.mysql.log_end(&mut session).await?.number;
        if end <= from {
            self.return_session(process, session);
            return Ok(LogRead::NotYet);
        }
        let (logs, format) = (self.mysql.paths.logs(), self.mysql.log_format(&mut session).await?);
        let request = LogRequest { data: logs, process, format, history: history.clone(), from, to, end };
        let reader = self.reader.clone();
        let read = blocking(move || reader.lock().read(&request)).await;
        let found = read.map_err(EngineError::io("read the binlog in", self.mysql.paths.logs()))?;
        self.check_not_diverged(&mut session).await?;
        self.return_session(process, session);
        if let Some(last) = found.last_with_foreign_events {
            tracing::warn!(
                "the binlog has events that belong to no transaction of the cluster, such as those of \
                 another gtid_domain_id: later times need a new base backup"
            );
            self.replay_barrier_ms.store(self.mysql.clock.wall_ms(), Ordering::Relaxed);
            *self.unfit_log.lock() = Some(last.saturating_sub(1)..last);
        }
        Ok(found.log)
    }

    fn unfit_log(&self) -> Option<Range<u64>> {
        self.unfit_log.lock().clone()
    }

    async fn has_changes_after(&self, end: u64) -> Result<bool, EngineError> {
        if self.mysql.config.dialect != Dialect::MariaDb {
            return Ok(false);
        }
        let (process, mut session) = self.session().await?;
        let domains: String =
            session.value("report where its binlog ends", "select @@global.gtid_binlog_pos").await?;
        self.return_session(process, session);
        // Clients wait, so a log of the cluster's domain alone is not read.
        if domains.split(',').all(|gtid| gtid.starts_with("0-")) {
            return Ok(false);
        }
        let logs = self.mysql.paths.logs();
        let found = blocking(move || log_reader::has_events_after(&logs, end)).await;
        found.map_err(EngineError::io("read the binlog in", self.mysql.paths.logs()))
    }

    async fn keep_log(&self, from: Option<u64>) -> Result<(), EngineError> {
        let kept = self.set_expiry(from).await;
        self.remove_scratch().await;
        kept
    }

    async fn last_replay_barrier(&self) -> Option<u64> {
        // A database that does not answer is asked again at the next call.
        let _ = timeout(COMMIT_TIMEOUT, self.watch_volatile_tables(false)).await;
        Some(self.replay_barrier_ms.load(Ordering::Relaxed).max(self.mysql.series_since_ms()))
            .filter(|ms| *ms > 0)
    }

    async fn snapshot(&self, after: Position, rate: u64) -> Result<Box<dyn Snapshot>, EngineError> {
        self.watch_volatile_tables(true).await?;
        let snapshot = self.make_snapshot(after, rate).await?;
        self.watch_volatile_tables(true).await?;
        Ok(Box::new(snapshot))
    }

    async fn recover(
        &self,
        folder: &Path,
        log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        self.mysql.recover(folder, log, progress).await?;
        // A new cluster begins a new log.
        remove_file(&folder.join(own::COPIED_TO))
    }

    async fn take_over(
        &self,
        folder: &Path,
        log: LogReader,
        _epoch: Epoch,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        self.mysql.recover(folder, log, progress).await?;
        self.mysql.install_recovered(folder).await
    }

    async fn check_restored(&self, folder: &Path) -> Result<Vec<&'static str>, EngineError> {
        self.mysql.check_restored(folder).await
    }
}

//! Backups to the store, and restores.
//!
//! The log is read from the WAL files, so it needs neither a WAL sender nor `archive_command`. A user's own
//! archive works beside the store.

pub(crate) mod altered;
mod append;
mod check;
mod file_reader;
mod files;
mod missing_log;
pub(crate) mod pages;
mod rebuild;
mod recover;
mod replica;
mod snapshot;
mod tablespace_filter;
mod wal;
mod wal_end;
mod wal_feed;
mod wal_writer;

pub(crate) use wal::WalLayout;
pub(crate) use wal_end::find_end;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::Mutex as AsyncMutex;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};
use trine_engine_core::guard::blocking;
use trine_engine_core::{BackupSource, EngineError, LogRead, Role, Snapshot};
use trine_protocol::{Epoch, Position, SyncRule};
use trine_store::{LogHistory, LogReader};

use super::Postgres;
use super::config::file::Settings;
use super::control_data::parse_lsn;
use super::session::PgSession;

pub(super) use replica::PostgresReplica;

/// The replication slot that keeps the log for the store, on every node. No node's name begins with `-`, so
/// no member has this slot.
pub(super) const STORE_SLOT: &str = "trine__store";

/// Whether the database is a standby; the timeline that it writes or receives, and the end of the durable log
/// on this timeline; the end of the applied log; the sizes of a WAL file and of its pages. The timeline is
/// null on a standby that does not stream.
const LOG_STATE: &str = "select pg_is_in_recovery(), \
    case when pg_is_in_recovery() then r.received_tli::int8 \
        else ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8 end, \
    case when pg_is_in_recovery() then r.flushed_lsn else pg_current_wal_flush_lsn() end::text, \
    case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end::text, \
    pg_size_bytes(current_setting('wal_segment_size')), current_setting('wal_block_size')::int8 \
    from (select 1) x left join pg_stat_wal_receiver r on r.status = 'streaming'";

/// The backups of PostgreSQL on this node.
#[derive(Debug)]
pub(super) struct PostgresBackups {
    postgres: Arc<Postgres>,
    /// The connection for short statements, with the process number of its database.
    session: AsyncMutex<Option<(u32, PgSession)>>,
}

/// The answer to [`LOG_STATE`].
struct LogState {
    is_standby: bool,
    /// `None`: a standby that does not stream.
    flushed: Option<Position>,
    applied: u64,
    layout: WalLayout,
}

impl PostgresBackups {
    pub(super) fn new(postgres: Arc<Postgres>) -> Self {
        Self { postgres, session: AsyncMutex::default() }
    }

    async fn query(
        &self,
        action: &'static str,
        statement: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, EngineError> {
        let pid = self.postgres.database_pid()?;
        let mut cached = self.session.lock().await;
        let session = match cached.take().filter(|(of, session)| *of == pid && !session.client.is_closed()) {
            Some((_, session)) => session,
            None => self.postgres.new_session().await?,
        };
        let rows =
            session.client.query_typed(statement, parameters).await.map_err(EngineError::sql(action))?;
        *cached = Some((pid, session));
        Ok(rows)
    }

    async fn log_state(&self) -> Result<LogState, EngineError> {
        let rows = self.query("report the end of its WAL", LOG_STATE, &[]).await?;
        let row = rows.first().ok_or(EngineError::NotRunning)?;
        let offset = |column: usize| row.get::<_, Option<&str>>(column).and_then(parse_lsn);
        let epoch = row.get::<_, Option<i64>>(1).map(|timeline| Epoch(timeline.cast_unsigned()));
        let size = |column: usize| row.get::<_, i64>(column).cast_unsigned();
        Ok(LogState {
            is_standby: row.get(0),
            flushed: epoch.zip(offset(2)).map(|(epoch, offset)| Position { epoch, offset }),
            applied: offset(3).unwrap_or(0),
            layout: WalLayout { segment: size(4), page: size(5) },
        })
    }

    async fn read_file(
        &self,
        layout: WalLayout,
        history: &LogHistory,
        from: u64,
        to: u64,
    ) -> Result<LogRead, EngineError> {
        let path = self.postgres.paths.wal().join(layout.file_name(history, from));
        blocking(move || layout.read(&path, from, to).map_err(EngineError::io("read", path))).await
    }

    async fn primary_log(&self) -> Result<(Position, WalLayout), EngineError> {
        match self.log_state().await? {
            LogState { is_standby: false, flushed: Some(end), layout, .. } => Ok((end, layout)),
            _ => Err(EngineError::WrongRole {
                operation: "read the end of the WAL",
                found: Role::Standby,
                needed: Role::Primary,
            }),
        }
    }
}

#[async_trait]
impl BackupSource for PostgresBackups {
    async fn log_end(&self) -> Result<Position, EngineError> {
        Ok(self.primary_log().await?.0)
    }

    /// The slot of a standby keeps what it has last flushed.
    async fn acknowledged_end(&self, rule: &SyncRule) -> Result<u64, EngineError> {
        const SLOTS: &str = "select restart_lsn::text from pg_replication_slots where slot_name::text = \
            any ($1) and restart_lsn is not null order by pg_replication_slots.restart_lsn desc";
        let names: Vec<String> =
            rule.standbys.iter().map(|name| crate::config::slot_name(name.as_str())).collect();
        let rows = self.query("report what is acknowledged", SLOTS, &[(&names, Type::TEXT_ARRAY)]).await?;
        Ok(rows.get(rule.acks.saturating_sub(1)).and_then(|row| parse_lsn(row.get(0))).unwrap_or(0))
    }

    async fn checkpoint(&self) -> Result<u64, EngineError> {
        let (end, layout) = self.primary_log().await?;
        // This may take long, so it has a connection of its own.
        let session = self.postgres.new_session().await?;
        // A backup needs the whole WAL file of its checkpoint, and the store may have lost part of this one.
        session.run("begin a new WAL file", "select pg_switch_wal()").await?;
        session.run("make a checkpoint", "checkpoint").await?;
        Ok(layout.segment_start(end.offset))
    }

    async fn read_log(&self, history: &LogHistory, from: u64, to: u64) -> Result<LogRead, EngineError> {
        let LogState { flushed, layout, .. } = self.log_state().await?;
        // Only a node that writes or receives this epoch is known to have the log of this history.
        let Some(end) = flushed.filter(|end| end.epoch == history.epoch && end.offset > from) else {
            return Ok(LogRead::NotYet);
        };
        self.read_file(layout, history, from, to.min(end.offset)).await
    }

    async fn read_sealed_log(
        &self,
        history: &LogHistory,
        from: u64,
        to: u64,
    ) -> Result<LogRead, EngineError> {
        self.read_file(self.log_state().await?.layout, history, from, to).await
    }

    async fn keep_log(&self, from: Option<u64>) -> Result<(), EngineError> {
        const DROP_LOST: &str = "select pg_drop_replication_slot(slot_name) from pg_replication_slots \
            where slot_name::text = $1 and (wal_status = 'lost' or restart_lsn is null)";
        const CREATE: &str = "select pg_create_physical_replication_slot($1::name, true) \
            where not exists (select from pg_replication_slots where slot_name::text = $1)";
        // A standby can't move a slot past what it has applied.
        const ADVANCE: &str = "select pg_replication_slot_advance(slot_name, target) \
            from pg_replication_slots, \
            least($2::pg_lsn, case when pg_is_in_recovery() then pg_last_wal_replay_lsn() end) target \
            where slot_name::text = $1 and restart_lsn < target";
        let action = "keep its WAL for the store";
        for statement in [DROP_LOST, CREATE] {
            self.query(action, statement, &[(&STORE_SLOT, Type::TEXT)]).await?;
        }
        if let Some(from) = from.map(super::control_data::lsn) {
            self.query(action, ADVANCE, &[(&STORE_SLOT, Type::TEXT), (&from, Type::TEXT)]).await?;
        }
        Ok(())
    }

    async fn last_replay_barrier(&self) -> Option<u64> {
        None
    }

    async fn altered_settings(&self) -> Result<Settings, EngineError> {
        let data = self.postgres.paths.data.clone();
        blocking(move || altered::read(&data)).await
    }

    fn stop_archiving(&self, folder: &Path) -> Result<(), EngineError> {
        let mut settings = altered::read(folder)?;
        settings
            .retain(|key, _| !["archive_mode", "archive_command", "archive_library"].contains(&key.as_str()));
        self.postgres.write_altered(folder, &settings)
    }

    async fn snapshot(&self, after: Position, _rate: u64) -> Result<Box<dyn Snapshot>, EngineError> {
        Ok(Box::new(self.begin_snapshot(after).await?))
    }

    async fn recover(
        &self,
        folder: &Path,
        log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        let timeline = log.history.epoch.next();
        self.postgres.recover(folder, log, timeline, progress).await
    }

    async fn take_over(
        &self,
        folder: &Path,
        log: LogReader,
        epoch: Epoch,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        // An instance that was replaced may still ship log under any lower number.
        self.postgres.recover(folder, log, Epoch(epoch.0.saturating_sub(1)), progress).await?;
        self.postgres.install_recovered(folder).await
    }

    async fn check_restored(&self, folder: &Path) -> Result<Vec<&'static str>, EngineError> {
        self.postgres.check_restored(folder).await
    }
}

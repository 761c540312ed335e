//! Holds what a primary sends to a consumer until the sync rule has it.
//!
//! PostgreSQL decodes a commit as soon as it is on its own disk. Even a keepalive must wait: a consumer that
//! resumes at a position of a lost log skips the next primary's changes before this position.
//!
//! # Invariants
//! First the bytes are read, then the end of the log, then the rule. The bytes pass when the rule's standbys
//! have this end, exactly as the answer to a commit there would. So every later primary has it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::{Row, Statement};
use trine_engine_core::common::held_stream::hold;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::{EngineError, SyncSetting};
use trine_platform::BoxStream;

use super::slot_list::offset;
use crate::Postgres;
use crate::session::PgSession;
use crate::standby_names::REPLICATION_ROLE;

const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The end of the flushed WAL and of all WAL, in one row for each standby, or in a single row.
const PROGRESS: &str = "select (pg_current_wal_flush_lsn() - '0/0')::bigint, (flush_lsn - '0/0')::bigint, \
    application_name, (pg_current_wal_insert_lsn() - '0/0')::bigint \
    from (select) x left join pg_stat_replication on usename = $1 and state = 'streaming'";

#[derive(Debug)]
pub(super) struct GateSession {
    database: u32,
    session: PgSession,
    progress: Statement,
}

impl Postgres {
    /// Leads a consumer's connection to the process `database` through the gate, if this is a primary.
    pub(crate) fn guard_consumer(
        self: &Arc<Self>,
        threads: &Arc<Threads>,
        database: u32,
        stream: BoxStream,
    ) -> BoxStream {
        if !self.may_decode(database) || self.gate.of(database).is_none() {
            return stream;
        }
        let (this, threads) = (Arc::clone(self), Arc::clone(threads));
        hold(stream, move || {
            let (this, threads) = (Arc::clone(&this), Arc::clone(&threads));
            Box::pin(async move {
                threads
                    .run(async move { this.await_sync_rule(database).await })
                    .await
                    .map_err(io::Error::other)
            })
        })
    }

    /// Returns when the sync rule has the log that the primary `database` has flushed by now. This writes
    /// nothing: a commit would be decoded, and so need the next one.
    pub(crate) async fn await_sync_rule(&self, database: u32) -> Result<(), EngineError> {
        let mut rows = self.standby_progress(database).await?;
        let end = rows.first().and_then(|row| offset(row, 0)).ok_or(EngineError::NotRunning)?;
        let mut pause = FIRST_POLL_INTERVAL;
        loop {
            let is_met = self.is_rule_met(&rows, end);
            if self.database_pid()? != database {
                return Err(EngineError::NotRunning);
            }
            if is_met {
                return Ok(());
            }
            sleep(pause).await;
            pause = MAX_POLL_INTERVAL.min(pause * 2);
            rows = self.standby_progress(database).await?;
        }
    }

    /// Whether the sync rule has all WAL of the primary `database`, even what this has not flushed.
    pub(crate) async fn is_replicated(&self, database: u32) -> Result<bool, EngineError> {
        let rows = self.standby_progress(database).await?;
        let end = rows.first().and_then(|row| offset(row, 3)).ok_or(EngineError::NotRunning)?;
        // Without standbys, an asynchronous commit must at least reach the primary's own disk.
        let is_flushed = rows.first().and_then(|row| offset(row, 0)) >= Some(end);
        Ok(is_flushed && self.is_rule_met(&rows, end) && self.database_pid()? == database)
    }

    fn is_rule_met(&self, rows: &[Row], end: u64) -> bool {
        let complete = rows.iter().filter(|row| offset(row, 1) >= Some(end));
        let names: BTreeSet<String> = complete.filter_map(|row| row.get::<_, Option<String>>(2)).collect();
        match self.live().sync {
            SyncSetting::Alone => true,
            SyncSetting::Wait => false,
            SyncSetting::Any { acks, standbys } => {
                standbys.iter().filter(|s| names.contains(&self.name_suffix.name(s))).count() >= acks.max(1)
            }
        }
    }

    async fn standby_progress(&self, database: u32) -> Result<Vec<Row>, EngineError> {
        let failed = || EngineError::sql("report the LSNs of its standbys");
        let mut kept = self.logical.gate_session.lock().await;
        let open = match kept.take().filter(|s| s.database == database && !s.session.client.is_closed()) {
            Some(open) => open,
            None => {
                let session = self.new_session().await?;
                let progress = session.client.prepare(PROGRESS).await.map_err(failed())?;
                GateSession { database, session, progress }
            }
        };
        let open = kept.insert(open);
        open.session.client.query(&open.progress, &[&REPLICATION_ROLE]).await.map_err(failed())
    }
}

//! Two small commits that show how long commits take. Only the second one waits for the standbys.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_postgres::SimpleQueryMessage;
use trine_engine_core::common::measurement_runner::MeasurementRunner;
use trine_engine_core::common::quoting::postgres::literal;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::{CommitTimes, EngineError};
use trine_protocol::Moment;

use super::Postgres;
use super::session::PgSession;

/// How long a standby's flush is watched.
const MAX_FLUSH_WAIT: Duration = Duration::from_secs(1);

/// Makes one pair of commits at a time.
///
/// A commit that waits for the standbys is never cancelled. It ends when they are back, or with the database.
/// So there is at most one such commit, however long the standbys are away.
#[derive(Debug, Default)]
pub(super) struct CommitProbe {
    runner: MeasurementRunner<()>,
    /// The pair that is under way.
    running: Mutex<Option<CommitPair>>,
}

#[derive(Clone, Copy, Debug)]
struct CommitPair {
    began: Moment,
    /// The end of the first commit, which waits for no standby.
    first_done: Option<Moment>,
}

impl CommitPair {
    /// How long the commits have taken until `now`.
    fn times(self, now: Moment) -> CommitTimes {
        let first_done = self.first_done.unwrap_or(now);
        let local = first_done.since(self.began);
        CommitTimes { local: Some(local), replication: now.since(first_done).saturating_sub(local) }
    }
}

impl CommitProbe {}

impl Postgres {
    /// Measures how long commits take. If a commit is still under way after the time limit, the result has
    /// the time so far.
    pub(super) async fn commit_times(self: &Arc<Self>, threads: &Threads) -> Option<CommitTimes> {
        let this = Arc::clone(self);
        let measured = self.commit_probe.runner.run(threads, |lock| async move {
            let measured = this.measure_commits().await;
            *this.commit_probe.running.lock() = None;
            drop(lock);
            measured
                .inspect_err(|e| tracing::debug!(error = %e.chain(), "the time of a commit is not known"))
                .ok()
                .flatten()
        });
        let measured = measured.await;
        measured.or_else(|| {
            let running = *self.commit_probe.running.lock();
            running.map(|pair| pair.times(self.clock.now()))
        })
    }

    /// A standby can't commit. So this times the rest of a flush that its receiver has begun.
    pub(super) async fn standby_flush_time(self: &Arc<Self>, threads: &Threads) -> Option<Duration> {
        let this = Arc::clone(self);
        let measured = self.commit_probe.runner.run(threads, |running| async move {
            let _running = running;
            let session = this.session().await.ok()?;
            let (began, mut took) = (this.clock.now(), Duration::ZERO);
            let flush = pending_flush(&session).await;
            while flush.is_some() && took < MAX_FLUSH_WAIT && pending_flush(&session).await == flush {
                took = this.clock.now().since(began);
                tokio::time::sleep(took / 4).await;
            }
            this.return_session(session);
            flush.map(|_| took)
        });
        measured.await
    }

    /// `None`: the database is a standby.
    async fn measure_commits(&self) -> Result<Option<CommitTimes>, EngineError> {
        let session = self.session().await?;
        let mut pair = CommitPair { began: self.clock.now(), first_done: None };
        *self.commit_probe.running.lock() = Some(pair);
        let is_primary = commit(&session, "local").await?;
        pair.first_done = Some(self.clock.now());
        let mut times = None;
        if is_primary {
            *self.commit_probe.running.lock() = Some(pair);
            let default = self.parameters().remove("synchronous_commit");
            commit(&session, default.as_deref().unwrap_or("on")).await?;
            times = Some(pair.times(self.clock.now()));
        }
        self.return_session(session);
        Ok(times)
    }
}

/// Returns the position from which the receiver has written log, and not flushed it yet.
async fn pending_flush(session: &PgSession) -> Option<String> {
    let statement = "select flushed_lsn from pg_stat_wal_receiver where written_lsn > flushed_lsn";
    session.client.simple_query(statement).await.ok()?.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    })
}

/// Commits an empty message with this value of `synchronous_commit`. Returns false on a standby, where the
/// statement does nothing.
///
/// If the database ends while the commit waits for the standbys, the database would log a warning that they
/// may lack the commit. Nobody needs this commit, so the session logs no warnings.
async fn commit(session: &PgSession, synchronous_commit: &str) -> Result<bool, EngineError> {
    let statement = format!(
        "select set_config('synchronous_commit', {}, true), set_config('log_min_messages', 'error', true), \
         set_config('client_min_messages', 'error', true), pg_logical_emit_message(true, 'trine', '') \
         where not pg_is_in_recovery()",
        literal(synchronous_commit)
    );
    let rows = session.client.simple_query(&statement).await.map_err(EngineError::sql("make a commit"))?;
    Ok(rows.iter().any(|row| matches!(row, SimpleQueryMessage::Row(_))))
}

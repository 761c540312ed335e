//! Keeps clients from indexes that another collation library has sorted.
//!
//! The data has a record of the order of its indexes, and each run of the database finds out how it sorts
//! itself. Where the two differ, no client logs in. A primary then checks the indexes and renews the record,
//! and a standby waits for that.

mod mend;
mod record;
mod state;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{EngineError, Inspection};

pub use self::record::record_foreign_data;
pub(crate) use self::state::Collations;
pub use self::survey::used_collations;
use crate::Postgres;
use crate::session::PgSession;

/// The least time between two surveys, which find the first use of a collation, and a library that was
/// replaced under the running server. Also the pause after a failed check.
const INTERVAL: Duration = Duration::from_secs(10);

/// A survey logs in to each database. With many of them, it gets no more than this fraction of the time.
const SURVEY_SHARE: u32 = 200;

impl Postgres {
    /// Fills in an inspection, and starts the work that is due.
    pub(crate) async fn inspect_collations(
        self: &Arc<Self>,
        session: &PgSession,
        seen: &mut Inspection,
    ) -> Result<(), EngineError> {
        let run = self.read_orders(session).await?;
        let state = run.state();
        let closed = state.closed();
        if !state.is_primary {
            (seen.other_order, seen.lacks_rows) = (state.other_order(), state.why_no_readers().is_some());
            seen.not_ready = state.why_no_readers().filter(|_| seen.other_order.is_none());
        } else if !closed.is_empty() {
            let now = state.failure.as_deref().unwrap_or("wait: the agent's log shows the progress");
            // Each new text is an event, so it does not list the databases that are left.
            seen.alarm = Some(format!(
                "no client can log in to a database until its indexes on text are in the order of this \
                 machine's collations; {now}"
            ));
        }
        let is_new = state.orders().keys().any(|name| !state.record.orders.contains_key(name));
        let is_urgent = state.is_primary && state.failure.is_none() && (is_new || !closed.is_empty());
        if (is_urgent || self.clock.now() >= state.due)
            && let Ok(turn) = Arc::clone(&run.task).try_lock_owned()
        {
            let (this, run) = (Arc::clone(self), Arc::clone(&run));
            tokio::spawn(async move {
                let failure = this.survey_and_mend(&run).await.err().map(|error| error.chain());
                let mut state = run.state();
                if let Some(error) = &failure {
                    if failure != state.failure {
                        tracing::warn!(error, "can't check the order of the indexes on text");
                    }
                    state.due = this.clock.now() + INTERVAL;
                }
                state.failure = failure;
                drop(turn);
            });
        }
        Ok(())
    }

    /// Makes sure that there is a record. The next major version can't find out what it lacks.
    pub(crate) async fn record_collations(&self) -> Result<(), EngineError> {
        let run = self.collations()?;
        let _turn = run.task.lock().await;
        self.survey_and_mend(&run).await
    }

    async fn survey_and_mend(&self, run: &Collations) -> Result<(), EngineError> {
        // This session ends with the run, so nothing is recorded in a later one.
        let (began, session) = (self.clock.now(), self.new_session().await?);
        self.read_orders(&session).await?;
        let is_primary = {
            let mut state = run.state();
            state.due = began + INTERVAL;
            state.is_primary
        };
        let (databases, surveyed) = self.survey_all(run, &session).await?;
        if run.state().due > began {
            run.state().due = began + INTERVAL.max(self.clock.now().since(began) * SURVEY_SHARE);
        }
        if is_primary {
            self.mend(run, &session, &databases).await?;
            run.state().has_recorded |= surveyed.is_ok();
        }
        surveyed
    }

    /// Whether a login to `database` has to wait for [`survey_for_login`](Self::survey_for_login).
    pub(crate) fn lacks_survey(&self, database: &str) -> bool {
        self.collations().is_ok_and(|run| {
            let state = run.state();
            !state.is_replica && !state.used.contains_key(database)
        })
    }

    pub(crate) async fn survey_for_login(&self, database: &str) -> Result<(), EngineError> {
        let run = self.collations()?;
        let _turn = run.login.lock().await;
        if self.lacks_survey(database) {
            let session = self.session().await?;
            self.read_orders(&session).await?;
            self.return_session(session);
            self.survey(&run, database).await?;
        }
        Ok(())
    }

    /// The SQLSTATE and the text with which a login is refused. The client is unknown, so it gets no details.
    pub(crate) fn why_closed(&self, database: &str) -> Option<(&'static str, String)> {
        let run = self.collations().ok()?;
        let state = run.state();
        state.doubtful(database).next()?;
        // With 57P03, the endpoint keeps the client, and tries again.
        let code = if state.is_primary && state.failure.is_some() { "55000" } else { "57P03" };
        let why = "is closed until its indexes on text are in the order of this machine's collations";
        Some((code, format!("trine: the database {database} {why}: see `trine status`")))
    }

    pub(crate) async fn survey_replica(&self, session: &PgSession) -> Result<(), EngineError> {
        let run = self.read_orders(session).await?;
        run.state().is_replica = true;
        self.survey_all(&run, session).await?.1
    }

    /// Whether a read replica may serve. Fails if it needs another survey, which takes a restart.
    pub(crate) async fn is_replica_in_order(&self, session: &PgSession) -> Result<bool, EngineError> {
        let before = self.collations()?.state().record.orders.clone();
        let run = self.read_orders(session).await?;
        let state = run.state();
        let (own, now, is_open) = (state.orders(), &state.record.orders, state.why_no_readers().is_none());
        if *now != before && !(is_open && now.keys().all(|name| own.contains_key(name))) {
            let why = "the primary uses other collations now, so PostgreSQL starts again to compare them";
            return Err(EngineError::RestoreFailed(why.to_owned()));
        }
        Ok(is_open)
    }

    pub(crate) fn why_no_readers(&self) -> Option<String> {
        self.collations().ok()?.state().why_no_readers()
    }
}

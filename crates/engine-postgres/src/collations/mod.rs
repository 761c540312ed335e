//! Keeps clients from indexes that another collation library has sorted.
//!
//! The data has a [`Record`] of the order of its indexes, and each run of the database finds out how it sorts
//! itself. Where the two differ, no client logs in. A primary then checks the indexes and renews the record,
//! and a standby waits for that.

mod mend;
mod record;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Mutex as AsyncMutex;
use trine_engine_core::{EngineError, Inspection};
use trine_protocol::Moment;

use self::record::Record;
pub use self::record::record_foreign_data;
use self::survey::Collation;
pub use self::survey::used_collations;
use crate::Postgres;
use crate::session::PgSession;

/// The least time between two surveys, which find the first use of a collation, and a library that was
/// replaced under the running server. Also the pause after a failed check.
const INTERVAL: Duration = Duration::from_secs(10);

/// A survey logs in to each database. With many of them, it gets no more than this fraction of the time.
const SURVEY_SHARE: u32 = 200;

/// What is known about one run of the database. The next run may load other libraries.
#[derive(Debug, Default)]
pub(crate) struct Collations {
    database: u32,
    state: Mutex<State>,
    /// Locked by the task that surveys and mends.
    task: Arc<AsyncMutex<()>>,
    /// Locked for a survey that a client waits for, so that a crowd takes one connection.
    login: AsyncMutex<()>,
}

#[derive(Debug, Default)]
struct State {
    record: Record,
    read_at: Moment,
    /// The collations of each database that has been surveyed.
    used: BTreeMap<String, Vec<Collation>>,
    due: Moment,
    is_primary: bool,
    /// Whether this run has renewed the record. A collation that it lacks has then come into use here.
    has_recorded: bool,
    /// A read replica can log in only before it admits clients.
    is_replica: bool,
    /// The indexes that need no second check after another one has failed.
    checked: BTreeSet<(String, u32)>,
    failure: Option<String>,
}

impl State {
    /// The collations of a database whose indexes may be in another order.
    fn doubtful<'a>(&'a self, database: &'a str) -> impl Iterator<Item = &'a Collation> {
        let used = self.used.get(database).into_iter().flatten();
        used.filter(move |collation| self.record.doubts(database, collation, self.has_recorded))
    }

    fn closed(&self) -> Vec<String> {
        self.used.keys().filter(|database| self.doubtful(database).next().is_some()).cloned().collect()
    }

    /// What this run would record.
    fn orders(&self) -> BTreeMap<String, String> {
        self.used.values().flatten().map(|used| (used.name.clone(), used.order.clone())).collect()
    }

    fn other_order(&self) -> Option<String> {
        self.orders().into_iter().find_map(|(name, own)| {
            let built = self.record.orders.get(&name).filter(|built| **built != own)?;
            Some(format!(
                "it gets no readers, because it may sort text in another way than the indexes: its collation \
                 {name} is {own}, and theirs is {built}"
            ))
        })
    }

    fn why_no_readers(&self) -> Option<String> {
        let waits = !self.closed().is_empty() || self.record.unchecked.values().any(|of| !of.is_empty());
        let text = || "it gets no readers until a primary has checked the indexes on text".to_owned();
        self.other_order().or(waits.then(text))
    }
}

impl Collations {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Postgres {
    fn collations(&self) -> Result<Arc<Collations>, EngineError> {
        let mut run = self.collations.lock().unwrap_or_else(PoisonError::into_inner);
        let database = self.database_pid()?;
        if run.database != database {
            *run = Arc::new(Collations { database, ..Collations::default() });
        }
        Ok(Arc::clone(&run))
    }

    pub(crate) async fn read_orders(&self, session: &PgSession) -> Result<Arc<Collations>, EngineError> {
        let (run, began) = (self.collations()?, self.clock.now());
        let (record, is_primary) = Record::read(session).await?;
        let mut state = run.state();
        // An answer from before a promotion may come last.
        if began >= state.read_at {
            if is_primary != state.is_primary {
                state.failure = None;
            }
            if !is_primary && record.orders != state.record.orders {
                state.due = Moment::default();
            }
            (state.record, state.is_primary, state.read_at) = (record, is_primary, began);
        }
        drop(state);
        Ok(run)
    }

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
            return Err(EngineError::Config(why.to_owned()));
        }
        Ok(is_open)
    }

    pub(crate) fn why_no_readers(&self) -> Option<String> {
        self.collations().ok()?.state().why_no_readers()
    }
}

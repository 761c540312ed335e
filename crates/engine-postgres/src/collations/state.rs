//! What a run of the database knows about its own order of text, and about that of its indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Mutex as AsyncMutex;
use trine_engine_core::EngineError;
use trine_protocol::Moment;

use super::record::{Collation, Record};
use crate::Postgres;
use crate::session::PgSession;

/// What is known about one run of the database. The next run may load other libraries.
#[derive(Debug, Default)]
pub(crate) struct Collations {
    database: u32,
    state: Mutex<State>,
    /// Locked by the task that surveys and mends.
    pub(super) task: Arc<AsyncMutex<()>>,
    /// Locked for a survey that a client waits for, so that a crowd takes one connection.
    pub(super) login: AsyncMutex<()>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) record: Record,
    read_at: Moment,
    /// The collations of each database that has been surveyed.
    pub(super) used: BTreeMap<String, Vec<Collation>>,
    pub(super) due: Moment,
    pub(super) is_primary: bool,
    /// Whether this run has renewed the record. A collation that it lacks has then come into use here.
    pub(super) has_recorded: bool,
    /// A read replica can log in only before it admits clients.
    pub(super) is_replica: bool,
    /// The indexes that need no second check after another one has failed.
    pub(super) checked: BTreeSet<(String, u32)>,
    pub(super) failure: Option<String>,
}

impl State {
    /// The collations of a database whose indexes may be in another order.
    pub(super) fn doubtful<'a>(&'a self, database: &'a str) -> impl Iterator<Item = &'a Collation> {
        let used = self.used.get(database).into_iter().flatten();
        used.filter(move |collation| self.record.doubts(database, collation, self.has_recorded))
    }

    pub(super) fn closed(&self) -> Vec<String> {
        self.used.keys().filter(|database| self.doubtful(database).next().is_some()).cloned().collect()
    }

    /// What this run would record.
    pub(super) fn orders(&self) -> BTreeMap<String, String> {
        self.used.values().flatten().map(|used| (used.name.clone(), used.order.clone())).collect()
    }

    pub(super) fn other_order(&self) -> Option<String> {
        self.orders().into_iter().find_map(|(name, own)| {
            let built = self.record.orders.get(&name).filter(|built| **built != own)?;
            Some(format!(
                "it gets no readers, because it may sort text in another way than the indexes: its collation \
                 {name} is {own}, and theirs is {built}"
            ))
        })
    }

    pub(super) fn why_no_readers(&self) -> Option<String> {
        let waits = !self.closed().is_empty() || self.record.unchecked.values().any(|of| !of.is_empty());
        let text = || "it gets no readers until a primary has checked the indexes on text".to_owned();
        self.other_order().or(waits.then(text))
    }
}

impl Collations {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Postgres {
    pub(super) fn collations(&self) -> Result<Arc<Collations>, EngineError> {
        let mut run = self.collations.lock();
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
}

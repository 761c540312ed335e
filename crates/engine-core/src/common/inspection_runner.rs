//! Inspections that are never held up by a database that hangs.

use std::future::Future;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use trine_platform::{BootClock, Clock};
use trine_protocol::Moment;

use super::threads::Threads;
use crate::{CopyState, Inspection, ProcessState};

/// The time limit of an inspection, without load.
const TIMEOUT: Duration = Duration::from_millis(300);
/// An inspection that has not returned after this time is abandoned, and another one is started.
const ABANDON_AFTER: Duration = Duration::from_secs(10);

/// The inspection under way, the result of the last inspection, and the connection for the queries.
#[derive(Debug)]
pub struct InspectionRunner<S>(Mutex<InspectionState<S>>);

#[derive(Debug)]
struct InspectionState<S> {
    running: Option<(Moment, watch::Receiver<Option<Inspection>>)>,
    last: Option<Inspection>,
    last_answer: Option<Moment>,
    /// The connection for the queries, with the process id of the database that it belongs to.
    session: Option<(u32, S)>,
}

impl<S> Default for InspectionRunner<S> {
    fn default() -> Self {
        Self(Mutex::new(InspectionState { running: None, last: None, last_answer: None, session: None }))
    }
}

impl<S> InspectionRunner<S> {
    /// Waits for the result of an inspection, up to the time limit. `None`: the inspection takes longer. See
    /// [`last`](Self::last).
    pub async fn wait(mut receiver: watch::Receiver<Option<Inspection>>) -> Option<Inspection> {
        match timeout(BootClock.patient(TIMEOUT), receiver.wait_for(Option::is_some)).await {
            Ok(Ok(found)) => found.clone(),
            _ => None,
        }
    }

    /// Starts an inspection on the engine's threads, unless another inspection is under way: a database that
    /// hangs must not get more and more connections. `inspect` passes its result to [`finish`](Self::finish).
    pub fn start<F>(
        &self,
        clock: &dyn Clock,
        threads: &Threads,
        inspect: impl FnOnce(watch::Sender<Option<Inspection>>) -> F,
    ) -> watch::Receiver<Option<Inspection>>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let now = clock.now();
        let mut state = self.0.lock();
        if let Some((since, running)) = &state.running
            && running.borrow().is_none()
            && running.has_changed().is_ok()
            && now.since(*since) < clock.patient(ABANDON_AFTER)
        {
            return running.clone();
        }
        let (sender, running) = watch::channel(None);
        state.running = Some((now, running.clone()));
        drop(state);
        threads.spawn(inspect(sender));
        running
    }

    /// Stores the result of an inspection, and sends the result to those who wait for it.
    pub fn finish(&self, seen: Inspection, sender: &watch::Sender<Option<Inspection>>) {
        self.0.lock().last = Some(seen.clone());
        sender.send_replace(Some(seen));
    }

    /// Records the copy that a new agent finds. If the first inspection is late, as with a database that
    /// hangs, the copy would otherwise count as missing, and be replaced.
    pub fn begin_with(&self, copy: CopyState) {
        self.0.lock().last = Some(Inspection::of(copy, ProcessState::Stopped));
    }

    /// The result of the last inspection.
    pub fn last(&self) -> Option<Inspection> {
        self.0.lock().last.clone()
    }

    /// What is known of the copy while the database does not answer.
    pub fn last_known(&self, process: ProcessState) -> Inspection {
        let last = self.last();
        let copy = last.as_ref().map_or(CopyState::Missing, |l| l.copy);
        let (identity, unwell) = last.map_or((None, None), |l| (l.identity, l.unwell));
        Inspection { identity, unwell, ..Inspection::of(copy, process) }
    }

    /// Records that the database has answered.
    pub fn mark_answered(&self, now: Moment) {
        self.0.lock().last_answer = Some(now);
    }

    /// When the database last answered.
    pub fn last_answer(&self) -> Option<Moment> {
        self.0.lock().last_answer
    }

    /// Takes the connection to this database process, if the connection is not in use.
    pub fn take_session(&self, database: u32) -> Option<S> {
        self.0.lock().session.take().filter(|(of, _)| *of == database).map(|(_, session)| session)
    }

    /// Takes the connection to any database process, if the connection is not in use.
    pub fn take_any_session(&self) -> Option<S> {
        self.0.lock().session.take().map(|(_, session)| session)
    }

    /// Puts the connection back after use.
    pub fn return_session(&self, database: u32, session: S) {
        self.0.lock().session = Some((database, session));
    }
}

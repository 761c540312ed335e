//! The task that replaces one view by the next.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_engine_core::{EngineError, ReplicaOptions};
use trine_platform::Clock;
use trine_volume::MAX_VIEWS;

use super::copy::ReplicaCopy;
use super::session::SessionSource;
use super::slot::ViewSlot;
use super::view_database::ViewDatabase;

/// The shortest pause after a view whose database did not start.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the [`Refresher`] shows of its work.
#[derive(Debug, Default)]
pub(super) struct ViewsStatus {
    /// The view that gets new sessions.
    pub(super) serving: Option<SessionSource>,
    /// Why the last newer view did not start.
    pub(super) problem: Option<String>,
}

/// Opens newer views, and closes older ones.
///
/// # Invariants
/// - The volume only moves forward, and only the newest started view gets sessions. So no session sees older
///   data than a session that has connected before.
/// - A view opens only after the last but one is closed. So a view that drains delays the next refresh.
#[derive(Debug)]
pub(super) struct Refresher {
    pub(super) copy: ReplicaCopy,
    /// The first slot is the one for the next view.
    pub(super) slots: [ViewSlot; MAX_VIEWS],
    pub(super) options: ReplicaOptions,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) status: watch::Sender<ViewsStatus>,
    /// Ends the task when it becomes true, or when its sender is dropped.
    pub(super) stop: watch::Receiver<bool>,
}

impl Refresher {
    /// Runs until the task is stopped, or until no view can serve. Then closes all views, and returns the
    /// reason: [`EngineError::NotRunning`] after a stop.
    pub(super) async fn run(mut self) -> EngineError {
        let (mut serving, mut other) = (None, None);
        let Err(reason) = self.refresh_loop(&mut serving, &mut other).await;
        self.status.send_replace(ViewsStatus::default());
        let (first, second) = tokio::join!(close(&mut serving), close(&mut other));
        if let Err(error) = first.and(second) {
            tracing::error!(error = error.chain(), "can't close a view");
        }
        reason
    }

    /// `other` is the view that starts or drains.
    async fn refresh_loop(
        &mut self,
        serving: &mut Option<ViewDatabase>,
        other: &mut Option<ViewDatabase>,
    ) -> Result<Infallible, EngineError> {
        let mut due = self.clock.now();
        loop {
            let changed = async {
                sleep(due.since(self.clock.now())).await;
                self.copy.wait_newer(serving.as_ref().map(ViewDatabase::position)).await;
            };
            self.while_serving(serving.as_ref(), changed).await?;
            due = self.clock.now() + self.options.refresh;

            let [slot, _] = self.slots.clone();
            let started = match ViewDatabase::mount(slot, &self.copy, Arc::clone(&self.clock)).await {
                Ok(view) => self.while_serving(serving.as_ref(), other.insert(view).start()).await?,
                Err(error) => Err(error),
            };
            match started {
                Ok(()) => {
                    std::mem::swap(serving, other);
                    self.slots.reverse();
                    self.switch(serving.as_ref(), other.as_ref()).await?;
                }
                Err(error) if serving.is_none() => return Err(error),
                Err(error) => {
                    self.report_failed_start(&error);
                    due = due.max(self.clock.now() + RETRY_PAUSE);
                }
            }
            close(other).await?;
        }
    }

    /// Leads new sessions to the view `new`, and waits for the sessions of the view `old`.
    async fn switch(
        &self,
        new: Option<&ViewDatabase>,
        old: Option<&ViewDatabase>,
    ) -> Result<(), EngineError> {
        let serving = new.map(ViewDatabase::session_source);
        self.status.send_replace(ViewsStatus { serving, problem: None });
        let Some(old) = old else { return Ok(()) };
        let drained = async {
            tokio::select! {
                () = old.wait_unused() => {}
                _ = old.wait_failed() => {}
            }
        };
        if self.while_serving(new, timeout(self.options.view_drain, drained)).await?.is_err() {
            tracing::debug!(lsn = old.position().offset, "the last sessions of an old view are ended");
        }
        Ok(())
    }

    fn report_failed_start(&self, error: &EngineError) {
        let error = error.chain();
        tracing::warn!(error, "a newer view does not start: the old view goes on serving");
        let first_line = error.lines().next().unwrap_or_default();
        let problem = format!("the data gets older, because a newer view fails: {first_line}");
        self.status.send_modify(|status| status.problem = Some(problem));
    }

    /// Runs `work`, unless the task is stopped or the view `serving` fails first.
    async fn while_serving<T>(
        &self,
        serving: Option<&ViewDatabase>,
        work: impl Future<Output = T>,
    ) -> Result<T, EngineError> {
        let mut stop = self.stop.clone();
        let failed = async {
            match serving {
                Some(view) => view.wait_failed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => Err(EngineError::NotRunning),
            why = failed => Err(EngineError::ViewFailed(why)),
            done = work => Ok(done),
        }
    }
}

async fn close(view: &mut Option<ViewDatabase>) -> Result<(), EngineError> {
    match view.take() {
        Some(view) => view.close().await,
        None => Ok(()),
    }
}

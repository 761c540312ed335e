//! Hands a drill from the API to the task that runs drills.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use trine_api::{ApiError, DrillStatus, Status};
use trine_drill::{DrillCluster, DrillDatabase, DrillPlan};
use trine_protocol::{Actor, Moment};

/// A drill that a person has requested.
pub(crate) struct DrillJob {
    /// The number of the drill in the [`DrillStore`](super::records::DrillStore).
    pub(crate) number: u64,
    /// The drill's name.
    pub(crate) id: String,
    pub(crate) plan: DrillPlan,
    /// The status for which the drill was planned.
    pub(crate) status: Status,
    pub(crate) cluster: Arc<dyn DrillCluster>,
    pub(crate) database: Arc<dyn DrillDatabase>,
    pub(crate) actor: Actor,
    /// Gets the answer when the drill's clients write, or when the drill can't begin.
    pub(crate) reply: oneshot::Sender<Result<(), ApiError>>,
}

/// The drill that begins next. There is at most one, because a node has at most one drill that has not ended.
#[derive(Default)]
pub(crate) struct DrillQueue {
    next: Mutex<Option<DrillJob>>,
    added: Notify,
}

impl DrillQueue {
    /// Adds a drill.
    pub(crate) fn add(&self, job: DrillJob) {
        *self.next.lock() = Some(job);
        self.added.notify_one();
    }

    /// Waits for a drill, and takes it.
    pub(crate) async fn next(&self) -> DrillJob {
        loop {
            self.added.notified().await;
            let next = self.next.lock().take();
            if let Some(job) = next {
                return job;
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct DrillWork {
    /// The drill that begins next.
    pub(crate) queue: DrillQueue,
    /// The drills of the other nodes, and when these nodes were asked.
    pub(crate) of_others: tokio::sync::Mutex<Option<(Moment, Vec<DrillStatus>)>>,
}

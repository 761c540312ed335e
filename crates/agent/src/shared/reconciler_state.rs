//! What the reconciler publishes, and the orders that it takes from other tasks.

use tokio::sync::watch;
use trine_protocol::{DisruptionPermit, Epoch, Moment, Position, Repair};

use super::core::Core;
use super::survivor_state::SurvivorState;

/// The state of the reconciler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReconcilerState {
    /// The sealed epoch, and the position of the data once it may be read.
    pub(crate) sealed: Option<(Epoch, Option<Position>)>,
    /// The sealed epoch, and how far the node has received, while the seal waits for a long replay.
    pub(crate) received: Option<(Epoch, Position)>,
    /// When the seal of this epoch began.
    pub(crate) seal_began: Option<Moment>,
    /// Whether somebody had reset the log of the copy when its position was read.
    pub(crate) log_reset: bool,
    /// The epoch of the primary whose log this node applies.
    pub(crate) following: Option<Epoch>,
    /// The epoch that this node leads. It was promoted for this epoch, and has not been fenced since.
    pub(crate) leading: Option<Epoch>,
    /// The epoch that this node can't lead, and the reason.
    pub(crate) failed: Option<(Epoch, String)>,
    /// The epoch that this node has stopped leading because of a switchover.
    pub(crate) stepped_down: Option<Epoch>,
    /// The repair that the copy needs.
    pub(crate) needs: Option<Repair>,
    /// The number of the request for a rebuild, while this request is the only reason for `needs`.
    pub(crate) rebuilds_for: Option<u64>,
    /// The epoch in which the database refuses writes, because it has opened without a standby.
    pub(crate) read_only: Option<Epoch>,
    /// Set by the rollout: the standby is to restart. The reconciler resets it when the database has stopped.
    pub(crate) restart_ordered: Option<DisruptionPermit>,
    /// Set while a volume is exchanged: the database is to stop, and to stay stopped.
    pub(crate) leaves_volume: Option<DisruptionPermit>,
    /// How many times in a row the database has failed to start on its copy.
    pub(crate) start_failures: u32,
    /// When this node last worked on a new copy from the store.
    pub(crate) store_copy_at: Option<Moment>,
    /// The work for a person who accepts data loss.
    pub(crate) survivor: SurvivorState,
    /// `None`: the reconciler does nothing in particular.
    pub(crate) work: Option<Work>,
    /// The latest error, for people.
    pub(crate) problem: Option<String>,
    /// Whether `problem` is that the database does not start.
    pub(crate) is_start_failure: bool,
    /// Whether the costly step of `problem` has failed twice or more with the same settings.
    pub(crate) is_repeated: bool,
}

impl ReconcilerState {
    /// Why the database does not start. One failure proves nothing: the start may have met the end of the
    /// process before it.
    pub(crate) fn start_failure(&self) -> Option<String> {
        self.problem.clone().filter(|_| self.is_start_failure && self.is_repeated)
    }

    pub(crate) fn is_copying(&self) -> bool {
        self.work == Some(Work::Copying)
    }
}

impl Core {
    /// Has the reconciler restart this standby's database.
    pub(crate) fn order_database_restart(&self, permit: Option<DisruptionPermit>) {
        self.change_reconciler(&self.reconciler.0, |r| r.restart_ordered = permit);
    }

    /// Has the reconciler keep the database stopped while its disk is exchanged. `None` ends this.
    pub(crate) fn order_to_leave_volume(&self, permit: Option<DisruptionPermit>) {
        self.change_reconciler(&self.reconciler.0, |r| r.leaves_volume = permit);
    }

    /// Changes the state of the reconciler. If that changes anything, the controller gets a report at once.
    pub(crate) fn change_reconciler(
        &self,
        state: &watch::Sender<ReconcilerState>,
        change: impl FnOnce(&mut ReconcilerState),
    ) {
        let news = state.send_if_modified(|reconciler| {
            let before = reconciler.clone();
            change(reconciler);
            *reconciler != before
        });
        if news {
            self.report_now.notify_one();
        }
    }
}

/// What the reconciler is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// It makes a new copy, from the primary or from the store.
    Copying,
    /// It keeps the database stopped, so that its disk can be exchanged.
    LeavingVolume,
    /// Anything on which no other task depends.
    Other(&'static str),
}

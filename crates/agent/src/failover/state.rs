//! The state that the tasks of the failover share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use trine_engine_core::{
    ClientSessions, Connections, Diagnostics, EngineError, Fencing, ProcessState, Replication, Sealed,
    SwitchoverChecks,
};
use trine_protocol::{Condition, Epoch, Goal, Moment, NodeName, goal};

use super::position_history::PositionHistory;
use crate::features::{endpoints, notifications, upgrade, verify};
use crate::restart::RestartReason;
use crate::shared::{
    ClusterView, Core, FullReport, Investigation, Latencies, LocalVoter, PathTable, ReconcilerState,
    ReportStore, SurvivorTask, deref_to_core,
};

/// The handles of the failover. No feature has [`Fencing`], and only the reconciler has [`Replication`].
pub(crate) struct Failover {
    pub(crate) core: Arc<Core>,
    pub(crate) fencing: Arc<dyn Fencing>,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    pub(crate) sessions: Option<Arc<dyn ClientSessions>>,
    pub(crate) switchover: Option<Arc<dyn SwitchoverChecks>>,
    pub(crate) voter: Arc<LocalVoter>,
    /// The lease that a majority of the voters has granted: its epoch, and the time at which it ends.
    pub(crate) lease: watch::Sender<Option<(Epoch, Moment)>>,
    /// When the threads for heartbeats last ran. Updated once a second.
    pub(crate) pulse: watch::Sender<Moment>,
    /// Changes [`Core::reconciler`].
    pub(crate) reconciler_state: watch::Sender<ReconcilerState>,
    /// The proof that this node's copy is sealed, and the epoch of the seal. `None` once the copy is promoted
    /// or follows again.
    pub(crate) sealed_copy: Mutex<Option<(Epoch, Sealed)>>,
    /// The furthest positions that nodes have reported.
    pub(crate) positions: Mutex<PositionHistory>,
    /// An offset after the last long write that a switchover has waited for. `u64::MAX`: not known yet.
    pub(crate) long_write_end: AtomicU64,
    /// Starts an inspection of the database.
    pub(crate) inspect_now: Notify,
    /// Set when the agent has to restart.
    pub(crate) restart: watch::Sender<Option<RestartReason>>,
    pub(crate) reports: Arc<ReportStore>,
    pub(crate) paths: Arc<PathTable>,
    pub(crate) investigation: Arc<Investigation>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) notifications: Arc<notifications::Context>,
    pub(crate) upgrade: Arc<upgrade::Context>,
    pub(crate) verify: Arc<verify::Context>,
}

deref_to_core!(Failover);

impl Failover {
    /// See [`Core::change_reconciler`].
    pub(crate) fn update_reconciler(&self, change: impl FnOnce(&mut ReconcilerState)) {
        self.change_reconciler(&self.reconciler_state, change);
    }

    /// Stores the proof that this node's copy is sealed, and the epoch of the seal. `None`: the copy is about
    /// to follow again.
    pub(crate) fn set_sealed_copy(&self, sealed: Option<(Epoch, Sealed)>) {
        *self.sealed_copy.lock() = sealed;
    }

    /// Takes the proof that this node has sealed its copy in `epoch`. A promotion uses it up.
    pub(crate) fn take_sealed_copy(&self, epoch: Epoch) -> Option<Sealed> {
        let mut copy = self.sealed_copy.lock();
        copy.take_if(|(of, _)| *of == epoch).map(|(_, sealed)| sealed)
    }

    /// The goal of this node.
    pub(crate) fn goal(&self) -> Goal {
        let condition = Condition {
            promised: self.voter.promised(),
            data: self.inspection.borrow().copy,
            needs: self.reconciler.borrow().needs,
            atomic_rewind: self.engine.has_atomic_rewind(),
        };
        goal(&self.state(), self.me(), condition)
    }

    /// Whether the reconciler may do `task` now. The task must not keep the node from a primary.
    pub(crate) fn allows(&self, task: SurvivorTask) -> bool {
        let has_leader = self.consensus.leader().borrow().is_some();
        let is_needed = match task {
            SurvivorTask::ReadPosition => !has_leader,
            SurvivorTask::CatchUp => !has_leader || self.state().leadership().is_none(),
        };
        is_needed && self.serving.epoch().is_none()
    }

    /// Stores a node's report for the controller, and returns the reports of all nodes.
    pub(crate) fn record_report(&self, from: NodeName, full_report: FullReport) -> ClusterView {
        let suspect = Duration::from_millis(self.state().settings.suspect_ms);
        self.reports.record(from, full_report, suspect, &self.paths.verdicts().blocked)
    }

    /// Starts the database. Without a planned stop before, its copy is unproved from now on.
    pub(crate) async fn start_database(&self, engine: &dyn Replication) -> Result<(), EngineError> {
        let is_down = *self.engine.process().borrow() == ProcessState::Stopped;
        self.proof.note_start(is_down, self.clock.wall_ms());
        engine.start().await
    }

    /// Waits for `work` until the database has [`stalled`](Fencing::stalled) for `limit`.
    pub(crate) async fn while_working<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.fencing.stalled(limit) => None,
        }
    }

    /// Waits for a planned stop of the database, which keeps the proof of its copy.
    pub(crate) async fn planned_stop(
        &self,
        stop: impl Future<Output = Result<(), EngineError>>,
    ) -> Result<(), EngineError> {
        let is_up = *self.engine.process().borrow() == ProcessState::Running;
        stop.await?;
        if is_up {
            self.proof.note_planned_stop();
        }
        Ok(())
    }
}

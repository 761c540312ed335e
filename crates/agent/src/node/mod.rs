//! The state that the tasks of one agent share.

mod availability;
mod catalog_cache;
mod cluster_view;
mod comparisons;
mod core;
mod disk_state;
mod drill_queue;
mod drill_store;
mod event_log;
mod file_comparison;
mod floor;
mod host;
mod investigation;
mod latencies;
mod live_setting;
mod log_witness;
mod minute_log;
mod notifier;
mod operation_state;
mod own_proof;
mod paths;
mod position_history;
mod replica_registry;
mod report_store;
mod rotation_state;
mod route_table;
mod saved;
mod serving;
mod site_state;
mod store_claim;
mod store_state;
mod strain;
mod survivor_state;
mod task_metrics;
mod ticks;
mod upgrades;
mod voter;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use trine_api::DrillStatus;
use trine_config::Secrets;
use trine_endpoint::Endpoint;
use trine_engine_core::{
    Accounts, ClientSessions, Connections, Diagnostics, EngineError, Fencing, Inspection, Parameters,
    ProcessState, Replication, Sealed, SwitchoverChecks, Upstream,
};
use trine_metrics::{Metrics, SeriesHistory};
use trine_protocol::{
    ClusterState, Condition, DisruptionPermit, Epoch, Goal, Moment, NodeName, Position, ProbedDisk,
    Readiness, Repair, ReplacedPart, goal,
};
use trine_transport::CallError;

use crate::restart::RestartReason;

pub(crate) use self::core::Core;
pub(crate) use availability::{Availability, ProbeFailures};
pub(crate) use catalog_cache::StoreContent;
pub(crate) use cluster_view::{ClusterView, FullReport, MAX_REPORT_AGE};
pub(crate) use comparisons::{ComparisonReport, Comparisons};
pub(crate) use disk_state::{DiskState, KnownDisks};
pub(crate) use drill_queue::{DrillJob, DrillQueue};
pub(crate) use drill_store::DrillStore;
pub(crate) use event_log::{EventLog, archive_events};
pub(crate) use file_comparison::{FileComparison, FileFinding, Mismatch};
pub use host::Host;
pub(crate) use investigation::Investigation;
pub(crate) use latencies::Latencies;
pub(crate) use live_setting::with_each_value;
pub(crate) use log_witness::LogWitness;
pub(crate) use notifier::Notifier;
pub(crate) use operation_state::{OperationProgress, OperationState};
pub(crate) use own_proof::ProofRecord;
pub(crate) use paths::{PathKind, PathTable};
pub(crate) use position_history::PositionHistory;
pub(crate) use replica_registry::{Registration, ReplicaRegistry, weight_of_lag};
pub(crate) use report_store::{MAX_REPORT_GAP, ReportStore};
pub(crate) use rotation_state::{RotationState, SecretHistory, SecretSet, SecretSetId, SecretsRecord};
pub(crate) use route_table::{HandOverNotice, RouteTable, Waiter, is_strong};
pub(crate) use saved::Saved;
pub(crate) use serving::Serving;
pub(crate) use site_state::SiteState;
pub use store_claim::StoreClaim;
pub(crate) use store_state::{
    Audit, BackupSurvey, LogId, OpenStore, ShipAnswer, ShipOrder, ShipOutcome, ShipProgress, Shipping,
    StoreState, StoreTask,
};
pub(crate) use strain::Strain;
pub(crate) use survivor_state::{SurvivorState, SurvivorTask};
pub(crate) use task_metrics::{FenceReason, TaskMetrics};
pub(crate) use ticks::Ticks;
pub(crate) use upgrades::{RESTARTED_FILE, Upgrades, is_alarm_of_upgrade};
pub(crate) use voter::LocalVoter;

/// The shared state of one node's tasks.
pub(crate) struct Node {
    pub(crate) core: Arc<Core>,
    pub(crate) secrets: watch::Sender<Arc<Secrets>>,
    pub(crate) rotation: RotationState,
    pub(crate) operations: OperationState,
    /// The timer of the periodic tasks.
    pub(crate) ticks: Ticks,
    pub(crate) fencing: Arc<dyn Fencing>,
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    pub(crate) parameters: Option<Arc<dyn Parameters>>,
    pub(crate) accounts: Option<Arc<dyn Accounts>>,
    pub(crate) sessions: Option<Arc<dyn ClientSessions>>,
    pub(crate) switchover: Option<Arc<dyn SwitchoverChecks>>,
    /// Held while users or databases are changed.
    pub(crate) account_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) voter: LocalVoter,
    /// The cluster's events on this node's disk.
    pub(crate) events: Arc<EventLog>,
    /// The drills that this node runs or has run.
    pub(crate) drills: DrillStore,
    pub(crate) drill_work: DrillWork,
    /// The cluster's availability, as this node has probed it.
    pub(crate) availability: Availability,
    /// The reports of all nodes. Used while this node leads consensus.
    pub(crate) reports: ReportStore,
    /// Where the endpoints lead.
    pub(crate) routes: RouteTable,
    pub(crate) endpoints: Endpoints,
    /// The lease that a majority of the voters has granted: its epoch, and the time at which it ends.
    pub(crate) lease: watch::Sender<Option<(Epoch, Moment)>>,
    /// When the threads for heartbeats last ran. Updated once a second.
    pub(crate) pulse: watch::Sender<Moment>,
    /// When the database was last seen streaming. A promotion resets it to `None`.
    pub(crate) last_streaming: watch::Sender<Option<Moment>>,
    /// The proof that this node's copy is sealed, and the epoch of the seal. `None` once the copy is promoted
    /// or follows again.
    pub(crate) sealed_copy: Mutex<Option<(Epoch, Sealed)>>,
    /// Which of the other nodes this node can reach.
    pub(crate) paths: PathTable,
    pub(crate) strain: Strain,
    /// The state of the reconciler.
    pub(crate) reconciler: watch::Sender<ReconcilerState>,
    /// The furthest positions that nodes have reported.
    pub(crate) positions: Mutex<PositionHistory>,
    /// How this node's `trine.toml` differs from what it should agree with.
    pub(crate) files: FileComparison,
    /// What is known about this node's disk and links, for the checks that follow a trouble.
    pub(crate) investigation: Investigation,
    /// How fast this node is.
    pub(crate) latencies: Latencies,
    /// Who is told about alarms and events.
    pub(crate) notifier: Notifier,
    pub(crate) comparisons: Comparisons,
    pub(crate) disks: DiskState,
    /// The read replicas that report to this node.
    pub(crate) replicas: ReplicaRegistry,
    /// Set when the agent has to restart.
    pub(crate) restart: watch::Sender<Option<RestartReason>>,
    /// Starts an inspection of the database.
    pub(crate) inspect_now: Notify,
    /// The metrics of this node.
    pub(crate) metrics: Metrics,
    /// The latest values of the metrics that the console draws.
    pub(crate) metrics_history: SeriesHistory,
}

/// The ports for clients.
#[derive(Default)]
pub(crate) struct Endpoints {
    /// The writer endpoint, once it is open.
    pub(crate) writer: OnceLock<Endpoint>,
    /// The reader endpoint, once it is open.
    pub(crate) reader: OnceLock<Endpoint>,
    /// The instance endpoint, once it is open.
    pub(crate) instance: OnceLock<Endpoint>,
    /// Whether the agent stops, and takes no more clients.
    pub(crate) is_closing: std::sync::atomic::AtomicBool,
    /// An offset after the last long write that a switchover has waited for. `u64::MAX`: not known yet.
    pub(crate) long_write_end: AtomicU64,
}

#[derive(Default)]
pub(crate) struct DrillWork {
    /// The drill that begins next.
    pub(crate) queue: DrillQueue,
    /// The drills of the other nodes, and when these nodes were asked.
    pub(crate) of_others: tokio::sync::Mutex<Option<(Moment, Vec<DrillStatus>)>>,
}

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
    /// What the reconciler is doing now, for people. `None`: nothing in particular.
    pub(crate) work: Option<&'static str>,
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

    /// The two kinds of `work` that make a new copy.
    pub(crate) const COPIES_PRIMARY: &str = "copying the primary's data";
    pub(crate) const COPIES_STORE: &str = "copying the data from the store";

    pub(crate) fn is_copying(&self) -> bool {
        matches!(self.work, Some(Self::COPIES_PRIMARY | Self::COPIES_STORE))
    }
}

impl std::ops::Deref for Node {
    type Target = Arc<Core>;

    fn deref(&self) -> &Arc<Core> {
        &self.core
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Node {
    /// The secrets in force. They change, too.
    pub(crate) fn secrets(&self) -> Arc<Secrets> {
        self.secrets.borrow().clone()
    }

    /// The database of another node, at the IP address that this node has now.
    pub(crate) async fn upstream(&self, node: &NodeName) -> Result<Upstream, CallError> {
        let ip = self.peers.ip_address(node).await?;
        Ok(Upstream { node: node.clone(), address: SocketAddr::new(ip, self.config().ports.database) })
    }

    /// The furthest positions that nodes have reported.
    pub(crate) fn positions(&self) -> MutexGuard<'_, PositionHistory> {
        self.positions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the proof that this node's copy is sealed, and the epoch of the seal. `None`: the copy is about
    /// to follow again.
    pub(crate) fn set_sealed_copy(&self, sealed: Option<(Epoch, Sealed)>) {
        *self.sealed_copy.lock().unwrap_or_else(PoisonError::into_inner) = sealed;
    }

    /// Takes the proof that this node has sealed its copy in `epoch`. A promotion uses it up.
    pub(crate) fn take_sealed_copy(&self, epoch: Epoch) -> Option<Sealed> {
        let mut copy = self.sealed_copy.lock().unwrap_or_else(PoisonError::into_inner);
        copy.take_if(|(of, _)| *of == epoch).map(|(_, sealed)| sealed)
    }

    /// What the gate needs of the reports, as far as they still count.
    pub(crate) fn readiness(&self, state: &ClusterState) -> Readiness {
        let view = self.cluster_view.borrow();
        if view.is_recent(&*self.clock) { view.readiness(state) } else { Readiness::default() }
    }

    /// The disks that this process uses, and what is wrong with them.
    pub(crate) fn volumes(&self) -> BTreeMap<ReplacedPart, ProbedDisk> {
        self.host.volumes().unwrap_or_else(|| self.investigation.disks().clone())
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

    /// Changes the state of the reconciler. If that changes anything, the controller gets a report at once.
    pub(crate) fn update_reconciler(&self, change: impl FnOnce(&mut ReconcilerState)) {
        let news = self.reconciler.send_if_modified(|reconciler| {
            let before = reconciler.clone();
            change(reconciler);
            *reconciler != before
        });
        if news {
            self.report_now.notify_one();
        }
    }

    /// Restarts the agent, and with it the database.
    pub(crate) fn restart_in_turn(&self, _: &DisruptionPermit) {
        self.restart.send_replace(Some(RestartReason::Ordered));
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

    /// See [`SwitchoverChecks::has_unchecked_ddl`].
    pub(crate) fn has_unchecked_ddl(&self) -> bool {
        self.switchover.as_ref().is_some_and(|checks| checks.has_unchecked_ddl())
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

    /// Inspects the database now, and notifies the tasks and the controller of changes.
    pub(crate) async fn inspect(&self) -> Inspection {
        let began = self.clock.now();
        let seen = if self.disks.missing.borrow().is_some() {
            // Whatever is in the disk's place says nothing about this node's copy.
            Inspection::of(trine_protocol::CopyState::Incomplete, ProcessState::Stopped)
        } else {
            self.engine.inspect().await
        };
        if *self.engine.process().borrow() != ProcessState::Stopped {
            self.proof.note_running();
        }
        let following = self.reconciler.borrow().following;
        self.store.witness.record_inspection(&seen, following, began, &*self.clock);
        if seen.streaming {
            // An inspection may end after a promotion. The check is under the lock that its reset takes.
            self.last_streaming.send_modify(|at| {
                *at = self.serving.epoch().is_none().then(|| self.clock.now());
            });
        }
        self.inspection.send_if_modified(|old| {
            let news = old.copy != seen.copy
                || old.process != seen.process
                || old.role != seen.role
                || old.streaming != seen.streaming
                || old.rewind_ready != seen.rewind_ready;
            *old = seen.clone();
            if news {
                self.report_now.notify_one();
            }
            news
        });
        seen
    }
}

//! The part of a node that all tasks see. With it, they can neither start, stop nor promote the database, and
//! they reach no lease, vote, secret or endpoint.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use trine_config::Config;
use trine_consensus::Consensus;
use trine_engine_core::{Inspection, Observation, Progress, SyncBarrier};
use trine_metrics::Metrics;
use trine_platform::Clock;
use trine_protocol::{
    Actor, ApplyOutcome, Change, ClusterState, Command, EventKind, Evidence, FeatureLevel, Moment, NodeName,
    Proof, Readiness,
};
use trine_transport::Peers;

use super::cluster_view::ClusterView;
use super::disk_state::DiskState;
use super::host::Host;
use super::own_proof::OwnProof;
use super::problems::{RaisedProblems, StoreTask};
use super::published::Published;
use super::reconciler_state::ReconcilerState;
use super::saved::Saved;
use super::serving::Serving;
use super::site_state::SiteState;
use super::store_claim::StoreClaim;
use super::store_state::{LogId, OpenStore, StoreState};
use super::strain::Strain;
use super::task_metrics::TaskMetrics;
use super::ticks::Ticks;

/// How long a proposal may take. After that, the caller checks the state again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Core {
    pub(crate) name: NodeName,
    /// The node's file, with the specification laid over it.
    pub(crate) configs: watch::Sender<Arc<Config>>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) engine: Arc<dyn Observation>,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) serving: Arc<Serving>,
    /// The latest inspection of the database.
    pub(crate) inspection: watch::Sender<Inspection>,
    /// When the database was last seen streaming. A promotion resets it to `None`.
    pub(crate) last_streaming: watch::Sender<Option<Moment>>,
    pub(crate) reconciler: Published<ReconcilerState>,
    pub(crate) disks: DiskState,
    pub(crate) strain: Strain,
    /// The timer of the periodic tasks.
    pub(crate) ticks: Ticks,
    pub(crate) metrics: Metrics,
    pub(crate) proof: Saved<OwnProof>,
    pub(crate) floor: Saved<super::floor::Floor>,
    /// The latest reports of all nodes, from the controller.
    pub(crate) cluster_view: watch::Sender<ClusterView>,
    /// The progress of the copy that is being made.
    pub(crate) progress: watch::Sender<Progress>,
    /// This node's part in the backups.
    pub(crate) store: StoreState,
    pub(crate) site: SiteState,
    /// In a group of one: this instance's claim in the store.
    pub(crate) claim: Option<Arc<dyn StoreClaim>>,
    /// Sends a report to the controller.
    pub(crate) report_now: Notify,
    /// Those of the metrics that the tasks with real-time priority update.
    pub(crate) task_metrics: TaskMetrics,
    pub(crate) barriers: Arc<dyn SyncBarrier>,
    pub(crate) problems: RaisedProblems,
}

/// Lets the context of a feature, which has a field `core`, be used as a [`Core`].
macro_rules! deref_to_core {
    ($context:ty) => {
        impl std::ops::Deref for $context {
            type Target = std::sync::Arc<$crate::shared::Core>;

            fn deref(&self) -> &Self::Target {
                &self.core
            }
        }

        impl std::fmt::Debug for $context {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($context)).field("name", &self.name).finish_non_exhaustive()
            }
        }
    };
}
pub(crate) use deref_to_core;

impl Core {
    /// This node's name.
    pub(crate) fn me(&self) -> &NodeName {
        &self.name
    }

    /// The configuration in force. It changes, so a task must not keep it.
    pub(crate) fn config(&self) -> Arc<Config> {
        self.configs.borrow().clone()
    }

    /// The cluster's state, as this node has applied it.
    pub(crate) fn state(&self) -> Arc<ClusterState> {
        self.consensus.state().borrow().clone()
    }

    /// Why this node's copy is damaged, by a checksum or by a comparison.
    pub(crate) fn damage(&self) -> Option<String> {
        self.engine.damage().or(self.proof.record().damage)
    }

    /// How far this node's copy is trusted.
    pub(crate) fn own_proof(&self) -> Proof {
        if self.damage().is_some() { Proof::Damaged } else { self.proof.record().proof }
    }

    /// Proposes a change to consensus, on behalf of the agent. Returns the outcome, which may be a refusal.
    /// `None`: there was no answer, and the change may or may not have happened.
    pub(crate) async fn propose(&self, change: Change) -> Option<ApplyOutcome> {
        self.propose_as(None, change).await
    }

    /// Proposes a change on behalf of `actor`; see [`propose`](Self::propose).
    pub(crate) async fn propose_as(&self, actor: Option<Actor>, change: Change) -> Option<ApplyOutcome> {
        let (change, at_ms) = (self.reworded(change)?, self.clock.wall_ms());
        let has_actors = self.consensus.state().borrow().level >= FeatureLevel::ACTORS;
        let command =
            Command { actor: actor.filter(|_| has_actors), ..Command::new(self.me().clone(), at_ms, change) };
        let began = self.clock.now();
        match self.consensus.propose(command, PROPOSE_TIMEOUT).await {
            Ok(outcome) => {
                self.task_metrics.commits.observe(self.clock.now().since(began));
                Some(outcome)
            }
            Err(error) => {
                tracing::warn!(%error, "no answer to a proposal; the agent checks the state again");
                None
            }
        }
    }

    /// Records an event in the cluster's state.
    pub(crate) async fn record_event(&self, kind: EventKind, text: String, evidence: Evidence) {
        let _ = self.propose(Change::RecordEvent { kind, text, evidence }).await;
    }

    /// Like [`record_event`](Self::record_event), but records the event even if the caller is dropped. The
    /// reconciler drops its work when the goal changes, and the event may be about that change.
    pub(crate) fn spawn_record_event(self: &Arc<Self>, kind: EventKind, text: String, evidence: Evidence) {
        let node = Arc::clone(self);
        tokio::spawn(async move { node.record_event(kind, text, evidence).await });
    }

    /// The open store, if it is the one that has this log. Otherwise the reason, for people.
    pub(crate) fn store_of(&self, log: &LogId) -> Result<OpenStore, String> {
        let Some(open) = self.store.open.borrow().clone() else {
            let problem = self.problems.get(StoreTask::Connection);
            return Err(problem.unwrap_or_else(|| "the store is not open yet".to_owned()));
        };
        let descriptor = open.store.descriptor();
        if descriptor.series != log.series || log.instance.as_ref() != Some(&descriptor.instance) {
            return Err("the node uses another storage than the primary".to_owned());
        }
        Ok(open)
    }

    /// See [`Host::rewording`].
    pub(crate) fn reworded<T: Serialize + DeserializeOwned>(&self, sent: T) -> Option<T> {
        let Some(reword) = self.host.rewording() else { return Some(sent) };
        serde_json::from_value(reword(&self.state(), serde_json::to_value(sent).ok()?)).ok()
    }

    /// What the gate needs of the reports, as far as they still count.
    pub(crate) fn readiness(&self, state: &ClusterState) -> Readiness {
        let view = self.cluster_view.borrow();
        if view.is_recent(&*self.clock) { view.readiness(state) } else { Readiness::default() }
    }
}

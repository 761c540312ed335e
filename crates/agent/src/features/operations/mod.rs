//! Drives the planned operations while this node leads consensus. The rules say what is next, and the driver
//! does it through [`Effects`], so it knows nothing of the node.

mod driver;
mod mover;
mod replacer;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::Instant;
use trine_consensus::Consensus;
use trine_protocol::{Change, ClusterState, NodeName, Replacement, ReplacementPolicy};

use crate::shared::{ClusterView, OperationProgress};

/// What the driver works with.
#[derive(Clone)]
pub(crate) struct Driver {
    pub(crate) me: NodeName,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) clock: Arc<dyn trine_platform::Clock>,
    pub(crate) effects: Arc<dyn Effects>,
    /// The node that should take over from a slow primary.
    pub(crate) slow_successor: watch::Receiver<Option<NodeName>>,
    pub(crate) progress: watch::Sender<OperationProgress>,
}

/// What the leader knows besides the replicated state.
pub(crate) struct Situation {
    pub(crate) view: ClusterView,
    /// `None`: nothing is replaced.
    pub(crate) policy: Option<ReplacementPolicy>,
    /// The nodes that can't report because their state's disk has failed.
    pub(crate) without_state: BTreeSet<NodeName>,
    /// When the node's other tasks wake up for the next second.
    pub(crate) next_second: Instant,
}

/// All that the driver does to the world. An error is a text for people.
#[async_trait]
pub(crate) trait Effects: Send + Sync {
    fn look(&self) -> Situation;

    async fn record(&self, change: Change) -> Result<(), String>;

    /// Lets the primary get ready to stop, while it still serves. Takes up to half a minute.
    async fn prepare_switchover(&self, state: &ClusterState, to: Option<&NodeName>) -> Result<(), String>;

    async fn ask_observer(&self, action: &str, about: &NodeName, because: &str) -> Result<(), String>;

    /// Runs the operator's program for machines once.
    async fn provide_machine(&self, of: &Replacement) -> Result<(), String>;
}

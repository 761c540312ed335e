//! This node's part in the planned operations.

use tokio::sync::watch;
use trine_protocol::{NodeName, RolloutReport};

use super::upgrades::Upgrades;

#[derive(Debug, Default)]
pub(crate) struct OperationState {
    /// How far this node is with the specification.
    pub(crate) rollout: watch::Sender<RolloutReport>,
    pub(crate) upgrades: Upgrades,
    /// While this node leads consensus: the node that should take over from a slow primary.
    pub(crate) slow_successor: watch::Sender<Option<NodeName>>,
    pub(crate) progress: watch::Sender<OperationProgress>,
}

/// What the driver tells people. Empty on a node that does not lead consensus.
#[derive(Clone, Debug, Default)]
pub(crate) struct OperationProgress {
    /// Why the rollout does not get on.
    pub(crate) rollout_problem: Option<String>,
    /// How a replacement stands, and whether a person has to act.
    pub(crate) replacement: Option<(String, bool)>,
    /// Why the last attempt to leave a slow primary has failed.
    pub(crate) slow_refusal: Option<String>,
}

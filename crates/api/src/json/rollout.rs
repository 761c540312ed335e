//! The progress of a change.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// How far the cluster is from its specification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutStatus {
    /// The newest revision of the specification.
    pub revision: u64,
    /// What happens now, or what the rollout waits for. `None`: it is done.
    pub step: Option<String>,
    /// The members that do not report. They get the revision when they are back.
    pub away: Vec<NodeName>,
    /// Why the revision that was asked about has been undone.
    pub rolled_back: Option<String>,
}

/// A request to restart databases, one at a time. The primary hands over to a standby first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestartRequest {
    /// The node. `None`: all nodes.
    pub node: Option<NodeName>,
}

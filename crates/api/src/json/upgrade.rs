//! Upgrades of trine and of the database.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;
pub use trine_protocol::{UpgradeOrder, UpgradeStage};

/// What to do with a cluster that has an [unsupported](crate::NodeStatus::is_unsupported) node.
pub const UPGRADE_STEPS: &str = "A rolling upgrade to this version must begin at 0.3.0. Either upgrade every \
    node to 0.3.0 first, or stop all agents, install this version on every node, and start them again";

/// A request about an upgrade. It names no program: the nodes use what is installed on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpgradeRequest {
    /// What to do.
    pub action: UpgradeAction,
    /// Whether PostgreSQL gets another major version.
    pub major: bool,
    /// This major version. `None`: the newest that is installed.
    pub to: Option<u32>,
    /// Whether the upgrade waits for `maintenance.window`.
    pub in_window: bool,
}

/// See [`UpgradeRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeAction {
    /// Changes nothing.
    #[default]
    Check,
    /// Tries a major upgrade on a copy.
    Rehearse,
    /// Begins the upgrade. A major one must have been rehearsed.
    Start,
    /// Ends the upgrade that waits or is under way.
    Cancel,
}

/// The answer to an [`UpgradeRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradePlan {
    /// What each node runs, and what it would run.
    pub nodes: BTreeMap<NodeName, NodeVersions>,
    /// What happens, in this order. Empty: there is nothing to upgrade.
    pub steps: Vec<String>,
    /// Why the upgrade would be refused.
    pub refusal: Option<String>,
    /// The latest order, after this request.
    pub order: Option<UpgradeOrder>,
}

/// The programs of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeVersions {
    /// The agent.
    pub trine: ProgramVersions,
    /// The database. For a volume, a version is the checksum of the program, or the id of the image.
    pub database: ProgramVersions,
    /// Whether the node's file has an `upgrade.command`.
    pub has_command: bool,
}

/// One program of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProgramVersions {
    /// The version that runs.
    pub running: String,
    /// The version that the upgrade would start.
    pub installed: String,
    /// Whether that is another program, even if it has the same version.
    pub differs: bool,
}

/// The latest order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeStatus {
    /// `None`: nobody has ordered an upgrade.
    pub order: Option<UpgradeOrder>,
}

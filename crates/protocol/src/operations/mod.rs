//! Planned work: the operations under way, and the gate through which each of their disruptions passes.
//!
//! Failovers never ask, and neither does a primary that can't stay.

mod gate;
mod obstacle;
mod outside_stop;
mod readiness;
mod upgrade;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use gate::{Disruption, DisruptionPermit, admit};
pub use obstacle::Obstacle;
pub use outside_stop::admit_outside_stop;
pub use readiness::Readiness;
pub use upgrade::{UpgradeOrder, UpgradeStage, upgrade_order};

use crate::{ClusterState, NodeName, OperatorRequest, Record, SiteStage};

/// Work that changes the cluster, and has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[display("{text}")]
pub struct PlannedOperation {
    /// What it is.
    pub kind: OperationKind,
    /// The node that it has taken out of service, or is about to.
    pub node: Option<NodeName>,
    /// What it means for other operations.
    pub stage: OperationStage,
    /// How far it is, for people.
    pub text: String,
}

/// See [`PlannedOperation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// A switchover or failover on request: of a person, or of another operation.
    Switchover,
    /// A requested new copy.
    Rebuild,
    /// The rollout of settings.
    Settings,
    /// A change of the members, or of their machines by a person.
    Members,
    /// The automatic replacement of a volume or a machine.
    Replacement,
    /// An upgrade that restarts the nodes in turn.
    Upgrade,
    /// A major upgrade, or its rehearsal.
    MajorUpgrade,
    /// A new password or certificate authority.
    Rotation,
    /// The cluster follows a source, or changes between following and leading.
    Following,
    /// A kind that a later version has added.
    #[serde(other)]
    Other,
}

/// See [`PlannedOperation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationStage {
    /// It has a permit, so other disruptions wait.
    Disrupting,
    /// It has further steps to take, and holds no permit now.
    Running,
    /// It waits for a person, or for the maintenance window.
    #[serde(other)]
    Waiting,
}

/// The record that the nodes trust two certificate authorities. The keys stay with the operator.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct AuthorityRotation {}

impl Record for AuthorityRotation {
    const KEY: &'static str = "authority";
}

/// What the rules need of the agents' record of the secrets.
#[derive(Serialize, Deserialize)]
struct PasswordRotation {
    is_app_pending: bool,
}

impl Record for PasswordRotation {
    const KEY: &'static str = "secrets";
}

impl ClusterState {
    /// Returns the operations under way, the disrupting ones first. They follow from the other fields, so no
    /// list can be out of date.
    #[must_use]
    pub fn operations(&self) -> Vec<PlannedOperation> {
        use OperationKind as Kind;
        use OperationStage::{Disrupting, Running, Waiting};
        let (wanted, order, mut all) = (&self.specification, upgrade_order(self), Vec::new());
        let mut add = |kind, node: Option<&NodeName>, stage, text| {
            all.push(PlannedOperation { kind, node: node.cloned(), stage, text });
        };
        // Those of the rollout come first: below feature level 4, consensus counts only them.
        for node in wanted.machines.replacing.iter().chain(&wanted.machines.vacant) {
            add(Kind::Members, Some(node), Disrupting, format!("the machine of {node} is being replaced"));
        }
        if let Some(node) = wanted.turn.as_ref().map(|turn| &turn.node) {
            let upgrades = order.as_ref().is_some_and(|order| order.stage == UpgradeStage::Rolling);
            let kind = if upgrades { Kind::Upgrade } else { Kind::Settings };
            add(kind, Some(node), Disrupting, format!("{node} restarts, and is not back yet"));
        }
        if let Some(of) = &self.replacements.current {
            add(Kind::Replacement, Some(&of.node), Disrupting, format!("{of} is being replaced"));
        }
        if let Some(site) = self.site().filter(|site| site.stage != SiteStage::Leading) {
            let stage = if site.holds_elections() { Disrupting } else { Running };
            add(Kind::Following, None, stage, site.text().to_owned());
        }
        if let Some((number, request)) = &self.request {
            let (kind, node) = match request {
                OperatorRequest::Rebuild { node } => (Kind::Rebuild, Some(node)),
                _ => (Kind::Switchover, self.primary()),
            };
            let what = self.request_log.back().map(|record| format!(" ({})", record.text()));
            let text = format!("request {number} has not ended yet{}", what.unwrap_or_default());
            add(kind, node, Disrupting, text);
        }
        if let Some(order) = order.filter(|order| order.stage.is_active()) {
            let stage = match order.stage {
                UpgradeStage::Scheduled => Waiting,
                UpgradeStage::Rolling | UpgradeStage::Finishing => Running,
                // Its way back may need a repair.
                _ if order.failure.is_some() => Running,
                _ => Disrupting,
            };
            add(order.major.map_or(Kind::Upgrade, |_| Kind::MajorUpgrade), None, stage, order.to_string());
        }
        if wanted.settled != wanted.revision {
            add(Kind::Settings, None, Running, format!("revision {} is being rolled out", wanted.revision));
        }
        for node in self.members.keys().filter(|node| self.is_unwanted(node)) {
            add(Kind::Members, Some(node), Running, format!("{node} is being removed"));
        }
        if PasswordRotation::of(self).is_some_and(|secrets| secrets.is_app_pending) {
            add(Kind::Rotation, None, Running, "the database gets a new password".to_owned());
        }
        if AuthorityRotation::of(self).is_some() {
            let text = "the nodes trust two CAs: `trine rotate ca` completes the rotation";
            add(Kind::Rotation, None, Waiting, text.to_owned());
        }
        all.sort_by_key(|operation| operation.stage);
        all
    }
}

impl OperationKind {
    /// Whether the rollout takes the steps of this kind.
    pub(crate) fn is_rolled_out(self) -> bool {
        matches!(self, Self::Settings | Self::Members | Self::Upgrade)
    }
}

//! The reports of all nodes, which the controller sends to every node. With them, any node can show the state
//! of the whole cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_api::NodeStatus;
use trine_platform::Clock;
use trine_protocol::{
    AlarmKind, ClusterState, FeatureLevel, Moment, NextStep, NodeName, NodeReport, ProbedDisks, Problem,
    Readiness, ReplacementReports, RolloutReport, ServiceReport, next_step,
};

use super::own_proof::ProofRecord;

/// The age from which a report no longer counts. A node without a newer report counts as silent.
pub(crate) const MAX_REPORT_AGE: Duration = Duration::from_millis(1500);

/// Returns the status of the cluster, as the API shows it.
pub(crate) type StatusSource = std::sync::Arc<dyn Fn() -> trine_api::Status + Send + Sync>;

/// A node's report on itself: `report` for the controller, `status` for people.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FullReport {
    pub(crate) report: NodeReport,
    pub(crate) status: NodeStatus,
    /// Whether reader endpoints may lead to this node.
    pub(crate) readable: bool,
    /// The sessions that the node's reader endpoint has at each node's database.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) readers: BTreeMap<NodeName, usize>,
    /// Whether the node is a standby that does not apply what it receives, and has said so in an alarm.
    #[serde(default)]
    pub(crate) is_replay_stuck: bool,
    #[serde(default)]
    pub(crate) disks: ProbedDisks,
    /// From the leader of consensus: how a replacement stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replacement: Option<String>,
    /// Whether the node still applies its log, and can seal or follow only after that.
    #[serde(default)]
    pub(crate) is_applying: bool,
    /// How far the node is with the specification.
    #[serde(default)]
    pub(crate) rollout: RolloutReport,
    /// All problems that the node knows, for the cluster's troubles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) problems: Vec<Problem>,
    #[serde(default)]
    pub(crate) service: ServiceReport,
    /// Since when the node's probes can't write, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unserved_since_ms: Option<u64>,
    /// Only in a cluster with a source or a second site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) site: Option<trine_protocol::SiteReport>,
    /// `None`: the node runs 0.3.0, which keeps no proof of its copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) comparisons: Option<ComparisonReport>,
}

impl FullReport {
    /// The problems of the node. Those of an unsupported release can't be read.
    pub(crate) fn known_problems(&self) -> Vec<Problem> {
        if !self.status.is_unsupported() {
            return self.problems.clone();
        }
        vec![Problem::new(AlarmKind::OldRelease, "it runs a release of trine before 0.3.0")]
    }
}

/// The reports that the controller has. Each node gets them as the answer to its own report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClusterView {
    /// The node that runs the controller.
    pub(crate) from: Option<NodeName>,
    /// The latest report of each node that the controller still hears from.
    pub(crate) reports: BTreeMap<NodeName, FullReport>,
    /// When this view arrived at this node.
    #[serde(skip)]
    pub(crate) at: Option<Moment>,
}

impl ClusterView {
    /// After this time without news from the controller, a node counts as cut off from the others. It is
    /// longer than the election of another leader of consensus.
    pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(5);

    /// Whether this node has heard from the controller a short time ago.
    pub(crate) fn is_current(&self, clock: &dyn Clock) -> bool {
        self.at.is_some_and(|at| clock.now().since(at) < clock.patient(Self::MAX_SILENCE))
    }

    /// Whether the reports of this view still count.
    pub(crate) fn is_recent(&self, clock: &dyn Clock) -> bool {
        self.at.is_some_and(|at| clock.now().since(at) < clock.patient(MAX_REPORT_AGE))
    }

    /// Returns a node whose release is so old that this agent must end. A single node that was forgotten in
    /// an upgrade does not count, or its return would stop the cluster.
    pub(crate) fn unsupported_node(&self, state: &ClusterState) -> Option<NodeName> {
        let is_old = |name: &&NodeName| self.reports.get(*name).is_some_and(|r| r.status.is_unsupported());
        let is_outvoted = state.voters().filter(is_old).count() < state.majority();
        let is_upgraded = is_outvoted && state.level >= FeatureLevel::OLDEST_SUPPORTED;
        state.members.keys().find(is_old).filter(|_| !is_upgraded).cloned()
    }

    /// The next step of the rollout, according to these reports.
    pub(crate) fn next_step(&self, state: &ClusterState) -> NextStep {
        next_step(state, &self.reports.iter().map(|(name, r)| (name, (&r.report, &r.rollout))).collect())
    }

    /// The reports in the form that the rule of replacements takes.
    pub(crate) fn disk_reports(&self) -> ReplacementReports<'_> {
        self.reports.iter().map(|(name, r)| (name, (&r.report, &r.disks))).collect()
    }

    /// The reports in the form that the gate takes.
    pub(crate) fn readiness(&self, state: &ClusterState) -> Readiness {
        Readiness::with_disks(state, &self.disk_reports())
    }

    pub(crate) fn site_reports(&self) -> Vec<&trine_protocol::SiteReport> {
        self.reports.values().filter_map(|full| full.site.as_ref()).collect()
    }

    pub(crate) fn node_reports(&self) -> BTreeMap<NodeName, &NodeReport> {
        self.reports.iter().map(|(name, full)| (name.clone(), &full.report)).collect()
    }

    /// The latest report of a node, if it still counts.
    pub(crate) fn recent_report(&self, clock: &dyn Clock, node: &NodeName) -> Option<&FullReport> {
        self.reports.get(node).filter(|_| self.is_recent(clock))
    }
}

/// The part of a node's report that is about comparisons.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ComparisonReport {
    pub(crate) own: ProofRecord,
    /// From a primary: the records that the copies should have by now.
    pub(crate) verdicts: BTreeMap<NodeName, ProofRecord>,
    /// From a primary: the last request for a rebuild that need not wait for a comparison any more.
    pub(crate) checked_request: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::report::own_report;
    use crate::testing::{TestNode, name};

    #[tokio::test(start_paused = true)]
    async fn an_old_release_ends_the_agent_unless_it_is_a_minority_in_an_upgraded_cluster() {
        let t = TestNode::new("n1").await;
        let unsupported = |level, versions: &[&str]| {
            let mut view = ClusterView::default();
            for (node, version) in ["n2", "n3"].into_iter().zip(versions) {
                let report = view.reports.entry(name(node)).or_insert(own_report(&t.node));
                report.status.agent_version = Some((*version).to_owned());
            }
            let state = ClusterState { level: FeatureLevel(level), ..(*t.node.state()).clone() };
            view.unsupported_node(&state)
        };
        assert_eq!(unsupported(3, &["0.3.0", "0.3.0"]), None);
        assert_eq!(unsupported(3, &["0.3.0", "0.2.0"]), Some(name("n3")));
        assert_eq!(unsupported(4, &["0.2.0", "0.2.0"]), Some(name("n2")));
        assert_eq!(unsupported(4, &["0.3.0", "0.2.0"]), None);
    }
}

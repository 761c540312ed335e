//! What the leader of consensus knows about the nodes: the input of the controller and the trouble monitor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{
    ClusterState, Moment, NodeName, NodeReport, Problem, ReceivedReport, ServiceReport, SlowPart,
    SlowVerdicts,
};

/// What is known about the nodes.
#[derive(Clone, Debug, Default)]
pub struct ObservedCluster {
    /// The latest report of each node.
    pub reports: BTreeMap<NodeName, ReceivedReport>,
    /// What the nodes have said about their service.
    pub services: BTreeMap<NodeName, ServiceReport>,
    /// The nodes that still apply their log for a seal, and have not failed.
    pub applying: BTreeSet<NodeName>,
    /// The problems that the nodes report.
    pub problems: BTreeMap<NodeName, Vec<Problem>>,
    /// The members of the consensus group. A node outside has never joined, or was removed.
    pub group: BTreeSet<NodeName>,
    /// What is slow.
    pub slow: SlowVerdicts,
    /// The [parts](crate::SlownessMonitor::parts) of the slow nodes.
    pub slow_parts: BTreeMap<NodeName, SlowPart>,
}

impl ObservedCluster {
    /// Returns the members' reports that are younger than `max_age`.
    pub(crate) fn fresh_reports(
        &self,
        state: &ClusterState,
        now: Moment,
        max_age: Duration,
    ) -> BTreeMap<NodeName, &NodeReport> {
        let members = self.reports.iter().filter(|(name, _)| state.members.contains_key(*name));
        members
            .filter(|(_, r)| now.since(r.at) < max_age)
            .map(|(name, r)| (name.clone(), &r.report))
            .collect()
    }
}

//! Decides whether a platform, such as Kubernetes, may stop a node for its own rollout.

use std::collections::BTreeSet;

use super::{Disruption, Obstacle, OperationStage, Readiness, admit};
use crate::{ClusterState, NodeName, SiteStage};

/// `answering` are the nodes with a recent report, and `following` those of them that have a copy of a
/// source. `is_idle`: the node's database fails to start, so only its vote counts.
///
/// # Errors
/// What has to change first.
pub fn admit_outside_stop(
    state: &ClusterState,
    nodes: &Readiness,
    [answering, following]: [&BTreeSet<NodeName>; 2],
    node: &NodeName,
    is_idle: bool,
) -> Result<(), Obstacle> {
    let majority_of = |fit: &BTreeSet<NodeName>| {
        let (staying, unfit): (Vec<_>, Vec<_>) =
            state.voters().filter(|other| *other != node).partition(|other| fit.contains(*other));
        let lacking = unfit.into_iter().next().filter(|_| staying.len() < state.majority());
        lacking.map_or(Ok(()), |other| Err(Obstacle::LastCopy(node.clone(), other.clone())))
    };
    let is_at_rest = |stage| !matches!(stage, SiteStage::Promoting | SiteStage::Demoting);
    if state.site().is_some_and(|site| site.holds_elections() && is_at_rest(site.stage)) {
        return majority_of(if following.contains(node) { following } else { answering });
    }
    if is_idle && !nodes.works(node) {
        return majority_of(answering);
    }
    // Consensus records no such stop, so a rollout of the cluster's own would not wait for it.
    let mut all = state.operations().into_iter();
    match all.find(|other| other.kind.is_rolled_out() && other.stage != OperationStage::Waiting) {
        Some(other) => Err(Obstacle::UnderWay(other)),
        None => admit(state, nodes, Disruption::Restart(node)).map(drop),
    }
}

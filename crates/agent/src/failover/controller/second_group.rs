//! Finds a second consensus group of this cluster. A node founds one if it starts with the file `seed` again
//! and reaches nobody. Two groups also remain if `--accept-data-loss` is used on both sides of a partition.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

use crate::failover::Failover;
use crate::shared::Core;

/// How long another node may take to answer.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

/// What a node tells the others about its consensus group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupSummary {
    generation: u64,
    founded_ms: u64,
    voters: BTreeSet<NodeName>,
}

/// This node's group. `None`: it has not joined one.
pub(crate) fn own_group(node: &Core) -> Option<GroupSummary> {
    let (state, voters) = (node.state(), node.consensus.status().voters);
    let group = GroupSummary { generation: state.generation, founded_ms: state.group, voters };
    (!state.members.is_empty()).then_some(group)
}

/// Asks `other` for its group, and remembers whether it has another one, or can't join this one.
pub(super) async fn compare_group(node: &Failover, other: &NodeName) {
    let answer = node.peers.call::<_, Option<GroupSummary>>(other, "cluster/group", &(), CALL_TIMEOUT).await;
    let problem = match (own_group(node), answer) {
        (Some(own), Ok(Some(theirs))) => describe_second(&own, &theirs),
        (Some(_), Ok(None)) if node.consensus.leader().borrow().is_none() => Some(format!(
            "{other} runs without a vote, because its state was lost or has gone back in time. Only a \
             majority can give it a new one: start the other voters. If too few are left, stop {other}, run \
             `trine failover --accept-data-loss`, and start it again"
        )),
        _ => None,
    };
    node.investigation.record_group_problem(other, problem);
}

/// Names the group that has to go: the smaller one, or else the younger one. No agent ends it by itself,
/// because both groups may have commits.
fn describe_second(own: &GroupSummary, theirs: &GroupSummary) -> Option<String> {
    // The nodes of an older generation join the newer one by themselves.
    if own.generation != theirs.generation || own.founded_ms == theirs.founded_ms {
        return None;
    }
    // In a group that release 7c52d83 has founded, not every node knows the time.
    if own.founded_ms.min(theirs.founded_ms) == 0 && own.voters == theirs.voters {
        return None;
    }
    let second = std::cmp::min_by_key(own, theirs, |g| (g.voters.len(), Reverse(g.founded_ms)));
    let names = second.voters.iter().map(NodeName::as_str).collect::<Vec<_>>().join(" and ");
    Some(format!(
        "a second consensus group of this cluster runs on {names}, with its own data. Stop the agent there, \
         move everything but trine.toml, secrets.toml, store.key and tls/ out of its directory, and start it \
         again"
    ))
}

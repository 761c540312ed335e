//! Says whether a node's copy may be given up.

use trine_protocol::{ClusterState, NodeName, SyncRule};

/// Whether the cluster can do without this node's copy: the epoch is open, and every sync rule in force names
/// standbys, but not this node. Then other nodes have every acknowledged commit.
pub(super) fn is_redundant(state: &ClusterState, me: &NodeName) -> bool {
    let rules = state.rules_in_force();
    let enough = |r: &&SyncRule| !r.standbys.is_empty() && r.nodes().all(|n| n != me);
    state.leadership().is_some_and(|led| led.opened) && !rules.is_empty() && rules.iter().all(enough)
}

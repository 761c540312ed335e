//! Makes one trouble of the bad links that share a node.

use std::collections::BTreeMap;

use super::conditions::{PresentTrouble, pair_id};
use crate::AlarmKind::{AgentUnreachable, Link, StandbyLost};
use crate::{ClusterState, NodeName, SlowPart};

pub(super) fn merge_links(state: &ClusterState, troubles: &mut BTreeMap<String, PresentTrouble>) {
    let links_of = |node: &NodeName, troubles: &BTreeMap<String, PresentTrouble>| -> Vec<String> {
        let ids = state.members.keys().map(|other| pair_id(Link, node, other));
        ids.filter(|id| troubles.contains_key(id)).collect()
    };
    let is_blamed = |node: &NodeName| state.slow_part(node) == Some(SlowPart::Network);
    let mut nodes: Vec<&NodeName> = state.members.keys().collect();
    nodes.sort_by_cached_key(|node| (is_blamed(node), links_of(node, troubles).len()));
    for node in nodes.into_iter().rev() {
        let mut ids = links_of(node, troubles);
        if is_blamed(node) {
            // A lossy network also breaks the reports and the stream, again and again.
            ids.extend([AgentUnreachable, StandbyLost].map(|kind| kind.id_for(node)));
            troubles.retain(|id, _| !ids.contains(id));
        } else if ids.len() > 1 {
            let texts: Vec<String> = ids.iter().filter_map(|id| Some(troubles.remove(id)?.text)).collect();
            let text = format!("{} of its links are bad: {}", texts.len(), texts.join("; "));
            let merged = PresentTrouble::of(Link, node, &text);
            troubles.insert(merged.id.clone(), merged);
        }
    }
}

//! Finds differences between this node's `trine.toml` and those of the other nodes, and between the file and
//! the cluster's settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use trine_config::Config;
use trine_engine_core::{Finding, Severity};
use trine_protocol::{ClusterSettings, ClusterState, NodeName};

use super::votes::vote_problems;
use crate::node::Node;

/// The members' names and addresses, as one node's `trine.toml` lists them.
pub(crate) type MemberList = BTreeMap<NodeName, String>;

/// The member list of this node.
pub(crate) fn own_member_list(config: &Config) -> MemberList {
    config.members.iter().map(|m| (m.name.clone(), m.socket_address(config.ports.peer).to_string())).collect()
}

/// Compares this node's list with the list `theirs` of the node `with`, and remembers the difference.
pub(crate) fn compare_member_list(node: &Node, with: &NodeName, theirs: &MemberList) {
    let now = describe_difference(node.me(), &own_member_list(&node.config()), with, theirs);
    let mut known = node.member_list_differences.lock().unwrap_or_else(PoisonError::into_inner);
    let before = match &now {
        Some(text) => known.insert(with.clone(), text.clone()),
        None => known.remove(with),
    };
    if let Some(text) = now.filter(|now| before.as_ref() != Some(now)) {
        tracing::warn!(
            text,
            "the member lists of two nodes differ: correct trine.toml, and restart the agent of that node"
        );
    }
}

/// The remembered difference between this node's list and the list of `other`.
pub(crate) fn member_list_difference(node: &Node, other: &NodeName) -> Option<String> {
    node.member_list_differences.lock().unwrap_or_else(PoisonError::into_inner).get(other).cloned()
}

fn describe_difference(
    me: &NodeName,
    own: &MemberList,
    with: &NodeName,
    theirs: &MemberList,
) -> Option<String> {
    let all: BTreeSet<&NodeName> = own.keys().chain(theirs.keys()).collect();
    let at = |list: &MemberList, n| list.get(n).map_or_else(|| "missing".to_owned(), |at| format!("at {at}"));
    let differ = all.into_iter().filter(|n| own.get(*n) != theirs.get(*n));
    let parts: Vec<String> = differ
        .map(|n| {
            format!("{n} is {} in trine.toml on node {me}, and {} on node {with}", at(own, n), at(theirs, n))
        })
        .collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// The differences, as findings for `trine doctor`.
pub(crate) fn config_findings(node: &Node) -> Vec<Finding> {
    let known = node.member_list_differences.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let lists = known.into_values().collect();
    let settings = settings_differences(&node.config(), &node.state());
    let finding = |what: &str, places: Vec<String>, why: &str, remedy: &str| {
        (!places.is_empty()).then(|| Finding {
            severity: Severity::Warning,
            what: what.to_owned(),
            places,
            more: 0,
            why: why.to_owned(),
            remedy: remedy.to_owned(),
        })
    };
    let lists = finding(
        "the nodes' member lists differ",
        lists,
        "Nodes can't reach a member at a wrong address.",
        "write the same [[members]] into every trine.toml, and restart the agents of the changed nodes.",
    );
    let settings = finding(
        "trine.toml differs from the cluster's settings",
        settings,
        "The cluster keeps the [sync] and [timing] of its creation: changes in trine.toml have no effect.",
        "write the cluster's values into trine.toml.",
    );
    let votes = finding(
        "the voters are not those of trine.toml",
        vote_problems(node).into_iter().map(|(_, text)| text).collect(),
        "The loss of one more node may leave the cluster without a majority.",
        "do what is said for each node. A change of trine.toml needs a restart of the agent.",
    );
    votes.into_iter().chain(lists).chain(settings).collect()
}

fn settings_differences(config: &Config, state: &ClusterState) -> Vec<String> {
    if state.members.is_empty() {
        return Vec::new();
    }
    let file = config.cluster_settings();
    let ClusterSettings { lease_ms, heartbeat_ms, suspect_ms, acks, durability, grace_ms } = &state.settings;
    let all = [
        ("timing.lease_ms", file.lease_ms.to_string(), lease_ms.to_string()),
        ("timing.heartbeat_ms", file.heartbeat_ms.to_string(), heartbeat_ms.to_string()),
        ("timing.suspect_ms", file.suspect_ms.to_string(), suspect_ms.to_string()),
        ("sync.acks", file.acks.to_string(), acks.to_string()),
        ("sync.durability", durability_name(file.durability), durability_name(*durability)),
        ("sync.grace_ms", file.grace_ms.to_string(), grace_ms.to_string()),
    ];
    let differ = all.into_iter().filter(|(_, file, cluster)| file != cluster);
    differ
        .map(|(key, file, cluster)| format!("{key} is {cluster} in the cluster, and {file} in trine.toml"))
        .collect()
}

fn durability_name(durability: trine_protocol::Durability) -> String {
    format!("{durability:?}").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn settings_unlike_the_clusters_are_reported() {
        let t = TestNode::new("n1").await;
        let (config, mut state) = (&t.node.config(), (*t.node.state()).clone());
        assert_eq!(settings_differences(config, &state), Vec::<String>::new());
        state.settings.lease_ms = 7000;
        state.settings.acks = 2;
        let file = config.cluster_settings();
        let expected = [
            format!("timing.lease_ms is 7000 in the cluster, and {} in trine.toml", file.lease_ms),
            format!("sync.acks is 2 in the cluster, and {} in trine.toml", file.acks),
        ];
        assert_eq!(settings_differences(config, &state), expected);
    }

    #[test]
    fn a_node_at_another_address_is_reported() {
        let name = |n: &str| n.parse::<NodeName>().unwrap();
        let list = |nodes: &[(&str, &str)]| nodes.iter().map(|(n, at)| (name(n), (*at).to_owned())).collect();
        let (own, theirs): (MemberList, MemberList) = (
            list(&[("n1", "10.0.0.1:1"), ("n2", "10.0.0.2:1")]),
            list(&[("n1", "10.0.0.9:1"), ("n3", "10.0.0.3:1")]),
        );
        assert_eq!(describe_difference(&name("n1"), &own, &name("n2"), &own), None);
        let difference = describe_difference(&name("n1"), &own, &name("n2"), &theirs).unwrap();
        assert_eq!(
            difference,
            "n1 is at 10.0.0.1:1 in trine.toml on node n1, and at 10.0.0.9:1 on node n2; \
             n2 is at 10.0.0.2:1 in trine.toml on node n1, and missing on node n2; \
             n3 is missing in trine.toml on node n1, and at 10.0.0.3:1 on node n2"
        );
    }
}

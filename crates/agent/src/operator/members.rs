//! Changes the members of the cluster for people.

use std::collections::BTreeMap;

use trine_protocol::{ClusterState, Member, NodeName};

use crate::node::Node;

/// The members on which an edit builds. Until the first such edit, only the files know the addresses.
pub(crate) fn wanted_members(node: &Node, state: &ClusterState) -> BTreeMap<NodeName, Member> {
    state.specification.members.clone().unwrap_or_else(|| {
        let mut members = state.members.clone();
        for in_file in &node.config().members {
            members.entry(in_file.name.clone()).and_modify(|m| m.address = in_file.address.to_string());
        }
        members
    })
}

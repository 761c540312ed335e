//! Finds members at the addresses that this node's file names, if they are not at those that the cluster
//! knows. Only a majority can change an address, so a cluster that has moved as a whole needs this.
//!
//! # Invariants
//! An address decides nothing: only a certificate that is not revoked makes a machine a member.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use trine_platform::{HostAddress, HostPort};
use trine_protocol::{Change, NodeName, NodeSpecification, SpecificationEdit};

use super::Context;
use super::peers::set_peers;

/// The pause between two searches, and the time for an answer.
const INTERVAL: Duration = Duration::from_secs(2);

/// Never returns.
pub(super) async fn find_moved_members(node: &Context, known: watch::Receiver<NodeSpecification>) {
    let in_file = node.config().with_specification(&NodeSpecification::default());
    let in_file = in_file.into_iter().flat_map(|config| config.members);
    let mut candidates: BTreeMap<NodeName, String> =
        in_file.map(|m| (m.name, m.address.to_string())).collect();
    let (mut moved, port) = (BTreeMap::<NodeName, String>::new(), node.config().ports.peer);
    loop {
        let (before, mut now) = (std::mem::take(&mut moved), known.borrow().clone());
        candidates.append(&mut node.paths.announced.lock());
        for (name, address) in candidates.clone() {
            let name = &name;
            let Some(members) = now.members.as_mut() else { break };
            let is_alone = members.len() == 1;
            let Some(stored) = members.get_mut(name).filter(|stored| stored.address != address) else {
                continue;
            };
            if name == node.me() && node.consensus.leader().borrow().is_none() {
                // The files of the others lack a node that was added later.
                let others = node.peers.names();
                let tell = |other| node.peers.call::<_, ()>(other, "node/address", &address, INTERVAL);
                futures::future::join_all(others.iter().map(tell)).await;
            }
            let is_missed =
                is_alone || before.contains_key(name) || node.paths.verdicts().doubted.contains(name);
            if is_missed && answers(node, name, &address).await && !answers(node, name, &stored.address).await
            {
                stored.address.clone_from(&address);
                moved.insert(name.clone(), address);
            }
        }
        if moved != before {
            tracing::info!(?moved, "these members are at other addresses than the cluster knows");
        }
        if !(moved.is_empty() && before.is_empty()) && now.version == known.borrow().version {
            set_peers(&node.peers, &now, port);
            record(node, &moved).await;
        }
        node.ticks.wait(INTERVAL).await;
    }
}

async fn answers(node: &Context, name: &NodeName, address: &str) -> bool {
    let Ok(host) = address.parse::<HostAddress>() else { return false };
    let there = node.peers.only(name, HostPort { host, port: node.config().ports.peer });
    there.call::<_, ()>(name, "node/ping", &(), INTERVAL).await.is_ok()
}

/// Makes the new addresses those of the cluster, once it has a majority again.
async fn record(node: &Context, moved: &BTreeMap<NodeName, String>) {
    let state = node.state();
    let mut members = state.specification.members.clone();
    let mut steps = Vec::new();
    for (name, member) in members.iter_mut().flatten().filter(|(name, _)| !state.is_leaving(name)) {
        if let Some(address) = moved.get(name).filter(|address| **address != member.address) {
            member.address.clone_from(address);
            steps.push(format!("move {name} to {address}"));
        }
    }
    if !steps.is_empty() && node.consensus.leader().borrow().is_some() {
        let summary = format!("{}, where {} has found them", steps.join(", "), node.me());
        let after = state.specification.revision;
        let edit = SpecificationEdit { after, summary, members, ..SpecificationEdit::default() };
        let _ = node.propose(Change::Revise(edit)).await;
    }
}

//! Tells the connections to the other nodes who the members are.

use trine_platform::HostPort;
use trine_protocol::NodeSpecification;
use trine_transport::Peers;

/// Sets whom this node calls and answers.
pub(crate) fn set_peers(peers: &Peers, known: &NodeSpecification, port: u16) {
    let Some(members) = &known.members else { return };
    peers.identity().revocations().set(known.machines.revoked.clone());
    let present = members.iter().filter(|(name, _)| !known.machines.vacant.contains(*name));
    let addresses = present
        .filter_map(|(name, m)| Some((name.clone(), HostPort { host: m.address.parse().ok()?, port })));
    peers.set_addresses(addresses.collect());
}

//! Counts clients' sessions by their addresses, and by their databases.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::OnceLock;

use trine_api::{Sessions, SessionsFrom};
use trine_endpoint::Endpoint;
use trine_protocol::NodeName;

use super::Context;

/// The maximum number of addresses in a report, because every node receives every report.
const MAX_ADDRESSES: usize = 10;

/// The sessions at this node's endpoints.
pub(crate) fn sessions(node: &Context) -> Sessions {
    let clients = |endpoint: &OnceLock<Endpoint>| endpoint.get().map(Endpoint::clients).unwrap_or_default();
    count([&node.ports.writer, &node.ports.reader, &node.ports.instance].map(clients))
}

/// The sessions of this node's reader endpoint, for each node whose database has some.
pub(crate) fn readers(node: &Context) -> BTreeMap<NodeName, usize> {
    let at = |name: &NodeName| {
        let sessions = node.ports.reader.get()?.sessions_of(&super::target(node, name));
        (sessions > 0).then(|| (name.clone(), sessions))
    };
    node.state().members.keys().filter_map(at).collect()
}

/// Counts the sessions at the writer, the reader and the instance endpoint.
fn count(endpoints: [BTreeMap<IpAddr, usize>; 3]) -> Sessions {
    let [writer, reader, instance] = endpoints.each_ref().map(|clients| clients.values().sum::<usize>());
    let mut all: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for (address, sessions) in endpoints.into_iter().flatten() {
        *all.entry(address).or_default() += sessions;
    }
    let mut from: Vec<SessionsFrom> =
        all.into_iter().map(|(address, sessions)| SessionsFrom { address, sessions }).collect();
    from.sort_by_key(|f| std::cmp::Reverse(f.sessions));
    from.truncate(MAX_ADDRESSES);
    Sessions { writer, reader, instance, from }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_with_most_are_named_first() {
        let address = |n: u8| IpAddr::from([10, 0, 0, n]);
        let writer: BTreeMap<IpAddr, usize> = (1..=20).map(|n| (address(n), usize::from(n))).collect();
        let found = count([writer, [(address(1), 100), (address(30), 1)].into(), [(address(1), 7)].into()]);
        assert_eq!((found.writer, found.reader, found.instance), (210, 101, 7));
        assert_eq!(found.from.len(), MAX_ADDRESSES);
        assert_eq!(found.from[0], SessionsFrom { address: address(1), sessions: 108 });
        assert_eq!(found.from[1], SessionsFrom { address: address(20), sessions: 20 });
    }
}

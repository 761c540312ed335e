//! Limits the number of connections that have not authenticated yet, and selects the connection that is
//! closed to make room for a new one.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The unauthenticated connections of one port. A clone refers to the same connections.
///
/// If there are too many, a connection from the network with the most connections is closed. So a client that
/// opens many connections without authenticating only takes room from itself, not from others.
#[derive(Clone, Debug, Default)]
pub struct PendingConnections(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    next: u64,
    count: usize,
    /// The connections, by network and by the order in which they arrived.
    from: BTreeMap<IpAddr, BTreeMap<u64, (Instant, CancellationToken)>>,
}

impl PendingConnections {
    /// Adds a connection from the address `from`. If there are already `most` connections, another one is
    /// closed.
    #[must_use]
    pub fn add(&self, from: IpAddr, most: usize) -> PendingConnection {
        while self.count() >= most.max(1) && self.evict(Duration::ZERO) {}
        let (from, evicted) = (network_of(from), CancellationToken::new());
        let mut state = self.0.lock();
        let number = state.next;
        state.next += 1;
        state.count += 1;
        state.from.entry(from).or_default().insert(number, (Instant::now(), evicted.clone()));
        drop(state);
        PendingConnection { connections: self.clone(), from, number, evicted }
    }

    /// Closes the oldest connection from the network with the most connections. Only connections that are at
    /// least `least` old count. Returns false if there is none.
    pub fn evict(&self, least: Duration) -> bool {
        let mut state = self.0.lock();
        let old = |of: &BTreeMap<u64, (Instant, _)>| {
            of.first_key_value().is_some_and(|(_, (at, _))| at.elapsed() >= least)
        };
        let most = state.from.iter().filter(|(_, of)| old(of)).max_by_key(|(_, of)| of.len());
        let Some((from, number)) = most.and_then(|(from, of)| Some((*from, *of.keys().next()?))) else {
            return false;
        };
        let gone = state.remove(from, number);
        drop(state);
        if let Some(evicted) = gone {
            evicted.cancel();
        }
        true
    }

    /// This is a method of its own so that the lock is released when it returns. Within a longer expression
    /// the lock would be held until the end of that expression.
    fn count(&self) -> usize {
        self.0.lock().count
    }
}

impl State {
    fn remove(&mut self, from: IpAddr, number: u64) -> Option<CancellationToken> {
        let of = self.from.get_mut(&from)?;
        let (_, evicted) = of.remove(&number)?;
        if of.is_empty() {
            self.from.remove(&from);
        }
        self.count = self.count.saturating_sub(1);
        Some(evicted)
    }
}

/// A connection that has not authenticated yet. Drop this value when the connection has ended or has
/// authenticated.
#[derive(Debug)]
pub struct PendingConnection {
    connections: PendingConnections,
    from: IpAddr,
    number: u64,
    evicted: CancellationToken,
}

impl PendingConnection {
    /// Returns once this connection must be closed to make room.
    pub fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.evicted.clone().cancelled_owned()
    }

    /// Marks the connection as authenticated. From now on it is not counted and is never closed to make room.
    pub fn mark_authenticated(&self) {
        self.connections.0.lock().remove(self.from, self.number);
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.mark_authenticated();
    }
}

/// The network of an address: an IPv6 client usually has a whole /64 network, so all 2^64 addresses count as
/// one.
#[must_use]
pub fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64))),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn is_evicted(connection: &PendingConnection) -> bool {
        connection.evicted().now_or_never().is_some()
    }

    #[tokio::test]
    async fn who_opens_most_makes_room() {
        let connections = PendingConnections::default();
        let address = |a: &str| a.parse::<IpAddr>().unwrap();
        let other = connections.add(address("10.0.0.1"), 4);
        let many: Vec<PendingConnection> =
            (1..=9).map(|i| connections.add(address(&format!("fd00::{i}")), 4)).collect();
        assert!(!is_evicted(&other));
        assert_eq!(
            many.iter().map(is_evicted).collect::<Vec<_>>(),
            [[true; 6].as_slice(), &[false; 3]].concat()
        );
        // Authenticated connections are not counted and not closed.
        many[6].mark_authenticated();
        assert!(connections.evict(Duration::ZERO));
        assert!(!is_evicted(&many[6]) && is_evicted(&many[7]));
        assert!(!connections.evict(Duration::from_secs(60)), "nobody has been here for so long");
        drop((other, many));
        assert!(!connections.evict(Duration::ZERO));
        let state = connections.0.lock();
        assert_eq!((state.count, state.from.len()), (0, 0));
    }
}

//! The primary's side of replication: which standbys are let in, and whose acknowledgements count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trine_engine_core::StandbyStatus;
use trine_protocol::{Epoch, Moment, NodeName};

/// A standby that has not reported for this time counts as gone.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of a standby, as the standby reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct StandbyProgress {
    /// The last transaction that the standby has on disk.
    pub(super) received: u64,
    /// The last transaction that the standby has applied.
    pub(super) applied: u64,
    /// Whether the standby is receiving and applying the log.
    pub(super) streaming: bool,
}

/// The standbys that the primary's agent lets in.
#[derive(Debug, Default)]
pub(super) struct StandbyRegistry {
    state: Mutex<RegistryState>,
    /// The standbys whose acknowledgements count. Each standby is told whether it is one of them.
    counted: watch::Sender<BTreeSet<NodeName>>,
    /// Grows by one when a standby has connected to the database or has left.
    changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct RegistryState {
    /// The epoch that the database is the primary of. `None`: no standby is let in.
    open: Option<Epoch>,
    connections: BTreeMap<u64, StandbyConnection>,
    next: u64,
    progress: BTreeMap<NodeName, (StandbyProgress, Moment)>,
    /// The nodes that have asked for a copy, and have not connected since.
    copying: BTreeSet<NodeName>,
    /// Since when commits wait while no standby can acknowledge them.
    waiting_since: Option<Moment>,
}

#[derive(Debug)]
struct StandbyConnection {
    node: NodeName,
    /// Whether the acknowledgements on this connection count.
    acknowledges: bool,
    /// Whether the standby has asked to acknowledge, although its acknowledgements do not count.
    declined: bool,
    /// The connection's thread id in the database, once it is known.
    thread: Option<u64>,
    end: CancellationToken,
}

/// The registration of a standby's connection. `RegistrationGuard` (`tunnel.rs`) removes it.
#[derive(Debug)]
pub(super) struct Registration {
    number: u64,
    /// Whether the acknowledgements on this connection count.
    pub(super) acknowledges: bool,
    /// Cancelled when the standby has to leave.
    pub(super) end: CancellationToken,
}

impl StandbyRegistry {
    /// Lets standbys in: the database is the primary of `epoch` now. No acknowledgements count yet.
    pub(super) fn open(&self, epoch: Epoch) {
        self.close();
        self.state.lock().open = Some(epoch);
        // Standbys that have waited for a reply get it now.
        self.request_progress();
    }

    /// Lets no standby in any more, and makes those that are connected leave.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.open = None;
        state.progress.clear();
        state.copying.clear();
        state.waiting_since = None;
        for connection in state.connections.values() {
            connection.end.cancel();
        }
        // The state is still locked here, so no standby can be let in by the previous rule.
        self.counted.send_replace(BTreeSet::new());
    }

    /// Returns whether standbys are let in.
    pub(super) fn is_open(&self) -> bool {
        self.state.lock().open.is_some()
    }

    /// Lets a standby in. With `acknowledges`, its acknowledgements count. `None`: the database is not the
    /// primary of `epoch`, or the standby's acknowledgements do not count.
    pub(super) fn register(&self, node: &NodeName, epoch: Epoch, acknowledges: bool) -> Option<Registration> {
        let mut state = self.state.lock();
        if state.open != Some(epoch) || (acknowledges && !self.counted.borrow().contains(node)) {
            return None;
        }
        state.copying.remove(node);
        let number = state.next;
        state.next += 1;
        let end = CancellationToken::new();
        let connection = StandbyConnection {
            node: node.clone(),
            acknowledges,
            declined: false,
            thread: None,
            end: end.clone(),
        };
        state.connections.insert(number, connection);
        Some(Registration { number, acknowledges, end })
    }

    /// Notes the thread id that a standby's connection has in the database.
    pub(super) fn set_thread(&self, registration: &Registration, thread: u64) {
        if let Some(connection) = self.state.lock().connections.get_mut(&registration.number) {
            connection.thread = Some(thread);
        }
        self.changes.send_modify(|n| *n += 1);
    }

    /// Notes that a standby has asked to acknowledge, although its acknowledgements do not count.
    pub(super) fn set_declined(&self, registration: &Registration) {
        if let Some(connection) = self.state.lock().connections.get_mut(&registration.number) {
            connection.declined = true;
        }
    }

    /// Returns the connected standbys that have asked to acknowledge, although their acknowledgements do not
    /// count.
    pub(super) fn declined(&self) -> BTreeSet<NodeName> {
        let state = self.state.lock();
        state.connections.values().filter(|i| i.declined).map(|i| i.node.clone()).collect()
    }

    /// Notes that a standby has left.
    pub(super) fn unregister(&self, registration: &Registration) {
        self.state.lock().connections.remove(&registration.number);
        self.changes.send_modify(|n| *n += 1);
    }

    /// Makes the acknowledgements of the standbys in `counted` count, and no others. Returns once the other
    /// standbys have left, with the thread ids that their connections have in the database.
    pub(super) async fn set_counted(&self, counted: BTreeSet<NodeName>) -> Vec<u64> {
        let mut moved = self.changes.subscribe();
        let (going, threads): (BTreeSet<u64>, Vec<u64>) = {
            let state = self.state.lock();
            let going =
                state.connections.iter().filter(|(_, i)| i.acknowledges && !counted.contains(&i.node));
            let going: Vec<_> = going.inspect(|(_, i)| i.end.cancel()).collect();
            self.counted.send_if_modified(|now| {
                let changed = *now != counted;
                *now = counted;
                changed
            });
            (going.iter().map(|(n, _)| **n).collect(), going.iter().filter_map(|(_, i)| i.thread).collect())
        };
        let gone = |state: &RegistryState| going.iter().all(|n| !state.connections.contains_key(n));
        let _ = moved.wait_for(|_| gone(&self.state.lock())).await;
        threads
    }

    /// Watches whose acknowledgements count.
    pub(super) fn counted(&self) -> watch::Receiver<BTreeSet<NodeName>> {
        self.counted.subscribe()
    }

    /// Makes the primary repeat its reply to each standby. The standbys answer with their progress.
    pub(super) fn request_progress(&self) {
        self.changes.send_modify(|n| *n += 1);
    }

    /// Watches for standbys that have connected to the database or have left. It may also wake up without
    /// such a change.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Returns the thread ids of the connections whose acknowledgements count, or of all others.
    pub(super) fn threads(&self, acknowledge: bool) -> BTreeSet<u64> {
        let state = self.state.lock();
        state
            .connections
            .values()
            .filter(|i| i.acknowledges == acknowledge)
            .filter_map(|i| i.thread)
            .collect()
    }

    /// Returns whether a standby is connected to the database whose acknowledgements count.
    pub(super) fn can_acknowledge(&self) -> bool {
        self.state.lock().connections.values().any(|i| i.acknowledges && i.thread.is_some())
    }

    /// Like [`can_acknowledge`](Self::can_acknowledge), but ignores the standby `node`.
    pub(super) fn can_acknowledge_without(&self, node: &NodeName) -> bool {
        self.state
            .lock()
            .connections
            .values()
            .any(|i| i.acknowledges && i.thread.is_some() && i.node != *node)
    }

    /// Notes that a node needs a new copy, and so acknowledges nothing before it has one.
    pub(super) fn set_copying(&self, node: &NodeName) {
        self.state.lock().copying.insert(node.clone());
    }

    /// Notes whether commits wait while no standby can acknowledge them. Returns whether they have done so
    /// for `limit`, or every standby that could come back needs a new copy.
    pub(super) fn note_waiting(&self, waits: bool, now: Moment, limit: Duration) -> bool {
        let mut state = self.state.lock();
        state.waiting_since = state.waiting_since.or(Some(now)).filter(|_| waits);
        let counted = self.counted.borrow();
        let near = state.connections.values().map(|connection| &connection.node).chain(state.progress.keys());
        let may_return = near.chain(&*counted).any(|node| !state.copying.contains(node));
        state.waiting_since.is_some_and(|since| !may_return || now.since(since) >= limit)
    }

    /// Returns whether a standby whose acknowledgements count has received the log up to `end`.
    pub(super) fn has_received(&self, end: u64, now: Moment) -> bool {
        self.count_received(end, now) > 0
    }

    /// Returns how many connections whose acknowledgements count have received the log up to `end`.
    pub(super) fn count_received(&self, end: u64, now: Moment) -> usize {
        let state = self.state.lock();
        let has = |node: &NodeName| {
            state
                .progress
                .get(node)
                .is_some_and(|(p, at)| p.received >= end && p.streaming && now.since(*at) < REPORT_TIMEOUT)
        };
        state.connections.values().filter(|i| i.acknowledges && i.thread.is_some() && has(&i.node)).count()
    }

    /// Notes the progress that a standby has reported.
    pub(super) fn record_progress(&self, node: &NodeName, progress: StandbyProgress, now: Moment) {
        let mut state = self.state.lock();
        if state.open.is_some() {
            state.progress.insert(node.clone(), (progress, now));
        }
    }

    /// Forgets the progress of a standby that no longer reports.
    pub(super) fn forget_progress(&self, node: &NodeName) {
        self.state.lock().progress.remove(node);
    }

    /// Returns the standbys that are receiving the log.
    pub(super) fn standbys(&self, now: Moment) -> BTreeMap<NodeName, StandbyStatus> {
        let state = self.state.lock();
        let there = state.progress.iter().filter(|(node, (progress, at))| {
            progress.streaming
                && now.since(*at) < REPORT_TIMEOUT
                && state.connections.values().any(|i| i.node == **node)
        });
        there
            .map(|(node, (progress, _))| {
                let seen = StandbyStatus {
                    streaming: true,
                    flushed: Some(progress.received),
                    replayed: Some(progress.applied),
                    replay_lag: None,
                };
                (node.clone(), seen)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeName {
        name.parse().unwrap()
    }

    fn set(names: &[&str]) -> BTreeSet<NodeName> {
        names.iter().map(|n| node(n)).collect()
    }

    #[tokio::test]
    async fn only_standbys_of_the_rule_acknowledge() {
        let standby_registry = StandbyRegistry::default();
        assert!(standby_registry.register(&node("n2"), Epoch(5), false).is_none(), "closed");
        standby_registry.open(Epoch(5));
        assert!(standby_registry.register(&node("n2"), Epoch(4), false).is_none(), "another epoch");
        assert!(standby_registry.register(&node("n2"), Epoch(5), true).is_none(), "it does not count yet");
        assert!(standby_registry.register(&node("n2"), Epoch(5), false).is_some());
        assert!(standby_registry.set_counted(set(&["n2"])).await.is_empty());
        assert!(standby_registry.register(&node("n2"), Epoch(5), true).is_some());
        standby_registry.close();
        assert!(standby_registry.register(&node("n2"), Epoch(5), true).is_none());
        standby_registry.open(Epoch(6));
        assert!(
            standby_registry.register(&node("n2"), Epoch(6), true).is_none(),
            "the rule of an earlier epoch is forgotten"
        );
    }

    #[tokio::test]
    async fn commits_wait_only_for_a_standby_that_can_come_back() {
        let standby_registry = StandbyRegistry::default();
        standby_registry.open(Epoch(5));
        standby_registry.set_counted(set(&["n2", "n3"])).await;
        let is_stuck = |waits, s: u64| {
            standby_registry.note_waiting(
                waits,
                Moment::from_nanos(s * 1_000_000_000),
                Duration::from_secs(15),
            )
        };
        standby_registry.set_copying(&node("n2"));
        assert!(!is_stuck(true, 1) && !is_stuck(true, 15) && is_stuck(true, 16));
        assert!(!is_stuck(false, 17) && !is_stuck(true, 18));
        standby_registry.set_copying(&node("n3"));
        assert!(is_stuck(true, 18) && !is_stuck(false, 18));
        standby_registry.register(&node("n3"), Epoch(5), false).unwrap();
        assert!(!is_stuck(true, 19), "n3 has its copy");
    }

    #[test]
    fn a_standby_is_named_while_it_wants_to_acknowledge() {
        let standby_registry = StandbyRegistry::default();
        standby_registry.open(Epoch(5));
        let two = standby_registry.register(&node("n2"), Epoch(5), false).unwrap();
        let three = standby_registry.register(&node("n3"), Epoch(5), false).unwrap();
        assert!(standby_registry.declined().is_empty());
        standby_registry.set_declined(&three);
        assert_eq!(standby_registry.declined(), set(&["n3"]));
        standby_registry.unregister(&two);
        standby_registry.unregister(&three);
        assert!(standby_registry.declined().is_empty());
    }

    /// A change of the rule is complete only when every standby has left that acknowledged by the old rule
    /// only.
    #[tokio::test]
    async fn a_change_waits_until_the_others_have_left() {
        let standby_registry = StandbyRegistry::default();
        standby_registry.open(Epoch(5));
        standby_registry.set_counted(set(&["n2", "n3"])).await;
        let two = standby_registry.register(&node("n2"), Epoch(5), true).unwrap();
        let three = standby_registry.register(&node("n3"), Epoch(5), true).unwrap();
        assert!(!standby_registry.can_acknowledge(), "the database has no connection of either");
        standby_registry.set_thread(&three, 17);
        assert!(standby_registry.can_acknowledge());
        assert!(
            standby_registry.can_acknowledge_without(&node("n2"))
                && !standby_registry.can_acknowledge_without(&node("n3"))
        );
        let (now, later) = (Moment::from_nanos(1_000_000_000), Moment::from_nanos(3_000_000_000));
        standby_registry.record_progress(
            &node("n2"),
            StandbyProgress { received: 9, applied: 9, streaming: true },
            now,
        );
        assert!(!standby_registry.has_received(9, now), "the database has no connection of n2");
        standby_registry.record_progress(
            &node("n3"),
            StandbyProgress { received: 8, applied: 7, streaming: true },
            now,
        );
        assert!(
            standby_registry.has_received(8, now)
                && !standby_registry.has_received(9, now)
                && !standby_registry.has_received(8, later)
        );
        let change = standby_registry.set_counted(set(&["n2"]));
        tokio::pin!(change);
        assert!(futures::poll!(&mut change).is_pending());
        assert!(three.end.is_cancelled() && !two.end.is_cancelled());
        standby_registry.unregister(&three);
        assert_eq!(change.await, [17]);
    }
}

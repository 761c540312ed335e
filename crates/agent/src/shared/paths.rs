//! Which of the other nodes this node can reach, and on which paths.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use trine_platform::Clock;
use trine_protocol::{Moment, NodeName};

/// The time from the first to the latest failure in a row after which a path counts as closed.
const CLOSED_AFTER: Duration = Duration::from_secs(2);

/// The same for calls, after which a node counts as lost. A cluster with a longer lease waits that long.
const LOST_AFTER: Duration = Duration::from_millis(1500);

/// The pause between two pings of a node.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// An attempt that takes this long puts the peer port in doubt.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);

/// A way to another node. A firewall can close each alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PathKind {
    /// The open connection for calls. A busy node answers these first.
    Calls,
    /// A new connection to the agent, as a forwarded session needs.
    Sessions,
    /// Only the beginning of such a connection, which the other machine's kernel answers under any load.
    Port,
    /// A new connection for the log.
    Log,
}

/// Attempts that have failed in a row. It takes two of them to last, so a pause of this node is no evidence.
#[derive(Clone, Debug)]
struct Failures {
    first: Moment,
    latest: Moment,
    error: String,
    /// The limit that they have outlasted. Patience that grows afterwards does not open the path again.
    outlasted: Option<Duration>,
}

impl Failures {
    fn after(before: Option<Self>, now: Moment, error: String, limit: Duration) -> Self {
        let (first, outlasted) = before.map_or((now, None), |before| (before.first, before.outlasted));
        let outlasted = outlasted.or((now.since(first) >= limit).then_some(limit));
        Self { first, latest: now, error, outlasted }
    }

    fn lasting_error(&self) -> Option<String> {
        self.outlasted.map(|_| self.error.clone())
    }
}

#[derive(Debug, Default)]
struct Peer {
    /// The result of the latest attempt on each path. `None`: it succeeded.
    results: BTreeMap<PathKind, Option<Failures>>,
    /// When the attempts that are under way began.
    begun: BTreeMap<PathKind, Moment>,
    /// When the node last pinged this one.
    heard: Option<Moment>,
}

/// What the attempts say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PathVerdicts {
    /// The nodes whose databases accepted the latest connection for the log.
    pub(crate) reached: BTreeSet<NodeName>,
    /// The nodes whose agents did not answer the latest call or connection.
    pub(crate) doubted: BTreeSet<NodeName>,
    /// The closed paths, with the errors.
    pub(crate) no_sessions: BTreeMap<NodeName, String>,
    pub(crate) no_log: BTreeMap<NodeName, String>,
    /// The nodes whose peer ports accept no connection.
    pub(crate) blocked: BTreeSet<NodeName>,
    /// The nodes that answer nothing.
    lost: BTreeSet<NodeName>,
    /// The nodes that consensus must do without, so that it gets a leader to whom the others can report.
    shunned: BTreeSet<NodeName>,
    /// Whether this node knows that no primary will become reachable from here.
    is_cut_off: bool,
}

/// The results of this node's attempts to reach the others.
#[derive(Debug)]
pub(crate) struct PathTable {
    clock: Arc<dyn Clock>,
    peers: Mutex<BTreeMap<NodeName, Peer>>,
    /// The addresses at which nodes say they are, although the cluster knows others.
    pub(crate) announced: Mutex<BTreeMap<NodeName, String>>,
    verdicts: watch::Sender<PathVerdicts>,
    /// The lost nodes that do not call this node either. Each forwarded session waits for this.
    silent: watch::Sender<BTreeSet<NodeName>>,
    /// From where the members with host names have last called.
    pub(crate) callers: watch::Sender<BTreeMap<NodeName, std::net::IpAddr>>,
    /// See [`trine_protocol::ServiceReport::successors`].
    pub(crate) successors: watch::Sender<BTreeSet<NodeName>>,
}

impl PathTable {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let (peers, announced, verdicts, silent, successors, callers) = Default::default();
        Self { clock, peers, announced, verdicts, silent, successors, callers }
    }

    pub(crate) fn begin(&self, to: &NodeName, kind: PathKind) {
        self.peers.lock().entry(to.clone()).or_default().begun.insert(kind, self.clock.now());
    }

    /// The nodes whose agents have failed to answer, or are late. With patience, a failure takes long.
    pub(crate) fn overdue(&self) -> BTreeSet<NodeName> {
        let (now, mut nodes) = (self.clock.now(), self.verdicts().doubted);
        let is_late = |peer: &Peer| peer.begun.values().any(|at| now.since(*at) >= OVERDUE_AFTER);
        nodes
            .extend(self.peers.lock().iter().filter(|(_, peer)| is_late(peer)).map(|(name, _)| name.clone()));
        nodes
    }

    /// Records an attempt. `suspect_ms` is the cluster's patience with a silent primary.
    pub(crate) fn record(
        &self,
        to: &NodeName,
        kind: PathKind,
        now: Moment,
        error: Option<String>,
        suspect_ms: u64,
    ) {
        let mut peers = self.peers.lock();
        let peer = peers.entry(to.clone()).or_default();
        peer.begun.remove(&kind);
        if kind == PathKind::Sessions && error.is_none() {
            peer.results.remove(&PathKind::Port);
        }
        let result = peer.results.entry(kind).or_default();
        let limit = match kind {
            PathKind::Calls => self.clock.patient(LOST_AFTER).max(Duration::from_millis(suspect_ms)),
            PathKind::Port => LOST_AFTER.max(Duration::from_millis(suspect_ms)),
            PathKind::Sessions | PathKind::Log => self.clock.patient(CLOSED_AFTER),
        };
        *result = error.map(|error| Failures::after(result.take(), now, error, limit));
        self.judge(&peers);
    }

    pub(crate) fn record_heard(&self, from: &NodeName, now: Moment) {
        self.peers.lock().entry(from.clone()).or_default().heard = Some(now);
    }

    /// Whether the pings of `from` arrive.
    pub(crate) fn is_reached_by(&self, from: &NodeName) -> bool {
        let heard = self.peers.lock().get(from).and_then(|peer| peer.heard);
        heard.is_some_and(|at| self.clock.now().since(at) < self.clock.patient(CLOSED_AFTER + PING_INTERVAL))
    }

    /// Forgets the other nodes. The verdicts follow with the next attempt, or now if no node is left.
    pub(crate) fn retain(&self, is_member: impl Fn(&NodeName) -> bool) {
        let mut peers = self.peers.lock();
        peers.retain(|name, _| is_member(name));
        if peers.is_empty() {
            self.judge(&peers);
        }
    }

    /// Records what follows from the other nodes' outlooks.
    pub(crate) fn conclude(&self, shunned: BTreeSet<NodeName>, is_cut_off: bool) {
        self.verdicts.send_if_modified(|verdicts| {
            let is_news = (&verdicts.shunned, verdicts.is_cut_off) != (&shunned, is_cut_off);
            if is_news {
                tracing::info!(?shunned, is_cut_off, "what this node can reach has changed");
            }
            (verdicts.shunned, verdicts.is_cut_off) = (shunned, is_cut_off);
            is_news
        });
    }

    pub(crate) fn verdicts(&self) -> PathVerdicts {
        self.verdicts.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<PathVerdicts> {
        self.verdicts.subscribe()
    }

    pub(crate) fn takes_sessions(&self, node: &NodeName) -> bool {
        !self.verdicts.borrow().no_sessions.contains_key(node)
    }

    pub(crate) fn has_lost(&self, node: &NodeName) -> bool {
        self.verdicts.borrow().lost.contains(node)
    }

    pub(crate) fn shuns(&self, node: &NodeName) -> bool {
        self.verdicts.borrow().shunned.contains(node)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.verdicts.borrow().is_cut_off
    }

    /// Completes when `node`, which has just opened a session, neither answers nor calls any more.
    pub(crate) async fn falls_silent(&self, node: &NodeName) {
        let mut silent = self.silent.subscribe();
        // The session is newer than a verdict that stands already.
        let _ = silent.wait_for(|silent| !silent.contains(node)).await;
        let _ = silent.wait_for(|silent| silent.contains(node)).await;
    }

    fn judge(&self, peers: &BTreeMap<NodeName, Peer>) {
        let (mut new, mut silent) = (PathVerdicts::default(), BTreeSet::new());
        for (name, peer) in peers {
            let failures = |kind| peer.results.get(&kind).and_then(Option::as_ref);
            let [calls, sessions, log] = [PathKind::Calls, PathKind::Sessions, PathKind::Log].map(failures);
            let add = |set: &mut BTreeSet<NodeName>, is_so: bool| set.extend(is_so.then(|| name.clone()));
            add(&mut new.reached, log.is_none() && peer.results.contains_key(&PathKind::Log));
            let port = failures(PathKind::Port);
            let blocked = port.and_then(Failures::lasting_error);
            add(&mut new.blocked, blocked.is_some());
            add(&mut new.doubted, calls.or(sessions).or(port).is_some());
            // A node that is only busy takes long for a new connection, but answers calls.
            let closed = sessions.and_then(|s| s.lasting_error().or_else(|| calls.map(|_| s.error.clone())));
            new.no_sessions.extend(closed.or(blocked).map(|error| (name.clone(), error)));
            new.no_log.extend(log.and_then(Failures::lasting_error).map(|error| (name.clone(), error)));
            let lost = sessions.and(calls).and_then(|calls| Some((calls.latest, calls.outlasted?)));
            add(&mut new.lost, lost.is_some());
            let is_heard = |(latest, limit): (Moment, Duration)| {
                peer.heard.is_some_and(|at| latest.since(at) < limit + PING_INTERVAL)
            };
            add(&mut silent, lost.is_some_and(|lost| !is_heard(lost)));
        }
        self.silent.send_if_modified(|old| std::mem::replace(old, silent) != *old);
        self.verdicts.send_if_modified(|old| {
            let new = PathVerdicts { shunned: old.shunned.clone(), is_cut_off: old.is_cut_off, ..new };
            std::mem::replace(old, new) != *old
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use trine_protocol::Patience;

    use super::*;
    use crate::testing::{TestClock, name};

    fn table() -> PathTable {
        PathTable::new(Arc::new(TestClock::start()))
    }

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    fn fail(table: &PathTable, kind: PathKind, ms: u64) {
        table.record(&name("n2"), kind, at(ms), Some("no answer".to_owned()), 1000);
    }

    #[test]
    fn a_node_that_answers_calls_gets_more_time_and_is_never_lost() {
        let (table, n2) = (table(), name("n2"));
        fail(&table, PathKind::Sessions, 60_000);
        fail(&table, PathKind::Sessions, 61_900);
        assert!(table.takes_sessions(&n2));
        fail(&table, PathKind::Sessions, 62_000);
        assert!(!table.takes_sessions(&n2) && !table.has_lost(&n2));
        table.record(&n2, PathKind::Sessions, at(62_500), None, 1000);
        assert!(table.takes_sessions(&n2));
        fail(&table, PathKind::Calls, 63_000);
        fail(&table, PathKind::Sessions, 63_000);
        assert!(!table.takes_sessions(&n2) && !table.has_lost(&n2));
        fail(&table, PathKind::Calls, 64_500);
        assert!(table.has_lost(&n2));
    }

    #[test]
    fn only_an_answer_brings_a_lost_node_back() {
        let (table, n2) = (table(), name("n2"));
        fail(&table, PathKind::Sessions, 1000);
        fail(&table, PathKind::Calls, 1000);
        fail(&table, PathKind::Calls, 2500);
        assert!(table.has_lost(&n2));
        table.clock.set_patience(Patience::default().after_retries(4));
        fail(&table, PathKind::Calls, 3000);
        assert!(table.has_lost(&n2), "a longer limit is no news of the node");
        table.record(&n2, PathKind::Calls, at(3500), None, 1000);
        assert!(!table.has_lost(&n2));
        fail(&table, PathKind::Calls, 4000);
        fail(&table, PathKind::Calls, 20_000);
        assert!(!table.has_lost(&n2), "new failures get the longer limit");
    }

    #[test]
    fn the_sessions_of_a_node_stay_while_it_calls() {
        let (table, n2) = (table(), name("n2"));
        let mut ends = Box::pin(table.falls_silent(&n2));
        assert!((&mut ends).now_or_never().is_none());
        fail(&table, PathKind::Sessions, 1000);
        for second in 1..10 {
            table.record_heard(&n2, at(second * 1000));
            fail(&table, PathKind::Calls, second * 1000 + 500);
        }
        assert!(table.has_lost(&n2) && (&mut ends).now_or_never().is_none());
        fail(&table, PathKind::Calls, 11_500);
        assert!(ends.now_or_never().is_some());
        assert!(
            table.falls_silent(&n2).now_or_never().is_none(),
            "a new session shows that the node is back"
        );
    }
}

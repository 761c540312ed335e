//! Allows openraft to start an election only if a majority of the voters, including this node, hears no
//! leader.
//!
//! Without this check, a voter that was cut off comes back with a high term and makes a healthy leader step
//! down. The voter also writes a vote to its disk for every election that it starts in vain. openraft 0.9 has
//! no such check of its own. The answers of the other voters are not votes: only the votes of openraft elect
//! a leader.
//!
//! With a short lease, the gate also starts elections: openraft's timers are fixed at its start, and a
//! failover would wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::debug;
use trine_protocol::{ClusterState, NodeName};
use trine_transport::Peers;

use crate::leader_contact::LeaderContact;
use crate::messages::{GroupHello, HELLO};
use crate::observer::Signals;
use crate::types::{Raft, name_of};

/// The pause between two rounds of questions.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time for one voter's answer. The voter answers from memory.
const CALL_TIMEOUT: Duration = Duration::from_millis(150);

/// A shorter lease may end before openraft has replaced a leader that was lost with the primary.
const LONG_LEASE_MS: u64 = 900;

/// With a short lease, the voters stand one after the other, with this time before each.
const TURN: Duration = Duration::from_millis(25);

pub(crate) struct ElectionGate {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) id: u64,
    pub(crate) me: NodeName,
    pub(crate) leader_contact: LeaderContact,
    pub(crate) signals: Signals,
    /// The time without a message after which the leader counts as silent. Shorter than the time that
    /// openraft waits before an election.
    pub(crate) silent_after: Duration,
}

impl ElectionGate {
    /// Runs until consensus ends.
    pub(crate) async fn run(self, states: watch::Receiver<Arc<ClusterState>>) {
        tokio::select! {
            biased;
            () = self.allow_elections() => {}
            () = self.start_early_elections(states) => {}
        }
    }

    /// While the lease is short, stands once against a leader that a majority does not hear. If that election
    /// fails, openraft begins the next.
    async fn start_early_elections(&self, mut states: watch::Receiver<Arc<ClusterState>>) {
        while states.wait_for(|state| state.settings.lease_ms < LONG_LEASE_MS).await.is_ok() {
            let Some(turn) = self.turn() else {
                // An idle leader's own heartbeats are as far apart as `silent_after`. Only a leader sends.
                let _ = self.raft.trigger().heartbeat().await;
                sleep(self.silent_after / 3).await;
                continue;
            };
            let heard = self.leader_contact.last();
            sleep_until(heard + self.silent_after + TURN * turn).await;
            let is_due = || self.leader_contact.last() == heard && self.turn().is_some();
            if is_due() && self.majority_is_without_leader().await && is_due() {
                debug!("the leader of consensus is silent: this node stands for election");
                let _ = self.raft.trigger().elect().await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// This node's place among the voters that follow, from 1. `None`: it is none of them, or has voted anew.
    fn turn(&self) -> Option<u32> {
        let metrics = self.raft.metrics();
        let m = metrics.borrow();
        let leader = m.current_leader?;
        let followers = m.membership_config.voter_ids().filter(|id| *id != leader);
        (1..).zip(followers).find_map(|(place, id)| (id == self.id).then_some(place))
    }

    async fn allow_elections(&self) {
        let mut membership = self.signals.membership.subscribe();
        let mut leader = self.signals.leader.subscribe();
        loop {
            if membership.borrow_and_update().is_over() {
                self.raft.runtime_config().elect(false);
                return;
            }
            let silent_at = self.leader_contact.last() + self.silent_after;
            if Instant::now() < silent_at {
                self.raft.runtime_config().elect(false);
                sleep_until(silent_at).await;
                continue;
            }
            // A leader hears no leader either, and openraft starts no elections on a leader.
            if leader.borrow_and_update().as_ref() == Some(&self.me) {
                self.raft.runtime_config().elect(false);
                tokio::select! {
                    _ = leader.changed() => {}
                    _ = membership.changed() => {}
                }
                continue;
            }
            self.raft.runtime_config().elect(self.majority_is_without_leader().await);
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn majority_is_without_leader(&self) -> bool {
        let (configs, names) = {
            let metrics = self.raft.metrics();
            let m = metrics.borrow();
            let group = &m.membership_config;
            let configs: Vec<BTreeSet<u64>> = group.membership().get_joint_config().clone();
            let others = group.voter_ids().filter(|id| *id != self.id);
            (configs, others.filter_map(|id| name_of(group, id).map(|n| (id, n))).collect::<Vec<_>>())
        };
        let mut without = BTreeSet::from([self.id]);
        let enough = |without: &BTreeSet<u64>| {
            !configs.is_empty() && configs.iter().all(|c| c.intersection(without).count() * 2 > c.len())
        };
        let mut asked = JoinSet::new();
        for (id, name) in names {
            let peers = self.peers.clone();
            asked.spawn(
                async move { (id, peers.call::<_, GroupHello>(&name, HELLO, &(), CALL_TIMEOUT).await) },
            );
        }
        while !enough(&without) {
            match asked.join_next().await {
                Some(Ok((id, Ok(hello)))) if hello.id == id && hello.no_leader => {
                    without.insert(id);
                }
                Some(_) => {}
                None => break,
            }
        }
        let enough = enough(&without);
        debug!(hear_none = without.len(), enough, "asked the voters whether they hear a leader");
        enough
    }
}

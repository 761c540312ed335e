//! Allows openraft to start an election only if a majority of the voters, including this node, hears no
//! leader.
//!
//! Without this check, a voter that was cut off comes back with a high term and makes a healthy leader step
//! down. The voter also writes a vote to its disk for every election that it starts in vain. openraft 0.9 has
//! no such check of its own. The answers of the other voters are not votes: only the votes of openraft elect
//! a leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::debug;
use trine_protocol::NodeName;
use trine_transport::Peers;

use crate::leader_contact::LeaderContact;
use crate::messages::{GroupHello, HELLO};
use crate::observer::Signals;
use crate::types::{Membership, Raft, name_of};

/// The pause between two rounds of questions.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time for one voter's answer. The voter answers from memory.
const CALL_TIMEOUT: Duration = Duration::from_millis(150);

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
    pub(crate) async fn run(self) {
        let mut membership = self.signals.membership.subscribe();
        let mut leader = self.signals.leader.subscribe();
        loop {
            if matches!(*membership.borrow_and_update(), Membership::Replaced | Membership::Failed(_)) {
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

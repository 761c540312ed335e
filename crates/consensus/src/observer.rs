//! Publishes openraft's metrics as the leader and the role of this node.

use std::sync::Arc;
use std::time::Duration;

use openraft::error::Fatal;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{debug, error, info};
use trine_protocol::NodeName;

use crate::leader_contact::LeaderContact;
use crate::membership_changes::MembershipChanges;
use crate::store::RaftStore;
use crate::types::{Membership, Metrics, Raft, name_of};

/// The published values.
#[derive(Clone, Debug)]
pub(crate) struct Signals {
    pub(crate) leader: watch::Sender<Option<NodeName>>,
    pub(crate) membership: watch::Sender<Membership>,
}

impl Signals {
    pub(crate) fn new() -> Self {
        Self { leader: watch::Sender::new(None), membership: watch::Sender::new(Membership::Joining) }
    }

    /// Records that this node can no longer take part in consensus, with the reason.
    pub(crate) fn fail(&self, reason: String) {
        error!(%reason, "consensus has stopped on this node");
        self.membership.send_replace(Membership::Failed(reason));
    }
}

pub(crate) struct Observer {
    pub(crate) raft: Raft,
    pub(crate) id: u64,
    pub(crate) me: NodeName,
    pub(crate) store: Arc<RaftStore>,
    pub(crate) membership_changes: Arc<MembershipChanges>,
    pub(crate) signals: Signals,
    pub(crate) was_voter: watch::Sender<bool>,
    pub(crate) leader_contact: LeaderContact,
    /// How long a leader may go without an answer from a majority, or a follower without a message from the
    /// leader, before the leader counts as lost.
    pub(crate) leader_timeout: Duration,
}

impl Observer {
    /// Runs until consensus ends.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        let mut updated = Instant::now();
        loop {
            let (leader, membership, votes, ended) = {
                let m = metrics.borrow_and_update();
                let votes = m.membership_config.voter_ids().any(|id| id == self.id);
                // The first metrics after a start list no members yet.
                if votes {
                    self.store.held.retain(|id| m.membership_config.membership().get_node(&id).is_some());
                }
                (self.leader(&m, updated.elapsed()), self.membership(&m), votes, m.running_state.is_err())
            };
            self.publish(leader, membership);
            if ended {
                return;
            }
            if votes && !*self.was_voter.borrow() {
                self.record_vote().await;
            }
            // openraft updates its metrics with every heartbeat. If openraft waits for a hung disk, there are
            // no updates.
            match timeout(self.leader_timeout, metrics.changed()).await {
                Ok(Ok(())) => updated = Instant::now(),
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
    }

    /// Returns the leader according to metrics that were updated `ago`.
    fn leader(&self, m: &Metrics, ago: Duration) -> Option<NodeName> {
        m.running_state.as_ref().ok()?;
        let leader = m.current_leader?;
        let name =
            if leader == self.id { Some(self.me.clone()) } else { name_of(&m.membership_config, leader) };
        if leader == self.id && m.membership_config.voter_ids().count() == 1 {
            return name;
        }
        // A leader that is cut off learns of its successor only when the network works again.
        let since = match leader == self.id {
            true => m.millis_since_quorum_ack.map(|ms| Duration::from_millis(ms) + ago),
            false => Some(self.leader_contact.last().elapsed()),
        };
        name.filter(|_| since.is_some_and(|since| since <= self.leader_timeout))
    }

    fn membership(&self, m: &Metrics) -> Membership {
        match &m.running_state {
            Err(Fatal::Stopped) => return Membership::Failed("it was shut down".to_owned()),
            Err(fatal) => return Membership::Failed(fatal.to_string()),
            Ok(()) => {}
        }
        let group = m.membership_config.membership();
        let configs = group.get_joint_config();
        // The node must be in every configuration. While it is being added, the group still needs a majority
        // without it.
        if !configs.is_empty() && configs.iter().all(|c| c.contains(&self.id)) {
            Membership::Voter
        } else if group.get_node(&self.id).is_some() {
            Membership::Learner
        } else {
            Membership::Joining
        }
    }

    fn publish(&self, leader: Option<NodeName>, membership: Membership) {
        let mut gained = false;
        self.signals.leader.send_if_modified(|old| {
            let changed = *old != leader;
            if changed {
                debug!(?leader, "the leader of consensus has changed");
                gained = leader.as_ref() == Some(&self.me);
                *old = leader;
            }
            changed
        });
        self.signals.membership.send_if_modified(|old| {
            // A node recovers from a failure only by a restart, and from its replacement only with a wiped
            // state.
            let is_over = old.is_over();
            let changed = *old != membership && !is_over;
            if changed {
                match &membership {
                    Membership::Failed(reason) => error!(%reason, "consensus has stopped on this node"),
                    _ => info!(?membership, id = self.id, "this node's role in consensus has changed"),
                }
                *old = membership;
            }
            changed
        });
        if gained {
            let membership_changes = self.membership_changes.clone();
            tokio::spawn(async move { membership_changes.finish_change().await });
        }
    }

    /// Records on disk that this id has been a voter. The log entry that gave the vote need not be committed
    /// yet, but the entry that made the node a member is. So a later leader that does not know the id has
    /// seen its removal.
    async fn record_vote(&self) {
        match self.store.run(RaftStore::save_was_voter).await {
            Ok(()) => {
                self.was_voter.send_replace(true);
            }
            Err(error) => error!(%error, "can't record on disk that this node is a voter"),
        }
    }
}

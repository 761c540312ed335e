//! Keeps this node in the group: joins the group, and notices when the node has been removed from it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, error, warn};
use trine_protocol::{ClusterState, FeatureLevel, NodeName};
use trine_transport::{CallRefused, Peers};

use crate::leader_contact::LeaderContact;
use crate::levels;
use crate::messages::{JOIN, JoinRequest, JoinResponse};
use crate::observer::Signals;
use crate::types::{Membership, Raft};

/// The time without a leader after which a voter asks whether it is still a voter.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(2);

/// The pause between two rounds of questions.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The time for one node's answer. The leader may wait two seconds for this node to catch up.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct JoinTask {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) id: u64,
    pub(crate) me: NodeName,
    pub(crate) voter: bool,
    /// Whether the leader has given this node its role since the start.
    pub(crate) is_accepted: bool,
    pub(crate) was_voter: watch::Receiver<bool>,
    pub(crate) state: watch::Receiver<Arc<ClusterState>>,
    pub(crate) signals: Signals,
    pub(crate) leader_contact: LeaderContact,
}

impl JoinTask {
    /// Runs until this node can no longer be in the group.
    pub(crate) async fn run(mut self) {
        let mut membership = self.signals.membership.subscribe();
        if *self.was_voter.borrow() {
            // The log on disk confirms the vote within a moment. Until then there is no need to ask.
            let _ = timeout(LEADER_LOST_AFTER, membership.wait_for(|s| self.is_settled(s))).await;
        }
        let mut is_warned = false;
        loop {
            if self.is_settled(&membership.borrow()) {
                tokio::select! {
                    left = membership.wait_for(|s| !self.is_settled(s)) => if left.is_err() { return },
                    () = self.leader_lost() => {}
                }
            }
            if membership.borrow().is_over() {
                return;
            }
            match self.request_join().await {
                Some(JoinResponse::Done) => {
                    self.is_accepted = true;
                    // This node's own log confirms the role a moment later.
                    let _ = timeout(LEADER_LOST_AFTER, membership.wait_for(|s| self.is_settled(s))).await;
                }
                Some(JoinResponse::Replaced) => {
                    error!(
                        id = self.id,
                        "this node has been removed from consensus, or another node has taken its name. \
                         It can't vote with this id any more. To bring it back, run \
                         `trine node replace {}` on a healthy node",
                        self.me
                    );
                    self.raft.runtime_config().elect(false);
                    self.signals.membership.send_replace(Membership::Replaced);
                    return;
                }
                Some(JoinResponse::TooOld(level)) => {
                    self.signals.fail(levels::explain(level));
                    self.raft.runtime_config().elect(false);
                    return;
                }
                Some(JoinResponse::OtherGroup) if !is_warned => {
                    is_warned = true;
                    warn!(
                        "the nodes that answer belong to another consensus group than this node. If an \
                         operator has continued the cluster without this node, this node joins them in a \
                         moment. If not, one of them has created a second cluster: stop the agents that were \
                         started last, move their state directories away, and start these agents again"
                    );
                }
                Some(JoinResponse::OtherGroup | JoinResponse::NotYet) | None => {}
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn is_settled(&self, membership: &Membership) -> bool {
        match membership {
            Membership::Voter => true,
            Membership::Learner => self.is_accepted,
            Membership::Joining | Membership::Replaced | Membership::Failed(_) | Membership::Revoked => false,
        }
    }

    /// Asks one node after another until the leader answers. Stops consensus if this node may never join.
    async fn request_join(&self) -> Option<JoinResponse> {
        let was_voter = *self.was_voter.borrow() || *self.signals.membership.borrow() == Membership::Voter;
        let group = Some(self.state.borrow().group);
        let level = FeatureLevel::NEWEST;
        let (id, name, voter) = (self.id, self.me.clone(), self.voter);
        let join = JoinRequest { id, name, voter, was_voter, group, level };
        let mut names = self.peers.names();
        let leader = self.signals.leader.borrow().clone();
        names.sort_by_key(|n| Some(n) != leader.as_ref());
        for name in names.iter().filter(|n| **n != self.me) {
            match self.peers.call::<_, JoinResponse>(name, JOIN, &join, CALL_TIMEOUT).await {
                Ok(joined) => return Some(joined),
                Err(error) => match error.refusal() {
                    Some(CallRefused::Revoked) => {
                        self.signals.membership.send_replace(Membership::Revoked);
                        break;
                    }
                    Some(CallRefused::NotAllowed(why)) => {
                        self.signals.fail(why.clone());
                        break;
                    }
                    _ => debug!(peer = %name, %error, "the request to join the group failed"),
                },
            }
        }
        None
    }

    /// Returns once no leader has been heard for [`LEADER_LOST_AFTER`].
    async fn leader_lost(&self) {
        loop {
            let leads = self.signals.leader.borrow().as_ref() == Some(&self.me);
            let until = if leads { Instant::now() } else { self.leader_contact.last() } + LEADER_LOST_AFTER;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

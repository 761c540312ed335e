//! Changes of the voters, which the leader carries out.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use trine_protocol::{Change, ClusterState, MemberStep, NodeName, RolloutStep};
use trine_transport::CallRefused;

use crate::messages::{JoinRequest, JoinResponse};
use crate::types::{Raft, name_of, next_index};

/// The longest time for one step of a change. A step is a commit that a majority has on disk.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the leader waits for a new member to catch up before it answers that the member should ask again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the leader tries again to give the votes that the state names.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Changes the voters, one change at a time. If another node is the leader, the methods only report that.
pub(crate) struct MembershipChanges {
    raft: Raft,
    state: watch::Receiver<Arc<ClusterState>>,
    one_at_a_time: Mutex<()>,
}

/// The reason why a step was not done.
enum ChangeError {
    NotLeader,
    /// Another change is not complete yet.
    InProgress,
    Impossible(String),
    NotMember(NodeName),
}

impl From<ChangeError> for CallRefused {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::NotLeader => Self::Unavailable("this node is not the leader".to_owned()),
            ChangeError::InProgress => {
                Self::Unavailable("another change of the voters is in progress".to_owned())
            }
            ChangeError::Impossible(why) => Self::Failed(why),
            ChangeError::NotMember(name) => Self::NotAllowed(format!(
                "{name} is not a member: an edit of [[members]] adds no node. Use `trine node add`"
            )),
        }
    }
}

impl MembershipChanges {
    pub(crate) fn new(raft: Raft, state: watch::Receiver<Arc<ClusterState>>) -> Self {
        Self { raft, state, one_at_a_time: Mutex::new(()) }
    }

    /// Accepts a node into the group, first as a learner. If the node is to vote, it becomes a voter once it
    /// has caught up. In the same change it replaces every older id with its name. Repeating the call is
    /// harmless at any step.
    pub(crate) async fn join(&self, join: &JoinRequest) -> Result<JoinResponse, CallRefused> {
        let _one = self.one_at_a_time.lock().await;
        match self.add_node(join).await {
            Ok(joined) => Ok(joined),
            Err(ChangeError::InProgress) => Ok(JoinResponse::NotYet),
            Err(error) => Err(error.into()),
        }
    }

    async fn add_node(&self, join: &JoinRequest) -> Result<JoinResponse, ChangeError> {
        self.confirm_leader().await?;
        let level = self.state.borrow().level;
        if join.level < level {
            return Ok(JoinResponse::TooOld(level));
        }
        // A stranger that has a vote may be needed for the majority that removes this vote.
        let has_vote = self.with_membership(|m| m.voter_ids().any(|id| id == join.id));
        if self.is_stranger(&join.name) && !has_vote && !self.is_of_other_group(join) {
            return Err(ChangeError::NotMember(join.name.clone()));
        }
        let state = self.state.borrow().clone();
        if state.specification.machines.vacant.contains(&join.name) {
            return Err(ChangeError::InProgress);
        }
        match self.with_membership(|m| m.membership().get_node(&join.id).map(|n| n.addr.clone())) {
            Some(name) if name != join.name.as_str() => {
                return Err(ChangeError::Impossible(format!("the id {} belongs to node {name}", join.id)));
            }
            Some(_) => {}
            None if self.is_of_other_group(join) => return Ok(JoinResponse::OtherGroup),
            // The node was a voter under this id. Since then the id was removed, or a newer id has the node's
            // name.
            None if join.was_voter => return Ok(JoinResponse::Replaced),
            None => {
                info!(node = %join.name, id = join.id, "a node joins the group");
                let node = BasicNode::new(&join.name);
                step(self.raft.add_learner(join.id, node, false)).await?;
            }
        }
        self.finish_joint().await?;
        let (voters, older) = self.with_membership(|m| (target_voters(m), ids_of(m, &join.name, join.id)));
        // With a specification, a node only takes over the vote of its name here: see `follow_state`.
        let gets_vote = if state.specifies_members() { !voters.is_disjoint(&older) } else { join.voter };
        if !gets_vote {
            self.remove_learners(&older - &voters).await?;
            return Ok(JoinResponse::Done);
        }
        if !voters.contains(&join.id) {
            self.wait_until_caught_up(join.id).await?;
        }
        let goal: BTreeSet<u64> = voters.difference(&older).copied().chain([join.id]).collect();
        if goal != voters {
            info!(node = %join.name, id = join.id, replaced = ?older, "a node becomes a voter");
            step(self.raft.change_membership(ChangeMembers::ReplaceAllVoters(goal), false)).await?;
        }
        self.remove_learners(self.with_membership(|m| ids_of(m, &join.name, join.id))).await?;
        Ok(JoinResponse::Done)
    }

    /// While this node leads, gives the votes to the voters that the state names.
    pub(crate) async fn follow_state(self: Arc<Self>, mut leader: watch::Receiver<Option<NodeName>>) {
        let (mut states, mut group) = (self.state.clone(), self.raft.server_metrics());
        let _ = states.wait_for(|state| state.specifies_members()).await;
        loop {
            let is_due = self.raft.metrics().borrow().state.is_leader() && !self.has_voters_of_state();
            if is_due {
                let _one = self.one_at_a_time.lock().await;
                let _ = self.adopt_voters().await;
            }
            tokio::select! {
                biased;
                Ok(()) = states.changed() => {}
                Ok(()) = leader.changed() => {}
                Ok(()) = group.changed() => sleep(RETRY_PAUSE).await,
                () = sleep(RETRY_PAUSE), if is_due => {}
                else => return,
            }
        }
    }

    /// All votes change at once: a group of one that grew node by node would depend on the second one.
    async fn adopt_voters(&self) -> Result<(), ChangeError> {
        self.confirm_leader().await?;
        self.finish_joint().await?;
        let (state, voters) = (self.state.borrow().clone(), self.with_membership(target_voters));
        let mut goal = BTreeSet::new();
        for name in state.next_voters() {
            let ids = self.with_membership(|m| ids_of(m, name, 0));
            if let Some(id) = ids.intersection(&voters).next() {
                goal.insert(*id);
            } else if let Some(id) = ids.first()
                && self.wait_until_caught_up(*id).await.is_ok()
            {
                goal.insert(*id);
            }
        }
        if goal == voters || 2 * goal.len() <= state.next_voters().count() {
            return Ok(());
        }
        info!(?goal, "the voters of consensus change");
        // A node that loses its vote stays as a learner: it still has to seal the next epoch.
        step(self.raft.change_membership(ChangeMembers::ReplaceAllVoters(goal), true)).await
    }

    fn voter_names(&self) -> BTreeSet<NodeName> {
        self.with_membership(|m| m.voter_ids().filter_map(|id| name_of(m, id)).collect())
    }

    fn has_voters_of_state(&self) -> bool {
        let is_joint = self.with_membership(|m| m.membership().get_joint_config().len() > 1);
        !is_joint && self.voter_names().iter().eq(self.state.borrow().next_voters())
    }

    /// Returns `true` if the change shuts out a node while the group still has votes that the state has
    /// taken. The rules count only on the voters of the state, so the group could lose its majority for good.
    pub(crate) fn must_wait(&self, change: &Change) -> bool {
        let Change::Roll { step: RolloutStep::Members(step), .. } = change else { return false };
        let state = self.state.borrow().clone();
        matches!(step, MemberStep::Drop(_) | MemberStep::Retire(_))
            && !self.voter_names().is_subset(&state.next_voters().cloned().collect())
    }

    /// Returns `true` if the cluster is created, and has no member of this name.
    fn is_stranger(&self, name: &NodeName) -> bool {
        let state = self.state.borrow();
        !state.members.is_empty() && !state.members.contains_key(name)
    }

    /// Returns `true` if the node belongs to another group. A node that has voted in another group was not
    /// removed from this one. (A node that has never voted may not know any group yet.)
    fn is_of_other_group(&self, join: &JoinRequest) -> bool {
        let own = self.state.borrow().group;
        join.group.is_some_and(|theirs| theirs != own && (theirs != 0 || join.was_voter))
    }

    /// Removes a node's vote and its membership.
    pub(crate) async fn remove(&self, name: &NodeName) -> Result<(), CallRefused> {
        let _one = self.one_at_a_time.lock().await;
        self.remove_node(name).await.map_err(CallRefused::from)
    }

    async fn remove_node(&self, name: &NodeName) -> Result<(), ChangeError> {
        self.confirm_leader().await?;
        self.finish_joint().await?;
        let (voters, gone) = self.with_membership(|m| (target_voters(m), ids_of(m, name, 0)));
        let goal: BTreeSet<u64> = voters.difference(&gone).copied().collect();
        if goal.is_empty() {
            return Err(ChangeError::Impossible(format!("{name} is the only voter")));
        }
        if goal != voters {
            warn!(node = %name, "a node loses its vote");
            step(self.raft.change_membership(ChangeMembers::ReplaceAllVoters(goal), false)).await?;
        }
        self.remove_learners(self.with_membership(|m| ids_of(m, name, 0))).await
    }

    /// Completes a change that an earlier leader left unfinished, as soon as possible.
    pub(crate) async fn finish_change(&self) {
        loop {
            let ended = {
                let _one = self.one_at_a_time.lock().await;
                self.finish_joint().await
            };
            match ended {
                Ok(()) | Err(ChangeError::NotLeader) => return,
                Err(ChangeError::InProgress | ChangeError::Impossible(_))
                    if self.raft.metrics().borrow().running_state.is_ok() =>
                {
                    sleep(STEP_TIMEOUT).await;
                }
                Err(_) => return,
            }
        }
    }

    async fn finish_joint(&self) -> Result<(), ChangeError> {
        let joint =
            self.with_membership(|m| (m.membership().get_joint_config().len() > 1).then(|| target_voters(m)));
        match joint {
            Some(goal) => {
                // An id without a successor belongs to a member that stays as a learner.
                let has_twins = self.with_membership(|m| m.voter_ids().count()) > self.voter_names().len();
                let retain = !has_twins && self.state.borrow().specifies_members();
                step(self.raft.change_membership(ChangeMembers::ReplaceAllVoters(goal), retain)).await
            }
            None => Ok(()),
        }
    }

    /// Removes learners from the group. Voters are not affected.
    async fn remove_learners(&self, ids: BTreeSet<u64>) -> Result<(), ChangeError> {
        if ids.is_empty() {
            return Ok(());
        }
        step(self.raft.change_membership(ChangeMembers::RemoveNodes(ids), false)).await
    }

    /// Confirms that this node is still the leader. Otherwise its view of the membership could be out of
    /// date.
    async fn confirm_leader(&self) -> Result<(), ChangeError> {
        match timeout(STEP_TIMEOUT, self.raft.ensure_linearizable()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ChangeError::NotLeader),
        }
    }

    async fn wait_until_caught_up(&self, id: u64) -> Result<(), ChangeError> {
        let mut metrics = self.raft.metrics();
        let goal = metrics.borrow().last_log_index.map_or(0, |i| i + 1);
        let there = metrics.wait_for(|m| {
            let matched = m.replication.as_ref().and_then(|r| r.get(&id)).map(|l| next_index(l.as_ref()));
            matched.is_none_or(|there| there >= goal) && (m.replication.is_none() || matched.is_some())
        });
        match timeout(CATCH_UP_TIMEOUT, there).await {
            Ok(Ok(m)) if m.replication.is_some() => Ok(()),
            Ok(_) => Err(ChangeError::NotLeader),
            Err(_) => Err(ChangeError::InProgress),
        }
    }

    fn with_membership<T>(&self, f: impl FnOnce(&crate::types::StoredMembership) -> T) -> T {
        f(&self.raft.metrics().borrow().membership_config)
    }
}

/// Returns the voters after the present change, if one is in progress.
fn target_voters(m: &crate::types::StoredMembership) -> BTreeSet<u64> {
    m.membership().get_joint_config().last().cloned().unwrap_or_default()
}

/// Returns the ids of the members with this name, except one id (0 is not the id of any member).
fn ids_of(m: &crate::types::StoredMembership, name: &NodeName, except: u64) -> BTreeSet<u64> {
    m.nodes().filter(|(id, node)| node.addr == name.as_str() && **id != except).map(|(id, _)| *id).collect()
}

type RaftChangeError = RaftError<u64, ClientWriteError<u64, BasicNode>>;

async fn step<T>(f: impl Future<Output = Result<T, RaftChangeError>>) -> Result<(), ChangeError> {
    match timeout(STEP_TIMEOUT, f).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(ChangeError::NotLeader),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(e)))) => match e {
            ChangeMembershipError::InProgress(_) => Err(ChangeError::InProgress),
            other => Err(ChangeError::Impossible(other.to_string())),
        },
        Ok(Err(RaftError::Fatal(e))) => Err(ChangeError::Impossible(e.to_string())),
        Err(_) => Err(ChangeError::InProgress),
    }
}

//! Consensus with openraft.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::AppendEntriesResponse;
use openraft::{BasicNode, Snapshot};
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::{info, warn};
use trine_platform::{BoxFuture, Disk};
use trine_protocol::{ApplyOutcome, ClusterState, Command, NodeName};
use trine_transport::{CallError, CallRefused, Peers, parse, response_body};

use crate::config::{ConsensusConfig, StartMode};
use crate::consensus::Consensus;
use crate::election_gate::ElectionGate;
use crate::errors::{ConsensusError, RaftLogError};
use crate::held_entries::EntryCounts;
use crate::join::JoinTask;
use crate::leader_contact::LeaderContact;
use crate::levels;
use crate::log::Log;
use crate::membership_changes::MembershipChanges;
use crate::messages::{
    APPEND, AppendMessage, GroupHello, HELLO, JOIN, JoinRequest, JoinResponse, PROPOSE, ProposeRequest,
    ProposeResponse, READ, REMOVE, ReadIndexResponse, RemoveRequest, SNAPSHOT, SnapshotMessage, VOTE,
    VoteMessage,
};
use crate::network::PeerNetwork;
use crate::observer::{Observer, Signals};
use crate::slow_leader::replace_slow_leaders;
use crate::state_machine::{StateMachine, StateView};
use crate::store::{LOG_FILE, RaftStore};
use crate::types::{ConsensusStatus, Membership, Raft, Types, name_of, next_index};

/// The implementation of [`Consensus`] with openraft.
pub struct RaftConsensus {
    me: NodeName,
    id: u64,
    raft: Raft,
    store: Arc<RaftStore>,
    peers: Arc<Peers>,
    membership_changes: Arc<MembershipChanges>,
    view: StateView,
    signals: Signals,
    leader_contact: LeaderContact,
    silent_after: Duration,
    tasks: [AbortHandle; 5],
}

/// A request that only the leader can carry out.
enum LeaderRequest {
    Propose(Box<Command>),
    Read,
    Remove(NodeName),
}

/// The leader's answer: the outcome of a command, and the number of entries that must be applied to see the
/// result.
type LeaderResponse = (Option<ApplyOutcome>, u64);

/// The reason why there is no answer from the leader.
enum RequestError {
    /// The request was not carried out. It can be sent again.
    NotDone(String),
    /// The request may have been carried out.
    Unknown(String),
    /// Sending the request again is useless.
    Final(ConsensusError),
}

/// The pause before the same leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The time for one attempt of a forwarded call. The attempt may use a connection that is already cut.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a proposal waits until this node has applied the command too.
const APPLY_TIMEOUT: Duration = Duration::from_millis(250);

impl RaftConsensus {
    /// Starts consensus from the log on disk. If there is no log, [`StartMode`] decides what to do. Joining a
    /// group continues in the background.
    ///
    /// When this function returns on the node that founds the group, the group is on disk. That node must not
    /// be told to found a group again.
    ///
    /// # Errors
    /// [`ConsensusError::Store`] if the log can't be used. A damaged log is never replaced by an empty one.
    pub fn start(
        config: ConsensusConfig,
        disk: Arc<dyn Disk>,
        peers: Arc<Peers>,
    ) -> BoxFuture<'static, Result<Arc<Self>, ConsensusError>> {
        Box::pin(Self::open(config, disk, peers))
    }

    async fn open(
        config: ConsensusConfig,
        disk: Arc<dyn Disk>,
        peers: Arc<Peers>,
    ) -> Result<Arc<Self>, ConsensusError> {
        let settings = Arc::new(config.for_openraft()?);
        let (cluster, me) = (config.cluster_id.clone(), config.me.clone());
        let place = disk.display_path(LOG_FILE);
        let (store, mut loaded) = disk.blocking().run(move || RaftStore::open(disk, &cluster, &me)).await?;
        let (store, id, was_voter) = (Arc::new(store), loaded.id, watch::Sender::new(loaded.was_voter));

        let log = Log::new(store.clone(), &mut loaded);
        let (machine, view) = StateMachine::new(store.clone(), loaded.snapshot).map_err(|e| {
            RaftLogError::Unreadable { file: place, reason: format!("its snapshot can't be read: {e}") }
        })?;
        let network = PeerNetwork { peers: peers.clone(), own_id: id, held: store.held.clone() };
        let raft = Raft::new(id, settings, network, log, machine).await;
        let raft = raft.map_err(|e| ConsensusError::Start(e.to_string()))?;
        raft.runtime_config().elect(false);
        create_group(&raft, id, &config, &peers).await?;

        let membership_changes = Arc::new(MembershipChanges::new(raft.clone(), view.state.clone()));
        let signals = Signals::new();
        let (leader_contact, silent_after) = (LeaderContact::new(), config.election_timeout / 2);
        let join_task = JoinTask {
            raft: raft.clone(),
            peers: peers.clone(),
            id,
            me: config.me.clone(),
            voter: config.voter,
            is_accepted: false,
            was_voter: was_voter.subscribe(),
            state: view.state.clone(),
            signals: signals.clone(),
            leader_contact: leader_contact.clone(),
        };
        let observer = Observer {
            raft: raft.clone(),
            id,
            me: config.me.clone(),
            store: store.clone(),
            membership_changes: membership_changes.clone(),
            signals: signals.clone(),
            was_voter,
            leader_contact: leader_contact.clone(),
            leader_timeout: config.election_timeout,
        };
        let gate = ElectionGate {
            raft: raft.clone(),
            peers: peers.clone(),
            id,
            me: config.me.clone(),
            leader_contact: leader_contact.clone(),
            signals: signals.clone(),
            silent_after,
        };
        let votes = membership_changes.clone().follow_state(signals.leader.subscribe());
        let (states, leaders) = (view.state.clone(), signals.leader.subscribe());
        let tasks = [
            tokio::spawn(replace_slow_leaders(raft.clone(), config.me.clone(), states, leaders)),
            tokio::spawn(votes),
            tokio::spawn(observer.run()),
            tokio::spawn(join_task.run()),
            tokio::spawn(gate.run(view.state.clone())),
        ];
        let tasks = tasks.map(|t| t.abort_handle());
        Ok(Arc::new(Self {
            me: config.me,
            id,
            raft,
            store,
            peers,
            membership_changes,
            view,
            signals,
            leader_contact,
            silent_after,
            tasks,
        }))
    }

    /// Whether consensus has stopped because this voter has lost entries that it had acknowledged. The node
    /// must come back as a new voter, without its [`CONSENSUS_FILES`](crate::CONSENSUS_FILES).
    #[must_use]
    pub fn has_gone_back(&self) -> bool {
        self.store.held.has_gone_back()
    }

    /// Asks the leader until the deadline, also if the leader changes.
    async fn request(
        &self,
        request: &LeaderRequest,
        within: Duration,
    ) -> Result<LeaderResponse, ConsensusError> {
        let until = Instant::now() + within;
        let mut perhaps_done = None;
        loop {
            match &*self.signals.membership.borrow() {
                Membership::Failed(reason) => return Err(ConsensusError::Stopped(reason.clone())),
                Membership::Replaced | Membership::Revoked => {
                    return Err(ConsensusError::Stopped(
                        "this node has been removed from the group".to_owned(),
                    ));
                }
                Membership::Joining | Membership::Learner | Membership::Voter => {}
            }
            let leader = self.known_leader();
            let tried = match &leader {
                Some(name) if *name == self.me => timeout_at(until, self.execute(request)).await,
                Some(name) => timeout_at(until, self.forward(request, name)).await,
                None => Ok(Err(RequestError::NotDone("no leader is known".to_owned()))),
            };
            match tried {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(RequestError::Final(e))) => return Err(e),
                Ok(Err(RequestError::Unknown(why))) => perhaps_done = Some(why),
                Ok(Err(RequestError::NotDone(_))) => {}
                Err(_) => perhaps_done = Some("the leader did not answer".to_owned()),
            }
            let again = until.min(Instant::now() + RETRY_PAUSE);
            let mut metrics = self.raft.metrics();
            tokio::select! {
                () = sleep_until(again) => {}
                Ok(_) = metrics.wait_for(|m| leader_of(m, self.id, &self.me) != leader) => {}
            }
            if Instant::now() >= until {
                return Err(match perhaps_done {
                    Some(last) => ConsensusError::Unknown { within, last },
                    None => ConsensusError::NoLeader { within },
                });
            }
        }
    }

    fn known_leader(&self) -> Option<NodeName> {
        leader_of(&self.raft.metrics().borrow(), self.id, &self.me)
    }

    async fn execute(&self, request: &LeaderRequest) -> Result<LeaderResponse, RequestError> {
        let not_leader = || RequestError::NotDone("this node is not the leader any more".to_owned());
        match request {
            LeaderRequest::Propose(command) if self.membership_changes.must_wait(&command.change) => {
                Ok((Some(ApplyOutcome::Refused("the voters of consensus still change".to_owned())), 0))
            }
            LeaderRequest::Propose(command) => match self.raft.client_write((**command).clone()).await {
                Ok(done) => Ok((done.data, done.log_id.index + 1)),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(not_leader()),
                Err(e) => Err(RequestError::Unknown(e.to_string())),
            },
            LeaderRequest::Read => match self.raft.get_read_log_id().await {
                Ok((id, _)) => Ok((None, next_index(id.as_ref()))),
                Err(_) => Err(not_leader()),
            },
            LeaderRequest::Remove(name) => match self.in_background(remove_node, name.clone()).await {
                Ok(()) => Ok((None, 0)),
                Err(CallRefused::Failed(why)) => Err(RequestError::Final(ConsensusError::Members(why))),
                Err(e) => Err(RequestError::NotDone(e.to_string())),
            },
        }
    }

    async fn forward(
        &self,
        request: &LeaderRequest,
        leader: &NodeName,
    ) -> Result<LeaderResponse, RequestError> {
        let call = async {
            match request {
                LeaderRequest::Propose(command) => {
                    let message = ProposeRequest { command: (**command).clone() };
                    let done: ProposeResponse =
                        self.peers.call(leader, PROPOSE, &message, FORWARD_TIMEOUT).await?;
                    Ok((Some(done.outcome), done.applied))
                }
                LeaderRequest::Read => {
                    let from: ReadIndexResponse = self.peers.call(leader, READ, &(), FORWARD_TIMEOUT).await?;
                    Ok((None, from.applied))
                }
                LeaderRequest::Remove(name) => {
                    // The removal needs several commits, one after another.
                    let message = RemoveRequest { name: name.clone() };
                    self.peers.call::<_, ()>(leader, REMOVE, &message, FORWARD_TIMEOUT * 5).await?;
                    Ok((None, 0))
                }
            }
        };
        let mut metrics = self.raft.metrics();
        let called: Result<LeaderResponse, CallError> = tokio::select! {
            called = call => called,
            // Once there is another leader, the answer of the old one is not awaited any longer.
            _ = metrics.wait_for(|m| leader_of(m, self.id, &self.me).is_some_and(|l| l != *leader)) => {
                return Err(RequestError::Unknown(format!("node {leader} is not the leader any more")));
            }
        };
        called.map_err(|e| match (e.refusal(), request) {
            (Some(CallRefused::Failed(why)), LeaderRequest::Remove(_)) => {
                RequestError::Final(ConsensusError::Members(why.clone()))
            }
            (Some(CallRefused::Failed(_)), _) => RequestError::Unknown(e.to_string()),
            (Some(_), _) => RequestError::NotDone(e.to_string()),
            (None, _) if e.never_sent() => RequestError::NotDone(e.to_string()),
            (None, _) => RequestError::Unknown(e.to_string()),
        })
    }

    /// Runs a change of the voters in its own task, so that the change continues if the caller goes away. An
    /// unfinished change is worse than a late one.
    async fn in_background<A, T, F>(
        &self,
        f: impl FnOnce(Arc<MembershipChanges>, A) -> F,
        a: A,
    ) -> Result<T, CallRefused>
    where
        F: Future<Output = Result<T, CallRefused>> + Send + 'static,
        T: Send + 'static,
    {
        let task = tokio::spawn(f(self.membership_changes.clone(), a));
        task.await.unwrap_or_else(|e| Err(CallRefused::Failed(e.to_string())))
    }

    /// Waits until this node has applied this many entries. Returns `false` if the deadline comes first.
    async fn wait_until_applied(&self, applied: u64, until: Instant) -> bool {
        let mut progress = self.view.progress.clone();
        matches!(timeout_at(until, progress.wait_for(|p| *p >= applied)).await, Ok(Ok(_)))
    }

    /// Refuses a message unless this node is the voter `to`, with all entries that the sender expects of it.
    fn check_recipient(&self, to: u64, held: EntryCounts) -> Result<(), CallRefused> {
        if to != self.id {
            return Err(CallRefused::NotAllowed(format!("this is voter {}, not voter {to}", self.id)));
        }
        self.store.held.compare(self.id, held);
        if !self.has_gone_back() {
            return Ok(());
        }
        let why = "this voter has gone back in time: its log lacks entries that it has acknowledged";
        if !matches!(*self.signals.membership.borrow(), Membership::Failed(_)) {
            self.signals.fail(why.to_owned());
        }
        Err(CallRefused::Failed(why.to_owned()))
    }

    /// Carries out a request of another node as the leader. Refuses if another node is the leader.
    async fn execute_for_peer(&self, request: &LeaderRequest) -> Result<LeaderResponse, CallRefused> {
        self.execute(request).await.map_err(|error| match error {
            RequestError::NotDone(why) => CallRefused::Unavailable(why),
            RequestError::Unknown(why) => CallRefused::Failed(why),
            RequestError::Final(e) => match e {
                ConsensusError::Members(why) => CallRefused::Failed(why),
                e => CallRefused::Failed(e.to_string()),
            },
        })
    }
}

/// Founds a group with this node as the only member, if the configuration says so.
async fn create_group(
    raft: &Raft,
    id: u64,
    config: &ConsensusConfig,
    peers: &Peers,
) -> Result<(), ConsensusError> {
    let failed = |e: &dyn fmt::Display| ConsensusError::Start(e.to_string());
    if config.start_mode == StartMode::Join || raft.is_initialized().await.map_err(|e| failed(&e))? {
        return Ok(());
    }
    let me = &config.me;
    // A founder whose state was wiped must join the group that it founded before.
    for name in peers.names().iter().filter(|n| *n != me && config.start_mode == StartMode::CreateOrJoin) {
        let hello = peers.call::<_, GroupHello>(name, HELLO, &(), Duration::from_millis(500)).await;
        if matches!(hello, Ok(GroupHello { member: true, .. })) {
            warn!(peer = %name, "a consensus group already exists: this node joins it");
            return Ok(());
        }
    }
    info!(id, "founding the consensus group");
    let founder = BTreeMap::from([(id, BasicNode::new(me))]);
    raft.initialize(founder).await.map_err(|e| failed(&e))
}

fn leader_of(metrics: &crate::types::Metrics, id: u64, me: &NodeName) -> Option<NodeName> {
    match metrics.current_leader {
        Some(leader) if leader == id => Some(me.clone()),
        Some(leader) => name_of(&metrics.membership_config, leader),
        None => None,
    }
}

async fn join_node(changes: Arc<MembershipChanges>, join: JoinRequest) -> Result<JoinResponse, CallRefused> {
    changes.join(&join).await
}

async fn remove_node(changes: Arc<MembershipChanges>, name: NodeName) -> Result<(), CallRefused> {
    changes.remove(&name).await
}

fn raft_response<T: Serialize, E: fmt::Display>(done: Result<T, E>) -> Result<Bytes, CallRefused> {
    match done {
        Ok(value) => response_body(&value),
        Err(e) => Err(CallRefused::Failed(e.to_string())),
    }
}

#[async_trait]
impl Consensus for RaftConsensus {
    async fn propose(&self, command: Command, within: Duration) -> Result<ApplyOutcome, ConsensusError> {
        // A member with an older version could not read the log entry.
        if let Err(why) = self.view.state.borrow().check_level(&command) {
            return Ok(ApplyOutcome::Refused(why));
        }
        let until = Instant::now() + within;
        let (outcome, applied) = self.request(&LeaderRequest::Propose(Box::new(command)), within).await?;
        self.wait_until_applied(applied, until.min(Instant::now() + APPLY_TIMEOUT)).await;
        outcome
            .ok_or_else(|| ConsensusError::Unknown { within, last: "the command had no outcome".to_owned() })
    }

    async fn read(&self, within: Duration) -> Result<Arc<ClusterState>, ConsensusError> {
        let until = Instant::now() + within;
        let (_, applied) = self.request(&LeaderRequest::Read, within).await?;
        if self.wait_until_applied(applied, until).await {
            return Ok(self.view.state.borrow().clone());
        }
        Err(ConsensusError::Unknown { within, last: "this node has not caught up".to_owned() })
    }

    async fn remove_voter(&self, name: &NodeName, within: Duration) -> Result<(), ConsensusError> {
        self.request(&LeaderRequest::Remove(name.clone()), within).await.map(|_| ())
    }

    fn state(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.view.state.clone()
    }

    fn leader(&self) -> watch::Receiver<Option<NodeName>> {
        self.signals.leader.subscribe()
    }

    fn membership(&self) -> watch::Receiver<Membership> {
        self.signals.membership.subscribe()
    }

    fn is_leader(&self) -> bool {
        self.signals.leader.borrow().as_ref() == Some(&self.me)
    }

    fn status(&self) -> ConsensusStatus {
        let metrics = self.raft.metrics();
        let m = metrics.borrow();
        let group = m.membership_config.membership();
        let names = |ids: &mut dyn Iterator<Item = u64>| {
            ids.filter_map(|id| name_of(&m.membership_config, id)).collect()
        };
        ConsensusStatus {
            id: self.id,
            membership: self.signals.membership.borrow().clone(),
            term: m.current_term,
            leader: self.signals.leader.borrow().clone(),
            logged: m.last_log_index.map_or(0, |i| i + 1),
            applied: next_index(m.last_applied.as_ref()),
            voters: names(&mut group.voter_ids()),
            learners: names(&mut group.learner_ids()),
            changing: group.get_joint_config().len() > 1,
        }
    }

    async fn handle_call(&self, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused> {
        match method {
            APPEND => {
                let AppendMessage { to, request, held } = parse(&body)?;
                self.check_recipient(to, held)?;
                // The leader is heard now. The answer waits for this node's disk, which may be slow: that
                // says nothing about the leader.
                if request.vote >= self.raft.metrics().borrow().vote {
                    self.leader_contact.record();
                }
                let done = self.raft.append_entries(request).await;
                if !matches!(done, Ok(AppendEntriesResponse::HigherVote(_)) | Err(_)) {
                    self.leader_contact.record();
                }
                raft_response(done)
            }
            VOTE => {
                let VoteMessage { to, request } = parse(&body)?;
                self.check_recipient(to, EntryCounts::new())?;
                raft_response(self.raft.vote(request).await)
            }
            SNAPSHOT => {
                let SnapshotMessage { to, vote, meta, state, held } = parse(&body)?;
                self.check_recipient(to, held)?;
                if let Some(level) = levels::unknown_in_state(state.as_bytes()) {
                    self.signals.fail(levels::explain(level));
                    return Err(CallRefused::Failed(levels::explain(level)));
                }
                // A snapshot that can't be read would stop consensus on this node for good.
                let _: ClusterState = parse(state.as_bytes())?;
                let snapshot = Box::new(std::io::Cursor::new(state.into_bytes()));
                let snapshot = Snapshot::<Types> { meta, snapshot };
                raft_response(self.raft.install_full_snapshot(vote, snapshot).await)
            }
            PROPOSE => {
                let ProposeRequest { command } = parse(&body)?;
                if command.by != *from {
                    return Err(CallRefused::NotAllowed(format!(
                        "the certificate belongs to {from}, not to {}",
                        command.by
                    )));
                }
                let request = LeaderRequest::Propose(Box::new(command));
                let (outcome, applied) = self.execute_for_peer(&request).await?;
                let outcome =
                    outcome.ok_or_else(|| CallRefused::Failed("the command had no outcome".to_owned()))?;
                response_body(&ProposeResponse { outcome, applied })
            }
            READ => {
                let (_, applied) = self.execute_for_peer(&LeaderRequest::Read).await?;
                response_body(&ReadIndexResponse { applied })
            }
            JOIN => {
                let join: JoinRequest = parse(&body)?;
                if join.name != *from {
                    return Err(CallRefused::NotAllowed(format!(
                        "the certificate belongs to {from}, not to {}",
                        join.name
                    )));
                }
                response_body(&self.in_background(join_node, join).await?)
            }
            REMOVE => {
                let RemoveRequest { name } = parse(&body)?;
                self.execute_for_peer(&LeaderRequest::Remove(name)).await?;
                response_body(&())
            }
            HELLO => {
                // The answer comes from memory only, so that a hung disk does not keep the others from an
                // election.
                let member = self.raft.metrics().borrow().membership_config.voter_ids().next().is_some();
                let no_leader =
                    !self.is_leader() && self.leader_contact.last().elapsed() >= self.silent_after;
                response_body(&GroupHello { id: self.id, no_leader, member })
            }
            other => Err(CallRefused::UnknownMethod(other.to_owned())),
        }
    }

    async fn shutdown(&self) {
        for task in &self.tasks {
            task.abort();
        }
        if let Err(error) = timeout(Duration::from_secs(5), self.raft.shutdown()).await {
            warn!(%error, "consensus did not stop in time");
        }
        self.signals.leader.send_replace(None);
        self.signals.membership.send_replace(Membership::Failed("it was shut down".to_owned()));
        self.store.close();
    }
}

impl Drop for RaftConsensus {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl fmt::Debug for RaftConsensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftConsensus").field("me", &self.me).field("id", &self.id).finish_non_exhaustive()
    }
}

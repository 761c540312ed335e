//! Consensus without other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use trine_config::Config;
use trine_consensus::{Consensus, ConsensusError, ConsensusStatus, Membership};
use trine_protocol::{
    ApplyOutcome, Change, ClusterState, Command, Epoch, Evidence, FeatureLevel, Member, NodeName, Position,
    SyncRule,
};
use trine_transport::CallRefused;

use super::name;

/// Applies each command at once to a real [`ClusterState`]. At first, n3 is the leader.
#[derive(Debug)]
pub(crate) struct FakeConsensus {
    me: NodeName,
    state: watch::Sender<Arc<ClusterState>>,
    leader: watch::Sender<Option<NodeName>>,
    membership: watch::Sender<Membership>,
    proposed: Mutex<Vec<Change>>,
    removed: Mutex<Vec<NodeName>>,
    /// The voters that are not members.
    pub(crate) strangers: Mutex<BTreeSet<NodeName>>,
}

impl FakeConsensus {
    /// Consensus of a new cluster with the members of `config`. The cluster has no primary yet.
    pub(crate) fn new(config: &Config) -> Self {
        let consensus = Self {
            me: config.node.clone(),
            state: watch::Sender::default(),
            leader: watch::Sender::new(Some(name("n3"))),
            membership: watch::Sender::new(Membership::Voter),
            proposed: Mutex::default(),
            removed: Mutex::default(),
            strangers: Mutex::default(),
        };
        let members = config.members.iter().map(|m| {
            let (zone, address) = (m.zone.clone(), m.address.to_string());
            (m.name.clone(), Member { zone, address, voter: m.voter, priority: m.priority })
        });
        consensus.apply(Change::Create {
            cluster: config.cluster.clone(),
            cluster_id: config.cluster_id.clone(),
            engine: config.engine.kind.as_str().to_owned(),
            settings: config.cluster_settings(),
            members: members.collect(),
            seed: name("n1"),
        });
        consensus.apply(Change::RaiseLevel { level: FeatureLevel::NEWEST });
        consensus
    }

    /// Applies a change that another node has proposed.
    pub(crate) fn apply(&self, change: Change) {
        let outcome = self.commit(&Command::new(name("n3"), 0, change));
        assert!(matches!(outcome, ApplyOutcome::Applied(_)), "{outcome:?}");
    }

    /// Begins an epoch, which has no primary yet.
    pub(crate) fn begin_epoch(&self, epoch: u64) {
        let from = self.state.borrow().epoch;
        self.apply(Change::BeginEpoch {
            from,
            epoch: Epoch(epoch),
            because: "a test".to_owned(),
            prefer: None,
            accept_loss: false,
            without: None,
            evidence: Evidence::new(),
        });
    }

    /// Elects the primary of the present epoch, whose data reached `position`.
    pub(crate) fn elect(&self, primary: &str, position: Position) {
        let (epoch, primary) = (self.state.borrow().epoch, name(primary));
        let mut standbys: BTreeSet<NodeName> = self.state.borrow().members.keys().cloned().collect();
        standbys.remove(&primary);
        let rule = SyncRule { primary: primary.clone(), standbys, acks: 1 };
        let evidence = Evidence::new();
        self.apply(Change::Elect { epoch, primary, rule, caretaker: false, position, evidence });
    }

    /// Opens the present epoch.
    pub(crate) fn open(&self) {
        let epoch = self.state.borrow().epoch;
        self.apply(Change::BarrierPassed { epoch });
    }

    /// Changes the state directly, without a command.
    pub(crate) fn edit(&self, edit: impl FnOnce(&mut ClusterState)) {
        self.state.send_modify(|state| edit(Arc::make_mut(state)));
    }

    /// Sets the leader. `None`: too few voters answer.
    pub(crate) fn set_leader(&self, leader: Option<&str>) {
        self.leader.send_replace(leader.map(name));
    }

    /// The changes that this node has proposed.
    pub(crate) fn proposed(&self) -> Vec<Change> {
        self.proposed.lock().clone()
    }

    /// The nodes whose vote was removed.
    pub(crate) fn removed(&self) -> Vec<NodeName> {
        self.removed.lock().clone()
    }

    fn commit(&self, command: &Command) -> ApplyOutcome {
        let mut outcome = ApplyOutcome::Applied(0);
        self.state.send_if_modified(|state| {
            outcome = Arc::make_mut(state).apply(command);
            matches!(outcome, ApplyOutcome::Applied(_))
        });
        outcome
    }

    async fn wait_for_leader(&self, within: Duration) -> Result<(), ConsensusError> {
        let mut leader = self.leader.subscribe();
        let found = timeout(within, leader.wait_for(Option::is_some)).await.is_ok();
        if found { Ok(()) } else { Err(ConsensusError::NoLeader { within }) }
    }
}

#[async_trait]
impl Consensus for FakeConsensus {
    async fn propose(&self, command: Command, within: Duration) -> Result<ApplyOutcome, ConsensusError> {
        self.wait_for_leader(within).await?;
        self.proposed.lock().push(command.change.clone());
        Ok(self.commit(&command))
    }

    async fn read(&self, within: Duration) -> Result<Arc<ClusterState>, ConsensusError> {
        self.wait_for_leader(within).await?;
        Ok(self.state.borrow().clone())
    }

    async fn remove_voter(&self, name: &NodeName, within: Duration) -> Result<(), ConsensusError> {
        self.wait_for_leader(within).await?;
        self.removed.lock().push(name.clone());
        self.strangers.lock().remove(name);
        Ok(())
    }

    fn state(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.state.subscribe()
    }

    fn leader(&self) -> watch::Receiver<Option<NodeName>> {
        self.leader.subscribe()
    }

    fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    fn is_leader(&self) -> bool {
        self.leader.borrow().as_ref() == Some(&self.me)
    }

    fn status(&self) -> ConsensusStatus {
        ConsensusStatus {
            id: 1,
            membership: self.membership.borrow().clone(),
            term: 1,
            leader: self.leader.borrow().clone(),
            logged: 0,
            applied: 0,
            voters: self.state.borrow().next_voters().chain(&*self.strangers.lock()).cloned().collect(),
            learners: BTreeSet::new(),
            changing: false,
        }
    }

    async fn handle_call(&self, _: &NodeName, method: &str, _: Bytes) -> Result<Bytes, CallRefused> {
        Err(CallRefused::UnknownMethod(method.to_owned()))
    }

    async fn shutdown(&self) {}
}

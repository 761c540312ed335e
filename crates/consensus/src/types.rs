//! The types that openraft uses, and the public status of consensus.

use std::collections::BTreeSet;
use std::io::Cursor;

use serde::{Deserialize, Serialize};
use trine_protocol::{ApplyOutcome, ClusterState, Command, NodeName};

openraft::declare_raft_types!(
    /// The replicated state machine. Commands go in, and outcomes come out. A voter's id is random (see the
    /// crate's page). The node's name is stored in the `Node` value.
    pub(crate) Types:
        D = Command,
        R = Option<ApplyOutcome>,
        NodeId = u64,
        Node = openraft::BasicNode,
        Entry = openraft::Entry<Types>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = crate::runtime::Runtime,
);

pub(crate) type Raft = openraft::Raft<Types>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, openraft::BasicNode>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::BasicNode>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Metrics = openraft::RaftMetrics<u64, openraft::BasicNode>;
pub(crate) type State = ClusterState;

/// Returns the number of entries up to and including `id`. This is also the index of the next entry.
pub(crate) fn next_index(id: Option<&LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// Returns the name of the member with this id.
pub(crate) fn name_of(membership: &StoredMembership, id: u64) -> Option<NodeName> {
    membership.membership().get_node(&id).and_then(|n| n.addr.parse().ok())
}

/// The role of this node in the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Membership {
    /// The node is not a member yet and asks the others to accept it.
    Joining,
    /// The node receives the state and has no vote (yet).
    Learner,
    /// The node is a voter, and the change that gave it the vote is complete.
    Voter,
    /// The node was a voter, and the others have removed it, or another node with its name has replaced it.
    /// It never votes again under this id. The node can come back only with its state wiped, as a new voter.
    Replaced,
    /// The log could not be read or written, so consensus has stopped on this node. Contains the reason. A
    /// restart may help if the disk works again.
    Failed(String),
    /// The others refuse the node, because its certificate is revoked. No restart helps.
    Revoked,
}

impl Membership {
    /// Returns `true` if the node takes no part in consensus any more.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(self, Self::Replaced | Self::Failed(_) | Self::Revoked)
    }
}

/// The status of consensus as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsensusStatus {
    /// This node's random id.
    pub id: u64,
    /// The node's role in the group.
    pub membership: Membership,
    /// The present term of Raft.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<NodeName>,
    /// The number of entries that this node has ever logged.
    pub logged: u64,
    /// The number of entries that this node has ever applied.
    pub applied: u64,
    /// The names of the voters.
    pub voters: BTreeSet<NodeName>,
    /// The names of the members without a vote.
    pub learners: BTreeSet<NodeName>,
    /// Whether a change of the voters is in progress. Until the change is complete, a decision needs a
    /// majority of the old voters and a majority of the new ones.
    pub changing: bool,
}

//! The messages between nodes about consensus. Every message to a voter contains the voter's id. The node may
//! have come back as another voter, which must not answer for the old one.

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use serde::{Deserialize, Serialize};
use trine_protocol::{ApplyOutcome, Command, FeatureLevel, NodeName};

use crate::held_entries::EntryCounts;
use crate::types::{SnapshotMeta, Types, Vote};

pub(crate) const APPEND: &str = "consensus/append";
pub(crate) const VOTE: &str = "consensus/vote";
pub(crate) const SNAPSHOT: &str = "consensus/snapshot";
pub(crate) const PROPOSE: &str = "consensus/propose";
pub(crate) const READ: &str = "consensus/read";
pub(crate) const JOIN: &str = "consensus/join";
pub(crate) const REMOVE: &str = "consensus/remove";
pub(crate) const HELLO: &str = "consensus/hello";

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendMessage {
    pub(crate) to: u64,
    pub(crate) request: AppendEntriesRequest<Types>,
    #[serde(default)]
    pub(crate) held: EntryCounts,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    pub(crate) to: u64,
    pub(crate) request: VoteRequest<u64>,
}

/// A snapshot: the whole state in one message, because the state is small.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMessage {
    pub(crate) to: u64,
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// The state as JSON.
    pub(crate) state: String,
    #[serde(default)]
    pub(crate) held: EntryCounts,
}

/// A request to the leader to commit a command.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProposeRequest {
    pub(crate) command: Command,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProposeResponse {
    pub(crate) outcome: ApplyOutcome,
    /// The number of log entries up to and including the command.
    pub(crate) applied: u64,
}

/// The leader's answer to a read: the number of entries that must be applied before the read is up to date.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadIndexResponse {
    pub(crate) applied: u64,
}

/// A request to be a member of the group. Sent to any node; only the leader carries it out.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) id: u64,
    /// The node's name. The certificate must contain the same name.
    pub(crate) name: NodeName,
    /// Whether the node is to be a voter.
    pub(crate) voter: bool,
    /// Whether the node has already been a voter under this id.
    pub(crate) was_voter: bool,
    /// The [`ClusterState::group`](trine_protocol::ClusterState::group) that the node knows. Earlier versions
    /// do not send this field.
    #[serde(default)]
    pub(crate) group: Option<u64>,
    /// The newest feature level that the node's version knows.
    #[serde(default)]
    pub(crate) level: FeatureLevel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JoinResponse {
    /// The node has the role that it asked for.
    Done,
    /// The change is in progress. The node should ask again.
    NotYet,
    /// This id was removed, or another id now has the node's name.
    Replaced,
    /// The node belongs to another group of the same cluster. This group does not know about its vote.
    OtherGroup,
    /// The cluster uses this feature level, and the node's version does not know the level.
    TooOld(FeatureLevel),
}

/// A request to the leader to remove a node.
#[derive(Serialize, Deserialize)]
pub(crate) struct RemoveRequest {
    pub(crate) name: NodeName,
}

/// A node's answer about itself, for a node that may found a group or start an election.
#[derive(Serialize, Deserialize)]
pub(crate) struct GroupHello {
    pub(crate) id: u64,
    /// Whether the node is without a leader: it leads no majority itself, and has not heard from a leader
    /// lately.
    pub(crate) no_leader: bool,
    /// Whether the node belongs to a group already.
    pub(crate) member: bool,
}

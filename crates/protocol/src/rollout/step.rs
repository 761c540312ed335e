//! What nodes tell the rollout, and what it answers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Durability, Epoch, MemberStep, NodeName};

/// How far a node is with the specification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct RolloutReport {
    /// The revision that the node has loaded, or rejects.
    pub revision: u64,
    /// The open epoch in which the node has looked. The end of an epoch may have made the restart needless.
    pub epoch: Epoch,
    /// What a reload could not change.
    pub restart: Option<PendingRestart>,
    /// A client's work that a restart of the agent would cut off now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits: Option<String>,
    /// Why the node can't run the revision.
    pub rejected: Option<String>,
    /// The number of the last [`RestartTurn`](crate::RestartTurn) that the node has used or does not need.
    pub turn: u64,
}

/// A restart that a node needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PendingRestart {
    /// A restart of the database. The text says for what: `shared_buffers, wal_buffers`.
    Database(String),
    /// A restart of the agent, which includes the database. The text says for what.
    Agent(String),
    /// A restart would not help yet. The text says what the node waits for.
    Later(String),
}

/// The answer of [`next_step`](crate::next_step).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Every node that reports is as the specification wants it.
    Done,
    /// Something else has to happen first. Contains the reason.
    Wait(String),
    /// Propose [`crate::ClusterState::new_step`].
    Take(RolloutStep),
    /// Request a switchover, with the same preparations as a person's. The text says for what.
    SwitchOver(String),
}

/// A step that consensus records.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RolloutStep {
    /// Gives a node the newest revision.
    Reload {
        /// The node.
        node: NodeName,
    },
    /// Permits a node to restart.
    Restart {
        /// The node.
        node: NodeName,
        /// For what.
        because: String,
    },
    /// Ends this permission.
    EndTurn {
        /// The node.
        node: NodeName,
    },
    /// Makes the primary hand over to itself, because no other node may lead.
    RenewEpoch {
        /// The primary.
        primary: NodeName,
        /// For what.
        because: String,
    },
    /// Changes the members.
    Members(MemberStep),
    /// Declares the newest values proved.
    Settle,
    /// Brings these [settings](crate::ClusterSettings) into force. The controller then changes the sync rule.
    AdoptSync {
        /// The number of standbys that must have a commit.
        acks: usize,
        /// What happens without them.
        durability: Durability,
        /// The grace period.
        grace_ms: u64,
    },
    /// Makes a new revision with the settled values.
    RollBack {
        /// The node that rejects the newer values.
        node: NodeName,
        /// Its reason.
        because: String,
    },
}

/// Text for people.
impl fmt::Display for RolloutStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reload { node } => write!(f, "{node} reloads"),
            Self::Restart { node, because } | Self::RenewEpoch { primary: node, because } => {
                write!(f, "{node} restarts for {because}")
            }
            Self::EndTurn { node } => write!(f, "{node} is back"),
            Self::Members(step) => step.fmt(f),
            Self::Settle => f.write_str("the values have proved themselves"),
            Self::AdoptSync { .. } => f.write_str("the sync rule changes"),
            Self::RollBack { node, .. } => write!(f, "{node} rejects the values"),
        }
    }
}

/// Text for people.
impl fmt::Display for NextStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Wait(why) => f.write_str(why),
            Self::Take(step) => step.fmt(f),
            Self::SwitchOver(because) => write!(f, "a switchover for {because}"),
        }
    }
}

//! The state of a read replica, as people and the cluster see it.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_protocol::Position;

/// Whether a read replica takes sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaPhase {
    /// The database accepts no clients yet.
    #[default]
    Starting,
    /// The replica takes sessions.
    Serving,
    /// The data is older than the limit, or its age is unknown. The replica has no sessions.
    Stale,
    /// The replica takes no new sessions, and will stop.
    Draining,
}

impl fmt::Display for ReplicaPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Starting => "starting",
            Self::Serving => "serving",
            Self::Stale => "stale",
            Self::Draining => "draining",
        })
    }
}

/// The state of a read replica at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCondition {
    /// Whether the replica takes sessions.
    pub phase: ReplicaPhase,
    /// The end of the log that a new session sees. `None`: the database accepts no clients.
    pub position: Option<Position>,
    /// A new session sees each commit that is older than this. `None`: unknown.
    pub staleness: Option<Duration>,
    /// The number of sessions: those of the replica's own port, and the forwarded ones.
    pub connections: usize,
    /// How many of them are sessions of the replica's own port.
    pub direct_connections: usize,
    /// What the replica waits for, or what has failed.
    pub problem: Option<String>,
}

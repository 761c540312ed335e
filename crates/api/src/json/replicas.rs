//! Read replicas and their autoscaling, as JSON.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{NodeName, Position};

/// What a read replica says about itself, once a second to every node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaReport {
    /// The replica's name.
    pub name: NodeName,
    /// The series of the store that the replica follows.
    pub series: String,
    /// Where the replica accepts the nodes' connections. An unspecified IP address stands for the address
    /// that the report comes from.
    pub address: SocketAddr,
    /// The port to which clients connect at this address.
    #[serde(default)]
    pub client_port: Option<u16>,
    /// The certificate that the replica presents there, in PEM. Each process has another one.
    pub certificate: String,
    /// What the replica is doing.
    pub state: ReplicaState,
    /// The position of the data that new sessions see, in the notation of the engine.
    #[serde(default)]
    pub position: Option<String>,
    /// The age of this data, in seconds.
    #[serde(default)]
    pub staleness_seconds: Option<f64>,
    /// The number of sessions.
    #[serde(default)]
    pub connections: u32,
    /// How many of these sessions have not come through a node.
    #[serde(default)]
    pub direct_connections: u32,
    /// How busy the processors of the replica's machine are, from 0 to 100.
    #[serde(default)]
    pub cpu_percent: Option<f64>,
    /// The replica's present problem, in one sentence.
    #[serde(default)]
    pub problem: Option<String>,
    /// Whether this is the last report of a replica that stops.
    #[serde(default)]
    pub is_last: bool,
}

/// A node's answer to a [`ReplicaReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaInstructions {
    /// Whether the replica must drain, because the autoscaling removes it.
    #[serde(default)]
    pub drain: bool,
    /// The API of every node. The replica reports to all of them.
    #[serde(default)]
    pub api: Vec<String>,
    /// Only from the primary: the end of its log at a time after the report arrived. An idle database may
    /// ship nothing, and this tells the replica that its data is not old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_end: Option<Position>,
}

/// The token that permits a read replica's reports, and nothing else.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaToken {
    /// The token.
    pub token: String,
}

/// What a read replica is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// The replica restores its data, or catches up for the first time.
    Starting,
    /// The replica gets new sessions.
    Serving,
    /// The replica should serve, but gets no new sessions: its data is too old, or the node has no contact.
    Stale,
    /// The replica gets no new sessions, and stops soon.
    Draining,
    /// A state that this version does not know.
    #[serde(other)]
    Unknown,
}

impl ReplicaState {
    /// The state as a word, as it is in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Serving => "serving",
            Self::Stale => "stale",
            Self::Draining => "draining",
            Self::Unknown => "unknown",
        }
    }
}

/// The status of one read replica, as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaStatus {
    /// The replica's name.
    pub name: NodeName,
    /// Where the nodes connect to the replica: `address:port`.
    pub address: String,
    /// Where clients connect to the replica itself: `address:port`. A replica of 0.3.0 does not say.
    #[serde(default)]
    pub endpoint: Option<String>,
    /// What the replica is doing.
    pub state: ReplicaState,
    /// The position of the data that new sessions see, in the notation of the engine.
    pub position: Option<String>,
    /// The age of this data, in seconds.
    pub staleness_seconds: Option<f64>,
    /// The number of sessions.
    pub connections: u32,
    /// How busy the processors of the replica's machine are, from 0 to 100.
    pub cpu_percent: Option<f64>,
    /// The replica's share of new sessions, from 0 to 1. A standby without lag has 1.
    pub weight: f64,
    /// Whether the autoscaling has made the replica, and may remove it.
    pub managed: bool,
    /// The replica's present problem, in one sentence.
    #[serde(default)]
    pub problem: Option<String>,
}

/// The state of the autoscaling.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AutoscalingStatus {
    /// What is tracked: `cpu` or `connections`.
    pub metric: String,
    /// The value that the metric should have: percent, or sessions of one database.
    pub target: f64,
    /// The mean of the metric over the databases that serve reads. `None`: it is not measured yet.
    pub value: Option<f64>,
    /// The smallest number of replicas.
    pub min: usize,
    /// The largest number of replicas.
    pub max: usize,
    /// The number of replicas that the present load needs, within these limits.
    pub desired: usize,
    /// The replicas that were asked for, and have not reported yet.
    #[serde(default)]
    pub awaited: Vec<NodeName>,
    /// Why the autoscaling can't do its work, in one sentence.
    pub problem: Option<String>,
}

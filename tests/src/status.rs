//! The parts of `trine status --json` and `trine endpoints --json` that tests read.

use serde::Deserialize;

/// The state of the cluster, as one of its nodes sees it.
#[derive(Clone, Debug, Deserialize)]
pub struct StatusOutput {
    /// The newest epoch.
    pub epoch: u64,
    /// The node that may accept writes.
    #[serde(default)]
    pub primary: Option<String>,
    /// `healthy`, `degraded` or `unavailable`.
    pub health: String,
    /// The reason why repair is paused. `None`: repair is not paused.
    #[serde(default)]
    pub paused: Option<serde_json::Value>,
    /// The sync rule: the standbys that must have a commit before it is acknowledged.
    #[serde(default)]
    pub sync: Sync,
    /// Problems that a person should look at.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// All nodes.
    #[serde(default)]
    pub nodes: Vec<NodeOutput>,
    /// All other fields of the output.
    #[serde(flatten)]
    pub more: serde_json::Map<String, serde_json::Value>,
}

/// The sync rule.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Sync {
    /// The standbys whose acknowledgement counts.
    #[serde(default)]
    pub standbys: Vec<String>,
    /// The number of these standbys that must acknowledge a commit.
    #[serde(default)]
    pub acks: usize,
}

/// The state of one node.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeOutput {
    /// The node's name.
    pub name: String,
    /// The node's IP address or host name.
    #[serde(default)]
    pub address: String,
    /// `primary`, `standby` or `none`.
    #[serde(default)]
    pub role: String,
    /// `running`, `starting`, `fenced`, `rejoining`, `unreachable`, …
    #[serde(default)]
    pub state: String,
    /// The process id of the agent, while the agent runs.
    #[serde(default)]
    pub agent_pid: Option<u32>,
    /// Whether the node has a vote.
    #[serde(default)]
    pub voter: bool,
    /// The process id of the guard.
    #[serde(default)]
    pub guard_pid: Option<u32>,
    /// The process id of the database.
    #[serde(default)]
    pub database_pid: Option<u32>,
    /// Why the node does not run.
    #[serde(default)]
    pub problem: Option<String>,
    /// The path of the data directory.
    #[serde(default)]
    pub data_dir: Option<String>,
    /// The position of the node's copy.
    #[serde(default)]
    pub position: Option<String>,
    /// The epoch of the last entry in the node's log.
    #[serde(default)]
    pub data_epoch: Option<u64>,
}

impl StatusOutput {
    /// Whether the cluster is healthy and has a primary.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.health == "healthy" && self.primary.is_some()
    }

    /// Returns the node with this name.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&NodeOutput> {
        self.nodes.iter().find(|n| n.name == name)
    }

    /// Returns the names of all nodes except the primary.
    #[must_use]
    pub fn standbys(&self) -> Vec<String> {
        self.nodes.iter().map(|n| n.name.clone()).filter(|n| Some(n) != self.primary.as_ref()).collect()
    }
}

/// The output of `trine endpoints --json`.
#[derive(Clone, Debug, Deserialize)]
pub struct EndpointsOutput {
    /// A URI that leads to the primary.
    pub writer: String,
    /// A URI that leads to a standby.
    pub reader: String,
    /// For each node, a URI that leads to its own database.
    #[serde(default)]
    pub instances: Vec<String>,
    /// One URI for each node's writer endpoint, if a URI can name only one node.
    #[serde(default)]
    pub writers: Vec<String>,
    /// For PostgreSQL: the URIs with timeouts, which `trine endpoints` prints as text.
    #[serde(default)]
    pub libpq: Option<Box<EndpointsOutput>>,
}

impl EndpointsOutput {
    /// What `trine endpoints` prints for people.
    pub(crate) fn printed(self) -> Self {
        self.libpq.clone().map_or(self, |libpq| *libpq)
    }
}

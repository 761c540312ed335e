//! The status of the cluster, as JSON: in the API, and in `trine status --json`.
//!
//! Fields may be added, but never renamed or removed, because scripts read them. This holds for all JSON
//! types of the API. Therefore none of them denies unknown fields, and a client reads an unknown state as
//! [`NodeState::Unknown`].

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_platform::HostAddress;
use trine_protocol::{AlarmKind, NodeName, NodeSpeed, SlowPart};

use crate::{
    AutoscalingStatus, AvailabilitySummary, BackupStatus, ReplicaStatus, SettingsView, StoreStatus,
    TroubleView,
};

/// The status of the whole cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's identity. Every node's certificate contains it.
    #[serde(default)]
    pub cluster_id: String,
    /// The kind of database, for example `postgres`.
    pub engine: String,
    /// The newest epoch. 0 before the first primary.
    pub epoch: u64,
    /// The primary of that epoch. `None` during an election.
    pub primary: Option<NodeName>,
    /// The health of the cluster.
    pub health: Health,
    /// What this status means for a person. `None`: the agent is too old to say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<crate::ClusterVerdict>,
    /// The reason why automatic operations are paused. `None`: they are not paused.
    pub paused: Option<String>,
    /// When the pause ends by itself, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_until_ms: Option<u64>,
    /// Why the cluster is cautious: replacements, rollouts and moves for slowness wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caution: Option<String>,
    /// The zones that primary and readers leave, and until when, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub avoided_zones: BTreeMap<String, u64>,
    /// The repairs that the observer or a pause holds, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_repairs: Vec<String>,
    /// The change that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<crate::RolloutStatus>,
    /// The replacement of a volume or a machine that is under way, or why one waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<String>,
    /// The sync rule in force.
    pub sync: SyncStatus,
    /// The addresses for clients.
    pub endpoints: Endpoints,
    /// All members, in the order of the configuration.
    pub nodes: Vec<NodeStatus>,
    /// Whether commits succeed now.
    #[serde(default)]
    pub writable: bool,
    /// The leader of consensus. `None`: the answering node knows no leader, so the answer may be out of date.
    #[serde(default)]
    pub leader: Option<NodeName>,
    /// The node that answered.
    #[serde(default)]
    pub answered_by: Option<NodeName>,
    /// Problems that a person should look at, one sentence each.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// Everything that is wrong now: the alarms, and what is still being investigated.
    #[serde(default)]
    pub troubles: Vec<TroubleView>,
    /// The availability in the present month. `None`: it is not measured, or not counted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub availability: Option<AvailabilitySummary>,
    /// The main settings. `None`: the cluster is not created yet, or the agent is too old to send them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<SettingsView>,
    /// How far the store has the cluster's data. `None`: the cluster has no store, or no primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreStatus>,
    /// The read replicas that report to the answering node, by name.
    #[serde(default)]
    pub replicas: Vec<ReplicaStatus>,
    /// The autoscaling of the read replicas. `None`: it is not configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<AutoscalingStatus>,
    /// The latest operator requests and their results, oldest first.
    #[serde(default)]
    pub requests: Vec<RequestStatus>,
    /// The number of the latest event.
    #[serde(default)]
    pub last_event: u64,
    /// The version of the agent that answered.
    #[serde(default)]
    pub agent_version: String,
    /// The planned operations that have not ended. Those that keep others waiting come first.
    #[serde(default)]
    pub operations: Vec<trine_protocol::PlannedOperation>,
    /// The source that the cluster follows, or its part among several sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<crate::SiteStatus>,
}

impl Status {
    /// Whether the cluster has such a trouble, and its cause is still there.
    #[must_use]
    pub fn has(&self, kind: AlarmKind) -> bool {
        self.troubles.iter().any(|trouble| AlarmKind::of(&trouble.id) == kind && !trouble.ending)
    }

    /// Whether the primary is open and has its standbys. Its database may still refuse clients.
    #[must_use]
    pub fn has_open_primary(&self) -> bool {
        self.nodes.iter().any(|node| node.writable)
    }

    /// The member with this name.
    #[must_use]
    pub fn node(&self, name: &NodeName) -> Option<&NodeStatus> {
        self.nodes.iter().find(|n| n.name == *name)
    }

    /// The URL of a member's API.
    #[must_use]
    pub fn api_url(&self, node: &NodeName) -> Option<&str> {
        let address: HostAddress = self.node(node)?.address.parse().ok()?;
        let is_there = |url: &&String| {
            let at = url.split_once("://").and_then(|(_, at)| at.rsplit_once(':'));
            at.and_then(|(host, _)| host.parse::<HostAddress>().ok()).is_some_and(|host| host == address)
        };
        self.endpoints.api.iter().find(is_there).map(String::as_str)
    }
}

/// The health of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// A new client can commit, all nodes run and are up to date, and nothing is about to run out.
    Healthy,
    /// Writes succeed, but something is missing. The next failure may stop them.
    Degraded,
    /// Writes fail or wait.
    Unavailable,
}

/// The sync rule in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SyncStatus {
    /// The standbys that may acknowledge commits.
    pub standbys: Vec<NodeName>,
    /// How many of these standbys must have a commit before the client hears of it.
    pub acks: usize,
}

/// The addresses for clients: `address:port` of every node. For the API, URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Endpoints {
    /// The writer endpoints. Each leads to the primary.
    pub writer: Vec<String>,
    /// The reader endpoints. Each leads to a healthy standby.
    pub reader: Vec<String>,
    /// The instance endpoints. Each leads to the database of its own node, whatever its role is.
    #[serde(default)]
    pub instance: Vec<String>,
    /// The HTTP API of every node.
    pub api: Vec<String>,
}

/// The status of one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// The node's name.
    pub name: NodeName,
    /// The node's zone.
    pub zone: String,
    /// The node's IP address or host name, without a port.
    pub address: String,
    /// The role of the node's database.
    pub role: NodeRole,
    /// What the node is doing.
    pub state: NodeState,
    /// The process id of the agent.
    pub agent_pid: Option<u32>,
    /// The process id of the guard.
    pub guard_pid: Option<u32>,
    /// The process id of the database (PostgreSQL: the postmaster).
    pub database_pid: Option<u32>,
    /// The port on which the database listens for standbys.
    pub database_port: u16,
    /// The data directory, on the node's own machine.
    pub data_dir: String,
    /// The epoch of the node's data. `None`: the node has no data, or its data is unknown.
    pub data_epoch: Option<u64>,
    /// The position of the node's data, in the notation of the engine: bytes of log (`0/3A00C0FF`), or an
    /// epoch and a number of transactions (`3:57`).
    pub position: Option<String>,
    /// How far the node is behind the primary, in bytes of log. 0 for the primary.
    pub lag_bytes: Option<u64>,
    /// How far the node is behind the primary, in seconds of replay. 0 for the primary.
    pub lag_seconds: Option<f64>,
    /// Whether the node has a vote.
    #[serde(default = "default_true")]
    pub voter: bool,
    /// The priority in elections. Of several nodes with the same data, the one with the highest priority is
    /// elected. A node with priority 0 must not lead.
    #[serde(default)]
    pub priority: u32,
    /// Whether the node is a standby of the present sync rule.
    #[serde(default)]
    pub sync: bool,
    /// Whether the node is the open primary, and has enough standbys for a commit.
    #[serde(default)]
    pub writable: bool,
    /// The progress of a copy that is being made.
    #[serde(default)]
    pub progress: Option<ProgressStatus>,
    /// The latest comparison of the copies' content. Set only on the primary that has run it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationStatus>,
    /// How far the node's copy is trusted. `None`: the node has no copy, or the only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<trine_protocol::Proof>,
    /// The node's present problem, in one sentence.
    #[serde(default)]
    pub problem: Option<String>,
    /// The agent's version.
    #[serde(default)]
    pub agent_version: Option<String>,
    /// The clients' sessions at the node's endpoints. The database of a session may be on another node.
    #[serde(default)]
    pub sessions: Sessions,
    /// How long the other voters take to answer the node, in milliseconds. Only the primary measures this.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub round_trip_ms: BTreeMap<NodeName, f64>,
    /// How far the store has the cluster's data. Set only on the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreStatus>,
    /// The latest base backup that a person has asked this node for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// How busy the processors of the node's machine are, from 0 to 100. Set only if the autoscaling tracks
    /// this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<f64>,
    /// By how many milliseconds flow control delays each commit on this node. `None`: it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow_delay_ms: Option<u64>,
    /// How fast the node's disks, commits, links and processors are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub speed: Option<NodeSpeed>,
    /// The part that is much slower than on the other nodes. The trouble `slow/NODE` has the figures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow: Option<SlowPart>,
    /// What the node's database and machine use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<crate::NodeResources>,
}

impl NodeStatus {
    /// Returns `true` if the node runs a release from which there is no rolling upgrade to this version.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        matches!(self.agent_version.as_deref(), Some("0.1.0" | "0.2.0"))
    }
}

fn default_true() -> bool {
    true
}

/// The clients' sessions at a node's endpoints, including those that wait for a database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Sessions {
    /// The number of sessions at the writer endpoint.
    pub writer: usize,
    /// The number of sessions at the reader endpoint.
    pub reader: usize,
    /// The number of sessions at the instance endpoint.
    #[serde(default)]
    pub instance: usize,
    /// The ten addresses with the most sessions, in descending order.
    pub from: Vec<SessionsFrom>,
}

/// The sessions from one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionsFrom {
    /// The client's address. With `endpoint.proxy_protocol`, the address that the proxy has sent.
    pub address: IpAddr,
    /// The number of sessions.
    pub sessions: usize,
}

/// A comparison of the copies' content with each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerificationStatus {
    /// The number of the comparison, counted from 1 by the agent that runs it.
    pub number: u64,
    /// Whether the comparison is still running.
    pub running: bool,
    /// Whether the comparison is paced, because nobody waits for it. It may have resumed an earlier one.
    #[serde(default)]
    pub paced: bool,
    /// How many bytes of content were compared.
    pub done_bytes: u64,
    /// How many bytes of content there are to compare.
    pub total_bytes: u64,
    /// The smallest number of copies that were compared for any part of the data.
    pub copies: usize,
    /// The differences and what became of them, one sentence each.
    #[serde(default)]
    pub differences: Vec<String>,
    /// How many of the differences this comparison could not repair.
    #[serde(default)]
    pub unrepaired: usize,
    /// The nodes whose copies differ without having been repaired, with one sentence each. A person has to
    /// decide what to do.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub problems: BTreeMap<NodeName, String>,
    /// The tables that were not compared, with the reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// The reason why the comparison did not finish.
    #[serde(default)]
    pub problem: Option<String>,
}

/// The role of a node's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// The database accepts writes.
    Primary,
    /// The database follows the primary.
    Standby,
    /// No database runs on the node, or its role is unknown.
    None,
}

/// What a node is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The database runs in its role.
    Running,
    /// The database is starting, being promoted, or connecting to the primary.
    Starting,
    /// The agent is joining consensus.
    Joining,
    /// The node has no data yet, and copies it from the primary.
    Cloning,
    /// The node's copy needs a repair before it can follow the primary.
    Rejoining,
    /// The node replaces its data with a new copy of the primary's.
    Rebuilding,
    /// The node has sealed its copy for a newer epoch, and waits for the primary of that epoch.
    Sealed,
    /// The node was stopped from serving as a primary.
    Fenced,
    /// The database is stopped.
    Stopped,
    /// The node can't run. `problem` contains the reason.
    Failed,
    /// The other nodes do not hear from the node's agent.
    Unreachable,
    /// A state that this version does not know.
    #[serde(other)]
    Unknown,
}

/// The progress of a copy that is being made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProgressStatus {
    /// What is being done, for example `cloning from n1`.
    pub what: String,
    /// The number of bytes that were copied.
    pub done_bytes: u64,
    /// The total number of bytes, if it is known.
    pub total_bytes: Option<u64>,
}

/// An operator request that the cluster has accepted, and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestStatus {
    /// The number from [`Accepted::request`](crate::Accepted::request).
    pub number: u64,
    /// What was requested, for example `switchover to n2`.
    pub what: String,
    /// The state of the request.
    pub state: RequestState,
    /// What the request waits for, or why it failed.
    #[serde(default)]
    pub message: String,
}

/// The state of an operator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RequestState {
    /// The cluster has accepted the request, but it is not done yet.
    Pending,
    /// The request is done.
    Done,
    /// The request failed.
    Failed,
}

macro_rules! impl_as_str {
    ($($t:ty: $($variant:ident = $word:literal),+;)+) => {$(
        impl $t {
            /// The value as a word, as it is in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word),+ }
            }
        }

        impl fmt::Display for $t {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }
    )+};
}

impl_as_str! {
    Health: Healthy = "healthy", Degraded = "degraded", Unavailable = "unavailable";
    NodeRole: Primary = "primary", Standby = "standby", None = "none";
    NodeState: Running = "running", Starting = "starting", Joining = "joining", Cloning = "cloning",
        Rejoining = "rejoining", Rebuilding = "rebuilding", Sealed = "sealed", Fenced = "fenced",
        Stopped = "stopped",
        Failed = "failed", Unreachable = "unreachable", Unknown = "unknown";
    RequestState: Pending = "pending", Done = "done", Failed = "failed";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_those_of_the_json() {
        for state in [NodeState::Running, NodeState::Unreachable, NodeState::Cloning, NodeState::Unknown] {
            assert_eq!(serde_json::to_value(state).unwrap(), state.as_str());
        }
        assert_eq!(serde_json::to_value(NodeRole::None).unwrap(), "none");
        assert_eq!(serde_json::from_str::<NodeState>("\"of-tomorrow\"").unwrap(), NodeState::Unknown);
    }
}

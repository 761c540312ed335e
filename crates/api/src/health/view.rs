//! What health checks know of a node.

use serde_json::Value;

/// The agent, as health checks see it.
///
/// The methods answer from memory, and never wait: a load balancer takes a node that answers late for a dead
/// one.
pub trait NodeHealth: Send + Sync + 'static {
    /// Returns the state of this node at this instant.
    fn health(&self) -> HealthView;

    /// Returns a document with the fields of Patroni's REST API.
    fn patroni(&self, document: PatroniDocument) -> Value;

    /// Returns what a platform that starts and stops this node must know.
    fn platform(&self) -> PlatformView {
        PlatformView::default()
    }
}

/// The part of a node's state that is about its place in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlatformView {
    /// Whether another node runs, and its calls do not arrive here.
    pub is_unreached: bool,
    /// Whether the node itself takes the changes of the source that its cluster follows.
    pub follows_source: bool,
    /// Whether the node has refused new settings, and runs with the earlier ones.
    pub has_refused_settings: bool,
    /// Whether it may be stopped, and one word that says why. `None`: unknown.
    pub stop: Option<(bool, &'static str)>,
}

/// The state of one node at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthView {
    /// The node's zone.
    pub zone: String,
    /// Whether the agent's threads for heartbeats run.
    pub is_alive: bool,
    /// Whether the node's database runs and answers.
    pub database_runs: bool,
    /// What clients may use the node's database for.
    pub role: ServingRole,
    /// Whether the node's writer endpoint leads to a database now.
    pub writer_leads: bool,
    /// Whether the node's reader endpoint leads to a database now.
    pub reader_leads: bool,
}

/// What clients may use a node's database for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ServingRole {
    /// The database serves nobody.
    #[default]
    None,
    /// The database is the open primary, and the node's lease is valid at this instant.
    Primary,
    /// The database is a standby.
    Standby(StandbyHealth),
}

/// The state of a standby.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyHealth {
    /// Whether readers may use the database.
    pub is_readable: bool,
    /// Whether the standby receives the primary's log.
    pub is_streaming: bool,
    /// Whether the sync rule names the standby.
    pub is_sync: bool,
    /// How much of the primary's log the standby has not received, in bytes. MariaDB and MySQL: in
    /// transactions. `None`: unknown.
    pub receive_lag: Option<u64>,
    /// How much of the primary's log the standby has not applied, in the same unit. `None`: unknown.
    pub apply_lag: Option<u64>,
}

/// A document of Patroni's REST API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatroniDocument {
    /// `/patroni`: this node.
    Node,
    /// `/cluster`: all nodes.
    Cluster,
    /// `/history`: the changes of the primary.
    History,
}

impl ServingRole {
    /// The role in one word.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Primary => "primary",
            Self::Standby(_) => "standby",
        }
    }
}

//! The configuration of consensus on a node.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use trine_protocol::NodeName;

use crate::errors::ConsensusError;

/// What a node does at its start if it has no consensus log yet. A node with a log continues with that log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// Join the group of the other nodes.
    Join,
    /// Create a new group, unless another node answers now and already belongs to a group. In that case join
    /// that group. Only for one node, at its very first start.
    CreateOrJoin,
    /// Create a new group, whatever the other nodes answer. Used when a person has given up the old group
    /// because its majority is lost.
    ForceCreate,
}

/// The configuration of consensus on this node.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    /// The name of this node.
    pub me: NodeName,
    /// The identity of the cluster. A log of another cluster is refused.
    pub cluster_id: String,
    /// What to do if this node has no log yet.
    pub start_mode: StartMode,
    /// Whether this node is to be a voter. Otherwise it only receives the state.
    pub voter: bool,
    /// The longest time that a call to a voter may take. openraft acts on ticks of one and a half times this
    /// interval, so an idle leader sends a heartbeat every 300 ms with the usual value.
    pub heartbeat_interval: Duration,
    /// The time without a leader after which an election is due at the latest. Each voter draws its own time
    /// at its start, from three quarters of this value on, and acts at its next tick: after 500 to 900 ms
    /// with the usual values.
    pub election_timeout: Duration,
    /// The number of log entries after which a snapshot is made.
    pub snapshot_every: u64,
}

impl ConsensusConfig {
    /// Returns a configuration with the usual values: 200 ms, 600 ms, 2,000 entries.
    #[must_use]
    pub fn new(me: NodeName, cluster_id: impl Into<String>) -> Self {
        Self {
            me,
            cluster_id: cluster_id.into(),
            start_mode: StartMode::Join,
            voter: true,
            heartbeat_interval: Duration::from_millis(200),
            election_timeout: Duration::from_millis(600),
            snapshot_every: 2000,
        }
    }

    /// Returns the configuration for openraft. A follower in openraft waits for `election_timeout_max` plus a
    /// random time between `election_timeout_min` and `election_timeout_max`. So the maximum is half of our
    /// value, and the minimum is a quarter.
    pub(crate) fn for_openraft(&self) -> Result<Config, ConsensusError> {
        let millis = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let election_timeout = millis(self.election_timeout);
        let config = Config {
            cluster_name: self.cluster_id.clone(),
            heartbeat_interval: millis(self.heartbeat_interval),
            // openraft requires a minimum above the heartbeat interval.
            election_timeout_min: (election_timeout / 4).max(millis(self.heartbeat_interval) + 1),
            election_timeout_max: election_timeout / 2,
            // The whole snapshot is sent in one call, and the receiver has it on disk when it answers.
            install_snapshot_timeout: 10_000,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: self.snapshot_every / 4,
            replication_lag_threshold: self.snapshot_every.saturating_mul(2),
            ..Config::default()
        };
        config.validate().map_err(|e| ConsensusError::Timing(e.to_string()))
    }
}

//! The core of the engines: what a database must be able to do for the rules of the cluster to hold.
//!
//! The traits in [`engine`] list these operations. Each kind of database has a crate that implements them
//! with the help of [`common`]. The [`guard`] is a small process that is the parent of the database. It kills
//! the database when the lease ends.
//!
//! The agent calls an engine in a loop: it looks at the state and does the next step. The agent may drop any
//! future of an engine at any time. Every operation can be started again after that, and after a SIGKILL of
//! any process at any point.

mod backup_source;
mod commit_times;
pub mod common;
pub mod compare;
mod container_error;
mod credentials;
pub mod engine;
mod error;
pub mod fetched_backup;
pub mod finding;
pub mod guard;
pub mod history;
mod inspection;
mod known_versions;
mod log_room;
mod major_upgrade;
pub mod measurements;
mod move_check;
mod offset_unit;
mod peers;
mod replica;
mod replication_stopped;
mod sealed;
mod settings;
pub mod transaction_number;
mod verification;
mod versions;
mod writer_probe;

use std::net::SocketAddr;

use derive_more::Display;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;
pub use trine_protocol::{CopyState, PendingRestart, SyncSetting};

pub use backup_source::{BackupSource, LargeTransaction, LogRead, Snapshot};
pub use commit_times::CommitTimes;
pub use container_error::ContainerError;
pub use credentials::{Credentials, SharedCredentials};
pub use engine::{
    Accounts, ClientSessions, Connections, DataOrigin, Diagnostics, Engine, Fencing, LogRetention,
    Observation, OptionalParts, Passwords, Replication, ServerParameters, SwitchoverChecks, SyncBarrier,
    Verifier,
};
pub use error::{BadSetting, EngineError, SettingName, copy_state_after};
pub use fetched_backup::FetchedBackup;
pub use finding::{Finding, MisplacedAccounts, Severity};
pub use history::{EpochHistory, Fork};
pub use inspection::{Inspection, ProcessState, Role, StandbyStatus};
pub use known_versions::{NewestKnown, version_numbers};
pub use log_room::{LogHolder, LogRoom};
pub use major_upgrade::{MajorUpgrade, Rehearsal};
pub use measurements::{ConnectionCounts, Measurements};
pub use move_check::MoveCheck;
pub use offset_unit::OffsetUnit;
pub use peers::{PeerConnector, PeerRequest};
pub use replica::{ReplicaDatabase, ReplicaOptions, ReplicaProgress};
pub use replication_stopped::ReplicationStopped;
pub use sealed::Sealed;
pub use settings::{DatabaseSettings, SettingsForecast};
pub use verification::{Cursor, Difference, Remedy, ReplayFault, Verification};
pub use versions::Versions;
pub use writer_probe::{ProbeAnswer, ProbeError, ProbeTls, WriterProbe};

/// The identity of a cluster's data. All copies that were made from each other have the same identity
/// (PostgreSQL: the system identifier).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct CopyId(pub u64);

impl From<CopyId> for String {
    fn from(id: CopyId) -> Self {
        id.0.to_string()
    }
}

impl TryFrom<String> for CopyId {
    type Error = std::num::ParseIntError;

    fn try_from(s: String) -> Result<Self, Self::Error> {
        s.parse().map(Self)
    }
}

/// The result of an adoption.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdoptionResult {
    /// The identity of the data.
    pub identity: CopyId,
    /// The timeline of the data. The first epoch of the cluster must be higher.
    pub timeline: u64,
    /// Notes for the operator: settings that were not taken over, and why.
    pub notes: Vec<String>,
}

/// The node that a standby replicates the log from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Upstream {
    /// The name of the node. The node's certificate must have the same name.
    pub node: NodeName,
    /// The address at which the node's database listens.
    pub address: SocketAddr,
}

/// The result of an attempt to follow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FollowOutcome {
    /// The standby streams.
    Streaming,
    /// The standby is set up, and streams as soon as the upstream accepts it. [`Inspection::receiver_error`]
    /// says what is in the way. Check again later.
    Connecting,
    /// This copy has changes that the upstream does not have: a rewind is needed ([`Replication::rejoin`]).
    Diverged(String),
    /// The upstream no longer has the log that this copy needs next: a rebuild is needed
    /// ([`Replication::rebuild_from`]).
    TooFarBehind(String),
}

/// The progress of a long operation.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The current phase, for people: `copying`, `rewinding`, …
    pub phase: String,
    /// The bytes done in this phase.
    pub done: u64,
    /// The total bytes of this phase, if known.
    pub total: Option<u64>,
}

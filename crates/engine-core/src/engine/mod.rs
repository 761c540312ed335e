//! What a database must be able to do, as one trait for each duty. A task gets only the traits that it needs,
//! so the compiler checks that, for example, only the reconciler can promote the database.
//!
//! No method has a default, so each engine states what it does. Methods that return a `Result` can be called
//! again after an error, a dropped future or a crash. An engine makes no decisions: the agent decides on the
//! epoch, on the upstream and on the time to stop.

mod administration;
mod connections;
mod diagnostics;
mod fencing;
mod observation;
mod replication;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;

use crate::{
    AdoptionResult, BackupSource, EngineError, MajorUpgrade, PeerConnector, ProcessState, ReplicaDatabase,
    ReplicaOptions,
};

pub use administration::{Accounts, Passwords, ServerParameters};
pub use connections::{ClientSessions, Connections};
pub use diagnostics::{Diagnostics, Verifier};
pub use fencing::{Fencing, SwitchoverChecks};
pub use observation::Observation;
pub use replication::{LogRetention, Replication, SyncBarrier};

/// A database under the agent's control. Only the code that starts an agent or a restore has all of it.
#[async_trait]
pub trait Engine: Replication + Connections + Passwords + Verifier + Diagnostics + fmt::Debug {
    /// Connects this engine to the engines of the other nodes. Called once, before every other method. An
    /// engine whose database connects to the other nodes by itself does not need this connection.
    fn set_peers(&self, peers: Arc<dyn PeerConnector>);

    /// Enables backups, and returns the source for them. Called at most once, before
    /// [`attach`](Self::attach). Without this call, the database keeps no log for a store. `None`: this
    /// engine has no backups.
    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>>;

    /// Uses the engine's folder for a read replica. Called at most once, and instead of all operations of a
    /// node. The result outlives the engine. `None`: this engine has no read replicas.
    fn replica(&self, options: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>>;

    /// The traits that only some engines implement.
    fn optional_parts(self: Arc<Self>) -> OptionalParts;

    /// Takes over or cleans up what an earlier agent has left. Called once when the agent starts, before any
    /// other operation. Finds a guard that is still running, with its database. Kills database processes that
    /// have no guard. Finishes or removes a clone that a crash has interrupted.
    ///
    /// # Errors
    /// The node's folder can't be read or cleaned up.
    async fn attach(&self) -> Result<ProcessState, EngineError>;

    /// Adopts an existing data directory as the first copy of the cluster's data. The database in the
    /// directory must have been shut down cleanly. The directory is moved into place when it is on the same
    /// file system, and copied otherwise.
    ///
    /// # Errors
    /// [`EngineError::AdoptRefused`] gives the reason. The directory is unchanged.
    async fn adopt(&self, from: &Path, origin: DataOrigin) -> Result<AdoptionResult, EngineError>;
}

/// The parts of an [`Engine`] that some databases lack.
#[derive(Clone, Default)]
#[expect(missing_docs, reason = "the traits describe them")]
pub struct OptionalParts {
    pub parameters: Option<Arc<dyn ServerParameters>>,
    pub accounts: Option<Arc<dyn Accounts>>,
    pub sessions: Option<Arc<dyn ClientSessions>>,
    pub switchover: Option<Arc<dyn SwitchoverChecks>>,
    pub log_retention: Option<Arc<dyn LogRetention>>,
    pub major_upgrade: Option<Arc<dyn MajorUpgrade>>,
}

/// Where an adopted data directory comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataOrigin {
    /// A restore or a clone has made it.
    Restore,
    /// It belongs to a server whose clients migrate with it. An existing `app` keeps its password, and the
    /// notes of the adoption name what replicates badly.
    Server,
}

//! Looking at a database.

use async_trait::async_trait;
use tokio::sync::watch;

use crate::{
    EngineError, EpochHistory, Inspection, OffsetUnit, ProcessState, ReplayFault, Upstream, Versions,
};

/// Looks at the database, and changes nothing. Every task may use it.
#[async_trait]
pub trait Observation: Send + Sync {
    /// The kind of database: `postgres`, `mysql`, `mariadb` or `volume`.
    fn kind(&self) -> &'static str;

    /// What the offsets of this database's positions count.
    fn offset_unit(&self) -> OffsetUnit;

    /// Whether [`Replication::rejoin`](super::Replication::rejoin) only truncates the log, so that the copy
    /// is complete at every moment, also after a crash. Such a rewind need not wait for an epoch to open: see
    /// [`trine_protocol::goal()`].
    fn has_atomic_rewind(&self) -> bool;

    /// The state of the database's processes, as the guard sees it. The end of the database shows within
    /// milliseconds. [`ProcessState::Stopped`] means that no process of the database is left.
    /// [`ProcessState::Hung`] never appears here, because only an inspection can detect it.
    fn process(&self) -> watch::Receiver<ProcessState>;

    /// The current state of the database. Never takes longer than 300 ms (see
    /// [`patient`](trine_platform::patient)), even when the database or a disk hangs.
    async fn inspect(&self) -> Inspection;

    /// On a primary: asks the standbys to report their progress now, because clients wait for it. A later
    /// inspection has the answers. Does nothing where the standbys report each change by themselves.
    fn request_progress(&self);

    /// On a primary: the epochs that its log consists of. The agent sends this history to the nodes that
    /// follow the primary.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn history(&self) -> Result<EpochHistory, EngineError>;

    /// What the database itself has found damaged in this copy. Only a new copy ends this. Never blocks.
    fn damage(&self) -> Option<String>;

    /// On a standby: the error with which the replay of the primary's log has stopped, as of the last
    /// inspection. Never blocks.
    fn replay_fault(&self) -> Option<ReplayFault>;

    /// Why the last database process ended or did not start, as far as known.
    fn exit_reason(&self) -> Option<String>;

    /// The signal that has ended the last database process, unless the agent or the guard has sent it.
    fn exit_signal(&self) -> Option<i32>;

    /// The versions that must be the same on all nodes, so that every node reads a copy in the same way.
    async fn versions(&self) -> Versions;

    /// Checks that a connection to the database of another node can be opened. Does not log in. Takes as long
    /// as the network takes: the caller sets the deadline.
    ///
    /// # Errors
    /// The error of the operating system.
    async fn check_reachable(&self, other: &Upstream) -> std::io::Result<()>;
}

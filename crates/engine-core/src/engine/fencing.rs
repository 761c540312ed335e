//! The end of a database, and what has to come before a planned end.

use std::time::Duration;

use async_trait::async_trait;
use trine_protocol::{Epoch, Moment, NodeName};

use crate::EngineError;

/// Stops the database, at once or after its last commit.
#[async_trait]
pub trait Fencing: Send + Sync {
    /// Kills the database at once. Never blocks. [`process`](super::Observation::process) shows when no
    /// process of the database is left.
    fn kill(&self);

    /// Arms the guard, or moves its deadline. The guard kills the database at `deadline` unless the deadline
    /// is moved again before. Never blocks. A deadline only ever moves to a later time. A deadline that has
    /// passed can't be taken back.
    fn extend_deadline(&self, deadline: Moment);

    /// Does work in advance that would make a clean stop slow, while clients are still served. This step is
    /// optional: nothing depends on it.
    ///
    /// # Errors
    /// The error of the database.
    async fn prepare_stop(&self) -> Result<(), EngineError>;

    /// Whether the last [`prepare_stop`](Self::prepare_stop) has shown that clients would wait long for a
    /// clean stop. Never blocks.
    fn is_stop_slow(&self) -> bool;

    /// Returns when the database has not worked on its files for `limit`. An engine that can't see this
    /// returns after `limit`.
    async fn stalled(&self, limit: Duration);

    /// Stops the database cleanly. A primary first sends its whole log to its standbys. Succeeds when the
    /// database is not running.
    ///
    /// # Errors
    /// The database still runs: kill it.
    async fn stop(&self) -> Result<(), EngineError>;

    /// Stops a primary that another node is about to replace, as soon as a standby has everything that the
    /// primary has written. Clients wait meanwhile. A database that stops quickly can just
    /// [`stop`](Self::stop).
    ///
    /// # Errors
    /// The database may still run: kill it.
    async fn hand_over(&self) -> Result<(), EngineError>;

    /// Like [`hand_over`](Self::hand_over), for the slow primary of `epoch`: writes no changed pages. Returns
    /// when a standby has all commits, also those that have not waited for it. The caller then kills the
    /// database.
    ///
    /// # Errors
    /// The standbys may have only what they would have after a crash.
    async fn hand_over_without_checkpoint(&self, epoch: Epoch) -> Result<(), EngineError>;
}

/// The work of SQL clients that a switchover has to wait for, or to preserve.
#[async_trait]
pub trait SwitchoverChecks: Send + Sync {
    /// On a primary: waits a few seconds for the end of the writes that are under way, and holds nobody up.
    /// Describes a write that still goes on then.
    ///
    /// # Errors
    /// As for [`switchover_blocker`](super::Diagnostics::switchover_blocker).
    async fn await_writes(&self) -> Result<Option<String>, EngineError>;

    /// On a primary: describes DDL that has been under way for at least `min_age`, for an operator.
    ///
    /// # Errors
    /// The database does not answer.
    async fn running_ddl(&self, min_age: Duration) -> Result<Option<String>, EngineError>;

    /// Whether [`check_ddl`](super::Verifier::check_ddl) has found DDL, and has no result for it yet.
    /// Never blocks.
    fn has_unchecked_ddl(&self) -> bool;

    /// Whether that check was postponed for `standby`, and has not compared it since. Never blocks.
    fn is_ddl_postponed(&self, standby: &NodeName) -> bool;

    /// On a primary: whether [`keep_unlogged`](Self::keep_unlogged) has anything to keep.
    ///
    /// # Errors
    /// The error of the database.
    async fn has_unlogged(&self) -> Result<bool, EngineError>;

    /// On a primary whose clients are paused or gone: lets the next primary have the rows that are in no log.
    /// With `is_patient`, the database is certain to stop, so this may take long and end sessions.
    ///
    /// # Errors
    /// The next primary would lack rows. [`EngineError::Config`] says which, and what to do.
    async fn keep_unlogged(&self, is_patient: bool) -> Result<(), EngineError>;

    /// Takes [`keep_unlogged`](Self::keep_unlogged) back, while the clients are still paused.
    ///
    /// # Errors
    /// The error of the database.
    async fn release_unlogged(&self) -> Result<(), EngineError>;
}

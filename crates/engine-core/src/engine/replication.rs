//! Replication, and the roles of a database in it.

use std::collections::BTreeSet;

use async_trait::async_trait;
use tokio::sync::watch;
use trine_protocol::{Epoch, NodeName, Position};

use super::{Fencing, Observation};
use crate::{
    CopyId, EngineError, EpochHistory, FetchedBackup, FollowOutcome, LogHolder, LogRoom, Progress,
    ReplicationStopped, Sealed, SyncSetting, Upstream,
};

/// Proves that the standbys have what the primary has written. Every task may use it.
#[async_trait]
pub trait SyncBarrier: Send + Sync {
    /// On the primary of `epoch`: makes one commit that waits for the sync rule, and writes `epoch` into the
    /// data. Waits as long as the commit takes. A second call joins the commit that is under way.
    ///
    /// # Errors
    /// [`EngineError::BarrierCancelled`] when somebody cancelled the wait: nothing is proven then.
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError>;
}

/// Creates, starts and replaces the data directory, and changes its role. Only the reconciler has it.
#[async_trait]
pub trait Replication: Observation + Fencing + SyncBarrier {
    /// The identity of this node's copy, whether the database runs or not. `None`: there is no copy, or the
    /// copy is too damaged to tell.
    ///
    /// # Errors
    /// The copy can't be read.
    async fn identity(&self) -> Result<Option<CopyId>, EngineError>;

    /// Creates the first copy of the cluster's data. The copy appears in its place only once it is complete.
    /// An existing copy is left as it is.
    ///
    /// # Errors
    /// The copy can't be created. At most a temporary folder is left, which the next attempt removes.
    async fn bootstrap(&self) -> Result<CopyId, EngineError>;

    /// Starts the database, always as a standby without an upstream, whatever it was before. Returns once the
    /// database answers. When the database already runs, this method only waits until it answers.
    ///
    /// # Errors
    /// - [`EngineError::StartFailed`]: the data may be damaged. The error contains the end of the database's
    ///   log.
    /// - [`EngineError::StartRefused`] or [`EngineError::Config`]: a new copy would not help.
    /// - [`EngineError::NeedsRebuild`]: only a new copy helps.
    /// - [`EngineError::NoCopy`] or [`EngineError::IncompleteCopy`]: there is no copy to start.
    /// - [`EngineError::OtherCluster`]: the data of another cluster is in the place of this node's copy. The
    ///   data is unchanged.
    async fn start(&self) -> Result<(), EngineError>;

    /// Seals this copy: cuts replication, makes sure that replication stays cut until the next
    /// [`follow`](Self::follow), and only then reads the position of the data. Returns the proof, which
    /// contains this position. Takes a few milliseconds when no upstream is connected.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`]; [`EngineError::WrongRole`] on a primary (stop or kill the database, start
    /// it, then seal).
    async fn seal(&self) -> Result<Sealed, EngineError>;

    /// Like [`seal`](Self::seal), but only returns a position beyond which this copy has acknowledged
    /// nothing. `None`: only the replay shows this, or the replay is short.
    ///
    /// # Errors
    /// As for [`seal`](Self::seal).
    async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError>;

    /// Promotes a sealed standby to the primary of `epoch`. Does nothing if the database already is this
    /// primary. The promotion alone accepts nothing from clients: commits wait until
    /// [`set_sync`](Self::set_sync) sets a rule.
    ///
    /// `sealed` proves that this copy was sealed. It must come from the latest [`seal`](Self::seal) of this
    /// copy, and the copy must not have followed since.
    ///
    /// `epoch` must be higher than the copy's [`Inspection::timeline`]: the first epoch of a bootstrapped
    /// cluster is 2.
    ///
    /// # Errors
    /// The database is not the primary of exactly `epoch`: the agent must fence (kill) it.
    async fn promote(
        &self,
        epoch: Epoch,
        members: &BTreeSet<NodeName>,
        sealed: Sealed,
    ) -> Result<(), EngineError>;

    /// On any running database: makes `setting` the sync rule that commits wait for. When this method
    /// returns, every process of the running database uses the new rule.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or the change could not be confirmed: either the old or the new rule may
    /// be in force.
    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError>;

    /// On a primary whose commits would wait for ever: lets writes fail at once, where the database can. This
    /// lasts until a barrier has passed under another setting. No promise depends on it.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database.
    async fn refuse_writes(&self) -> Result<(), EngineError>;

    /// On a running standby: starts to replicate the log of `upstream`. `history` is the history of that log.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], [`EngineError::OtherCluster`].
    async fn follow(&self, upstream: &Upstream, history: &EpochHistory)
    -> Result<FollowOutcome, EngineError>;

    /// Rewinds this copy and follows `upstream`: removes the changes that `upstream` does not have, and saves
    /// them in `kept/`. Stops the database and starts it again. Returns once the database answers and
    /// streams, or tries to stream.
    ///
    /// # Errors
    /// [`EngineError::NeedsRebuild`]: only a rebuild helps now. After any other error, try again.
    async fn rejoin(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError>;

    /// Gives the copy the log that the primary with this `history` no longer has, after
    /// [`follow`](Self::follow) or [`rejoin`](Self::rejoin) has missed it. Returns whether another attempt
    /// gets further.
    ///
    /// # Errors
    /// The store or the disk fails. The copy has a part of the log then.
    async fn fetch_log(
        &self,
        store: trine_store::Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError>;

    /// On a sealed standby: adds log from the store, which begins where the copy ends. The seal is void
    /// afterwards. Returns the offset from which on the copy needs the log. Readers go on meanwhile.
    ///
    /// # Errors
    /// [`EngineError::NeedsRebuild`], or the store or the disk fails. The copy has a part of the log then.
    async fn append_log(&self, log: trine_store::LogReader) -> Result<u64, EngineError>;

    /// Checks that the disk has room for a new copy beside the existing one. Changes nothing.
    ///
    /// # Errors
    /// [`EngineError::DiskFull`] says how much is missing.
    async fn check_room(&self) -> Result<(), EngineError>;

    /// Removes what a rebuild has left that will not go on.
    ///
    /// # Errors
    /// The files can't be removed.
    async fn discard_new_copy(&self) -> Result<(), EngineError>;

    /// Removes the existing copy if the disk has no room for a new copy beside it. Returns true if the copy
    /// was removed. Only for a standby whose copy is not needed: no sync rule in force names the node.
    ///
    /// # Errors
    /// The copy can't be removed, or there is no space to save what only this copy has.
    async fn make_room(&self) -> Result<bool, EngineError>;

    /// Copies the data of `upstream` anew beside the existing copy, and replaces the existing copy once the
    /// new copy is complete. Stops the database only for the replacement. The old copy stays until then,
    /// whatever fails. `stopped` proves that the old copy was cut off before any data is read from
    /// `upstream`.
    ///
    /// # Errors
    /// [`EngineError::ForeignData`]: the files in the place of the copy are not trine's, and stay there.
    /// [`EngineError::DiskFull`], [`EngineError::OtherCluster`], or another reason why the copy can't be
    /// made.
    async fn rebuild_from(
        &self,
        upstream: &Upstream,
        stopped: ReplicationStopped,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError>;

    /// Like [`rebuild_from`](Self::rebuild_from), but the new copy is a base backup with the log from the
    /// store. The log is replayed before the replacement. The copy keeps its epochs and begins none, so it
    /// can follow a primary whose log contains its own.
    ///
    /// The caller makes sure that the log has all that the old copy has acknowledged.
    ///
    /// # Errors
    /// Those of [`rebuild_from`](Self::rebuild_from), [`EngineError::RestoreFailed`], [`EngineError::Store`],
    /// or [`EngineError::Unsupported`].
    async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        stopped: ReplicationStopped,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError>;
}

/// Removes old WAL or binlog files. Only the task that knows who still needs them has it.
#[async_trait]
pub trait LogRetention: Send + Sync {
    /// On any node: removes the oldest files that no holder needs, if the disk needs the room.
    async fn trim_log(&self, holders: Vec<LogHolder>) -> LogRoom;
}

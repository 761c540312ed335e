//! The core of the engines: what a database must be able to do for the rules of the cluster to hold.
//!
//! The trait [`Engine`] lists these operations. Each kind of database has a crate that implements the trait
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

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use trine_platform::BoxStream;
use trine_protocol::{
    ApplicationChange, Applications, ClientOrigin, DatabaseActivity, Epoch, KillOutcome, KillRequest, Moment,
    NodeName, UserRight,
};
pub use trine_protocol::{CopyState, PendingRestart, SyncSetting};

pub use backup_source::{BackupSource, LargeTransaction, LogRead, Snapshot};
pub use commit_times::CommitTimes;
pub use container_error::ContainerError;
pub use credentials::{Credentials, SharedCredentials};
pub use error::{EngineError, copy_state_after};
pub use fetched_backup::FetchedBackup;
pub use finding::{Finding, Severity};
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
pub use settings::DatabaseSettings;
pub use verification::{Cursor, Difference, Remedy, ReplayFault, Verification};
pub use versions::Versions;
pub use writer_probe::{ProbeAnswer, ProbeError, ProbeTls, WriterProbe};

/// A database under the agent's control.
///
/// Methods that return a `Result` can be called again after an error, a dropped future or a crash. Each
/// method says what it expects. An engine makes no decisions: the agent decides on the epoch, on the upstream
/// and on the time to stop.
#[async_trait]
pub trait Engine: Send + Sync + fmt::Debug + 'static {
    /// The kind of database: `postgres`, `mysql`, `mariadb` or `volume`.
    fn kind(&self) -> &'static str;

    /// What the offsets of this database's positions count.
    fn offset_unit(&self) -> OffsetUnit {
        OffsetUnit::Bytes
    }

    /// Whether [`Engine::rejoin`] only truncates the log, so that the copy is complete at every moment, also
    /// after a crash. Such a rewind need not wait for an epoch to open: see [`trine_protocol::goal()`].
    fn has_atomic_rewind(&self) -> bool {
        false
    }

    /// Connects this engine to the engines of the other nodes. Called once, before every other method. An
    /// engine whose database connects to the other nodes by itself does not need this connection.
    fn set_peers(&self, peers: Arc<dyn PeerConnector>) {
        drop(peers);
    }

    /// Enables backups, and returns the source for them. Called at most once, before
    /// [`attach`](Self::attach). Without this call, the database keeps no log for a store. `None`: this
    /// engine has no backups.
    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        None
    }

    /// Uses the engine's folder for a read replica. Called at most once, and instead of all operations of a
    /// node. The result outlives the engine. `None`: this engine has no read replicas.
    fn replica(&self, _options: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        None
    }

    /// The steps of an upgrade to another major version. `None`: this engine has none.
    fn major_upgrade(&self) -> Option<Arc<dyn MajorUpgrade>> {
        None
    }

    /// Serves a stream that the engine of the node `from` has opened. Returns once the stream may be closed.
    async fn serve(&self, from: &NodeName, request: PeerRequest, stream: BoxStream) {
        tracing::warn!(
            %from,
            ?request,
            kind = self.kind(),
            "this engine accepts no streams from other nodes"
        );
        drop(stream);
    }

    /// Checks that the database accepts the user's settings. Called before a new cluster has any data.
    ///
    /// # Errors
    /// [`EngineError::Config`] names the setting that the database does not accept.
    async fn validate_settings(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Sets the `defaults` of the parameters that nobody has set, and the memory for a replay beside the
    /// running database, in bytes. They count from the next start or [`reconfigure`](Self::reconfigure) on.
    fn fit(&self, _defaults: BTreeMap<String, String>, _replay_memory: Option<u64>) {}

    /// Checks that the data and the accounts will work after a restart with this version of the database.
    ///
    /// # Errors
    /// [`EngineError::Config`] says what to change first.
    async fn check_version(&self, _installed: &str) -> Result<(), EngineError> {
        Ok(())
    }

    /// Checks other settings, and changes nothing. Returns the changed parameters that need a restart.
    ///
    /// # Errors
    /// [`EngineError::Config`] names the setting that the database does not accept.
    async fn judge_settings(&self, _settings: &DatabaseSettings) -> Result<BTreeSet<String>, EngineError> {
        Ok(BTreeSet::new())
    }

    /// Uses these settings for every later start, and reloads a running database. Returns the restart that
    /// the running database still needs for them. Costs little if it is repeated with the same settings.
    ///
    /// # Errors
    /// [`EngineError::Config`]: the database rejects a setting. After other errors, the agent tries again.
    async fn reconfigure(&self, _settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError> {
        Ok(None)
    }

    /// The values that somebody has set in this node's database itself, with `ALTER SYSTEM`, `SET GLOBAL` or
    /// `SET PERSIST`, by their names.
    ///
    /// # Errors
    /// The database does not answer, or its files can't be read.
    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError> {
        Ok(BTreeMap::new())
    }

    /// Takes over or cleans up what an earlier agent has left. Called once when the agent starts, before any
    /// other operation. Finds a guard that is still running, with its database. Kills database processes that
    /// have no guard. Finishes or removes a clone that a crash has interrupted.
    ///
    /// # Errors
    /// The node's folder can't be read or cleaned up.
    async fn attach(&self) -> Result<ProcessState, EngineError>;

    /// The current state of the database. Never takes longer than 300 ms (see
    /// [`patient`](trine_platform::patient)), even when the database or a disk hangs.
    async fn inspect(&self) -> Inspection;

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

    /// Adopts an existing data directory as the first copy of the cluster's data. The database in the
    /// directory must have been shut down cleanly. The directory is moved into place when it is on the same
    /// file system, and copied otherwise.
    ///
    /// # Errors
    /// [`EngineError::AdoptRefused`] gives the reason. The directory is unchanged.
    async fn adopt(&self, from: &Path) -> Result<AdoptionResult, EngineError>;

    /// Like [`adopt`](Self::adopt), for the directory of a server whose clients move in with it, and not for
    /// a restored one. An existing `app` keeps its password, and the notes name what replicates badly.
    ///
    /// # Errors
    /// As [`adopt`](Self::adopt).
    async fn move_in(&self, from: &Path) -> Result<AdoptionResult, EngineError> {
        self.adopt(from).await
    }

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
    async fn seal_before_replay(&self) -> Result<Option<trine_protocol::Position>, EngineError> {
        Ok(None)
    }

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

    /// On a primary: sets the members of the cluster. The primary keeps the log that these members still
    /// need, and keeps no log for other nodes.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn set_members(&self, members: &BTreeSet<NodeName>) -> Result<(), EngineError>;

    /// On any node: accepts only these nodes at the database's own port, each with certificates that were
    /// issued at its time or later, and ends the sessions of all others. An engine that replicates through
    /// the agents has nothing to do.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database. The next start uses the list in any case.
    async fn admit_only(
        &self,
        _members: &std::collections::BTreeMap<NodeName, u64>,
    ) -> Result<(), EngineError> {
        Ok(())
    }

    /// On any node: removes the oldest log that no holder needs, if the disk needs the room. `None`: the
    /// database does this by itself, and needs no further calls.
    async fn trim_log(&self, _holders: Vec<LogHolder>) -> Option<LogRoom> {
        None
    }

    /// On a primary: the epochs that its log consists of. The agent sends this history to the nodes that
    /// follow the primary.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn history(&self) -> Result<EpochHistory, EngineError>;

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
        _store: trine_store::Store,
        _history: &EpochHistory,
        _progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// On a sealed standby: adds log from the store, which begins where the copy ends. The seal is void
    /// afterwards. Returns the offset from which on the copy needs the log. Readers go on meanwhile.
    ///
    /// # Errors
    /// [`EngineError::NeedsRebuild`], or the store or the disk fails. The copy has a part of the log then.
    async fn append_log(&self, _log: trine_store::LogReader) -> Result<u64, EngineError> {
        Err(EngineError::Unsupported { operation: "follow the store of", kind: self.kind() })
    }

    /// Checks that the disk has room for a new copy beside the existing one. Changes nothing.
    ///
    /// # Errors
    /// [`EngineError::DiskFull`] says how much is missing.
    async fn check_room(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Removes what a rebuild has left that will not go on.
    ///
    /// # Errors
    /// The files can't be removed.
    async fn discard_new_copy(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Removes the existing copy if the disk has no room for a new copy beside it. Returns true if the copy
    /// was removed. Only for a standby whose copy is not needed: no sync rule in force names the node.
    ///
    /// # Errors
    /// The copy can't be removed, or there is no space to save what only this copy has.
    async fn make_room(&self) -> Result<bool, EngineError> {
        Ok(false)
    }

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
    ) -> Result<(), EngineError> {
        let _ = (backup, stopped, progress);
        Err(EngineError::Unsupported { operation: "restore a node of", kind: self.kind() })
    }

    /// On any running database: makes `setting` the sync rule that commits wait for. When this method
    /// returns, every process of the running database uses the new rule.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or the change could not be confirmed: either the old or the new rule may
    /// be in force.
    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError>;

    /// On the primary of `epoch`: makes one commit that waits for the sync rule, and writes `epoch` into the
    /// data. Waits as long as the commit takes. A second call joins the commit that is under way.
    ///
    /// # Errors
    /// [`EngineError::BarrierCancelled`] when somebody cancelled the wait: nothing is proven then.
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError>;

    /// On a primary whose commits would wait for ever: lets writes fail at once, where the database can. This
    /// lasts until a barrier has passed under another setting. No promise depends on it.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database.
    async fn refuse_writes(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// On a primary: asks the standbys to report their progress now, because clients wait for it. A later
    /// inspection has the answers. Does nothing where the standbys report each change by themselves.
    fn request_progress(&self) {}

    /// On a primary: makes each commit take `delay` longer, for flow control. Readers are not delayed. Does
    /// nothing where the standbys have nothing to apply.
    ///
    /// # Errors
    /// The database could not be told.
    async fn delay_commits(&self, _delay: std::time::Duration) -> Result<(), EngineError> {
        Ok(())
    }

    /// On a primary: waits a few seconds for the end of the writes that are under way, and holds nobody up.
    /// Describes a write that still goes on then.
    ///
    /// # Errors
    /// As for [`switchover_blocker`](Self::switchover_blocker).
    async fn await_writes(&self) -> Result<Option<String>, EngineError> {
        Ok(None)
    }

    /// On a primary: describes work of clients that a switchover would cut off. This is work that has run for
    /// seconds, is not expected to end within a few more seconds, and does not exist on any other node. The
    /// text is for the operator, who is asked to end the work. The switchover is cancelled because of it.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn switchover_blocker(&self) -> Result<Option<String>, EngineError> {
        // A switchover cuts off what still runs when its time limit is over.
        Ok(None)
    }

    /// On a primary: whether [`keep_unlogged`](Self::keep_unlogged) has anything to keep.
    ///
    /// # Errors
    /// The error of the database.
    async fn has_unlogged(&self) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// On a primary whose clients are paused or gone: lets the next primary have the rows that are in no log.
    /// With `is_patient`, the database is certain to stop, so this may take long and end sessions.
    ///
    /// # Errors
    /// The next primary would lack rows. [`EngineError::Config`] says which, and what to do.
    async fn keep_unlogged(&self, _is_patient: bool) -> Result<(), EngineError> {
        Ok(())
    }

    /// Takes [`keep_unlogged`](Self::keep_unlogged) back, while the clients are still paused.
    ///
    /// # Errors
    /// The error of the database.
    async fn release_unlogged(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Does work in advance that would make a clean stop slow, while clients are still served. This step is
    /// optional: nothing depends on it.
    ///
    /// # Errors
    /// The error of the database.
    async fn prepare_stop(&self) -> Result<(), EngineError>;

    /// Whether the last [`prepare_stop`](Self::prepare_stop) has shown that clients would wait long for a
    /// clean stop. Never blocks.
    fn is_stop_slow(&self) -> bool {
        false
    }

    /// Returns when the database has not worked on its files for `limit`. An engine that can't see this
    /// returns after `limit`.
    async fn stalled(&self, limit: std::time::Duration) {
        tokio::time::sleep(limit).await;
    }

    /// Stops the database cleanly. A primary first sends its whole log to its standbys. Succeeds when the
    /// database is not running.
    ///
    /// # Errors
    /// The database still runs: kill it.
    async fn stop(&self) -> Result<(), EngineError>;

    /// Stops a primary that another node is about to replace, as soon as a standby has everything that the
    /// primary has written. Clients wait meanwhile. By default the same as [`stop`](Self::stop), which is
    /// right for a database that stops quickly.
    ///
    /// # Errors
    /// The database may still run: kill it.
    async fn hand_over(&self) -> Result<(), EngineError> {
        self.stop().await
    }

    /// Like [`hand_over`](Self::hand_over), for the slow primary of `epoch`: writes no changed pages. Returns
    /// when a standby has all commits, also those that have not waited for it. The caller then kills the
    /// database.
    ///
    /// # Errors
    /// The standbys may have only what they would have after a crash.
    async fn hand_over_without_checkpoint(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.barrier(epoch).await
    }

    /// Kills the database at once. Never blocks. [`process`](Self::process) shows when no process of the
    /// database is left.
    fn kill(&self);

    /// Arms the guard, or moves its deadline. The guard kills the database at `deadline` unless the deadline
    /// is moved again before. Never blocks. A deadline only ever moves to a later time. A deadline that has
    /// passed can't be taken back.
    fn extend_deadline(&self, deadline: Moment);

    /// The state of the database's processes, as the guard sees it. The end of the database shows within
    /// milliseconds. [`ProcessState::Stopped`] means that no process of the database is left.
    /// [`ProcessState::Hung`] never appears here, because only an inspection can detect it.
    fn process(&self) -> watch::Receiver<ProcessState>;

    /// Why the last database process ended or did not start, as far as known.
    fn exit_reason(&self) -> Option<String> {
        None
    }

    /// On the primary of a volume: writes or reads the rows of a drill.
    ///
    /// # Errors
    /// [`EngineError::Unsupported`], [`EngineError::NotRunning`]; the volume refuses the write.
    async fn drill_rows(
        &self,
        _request: trine_protocol::DrillRowsRequest,
    ) -> Result<trine_protocol::DrillRows, EngineError> {
        Err(EngineError::Unsupported { operation: "keep the rows of a drill beside", kind: self.kind() })
    }

    /// On a primary: whether it is time to compare the contents of the copies.
    async fn is_verification_due(&self) -> bool {
        false
    }

    /// The same for a volume, with this time between two comparisons instead of the one of its start.
    async fn is_verification_due_every(&self, _every: Option<std::time::Duration>) -> bool {
        false
    }

    /// On a primary: compares the contents of all copies, and reads at most `max_bytes_per_s` bytes a second.
    /// A volume engine keeps the copies equal itself. It repairs a difference where most copies agree. For a
    /// database that replicates by itself, nothing is changed. `progress` receives the progress. The
    /// comparison does not reduce availability.
    ///
    /// # Errors
    /// [`EngineError::Unsupported`]; [`EngineError::NotRunning`], [`EngineError::WrongRole`]; the comparison
    /// was stopped before its end.
    async fn verify(
        &self,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        let _ = (max_bytes_per_s, progress);
        Err(EngineError::Unsupported { operation: "compare the copies of", kind: self.kind() })
    }

    /// On a primary whose log has statements as text: compares what new DDL has made of each copy. A fault is
    /// returned until its copies are equal again.
    ///
    /// # Errors
    /// As for [`verify`](Self::verify).
    async fn check_ddl(&self) -> Result<Option<ReplayFault>, EngineError> {
        Ok(None)
    }

    /// Whether [`check_ddl`](Self::check_ddl) has found DDL, and has no result for it yet. Never blocks.
    fn has_unchecked_ddl(&self) -> bool {
        false
    }

    /// On a standby: the error with which the replay of the primary's log has stopped, as of the last
    /// inspection. Never blocks.
    fn replay_fault(&self) -> Option<ReplayFault> {
        None
    }

    /// Finds what users have created or set in this node's running database and would want to change: things
    /// that would be lost, would differ between nodes, or would delay a failover. On a primary everything is
    /// checked, on a standby only the settings of that node. Takes at most 10 s, and changes nothing.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database. In both cases nothing is known.
    async fn diagnose(&self) -> Result<Vec<Finding>, EngineError> {
        // Of a volume only the files are known: there is nothing to query.
        Ok(Vec::new())
    }

    /// The versions that must be the same on all nodes, so that every node reads a copy in the same way.
    async fn versions(&self) -> Versions {
        Versions::default()
    }

    /// The figures of the running database, for the metrics. Called every 15 s. Takes at most 2 s, even when
    /// the database or a disk hangs. `None`: the database does not run, does not answer, or has no figures.
    async fn measure(&self) -> Option<Measurements> {
        None
    }

    /// How long commits take on this primary. Called every 2 s while clients can write. Takes at most 2 s,
    /// even when the database hangs or a standby is slow. `None`: the database is not a primary or does not
    /// answer, or only the clients' commits are measured and there were none since the last call.
    async fn commit_times(&self) -> Option<CommitTimes> {
        None
    }

    /// How long the database of this standby takes to flush its log. Called every 2 s while log arrives.
    /// Takes at most 2 s. `None`: it has nothing to flush, or a standby runs no database.
    async fn standby_flush_time(&self) -> Option<std::time::Duration> {
        None
    }

    /// Why the running database refuses clients that use the password configured on this node. `None`: no
    /// refusal is known.
    async fn client_login_error(&self) -> Option<String> {
        None
    }

    /// All users and databases, also those of trine and of the server.
    ///
    /// # Errors
    /// [`EngineError::Unsupported`], or an error of the database.
    async fn applications(&self) -> Result<Applications, EngineError> {
        Err(EngineError::Unsupported { operation: "list the users of", kind: self.kind() })
    }

    /// On a primary: makes a change that the caller has checked against [`applications`](Self::applications).
    /// It waits for the sync rule like a client's. `password` is for a change that sets one.
    ///
    /// # Errors
    /// [`EngineError::Config`] says why nothing was changed. After other errors, a part may be done.
    async fn change_applications(
        &self,
        _change: &ApplicationChange,
        _password: &str,
    ) -> Result<(), EngineError> {
        Err(EngineError::Unsupported { operation: "change the users of", kind: self.kind() })
    }

    /// Lets the owners of databases create exactly these extensions, until the database stops.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database or the disk.
    async fn allow_extensions(&self, _names: &[String]) -> Result<(), EngineError> {
        Ok(())
    }

    /// Uses these credentials for every later login and start. Returns the restart that they need.
    fn set_credentials(&self, _credentials: &Credentials) -> Option<PendingRestart> {
        None
    }

    /// Gives a running database the certificates and the superuser's password of the credentials.
    ///
    /// # Errors
    /// The database is busy, or does not answer. The agent tries again.
    async fn load_credentials(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// On the open primary: gives `app` the password of the credentials, through the log. With `keeps_old`,
    /// the present one stays valid until a call without it, if the database can have two.
    ///
    /// # Errors
    /// The database refuses, or does not answer. The agent tries again.
    async fn set_app_password(&self, _keeps_old: bool) -> Result<(), EngineError> {
        Ok(())
    }

    /// The client that checks whether a writer endpoint serves this kind of database. `None`: there is no
    /// such client.
    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>> {
        None
    }

    /// Opens a client connection to the database on this node, for the endpoints. No answer on it shows a
    /// commit whose wait was cut short before the sync rule has it: see [`common::answer_gate`].
    ///
    /// # Errors
    /// The database accepts no connection now.
    async fn connect(&self) -> std::io::Result<BoxStream>;

    /// Like [`connect`](Self::connect), for a client to whom the rules by address and TLS apply.
    ///
    /// # Errors
    /// The database accepts no connection now. A login that the rules refuse gets its error on the stream.
    async fn connect_client(&self, _origin: ClientOrigin) -> std::io::Result<BoxStream> {
        self.connect().await
    }

    /// An offset for strong reads. The primary's is at or after each commit that it has acknowledged, and its
    /// standbys reach it without a further commit. A standby shows all commits up to its own.
    ///
    /// # Errors
    /// The database does not answer.
    async fn read_offset(&self, _role: Role) -> Result<u64, EngineError> {
        Err(EngineError::NotRunning)
    }

    /// Makes a client's connection from before the promotion like one from after it. `None`: this database
    /// keeps no such sessions, or is no primary.
    fn adopt_client(&self, _connection: BoxStream) -> Option<BoxStream> {
        None
    }

    /// Finds the accounts whose logins differ from those on a plain server. `keeps_hosts` is that of
    /// [`ClientOrigin`].
    ///
    /// # Errors
    /// The database does not answer.
    async fn misplaced_accounts(&self, _keeps_hosts: bool) -> Result<Vec<Finding>, EngineError> {
        Ok(Vec::new())
    }

    /// The sessions and the costliest statements of this node's database.
    ///
    /// # Errors
    /// The database does not answer.
    async fn activity(&self) -> Result<DatabaseActivity, EngineError> {
        Err(EngineError::Unsupported { operation: "list the sessions of", kind: self.kind() })
    }

    /// Ends a session of [`activity`](Self::activity), or only its statement. Returns whether there is one.
    ///
    /// # Errors
    /// The database does not answer.
    async fn end_session(&self, _id: u64, _only_statement: bool) -> Result<bool, EngineError> {
        Err(EngineError::Unsupported { operation: "end a session of", kind: self.kind() })
    }

    /// On a primary: gives a right to a user of these databases. Returns what was done, for people.
    ///
    /// # Errors
    /// As [`change_applications`](Self::change_applications).
    async fn grant_right(
        &self,
        _user: &str,
        _databases: &[String],
        _right: UserRight,
    ) -> Result<Vec<String>, EngineError> {
        Err(EngineError::Unsupported { operation: "change the users of", kind: self.kind() })
    }

    /// Ends a session or its statement for a client of the reader endpoint, if this client may do so.
    ///
    /// # Errors
    /// The database does not answer.
    async fn kill_session(&self, _request: KillRequest) -> Result<KillOutcome, EngineError> {
        Ok(KillOutcome::Unknown)
    }

    /// On a primary: describes DDL that has been under way for at least `min_age`, for an operator.
    ///
    /// # Errors
    /// The database does not answer.
    async fn running_ddl(&self, _min_age: std::time::Duration) -> Result<Option<String>, EngineError> {
        Ok(None)
    }

    /// What an endpoint needs to repeat a login of `user` that it has heard.
    ///
    /// # Errors
    /// The database does not answer.
    async fn password_hashes(&self, _user: &str) -> Result<Vec<String>, EngineError> {
        Ok(Vec::new())
    }

    /// What keeps sessions from moving, as far as they can't find it out themselves: what stored programs may
    /// leave behind, or the databases of PostgreSQL whose unlogged tables can't be kept.
    ///
    /// # Errors
    /// The database does not answer.
    async fn hidden_state(&self) -> Result<Vec<String>, EngineError> {
        Ok(Vec::new())
    }

    /// What the database itself has found damaged in this copy. Only a new copy ends this. Never blocks.
    fn damage(&self) -> Option<String> {
        None
    }

    /// The signal that has ended the last database process, unless the agent or the guard has sent it.
    fn exit_signal(&self) -> Option<i32> {
        None
    }

    /// On a standby: whether a reader or a person holds up the replay. Never blocks.
    fn is_replay_blocked(&self) -> bool {
        false
    }

    /// On a primary whose offsets count bytes: a number that grows with each writing transaction, as of the
    /// last inspection.
    fn transaction_count(&self) -> Option<u64> {
        None
    }

    /// Runs a query as `app`, with the defaults that a client gets. Returns the database's error, if the
    /// password, the load or the state of the database is not its cause.
    async fn client_error(&self) -> Option<String> {
        None
    }

    /// The folders outside the data directory in which the database keeps data, such as tablespaces. Blocks,
    /// but touches none of these folders.
    fn outside_folders(&self) -> BTreeSet<std::path::PathBuf> {
        BTreeSet::new()
    }

    /// Checks that a connection to the database of another node can be opened. Does not log in. Takes as long
    /// as the network takes: the caller sets the deadline.
    ///
    /// # Errors
    /// The error of the operating system.
    async fn check_reachable(&self, other: &Upstream) -> std::io::Result<()>;
}

/// The identity of a cluster's data. All copies that were made from each other have the same identity
/// (PostgreSQL: the system identifier).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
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

impl fmt::Display for CopyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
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
    /// This copy has changes that the upstream does not have: a rewind is needed ([`Engine::rejoin`]).
    Diverged(String),
    /// The upstream no longer has the log that this copy needs next: a rebuild is needed
    /// ([`Engine::rebuild_from`]).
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

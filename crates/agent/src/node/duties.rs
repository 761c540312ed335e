//! The parts of the [`Engine`] that the tasks get, one for each duty.
//!
//! Only the start of the agent has the whole engine. So the compiler checks that, for example, no task but
//! the reconciler can promote the database.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use tokio::sync::watch;
use trine_engine_core::{
    CommitTimes, CopyId, DatabaseSettings, Engine, EngineError, EpochHistory, FetchedBackup, Finding,
    FollowOutcome, Inspection, LogHolder, LogRoom, Measurements, OffsetUnit, PeerRequest, PendingRestart,
    ProcessState, Progress, ReplicationStopped, Sealed, SyncSetting, Upstream, Verification, Versions,
    WriterProbe,
};
use trine_platform::BoxStream;
use trine_protocol::{
    ApplicationChange, Applications, ClientOrigin, DatabaseActivity, Epoch, KillOutcome, KillRequest, Moment,
    NodeName, UserRight,
};

/// Declares a handle that has only the listed methods of the engine: first the plain ones, then the `async`.
macro_rules! duty {
    (
        $(#[$doc:meta])* $duty:ident:
        $(fn $plain:ident($($p:ident: $p_type:ty),*) $(-> $p_result:ty)?;)*
        $(async fn $waiting:ident($($w:ident: $w_type:ty),* $(,)?) $(-> $w_result:ty)?;)*
    ) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub(crate) struct $duty(Arc<dyn Engine>);

        impl $duty {
            pub(crate) fn of(engine: Arc<dyn Engine>) -> Self {
                Self(engine)
            }

            $(pub(crate) fn $plain(&self, $($p: $p_type),*) $(-> $p_result)? {
                self.0.$plain($($p),*)
            })*

            $(pub(crate) async fn $waiting(&self, $($w: $w_type),*) $(-> $w_result)? {
                self.0.$waiting($($w),*).await
            })*
        }
    };
}

duty! {
    /// Looks at the database, and changes nothing. For all tasks.
    Observation:
    fn kind() -> &'static str;
    fn offset_unit() -> OffsetUnit;
    fn has_atomic_rewind() -> bool;
    fn process() -> watch::Receiver<ProcessState>;
    fn exit_reason() -> Option<String>;
    fn request_progress();
    fn damage() -> Option<String>;
    fn exit_signal() -> Option<i32>;
    fn is_replay_blocked() -> bool;
    fn has_unchecked_ddl() -> bool;
    fn replay_fault() -> Option<trine_engine_core::ReplayFault>;
    fn transaction_count() -> Option<u64>;
    fn outside_folders() -> BTreeSet<std::path::PathBuf>;
    fn writer_probe() -> Option<Arc<dyn WriterProbe>>;
    async fn inspect() -> Inspection;
    async fn judge_settings(settings: &DatabaseSettings) -> Result<BTreeSet<String>, EngineError>;
    async fn check_version(installed: &str) -> Result<(), EngineError>;
    async fn history() -> Result<EpochHistory, EngineError>;
    async fn check_reachable(other: &Upstream) -> io::Result<()>;
    async fn applications() -> Result<Applications, EngineError>;
    async fn await_writes() -> Result<Option<String>, EngineError>;
    async fn has_unlogged() -> Result<bool, EngineError>;
    async fn switchover_blocker() -> Result<Option<String>, EngineError>;
    async fn running_ddl(min_age: std::time::Duration) -> Result<Option<String>, EngineError>;
    async fn diagnose() -> Result<Vec<Finding>, EngineError>;
    async fn activity() -> Result<DatabaseActivity, EngineError>;
    async fn misplaced_accounts(keeps_hosts: bool) -> Result<Vec<Finding>, EngineError>;
    async fn altered_settings() -> Result<BTreeMap<String, String>, EngineError>;
    async fn versions() -> Versions;
    async fn client_login_error() -> Option<String>;
    async fn client_error() -> Option<String>;
}

duty! {
    /// Ends the database, at once or after a last commit. Several tasks have a reason to.
    Fencing:
    fn extend_deadline(deadline: Moment);
    fn kill();
    fn is_stop_slow() -> bool;
    async fn stalled(limit: std::time::Duration);
    async fn keep_unlogged(is_patient: bool) -> Result<(), EngineError>;
    async fn release_unlogged() -> Result<(), EngineError>;
    async fn prepare_stop() -> Result<(), EngineError>;
    async fn stop() -> Result<(), EngineError>;
    async fn hand_over() -> Result<(), EngineError>;
    async fn hand_over_without_checkpoint(epoch: Epoch) -> Result<(), EngineError>;
}

impl Fencing {
    /// Waits for `work` until the database has [`stalled`](Self::stalled) for `limit`.
    pub(crate) async fn while_working<T>(
        &self,
        limit: std::time::Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.stalled(limit) => None,
        }
    }
}

duty! {
    /// Lets clients and other nodes use the database. For the endpoints and the calls of peers.
    Connections:
    fn adopt_client(connection: BoxStream) -> Option<BoxStream>;
    async fn read_offset(role: trine_engine_core::Role) -> Result<u64, EngineError>;
    async fn delay_commits(delay: std::time::Duration) -> Result<(), EngineError>;
    async fn connect_client(origin: ClientOrigin) -> io::Result<BoxStream>;
    async fn end_session(id: u64, only_statement: bool) -> Result<bool, EngineError>;
    async fn drill_rows(
        request: trine_protocol::DrillRowsRequest,
    ) -> Result<trine_protocol::DrillRows, EngineError>;
    async fn kill_session(request: KillRequest) -> Result<KillOutcome, EngineError>;
    async fn password_hashes(user: &str) -> Result<Vec<String>, EngineError>;
    async fn hidden_state() -> Result<Vec<String>, EngineError>;
    async fn serve(from: &NodeName, request: PeerRequest, stream: BoxStream);
    async fn admit_only(members: &std::collections::BTreeMap<NodeName, u64>) -> Result<(), EngineError>;
    async fn set_members(members: &BTreeSet<NodeName>) -> Result<(), EngineError>;
}

duty! {
    /// Makes, starts and replaces the copy, and changes its role. Only the reconciler has it.
    Replication:
    async fn identity() -> Result<Option<CopyId>, EngineError>;
    async fn bootstrap() -> Result<CopyId, EngineError>;
    async fn start() -> Result<(), EngineError>;
    async fn seal_before_replay() -> Result<Option<trine_protocol::Position>, EngineError>;
    async fn seal() -> Result<Sealed, EngineError>;
    async fn promote(epoch: Epoch, members: &BTreeSet<NodeName>, sealed: Sealed) -> Result<(), EngineError>;
    async fn set_sync(setting: &SyncSetting) -> Result<(), EngineError>;
    async fn barrier(epoch: Epoch) -> Result<(), EngineError>;
    async fn follow(upstream: &Upstream, history: &EpochHistory) -> Result<FollowOutcome, EngineError>;
    async fn rejoin(
        upstream: &Upstream,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError>;
    async fn fetch_log(
        store: trine_store::Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError>;
    async fn append_log(log: trine_store::LogReader) -> Result<u64, EngineError>;
    async fn refuse_writes() -> Result<(), EngineError>;
    async fn check_room() -> Result<(), EngineError>;
    async fn discard_new_copy() -> Result<(), EngineError>;
    async fn make_room() -> Result<bool, EngineError>;
    async fn rebuild_from(
        upstream: &Upstream,
        stopped: ReplicationStopped,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError>;
    async fn rebuild_from_backup(
        backup: FetchedBackup,
        stopped: ReplicationStopped,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError>;
}

impl Replication {
    /// See [`ReplicationStopped::of`].
    pub(crate) async fn cut_off(&self) -> ReplicationStopped {
        ReplicationStopped::of(&*self.0).await
    }
}

duty! {
    /// Changes what applications have and may do.
    Administering:
    async fn change_applications(change: &ApplicationChange, password: &str) -> Result<(), EngineError>;
    async fn grant_right(
        user: &str,
        databases: &[String],
        right: UserRight,
    ) -> Result<Vec<String>, EngineError>;
    async fn allow_extensions(names: &[String]) -> Result<(), EngineError>;
}

duty! {
    /// Compares the copies. Only the verifier has it.
    Verifying:
    async fn check_ddl() -> Result<Option<trine_engine_core::ReplayFault>, EngineError>;
    async fn is_verification_due() -> bool;
    async fn is_verification_due_every(every: Option<std::time::Duration>) -> bool;
    async fn verify(
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError>;
}

duty! {
    /// Changes the passwords and certificates of the database. Only the task for rotations has it.
    Rotating:
    fn set_credentials(credentials: &trine_engine_core::Credentials) -> Option<PendingRestart>;
    async fn load_credentials() -> Result<(), EngineError>;
    async fn set_app_password(keeps_old: bool) -> Result<(), EngineError>;
}

duty! {
    /// Measures the database. Only the task for the metrics has it.
    Measuring:
    async fn measure() -> Option<Measurements>;
    async fn commit_times() -> Option<CommitTimes>;
    async fn standby_flush_time() -> Option<std::time::Duration>;
}

duty! {
    /// Removes old log. Only the task that knows who needs the log has it.
    Trimming:
    async fn trim_log(holders: Vec<LogHolder>) -> Option<LogRoom>;
}

duty! {
    /// Changes the settings of the database. Only the tasks for the specification and for the machine's size
    /// have it.
    Configuring:
    async fn reconfigure(settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError>;
}

impl Configuring {
    /// See [`Engine::fit`].
    pub(crate) fn fit_to(&self, config: &trine_config::Config) {
        self.0.fit(config.fitted_parameters(), config.replay_memory());
    }
}

duty! {
    /// Makes a commit that passes the sync rule.
    Barriers:
    async fn barrier(epoch: Epoch) -> Result<(), EngineError>;
}

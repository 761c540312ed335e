//! The engine for PostgreSQL, as the agent uses it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{Mutex as AsyncMutex, watch};
use trine_engine_core::MisplacedAccounts;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::answer_gate::PrimaryGate;
use trine_engine_core::common::barrier::Barriers;
use trine_engine_core::common::inspection_runner::InspectionRunner;
use trine_engine_core::common::login_check::LoginCheck;
use trine_engine_core::common::measurement_runner::MeasurementRunner;
use trine_engine_core::common::parameters::in_time;
use trine_engine_core::common::replay_monitor::ReplayMonitor;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::common::work_watch::stalled;
use trine_engine_core::guard::GuardClient;
use trine_engine_core::guard::process_tree::ProcessFilter;
use trine_engine_core::{
    Accounts, AdoptionResult, BackupSource, ClientSessions, CommitTimes, Connections, CopyId, Credentials,
    DataOrigin, DatabaseSettings, Diagnostics, Engine, EngineError, EpochHistory, Fencing, FetchedBackup,
    Finding, FollowOutcome, Inspection, LogHolder, LogRetention, LogRoom, Measurements, Observation,
    OffsetUnit, OptionalParts, Passwords, PeerConnector, PeerRequest, PendingRestart, ProcessState, Progress,
    ReplayFault, ReplicaDatabase, ReplicaOptions, Replication, ReplicationStopped, Role, Sealed,
    ServerParameters, SettingsForecast, SharedCredentials, SwitchoverChecks, SyncBarrier, Upstream,
    Verification, Verifier, Versions, WriterProbe,
};
use trine_platform::{BoxStream, Clock, LocalStream};
use trine_protocol::{
    ApplicationChange, Applications, ClientOrigin, DatabaseActivity, DrillRows, DrillRowsRequest, Epoch,
    KillOutcome, KillRequest, Moment, NodeName, Position, SyncSetting, UserRight,
};

use super::backup::{PostgresBackups, PostgresReplica, altered};
use super::binaries::{PgBinaries, data_major};
use super::commit_times::CommitProbe;
use super::config::LiveSettings;
use super::config::tuning::ParameterState;
use super::logical::LogicalState;
use super::observe::inspect;
use super::observe::writer_probe::PostgresProbe;
use super::paths::PgPaths;
use super::standby_names::StandbyNameSuffix;
use super::{Postgres, PostgresConfig, config, hba};

/// The engine for PostgreSQL on this node.
#[derive(Clone, Debug)]
pub struct PostgresEngine {
    inner: Arc<Postgres>,
    threads: Arc<Threads>,
}

impl PostgresEngine {
    /// Checks the configuration and makes the node's folders. Starts nothing.
    ///
    /// # Errors
    /// [`EngineError::Config`] and [`EngineError::NoBinaries`] say which setting is wrong and why.
    pub fn open(config: PostgresConfig, clock: Arc<dyn Clock>) -> Result<Self, EngineError> {
        config::check(&config.parameters)?;
        hba::check(&config.hba)?;
        let account = Account::find(config.user.as_deref(), Some("postgres"), "engine.user")?;
        let paths = PgPaths::prepare(&config.dir, &account, config.port)?;
        PgBinaries::find(config.bin_dir.as_deref(), data_major(&paths.data))?
            .known(config.allow_unknown_version)?;
        let guard = GuardClient::new(
            config.guard.clone(),
            &paths.run,
            paths.guard_log.clone(),
            vec![paths.data.clone()],
            ProcessFilter::Postgres,
        );
        let name_suffix = StandbyNameSuffix::load(&paths.conf)?;
        let settings = DatabaseSettings {
            parameters: config.parameters.clone(),
            hba: config.hba.clone(),
            disposable: Vec::new(),
        };
        let inner = Postgres {
            credentials: SharedCredentials::new(&config.superuser_password, &config.app_password),
            logins: LoginCheck::of(paths.socket(config.port)),
            config,
            account,
            paths,
            clock,
            guard,
            operation_lock: Arc::default(),
            copy_lock: AsyncMutex::new(()),
            live: Mutex::new(LiveSettings::default()),
            tuning: Mutex::new(ParameterState { settings, ..ParameterState::default() }),
            files_lock: Mutex::default(),
            trial_lock: AsyncMutex::default(),
            deadline: Mutex::default(),
            name_suffix,
            unauthorized: Mutex::default(),
            replay_monitor: Mutex::new(ReplayMonitor::new(inspect::STALL_TIMEOUT)),
            backlog: Mutex::default(),
            notices: Mutex::default(),
            was_primary: AtomicBool::new(false),
            is_untried: AtomicBool::new(false),
            has_store: AtomicBool::new(false),
            is_stop_slow: AtomicBool::new(false),
            is_flush_due: AtomicBool::new(false),
            flush_lock: tokio::sync::Mutex::default(),
            damage: Default::default(),
            early_receiver: tokio::sync::Mutex::default(),
            is_replay_blocked: AtomicBool::new(false),
            next_transaction: 0.into(),
            idle: Mutex::new(Vec::new()),
            cached_binaries: Mutex::new(None),
            inspections: InspectionRunner::default(),
            measurements: MeasurementRunner::default(),
            collations: Mutex::default(),
            commit_probe: CommitProbe::default(),
            barriers: Barriers::default(),
            gate: PrimaryGate::default(),
            commit_watch: Mutex::default(),
            logical: LogicalState::default(),
            role_lock: AsyncMutex::default(),
            closed: Mutex::default(),
            subscription_lock: AsyncMutex::default(),
            archive_lock: AsyncMutex::default(),
            archive_run: AtomicU64::new(0),
            archived_epoch: AtomicU64::new(0),
            log_mark: AtomicU64::new(0),
            diverged_log: Mutex::new(None),
            extension_problems: Mutex::default(),
            roles_checked: Mutex::new(None),
            peers: OnceLock::new(),
            admitted: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner), threads: Arc::new(Threads::start()?) })
    }

    fn inner(&self) -> Arc<Postgres> {
        Arc::clone(&self.inner)
    }

    /// Runs an operation on the engine's own threads.
    async fn run<F>(&self, work: impl FnOnce(Arc<Postgres>) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.threads.run(work(self.inner())).await
    }

    /// The unix socket through which clients on this machine connect to the database.
    #[must_use]
    pub fn client_socket(&self) -> PathBuf {
        self.inner.paths.socket(self.inner.config.port)
    }
}

#[async_trait]
impl Engine for PostgresEngine {
    fn set_peers(&self, peers: Arc<dyn PeerConnector>) {
        let _ = self.inner.peers.set(peers);
    }

    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        self.inner.has_store.store(true, Ordering::Relaxed);
        Some(Arc::new(PostgresBackups::new(self.inner())))
    }

    fn replica(&self, _options: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        Some(Arc::new(PostgresReplica::new(self.inner(), self.threads.clone())))
    }

    fn optional_parts(self: Arc<Self>) -> OptionalParts {
        OptionalParts {
            parameters: Some(self.clone()),
            accounts: Some(self.clone()),
            sessions: Some(self.clone()),
            switchover: Some(self.clone()),
            log_retention: Some(self.clone()),
            major_upgrade: Some(Arc::new(crate::upgrade::PostgresUpgrade(
                self.inner(),
                self.threads.clone(),
            ))),
        }
    }

    async fn attach(&self) -> Result<ProcessState, EngineError> {
        self.run(|this| async move { this.attach().await }).await
    }

    async fn adopt(&self, from: &Path, origin: DataOrigin) -> Result<AdoptionResult, EngineError> {
        let (this, from) = (self.inner(), from.to_owned());
        self.threads.run(async move { this.adopt(&from, origin == DataOrigin::Server).await }).await
    }
}

#[async_trait]
impl Observation for PostgresEngine {
    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn offset_unit(&self) -> OffsetUnit {
        OffsetUnit::Bytes
    }

    fn has_atomic_rewind(&self) -> bool {
        false
    }

    fn process(&self) -> watch::Receiver<ProcessState> {
        self.inner.guard.state()
    }

    async fn inspect(&self) -> Inspection {
        // The time limit is enforced here, whatever the engine's threads wait for.
        let inspection = self.inner.start_inspection(&self.threads);
        let seen = InspectionRunner::<inspect::PreparedSession>::wait(inspection).await;
        Inspection {
            is_replay_blocked: self.inner.is_replay_blocked.load(Ordering::Relaxed),
            transaction_count: Some(self.inner.next_transaction.load(Ordering::Relaxed)),
            ..seen.unwrap_or_else(|| self.inner.last_known())
        }
    }

    /// A standby reports each flush by itself.
    fn request_progress(&self) {}

    async fn history(&self) -> Result<EpochHistory, EngineError> {
        self.run(|this| async move { this.history().await }).await
    }

    fn damage(&self) -> Option<String> {
        self.inner.damage.found()
    }

    /// Physical replication runs no statement that could fail.
    fn replay_fault(&self) -> Option<ReplayFault> {
        None
    }

    fn exit_reason(&self) -> Option<String> {
        None
    }

    fn exit_signal(&self) -> Option<i32> {
        self.inner.guard.exit_signal()
    }

    async fn versions(&self) -> Versions {
        self.run(|this| async move { this.versions().await.unwrap_or_default() }).await
    }

    async fn check_reachable(&self, other: &Upstream) -> std::io::Result<()> {
        TcpStream::connect(other.address).await.map(drop)
    }
}

#[async_trait]
impl SyncBarrier for PostgresEngine {
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.run(|this| async move { Postgres::barrier(&this, epoch).await }).await
    }
}

#[async_trait]
impl Replication for PostgresEngine {
    async fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        let this = self.inner();
        let read = async move {
            if data_major(&this.paths.data).is_none() {
                return Ok(None);
            }
            this.control().await.map(|c| Some(c.identity))
        };
        self.threads.run(read).await
    }

    async fn bootstrap(&self) -> Result<CopyId, EngineError> {
        self.run(|this| async move { this.create_first_copy().await }).await
    }

    async fn start(&self) -> Result<(), EngineError> {
        let this = self.inner();
        let start = async move {
            this.start().await?;
            // Nobody waits for the archive.
            tokio::spawn(this.complete_archive(None));
            Ok(())
        };
        self.threads.run(start).await
    }

    async fn seal(&self) -> Result<Sealed, EngineError> {
        self.run(|this| async move { this.seal().await }).await
    }

    async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        self.run(|this| async move { this.seal_before_replay().await }).await
    }

    async fn promote(
        &self,
        epoch: Epoch,
        members: &BTreeSet<NodeName>,
        sealed: Sealed,
    ) -> Result<(), EngineError> {
        let (this, members) = (self.inner(), members.clone());
        let promote = async move {
            Postgres::promote(&this, epoch, &members, sealed.is_planned(), sealed.last_loss()).await
        };
        self.threads.run(promote).await
    }

    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        let (this, setting) = (self.inner(), setting.clone());
        self.threads.run(async move { this.set_sync(&setting).await }).await
    }

    async fn refuse_writes(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.refuse_writes().await }).await
    }

    async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        let (this, upstream, history) = (self.inner(), upstream.clone(), history.clone());
        self.threads.run(async move { this.follow(&upstream, &history).await }).await
    }

    async fn rejoin(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let (this, upstream, history, progress) =
            (self.inner(), upstream.clone(), history.clone(), progress.clone());
        self.threads.run(async move { Postgres::rejoin(&this, &upstream, &history, &progress).await }).await
    }

    async fn fetch_log(
        &self,
        store: trine_store::Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        let (this, history, progress) = (self.inner(), history.clone(), progress.clone());
        self.threads.run(async move { this.fetch_log(&store, &history, &progress).await }).await
    }

    async fn append_log(&self, log: trine_store::LogReader) -> Result<u64, EngineError> {
        self.run(|this| async move { this.append_log(log).await }).await
    }

    async fn check_room(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.check_room().await }).await
    }

    async fn discard_new_copy(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.discard_new_copy().await }).await
    }

    async fn make_room(&self) -> Result<bool, EngineError> {
        self.run(|this| async move { this.make_room().await }).await
    }

    async fn rebuild_from(
        &self,
        upstream: &Upstream,
        _: ReplicationStopped,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let (this, upstream, progress) = (self.inner(), upstream.clone(), progress.clone());
        self.threads.run(async move { this.rebuild_from(&upstream, identity, &progress).await }).await
    }

    async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        _: ReplicationStopped,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let (this, progress) = (self.inner(), progress.clone());
        self.threads.run(async move { this.rebuild_from_backup(backup, &progress).await }).await
    }
}

#[async_trait]
impl LogRetention for PostgresEngine {
    async fn trim_log(&self, holders: Vec<LogHolder>) -> LogRoom {
        let this = self.inner();
        self.threads.run(async move { this.trim_log(holders).await }).await
    }
}

#[async_trait]
impl Fencing for PostgresEngine {
    fn kill(&self) {
        *self.inner.deadline.lock() = Some(self.inner.clock.now());
        self.inner.guard.kill();
    }

    fn extend_deadline(&self, deadline: Moment) {
        *self.inner.deadline.lock() = Some(deadline);
        self.inner.guard.extend_deadline(deadline);
    }

    async fn prepare_stop(&self) -> Result<(), EngineError> {
        let this = self.inner();
        let prepare = async move {
            let written = this.prepare_stop().await;
            this.hurry_slot_copies().await;
            written
        };
        self.threads.run(prepare).await
    }

    fn is_stop_slow(&self) -> bool {
        self.inner.is_stop_slow.load(Ordering::Relaxed)
    }

    async fn stalled(&self, limit: std::time::Duration) {
        self.run(|this| async move { stalled(|| this.database_pid().ok(), limit).await }).await;
    }

    async fn stop(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.stop().await }).await
    }

    /// A fast shutdown sends all WAL to the standbys first.
    async fn hand_over(&self) -> Result<(), EngineError> {
        self.stop().await
    }

    async fn hand_over_without_checkpoint(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.barrier(epoch).await
    }
}

#[async_trait]
impl SwitchoverChecks for PostgresEngine {
    /// A standby replays a long write before its commit.
    async fn await_writes(&self) -> Result<Option<String>, EngineError> {
        Ok(None)
    }

    async fn running_ddl(&self, min_age: std::time::Duration) -> Result<Option<String>, EngineError> {
        self.run(|this| async move { this.running_ddl(min_age).await }).await
    }

    fn has_unchecked_ddl(&self) -> bool {
        false
    }

    fn is_ddl_postponed(&self, _: &NodeName) -> bool {
        false
    }

    async fn has_unlogged(&self) -> Result<bool, EngineError> {
        self.run(|this| async move { this.unlogged_tables().await.map(|all| !all.is_empty()) }).await
    }

    async fn keep_unlogged(&self, is_patient: bool) -> Result<(), EngineError> {
        self.run(|this| async move { this.keep_unlogged(is_patient).await }).await
    }

    async fn release_unlogged(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.release_unlogged(&this.new_session().await?).await }).await
    }
}

#[async_trait]
impl Connections for PostgresEngine {
    async fn connect(&self, origin: ClientOrigin) -> std::io::Result<BoxStream> {
        let stream = LocalStream::connect(self.client_socket()).await?;
        let database = self.inner.database_pid().map_err(std::io::Error::other)?;
        let stream = self.inner.filter_login(&self.threads, database, origin, Box::new(stream));
        Ok(self.inner.gate.guard(database, stream))
    }

    async fn read_offset(&self, role: Role) -> Result<u64, EngineError> {
        self.threads.run(self.inner().read_offset(role)).await
    }

    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>> {
        Some(Arc::new(PostgresProbe(self.inner.credentials.clone())))
    }

    async fn drill_rows(&self, _: DrillRowsRequest) -> Result<DrillRows, EngineError> {
        Err(EngineError::Unsupported { operation: "keep the rows of a drill beside", kind: self.kind() })
    }

    async fn serve(&self, from: &NodeName, request: PeerRequest, stream: BoxStream) {
        let this = self.inner();
        if request == PeerRequest::LogicalSlots {
            let outcome = self.threads.run(async move { this.mirror_slots(stream).await }).await;
            tracing::debug!(%from, ?outcome, "the lists of logical slots have ended");
        } else if request == PeerRequest::Copy {
            let outcome = self.threads.run(async move { this.send_catalogs(stream).await }).await;
            tracing::debug!(%from, ?outcome, "a node has asked for the catalogs of an upgrade");
        } else if request == PeerRequest::Compare
            && let Err(error) = self.threads.run(async move { this.serve_comparison(stream).await }).await
        {
            tracing::info!(%from, %error, "the comparison with another node's copy has ended");
        }
    }

    async fn set_members(&self, members: &BTreeSet<NodeName>) -> Result<(), EngineError> {
        let (this, members) = (self.inner(), members.clone());
        self.threads.run(async move { this.set_members(&members).await }).await
    }

    async fn admit_only(&self, members: &BTreeMap<NodeName, u64>) -> Result<(), EngineError> {
        let (this, members) = (self.inner(), members.clone());
        self.threads.run(async move { this.admit_only(&members).await }).await
    }
}

#[async_trait]
impl ClientSessions for PostgresEngine {
    async fn activity(&self, with_statements: bool) -> Result<DatabaseActivity, EngineError> {
        self.run(move |this| async move { this.activity(with_statements).await }).await
    }

    async fn end_session(&self, id: u64, only_statement: bool) -> Result<bool, EngineError> {
        self.run(|this| async move { this.end_session(id, only_statement).await }).await
    }

    /// A cancel request needs no help: the endpoints route it by its key.
    async fn kill_session(&self, _: KillRequest) -> Result<KillOutcome, EngineError> {
        Ok(KillOutcome::Unknown)
    }

    async fn delay_commits(&self, delay: std::time::Duration) -> Result<(), EngineError> {
        self.run(|this| async move { this.delay_commits(delay).await }).await
    }

    async fn password_hashes(&self, user: &str) -> Result<Vec<String>, EngineError> {
        let (this, user) = (self.inner(), user.to_owned());
        self.threads.run(async move { this.password_hashes(&user).await }).await
    }

    async fn hidden_state(&self) -> Result<Vec<String>, EngineError> {
        let tables = self.run(|this| async move { this.oversized_tables().await }).await?;
        Ok(tables.into_iter().map(|one| one.database).collect())
    }

    fn adopt_client(&self, connection: BoxStream) -> Option<BoxStream> {
        let database = self.inner.database_pid().ok()?;
        Some(self.inner.gate.of(database)?.guard(self.inner.guard_commits(database, connection, true)))
    }
}

#[async_trait]
impl Passwords for PostgresEngine {
    fn set_credentials(&self, credentials: &Credentials) -> Option<PendingRestart> {
        self.inner.credentials.replace(credentials);
        None
    }

    async fn load_credentials(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.load_credentials().await }).await
    }

    async fn set_app_password(&self, _keeps_old: bool) -> Result<(), EngineError> {
        self.run(|this| async move { this.set_app_password().await }).await
    }
}

#[async_trait]
impl ServerParameters for PostgresEngine {
    async fn validate_settings(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.validate_settings(&this.parameters()).await }).await
    }

    fn fit(&self, defaults: BTreeMap<String, String>, replay_memory: Option<u64>) {
        let tuning = &mut *self.inner.tuning.lock();
        tuning.loaded_with.take_if(|_| tuning.fitted != defaults);
        (tuning.fitted, tuning.replay_memory) = (defaults, replay_memory);
    }

    async fn judge_settings(&self, settings: &DatabaseSettings) -> Result<SettingsForecast, EngineError> {
        let (this, settings) = (self.inner(), settings.clone());
        self.threads.run(async move { in_time(this.judge_settings(&settings)).await }).await
    }

    async fn reconfigure(&self, settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError> {
        let (this, settings) = (self.inner(), settings.clone());
        self.threads.run(async move { in_time(this.reconfigure(&settings)).await }).await
    }

    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError> {
        self.run(|this| async move { altered::read(&this.paths.data) }).await
    }
}

#[async_trait]
impl Accounts for PostgresEngine {
    async fn applications(&self) -> Result<Applications, EngineError> {
        self.run(|this| async move { this.applications().await }).await
    }

    async fn change_applications(
        &self,
        change: &ApplicationChange,
        password: &str,
    ) -> Result<(), EngineError> {
        let (this, change, password) = (self.inner(), change.clone(), password.to_owned());
        self.threads.run(async move { this.change_applications(&change, &password).await }).await
    }

    async fn check_locale(&self, locale: &str) -> Result<(), EngineError> {
        let locale = locale.to_owned();
        self.run(|this| async move { this.check_locale(&locale).await }).await
    }

    async fn grant_right(
        &self,
        user: &str,
        databases: &[String],
        right: UserRight,
    ) -> Result<Vec<String>, EngineError> {
        let (this, user, databases) = (self.inner(), user.to_owned(), databases.to_vec());
        self.threads.run(async move { this.grant_right(&user, &databases, right).await }).await
    }

    async fn allow_extensions(&self, names: &[String]) -> Result<(), EngineError> {
        let (this, names) = (self.inner(), names.to_vec());
        self.threads.run(async move { this.allow_extensions(&names).await }).await
    }

    /// A role is not tied to a host.
    async fn misplaced_accounts(&self, _: bool) -> Result<MisplacedAccounts, EngineError> {
        Ok(MisplacedAccounts::default())
    }
}

#[async_trait]
impl Verifier for PostgresEngine {
    async fn is_verification_due(&self, _: std::time::Duration) -> bool {
        self.run(|this| async move { this.is_verification_due().await }).await
    }

    async fn verify(
        &self,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        let (this, progress) = (self.inner(), progress.clone());
        self.threads.run(async move { this.verify(max_bytes_per_s, &progress).await }).await
    }

    /// DDL reaches the standbys as WAL, so its result is the same everywhere.
    async fn check_ddl(&self, _: &BTreeSet<NodeName>) -> Result<Option<ReplayFault>, EngineError> {
        Ok(None)
    }
}

#[async_trait]
impl Diagnostics for PostgresEngine {
    async fn measure(&self) -> Option<Measurements> {
        self.inner.measure(&self.threads).await
    }

    async fn commit_times(&self) -> Option<CommitTimes> {
        self.inner.commit_times(&self.threads).await
    }

    async fn standby_flush_time(&self) -> Option<std::time::Duration> {
        self.inner.standby_flush_time(&self.threads).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, EngineError> {
        self.run(|this| async move { this.diagnose().await }).await
    }

    async fn fullest_sequence(&self) -> Result<Option<trine_protocol::Supply>, EngineError> {
        self.run(|this| async move { this.fullest_sequence().await }).await
    }

    async fn client_error(&self) -> Option<String> {
        self.run(|this| async move { this.client_error().await }).await
    }

    async fn client_login_error(&self) -> Option<String> {
        self.run(|this| async move { this.client_login_error().await }).await
    }

    async fn check_version(&self, _: &str) -> Result<(), EngineError> {
        Ok(())
    }

    async fn switchover_blocker(&self) -> Result<Option<String>, EngineError> {
        self.run(|this| async move { this.unlogged_obstacle().await }).await
    }

    fn outside_folders(&self) -> BTreeSet<PathBuf> {
        let data = &self.inner.paths.data;
        let spaces = std::fs::read_dir(data.join(super::tablespaces::LINKS)).into_iter().flatten().flatten();
        let links = spaces.map(|entry| entry.path()).chain([data.join("pg_wal")]);
        links.filter_map(|link| Some(link.parent()?.join(std::fs::read_link(&link).ok()?))).collect()
    }
}

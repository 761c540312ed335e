//! The engine for MariaDB and MySQL, as the agent uses it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use tokio::sync::watch;
use trine_engine_core::MisplacedAccounts;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::inspection_runner::InspectionRunner;
use trine_engine_core::common::parameters::in_time;
use trine_engine_core::common::work_watch::stalled;
use trine_engine_core::guard::GuardClient;
use trine_engine_core::guard::process_tree::ProcessFilter;
use trine_engine_core::{
    Accounts, AdoptionResult, BackupSource, ClientSessions, CommitTimes, Connections, CopyId, Credentials,
    DataOrigin, DatabaseSettings, Diagnostics, Engine, EngineError, EpochHistory, Fencing, FetchedBackup,
    Finding, FollowOutcome, Inspection, LogHolder, LogRetention, LogRoom, Measurements, Observation,
    OffsetUnit, OptionalParts, Passwords, PeerConnector, PeerRequest, PendingRestart, ProcessState, Progress,
    ReplayFault, ReplicaDatabase, ReplicaOptions, Replication, ReplicationStopped, Role, Sealed,
    ServerParameters, SettingsForecast, SwitchoverChecks, SyncBarrier, Upstream, Verification, Verifier,
    Versions, WriterProbe,
};
use trine_platform::{BoxStream, Clock};
use trine_protocol::{
    ApplicationChange, Applications, ClientOrigin, DatabaseActivity, DrillRows, DrillRowsRequest, Epoch,
    KillOutcome, KillRequest, Moment, NodeName, Position, SyncSetting, UserRight,
};

use super::backup::{MysqlBackups, MysqlReplica};
use super::binaries::MysqlBinaries;
use super::config::MysqlConfig;
use super::paths::MysqlPaths;
use super::settings;
use super::state::Mysql;
use super::writer_probe::MysqlProbe;

/// The database on this node.
#[derive(Clone, Debug)]
pub struct MysqlEngine {
    inner: Arc<Mysql>,
}

impl MysqlEngine {
    /// Checks the configuration and makes the node's folders. Starts nothing.
    ///
    /// # Errors
    /// [`EngineError::Config`] and [`EngineError::NoBinaries`] say which setting is wrong and why.
    pub fn open(config: MysqlConfig, clock: Arc<dyn Clock>) -> Result<Self, EngineError> {
        settings::check(config.dialect, &config.parameters)?;
        let account = Account::find(config.user.as_deref(), Some("mysql"), "engine.user")?;
        let binaries = MysqlBinaries::find(config.dialect.programs(), config.bin_dir.as_deref())?;
        let paths = MysqlPaths::prepare(&config.dir, &account)?;
        let guard = GuardClient::new(
            config.guard.clone(),
            &paths.run,
            paths.guard_log.clone(),
            vec![paths.data.clone()],
            ProcessFilter::MariaDb,
        );
        let mysql = Mysql::new(config, account, paths, binaries, clock, guard)?;
        mysql.check_permanent_settings(&mysql.parameters())?;
        Ok(Self { inner: Arc::new(mysql) })
    }

    /// Runs an operation on the engine's own threads.
    async fn run<T, F>(&self, work: impl FnOnce(Arc<Mysql>) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.inner.threads.run(work(Arc::clone(&self.inner))).await
    }
}

#[async_trait]
impl Engine for MysqlEngine {
    fn set_peers(&self, peers: Arc<dyn PeerConnector>) {
        let _ = self.inner.peers.set(peers);
    }

    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        self.inner.has_store.store(true, Ordering::Relaxed);
        Some(Arc::new(MysqlBackups::new(Arc::clone(&self.inner))))
    }

    fn replica(&self, _options: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        Some(Arc::new(MysqlReplica::new(Arc::clone(&self.inner))))
    }

    fn optional_parts(self: Arc<Self>) -> OptionalParts {
        OptionalParts {
            parameters: Some(self.clone()),
            accounts: Some(self.clone()),
            sessions: Some(self.clone()),
            switchover: Some(self.clone()),
            log_retention: Some(self.clone()),
            major_upgrade: None,
        }
    }

    async fn attach(&self) -> Result<ProcessState, EngineError> {
        self.run(|this| async move { Mysql::attach(&this).await }).await
    }

    async fn adopt(&self, from: &Path, origin: DataOrigin) -> Result<AdoptionResult, EngineError> {
        let from = from.to_owned();
        self.run(|this| async move { this.adopt(&from, origin == DataOrigin::Server).await }).await
    }
}

#[async_trait]
impl Observation for MysqlEngine {
    fn kind(&self) -> &'static str {
        self.inner.info().kind
    }

    fn offset_unit(&self) -> OffsetUnit {
        OffsetUnit::Transactions
    }

    fn has_atomic_rewind(&self) -> bool {
        false
    }

    fn process(&self) -> watch::Receiver<ProcessState> {
        self.inner.guard.state()
    }

    async fn inspect(&self) -> Inspection {
        // The deadline is kept here, whatever the engine's threads wait for.
        let inspection = Mysql::start_inspection(&self.inner);
        let seen = InspectionRunner::<super::state::InspectSession>::wait(inspection).await;
        let seen = seen.unwrap_or_else(|| self.inner.last_known());
        Inspection { is_replay_blocked: self.inner.running().is_applier_blocked, ..seen }
    }

    fn request_progress(&self) {
        self.inner.standby_registry.request_progress();
    }

    async fn history(&self) -> Result<EpochHistory, EngineError> {
        self.run(|this| async move { this.history().await }).await
    }

    fn damage(&self) -> Option<String> {
        self.inner.damage.known().text.clone()
    }

    fn replay_fault(&self) -> Option<ReplayFault> {
        self.inner.running().replay_fault.clone()
    }

    fn exit_reason(&self) -> Option<String> {
        None
    }

    fn exit_signal(&self) -> Option<i32> {
        self.inner.guard.exit_signal()
    }

    async fn versions(&self) -> Versions {
        let database = self.run(|this| async move {
            let mut session = this.session().await.ok()?;
            let version = session.value("report its version", "select @@version").await.ok()?;
            this.return_session(session);
            Some(version)
        });
        Versions { database: database.await }
    }

    async fn check_reachable(&self, other: &Upstream) -> std::io::Result<()> {
        let Ok(peers) = self.inner.peers() else {
            return Err(std::io::ErrorKind::NotConnected.into());
        };
        peers.open(&other.node, PeerRequest::Nothing).await.map(drop)
    }
}

#[async_trait]
impl SyncBarrier for MysqlEngine {
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.run(|this| async move { Mysql::barrier(&this, epoch).await }).await
    }
}

#[async_trait]
impl Replication for MysqlEngine {
    async fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        self.run(|this| async move { this.identity() }).await
    }

    async fn bootstrap(&self) -> Result<CopyId, EngineError> {
        self.run(|this| async move { this.create_first_copy().await }).await
    }

    async fn start(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.start().await }).await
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
        _members: &BTreeSet<NodeName>,
        _: Sealed,
    ) -> Result<(), EngineError> {
        self.run(|this| async move { Mysql::promote(&this, epoch).await }).await
    }

    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        let setting = setting.clone();
        self.run(|this| async move { this.set_sync(&setting).await }).await
    }

    async fn refuse_writes(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.refuse_client_writes().await }).await
    }

    async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        let (upstream, history) = (upstream.clone(), history.clone());
        self.run(|this| async move { Mysql::follow(&this, &upstream, &history).await }).await
    }

    async fn rejoin(
        &self,
        _upstream: &Upstream,
        _history: &EpochHistory,
        _progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        Err(EngineError::NeedsRebuild(format!(
            "{} can't undo committed transactions",
            self.inner.info().product
        )))
    }

    async fn fetch_log(
        &self,
        store: trine_store::Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        let (history, progress) = (history.clone(), progress.clone());
        self.run(|this| async move { this.fetch_log(&store, &history, &progress).await }).await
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
        let (upstream, progress) = (upstream.clone(), progress.clone());
        self.run(|this| async move { this.rebuild_from(&upstream, identity, &progress).await }).await
    }

    async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        _: ReplicationStopped,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let progress = progress.clone();
        self.run(|this| async move { this.rebuild_from_backup(backup, &progress).await }).await
    }
}

#[async_trait]
impl LogRetention for MysqlEngine {
    async fn trim_log(&self, holders: Vec<LogHolder>) -> LogRoom {
        self.run(|this| async move { this.trim_log(holders).await }).await
    }
}

#[async_trait]
impl Fencing for MysqlEngine {
    fn kill(&self) {
        self.inner.standby_registry.close();
        self.inner.guard.kill();
    }

    fn extend_deadline(&self, deadline: Moment) {
        self.inner.guard.extend_deadline(deadline);
    }

    async fn prepare_stop(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.prepare_stop().await }).await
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

    async fn hand_over(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.hand_over().await }).await
    }

    async fn hand_over_without_checkpoint(&self, _: Epoch) -> Result<(), EngineError> {
        self.run(|this| async move { this.end_log().await }).await
    }
}

#[async_trait]
impl SwitchoverChecks for MysqlEngine {
    async fn await_writes(&self) -> Result<Option<String>, EngineError> {
        self.run(|this| async move { this.await_writes().await }).await
    }

    async fn running_ddl(&self, min_age: std::time::Duration) -> Result<Option<String>, EngineError> {
        self.run(move |this| async move { this.running_ddl(min_age).await }).await
    }

    fn has_unchecked_ddl(&self) -> bool {
        self.inner.running().ddl.is_unchecked()
    }

    fn is_ddl_postponed(&self, standby: &NodeName) -> bool {
        self.inner.running().ddl.pending.contains(standby)
    }

    /// The rows of MEMORY tables are in the binlog.
    async fn has_unlogged(&self) -> Result<bool, EngineError> {
        Ok(false)
    }

    async fn keep_unlogged(&self, _: bool) -> Result<(), EngineError> {
        Ok(())
    }

    async fn release_unlogged(&self) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl Connections for MysqlEngine {
    async fn connect(&self, origin: ClientOrigin) -> std::io::Result<BoxStream> {
        self.inner.connect_client(origin).await
    }

    async fn read_offset(&self, role: Role) -> Result<u64, EngineError> {
        self.run(move |this| async move { this.read_offset(role).await }).await
    }

    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>> {
        Some(Arc::new(MysqlProbe::new(
            self.inner.config.dialect,
            self.inner.info(),
            self.inner.credentials.clone(),
        )))
    }

    async fn drill_rows(&self, _: DrillRowsRequest) -> Result<DrillRows, EngineError> {
        Err(EngineError::Unsupported { operation: "keep the rows of a drill beside", kind: self.kind() })
    }

    async fn serve(&self, from: &NodeName, request: PeerRequest, stream: BoxStream) {
        let from = from.clone();
        self.run(|this| async move { Mysql::serve(&this, &from, request, stream).await }).await;
    }

    async fn set_members(&self, _members: &BTreeSet<NodeName>) -> Result<(), EngineError> {
        // The log is kept by age, and as long as there is room: see `trim_log`.
        self.inner.must_be_primary("keep the binlog for its members").map(drop)
    }

    /// The binlog passes through the agents, which check the certificates.
    async fn admit_only(&self, _: &BTreeMap<NodeName, u64>) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl ClientSessions for MysqlEngine {
    async fn activity(&self, with_statements: bool) -> Result<DatabaseActivity, EngineError> {
        self.run(move |this| async move { this.activity(with_statements).await }).await
    }

    async fn end_session(&self, id: u64, only_statement: bool) -> Result<bool, EngineError> {
        self.run(|this| async move { this.end_session(id, only_statement).await }).await
    }

    async fn kill_session(&self, request: KillRequest) -> Result<KillOutcome, EngineError> {
        self.run(|this| async move { this.kill_session(request).await }).await
    }

    async fn delay_commits(&self, delay: std::time::Duration) -> Result<(), EngineError> {
        self.inner.running().commit_delay = delay;
        Ok(())
    }

    async fn password_hashes(&self, user: &str) -> Result<Vec<String>, EngineError> {
        let user = user.to_owned();
        self.run(|this| async move { this.password_hashes(&user).await }).await
    }

    async fn hidden_state(&self) -> Result<Vec<String>, EngineError> {
        self.run(|this| async move { this.hidden_state().await }).await
    }

    /// No session is kept through a promotion.
    fn adopt_client(&self, _: BoxStream) -> Option<BoxStream> {
        None
    }
}

#[async_trait]
impl Passwords for MysqlEngine {
    fn set_credentials(&self, credentials: &Credentials) -> Option<PendingRestart> {
        if self.inner.credentials.replace(credentials).superuser != credentials.superuser {
            self.inner.running().receiver_has_old_password = true;
        }
        None
    }

    async fn load_credentials(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.load_credentials().await }).await
    }

    async fn set_app_password(&self, keeps_old: bool) -> Result<(), EngineError> {
        self.run(move |this| async move { this.set_app_password(keeps_old).await }).await
    }
}

#[async_trait]
impl ServerParameters for MysqlEngine {
    async fn validate_settings(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.validate_settings(this.parameters()).await.map(drop) }).await
    }

    fn fit(&self, defaults: BTreeMap<String, String>, replay_memory: Option<u64>) {
        self.inner.fitted.send_replace((defaults, replay_memory));
    }

    async fn judge_settings(&self, settings: &DatabaseSettings) -> Result<SettingsForecast, EngineError> {
        let new = settings.parameters.clone();
        self.run(|this| async move { in_time(this.judge_settings(&new)).await }).await
    }

    async fn reconfigure(&self, settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError> {
        let new = settings.parameters.clone();
        self.run(|this| async move { in_time(this.reconfigure(&new)).await }).await
    }

    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError> {
        self.run(|this| async move { in_time(this.altered_settings()).await }).await
    }
}

#[async_trait]
impl Accounts for MysqlEngine {
    async fn applications(&self) -> Result<Applications, EngineError> {
        self.run(|this| async move { this.applications().await }).await
    }

    async fn change_applications(
        &self,
        change: &ApplicationChange,
        password: &str,
    ) -> Result<(), EngineError> {
        let (change, password) = (change.clone(), password.to_owned());
        self.run(|this| async move { this.change_applications(&change, &password).await }).await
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
        let (user, databases) = (user.to_owned(), databases.to_vec());
        self.run(|this| async move { this.grant_right(&user, &databases, right).await }).await
    }

    async fn allow_extensions(&self, _: &[String]) -> Result<(), EngineError> {
        Ok(())
    }

    async fn misplaced_accounts(&self, keeps_hosts: bool) -> Result<MisplacedAccounts, EngineError> {
        self.run(|this| async move { this.misplaced_accounts(keeps_hosts).await }).await
    }
}

#[async_trait]
impl Verifier for MysqlEngine {
    async fn is_verification_due(&self, _: std::time::Duration) -> bool {
        let other = self.run(|this| async move { this.has_object_differences().await }).await;
        other
            .inspect_err(|e| tracing::debug!(error = e.chain(), "the copies can't be compared"))
            .unwrap_or(false)
    }

    async fn verify(
        &self,
        max_bytes_per_s: Option<u64>,
        progress: &watch::Sender<Verification>,
    ) -> Result<(), EngineError> {
        let progress = progress.clone();
        self.run(move |this| async move { this.verify(max_bytes_per_s, &progress).await }).await
    }

    async fn check_ddl(&self, postponed: &BTreeSet<NodeName>) -> Result<Option<ReplayFault>, EngineError> {
        let postponed = postponed.clone();
        self.run(|this| async move { this.check_ddl(&postponed).await }).await
    }
}

#[async_trait]
impl Diagnostics for MysqlEngine {
    async fn measure(&self) -> Option<Measurements> {
        Mysql::measure(&self.inner).await
    }

    async fn commit_times(&self) -> Option<CommitTimes> {
        Mysql::commit_times(&self.inner).await
    }

    async fn standby_flush_time(&self) -> Option<std::time::Duration> {
        Mysql::standby_flush_time(&self.inner).await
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

    async fn check_version(&self, installed: &str) -> Result<(), EngineError> {
        let installed = installed.to_owned();
        self.run(|this| async move { this.check_version(&installed).await }).await
    }

    async fn switchover_blocker(&self) -> Result<Option<String>, EngineError> {
        self.run(|this| async move { this.switchover_blocker().await }).await
    }

    /// InnoDB keeps the files of the tables in use open. A query for all tables would cost far more.
    fn outside_folders(&self) -> BTreeSet<std::path::PathBuf> {
        let (Ok(pid), Ok(data)) = (self.inner.database_pid(), self.inner.paths.data.canonicalize()) else {
            return BTreeSet::new();
        };
        let open = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        open.filter_map(|entry| std::fs::read_link(entry.path()).ok())
            .filter(|file| !file.starts_with(&data) && file.extension().is_some_and(|end| end == "ibd"))
            .filter_map(|file| Some(file.parent()?.to_owned()))
            .collect()
    }
}

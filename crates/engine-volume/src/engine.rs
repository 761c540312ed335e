//! The engine for any other database: it replicates the volume that contains the database's files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, watch};
use trine_description::Instance;
use trine_engine_core::common::measurement_runner::MeasurementRunner;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::guard::blocking;
use trine_engine_core::{
    AdoptionResult, BackupSource, CommitTimes, Connections, CopyId, CopyState, Credentials, DataOrigin,
    Diagnostics, Engine, EngineError, EpochHistory, Fencing, FetchedBackup, Finding, FollowOutcome,
    Inspection, Measurements, Observation, OffsetUnit, OptionalParts, Passwords, PeerConnector, PeerRequest,
    PendingRestart, ProcessState, Progress, ReplayFault, ReplicaDatabase, ReplicaOptions, Replication,
    ReplicationStopped, Role, Sealed, SyncBarrier, Upstream, Verification, Verifier, Versions, WriterProbe,
};
use trine_platform::{BoxStream, Clock};
use trine_protocol::{
    ClientOrigin, DrillRows, DrillRowsRequest, Epoch, Moment, NodeName, Position, SyncSetting,
};
use trine_volume::{VolumeDamage, detach_stale_mounts, replication};

use super::backup::VolumeBackups;
use super::config::VolumeConfig;
use super::paths::Paths;
use super::replica::VolumeReplica;
use super::standby::own_history;
use super::state::{EngineState, OpenState};
use super::verify;
use super::writer_probe::VolumeProbe;

/// The engine of a database on a replicated volume. Only the primary runs the database. A standby only keeps
/// a copy of the volume.
#[derive(Clone, Debug)]
pub struct VolumeEngine {
    inner: Arc<EngineState>,
}

impl VolumeEngine {
    /// Creates the node's folders. Starts nothing.
    ///
    /// # Errors
    /// A folder or a thread can't be created.
    pub fn open(config: VolumeConfig, clock: Arc<dyn Clock>) -> Result<Self, EngineError> {
        // If an agent was killed, its mount is left behind, and every access to the mount point fails.
        detach_stale_mounts(&config.dir.join("data"))?;
        let paths = Paths::prepare(&config.dir)?;
        let open = OpenState {
            volume: None,
            database: None,
            copy: CopyState::Missing,
            diverged_log: None,
            too_little_space: None,
            replication: None,
            hung_since: None,
            problem: None,
            damage: VolumeDamage::default(),
            end_reason: None,
            written_files: trine_description::WrittenFiles::default(),
            sync_watch: super::sync_watch::SyncWatch::default(),
        };
        let inner = EngineState {
            instance: Instance::new(config.spec.clone(), config.guard.clone()),
            paths,
            clock,
            threads: Threads::start()?,
            log_threads: Threads::start_one("volume-log")?,
            neighbours: OnceLock::new(),
            operation_lock: Arc::default(),
            copy_lock: Arc::default(),
            log_receiver: AsyncMutex::new(None),
            close_lock: AsyncMutex::new(()),
            measurements: MeasurementRunner::default(),
            open: Mutex::new(open),
            process: watch::channel(ProcessState::Stopped).0,
            config,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Runs `work` on the engine's own threads, because `work` may wait for a disk.
    async fn run<T: Send + 'static, F>(&self, work: impl FnOnce(Arc<EngineState>) -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        self.inner.threads.run(work(Arc::clone(&self.inner))).await
    }
}

#[async_trait]
impl Engine for VolumeEngine {
    fn set_peers(&self, neighbours: Arc<dyn PeerConnector>) {
        let _ = self.inner.neighbours.set(neighbours);
    }

    fn enable_backups(&self) -> Option<Arc<dyn BackupSource>> {
        Some(Arc::new(VolumeBackups(Arc::clone(&self.inner))))
    }

    fn replica(&self, options: ReplicaOptions) -> Option<Arc<dyn ReplicaDatabase>> {
        let EngineState { config, paths, clock, .. } = &*self.inner;
        Some(Arc::new(VolumeReplica::new(config.clone(), paths.copy.clone(), options, Arc::clone(clock))))
    }

    fn optional_parts(self: Arc<Self>) -> OptionalParts {
        OptionalParts::default()
    }

    async fn attach(&self) -> Result<ProcessState, EngineError> {
        self.run(|this| async move { this.attach().await }).await
    }

    async fn adopt(&self, from: &Path, _: DataOrigin) -> Result<AdoptionResult, EngineError> {
        let from = from.to_owned();
        self.run(|this| async move { this.adopt(&from) }).await
    }
}

#[async_trait]
impl Observation for VolumeEngine {
    fn kind(&self) -> &'static str {
        "volume"
    }

    fn offset_unit(&self) -> OffsetUnit {
        OffsetUnit::Bytes
    }

    fn has_atomic_rewind(&self) -> bool {
        true
    }

    fn process(&self) -> watch::Receiver<ProcessState> {
        self.inner.process.subscribe()
    }

    async fn inspect(&self) -> Inspection {
        self.inner.inspect()
    }

    fn request_progress(&self) {}

    async fn history(&self) -> Result<EpochHistory, EngineError> {
        let volume = self.inner.volume()?;
        match volume.primary_epoch() {
            Some(_) => Ok(own_history(&volume)),
            None => Err(EngineError::WrongRole {
                operation: "read the history of its log",
                found: Role::Standby,
                needed: Role::Primary,
            }),
        }
    }

    fn damage(&self) -> Option<String> {
        let open = self.inner.open.lock();
        open.volume.as_ref().map_or_else(|| open.damage.describe(), |volume| volume.damage().describe())
    }

    fn replay_fault(&self) -> Option<ReplayFault> {
        None
    }

    fn exit_reason(&self) -> Option<String> {
        self.inner.open.lock().end_reason.clone()
    }

    fn exit_signal(&self) -> Option<i32> {
        None
    }

    async fn versions(&self) -> Versions {
        let database =
            self.run(|this| async move { trine_description::program_fingerprint(&this.config.spec).await });
        Versions { database: database.await }
    }

    /// Opens a stream between the agents, because the log of the volume takes the same way.
    async fn check_reachable(&self, other: &Upstream) -> std::io::Result<()> {
        let neighbours = self.inner.neighbours().map_err(std::io::Error::other)?;
        neighbours.open(&other.node, PeerRequest::Nothing).await.map(drop)
    }
}

#[async_trait]
impl SyncBarrier for VolumeEngine {
    async fn barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.run(|this| async move { this.barrier(epoch).await }).await
    }
}

#[async_trait]
impl Replication for VolumeEngine {
    async fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        self.run(|this| async move { this.identity() }).await
    }

    async fn bootstrap(&self) -> Result<CopyId, EngineError> {
        self.run(|this| async move { this.bootstrap() }).await
    }

    async fn start(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.start().await }).await
    }

    async fn seal(&self) -> Result<Sealed, EngineError> {
        self.run(|this| async move { this.seal().await }).await.map(Sealed::at)
    }

    async fn seal_before_replay(&self) -> Result<Option<Position>, EngineError> {
        Ok(None)
    }

    async fn promote(
        &self,
        epoch: Epoch,
        _members: &BTreeSet<NodeName>,
        _: Sealed,
    ) -> Result<(), EngineError> {
        self.run(|this| async move { this.promote(epoch).await }).await
    }

    async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        self.inner.volume()?.set_sync(setting);
        Ok(())
    }

    async fn refuse_writes(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        let (upstream, history) = (upstream.clone(), history.clone());
        self.run(|this| async move { this.follow(&upstream, &history).await }).await
    }

    async fn rejoin(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
        _progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let (upstream, history) = (upstream.clone(), history.clone());
        self.run(|this| async move { this.rejoin(&upstream, &history).await }).await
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
        Ok(())
    }

    async fn discard_new_copy(&self) -> Result<(), EngineError> {
        self.run(|this| async move {
            let _one = this.copy_lock.lock().await;
            let _lock = this.operation_lock.lock().await;
            this.paths.finish()
        })
        .await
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
impl Fencing for VolumeEngine {
    fn kill(&self) {
        const WHY: &str = "the node is fenced";
        let (volume, serving) = self.inner.open_volume();
        match &serving {
            Some(serving) => serving.kill(WHY),
            None => self.inner.instance.kill(),
        }
        if let Some(volume) = volume {
            volume.close(WHY);
            let this = Arc::clone(&self.inner);
            self.inner.threads.spawn(async move { this.close_volume(&volume, serving.as_ref(), WHY).await });
        }
    }

    fn extend_deadline(&self, deadline: Moment) {
        self.inner.instance.extend_deadline(deadline);
    }

    async fn prepare_stop(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn is_stop_slow(&self) -> bool {
        false
    }

    async fn stalled(&self, limit: std::time::Duration) {
        use trine_engine_core::common::work_watch::stalled;
        self.run(|this| async move { stalled(|| Some(this.instance.pids()?.1), limit).await }).await;
    }

    async fn stop(&self) -> Result<(), EngineError> {
        self.run(|this| async move { this.stop().await }).await
    }

    async fn hand_over(&self) -> Result<(), EngineError> {
        self.stop().await
    }

    async fn hand_over_without_checkpoint(&self, _: Epoch) -> Result<(), EngineError> {
        // The volume still ends cleanly, so the standbys also get what the database has not synced.
        if let (_, Some(serving)) = self.inner.open_volume() {
            serving.kill_database();
        }
        self.stop().await
    }
}

#[async_trait]
impl Connections for VolumeEngine {
    /// trine does not know this database's logins, so only the endpoint's own rules apply.
    async fn connect(&self, _: ClientOrigin) -> std::io::Result<BoxStream> {
        self.inner.instance.connect().await
    }

    /// A standby runs no database, so all reads go to the primary.
    async fn read_offset(&self, _: Role) -> Result<u64, EngineError> {
        Err(EngineError::NotRunning)
    }

    fn writer_probe(&self) -> Option<Arc<dyn WriterProbe>> {
        Some(Arc::new(VolumeProbe(self.inner.config.spec.probe.clone())))
    }

    async fn drill_rows(&self, request: DrillRowsRequest) -> Result<DrillRows, EngineError> {
        self.run(|this| async move { crate::drill_rows::answer(this.volume()?, request).await }).await
    }

    async fn serve(&self, from: &NodeName, ask: PeerRequest, stream: BoxStream) {
        let Ok(volume) = self.inner.volume() else { return };
        let from = from.clone();
        let threads = if ask == PeerRequest::Log { &self.inner.log_threads } else { &self.inner.threads };
        let work = async move {
            let served = match ask {
                PeerRequest::Log => replication::send_log(&volume, &from, stream).await,
                PeerRequest::Copy => replication::send_copy(&volume, from.as_str(), stream).await,
                PeerRequest::Progress
                | PeerRequest::Compare
                | PeerRequest::Nothing
                | PeerRequest::TableFiles
                | PeerRequest::LogicalSlots
                | PeerRequest::MemoryTable => Ok(()),
            };
            if let Err(error) = served {
                tracing::debug!(%from, ?ask, %error, "a stream to another node has ended");
            }
        };
        threads.run(work).await;
    }

    async fn set_members(&self, _members: &BTreeSet<NodeName>) -> Result<(), EngineError> {
        Ok(())
    }

    /// The log passes through the agents, which check the certificates.
    async fn admit_only(&self, _: &BTreeMap<NodeName, u64>) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl Passwords for VolumeEngine {
    fn set_credentials(&self, credentials: &Credentials) -> Option<PendingRestart> {
        let is_new = credentials.app != self.inner.config.spec.placeholders.password;
        is_new.then(|| PendingRestart::Agent("the new password".to_owned()))
    }

    /// The database gets its password at its start: see `set_credentials`.
    async fn load_credentials(&self) -> Result<(), EngineError> {
        Ok(())
    }

    async fn set_app_password(&self, _: bool) -> Result<(), EngineError> {
        Ok(())
    }
}

#[async_trait]
impl Verifier for VolumeEngine {
    async fn is_verification_due(&self, every: std::time::Duration) -> bool {
        let (Some(volume), Some(_)) = self.inner.open_volume() else { return false };
        let now = self.inner.clock.wall();
        self.run(|_| blocking(move || verify::is_due(&volume, every, now))).await
    }

    async fn verify(&self, pace: Option<u64>, seen: &watch::Sender<Verification>) -> Result<(), EngineError> {
        let seen = seen.clone();
        let work = |this: Arc<EngineState>| async move {
            let volume = this.volume()?;
            if volume.primary_epoch().is_none() {
                let (found, needed) = (Role::Standby, Role::Primary);
                return Err(EngineError::WrongRole { operation: "compare the copies", found, needed });
            }
            verify::verify(&this.config.me, &volume, pace, this.clock.wall(), &seen).await
        };
        self.run(work).await
    }

    async fn check_ddl(&self, _: &BTreeSet<NodeName>) -> Result<Option<ReplayFault>, EngineError> {
        Ok(None)
    }
}

#[async_trait]
impl Diagnostics for VolumeEngine {
    async fn measure(&self) -> Option<Measurements> {
        self.inner.measure().await
    }

    async fn commit_times(&self) -> Option<CommitTimes> {
        let times = self.inner.volume().ok()?.take_sync_times()?;
        Some(CommitTimes { local: Some(times.local), replication: times.replication })
    }

    async fn standby_flush_time(&self) -> Option<std::time::Duration> {
        None
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, EngineError> {
        let volume = self.inner.volume()?;
        // Only the primary reports the links: its data is the newest.
        let places = if volume.primary_epoch().is_some() {
            super::inspect::outside_links(&volume)
        } else {
            Vec::new()
        };
        let found = Finding::warning(
            "symbolic links point to files outside the volume",
            places,
            "The targets of these links are not replicated. After a failover they are missing or different.",
            "move the targets into the data directory, and change the links.",
        );
        let outside = Finding::warning(
            "the database writes files outside the volume",
            self.inner
                .open
                .lock()
                .written_files
                .outside
                .iter()
                .map(|path| path.display().to_string())
                .collect(),
            "These files are not replicated. If they hold data, a failover loses it.",
            "keep data in {data}, logs in {log}, and temporary files in {run}/tmp.",
        );
        let spec = self.inner.instance.spec();
        let unsynced =
            self.inner.open.lock().sync_watch.finding(spec.name()).filter(|_| !spec.runs_as_preset());
        Ok([found, outside, unsynced, super::host_name::diagnose(&volume, spec)]
            .into_iter()
            .flatten()
            .collect())
    }

    async fn fullest_sequence(&self) -> Result<Option<trine_protocol::Supply>, EngineError> {
        Ok(None)
    }

    async fn client_error(&self) -> Option<String> {
        None
    }

    async fn client_login_error(&self) -> Option<String> {
        None
    }

    async fn check_version(&self, _: &str) -> Result<(), EngineError> {
        Ok(())
    }

    async fn switchover_blocker(&self) -> Result<Option<String>, EngineError> {
        let files = self.run(|this| async move { this.instance.written_files().await }).await;
        Ok(super::inspect::unreplicated_data(&files))
    }

    fn outside_folders(&self) -> BTreeSet<std::path::PathBuf> {
        BTreeSet::new()
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::SeqCst;
    use std::time::Duration;

    use trine_description::{DatabaseTable, Placeholders};
    use trine_engine_core::guard::GuardCommand;
    use trine_platform::BootClock;
    use trine_volume::VolumeSettings;

    use super::*;
    use crate::log_receiver::LogReceiver;

    /// A primary that counts the connections, and closes them.
    #[derive(Debug, Default)]
    struct Primary(AtomicUsize);

    #[async_trait]
    impl PeerConnector for Primary {
        async fn open(&self, _: &NodeName, _: PeerRequest) -> io::Result<BoxStream> {
            self.0.fetch_add(1, SeqCst);
            Ok(Box::new(tokio::io::duplex(1).0))
        }
    }

    fn standby(dir: &Path) -> VolumeEngine {
        let user = if rustix::process::geteuid().is_root() { "user = 'nobody'" } else { "" };
        let table: DatabaseTable = toml::from_str(&format!("command = 'false'\n{user}")).unwrap();
        let placeholders = Placeholders::new(dir, "127.0.0.1".parse().unwrap(), 1, "password");
        let config = VolumeConfig {
            me: "n1".parse().unwrap(),
            dir: dir.to_owned(),
            spec: table.check().unwrap().complete().unwrap().resolve(placeholders).unwrap(),
            settings: VolumeSettings::default(),
            guard: GuardCommand { program: "false".into(), args: Vec::new() },
            identity: 7,
        };
        VolumeEngine::open(config, Arc::new(BootClock)).unwrap()
    }

    #[tokio::test]
    async fn a_standby_that_was_killed_while_it_began_to_follow_connects_again() {
        let (dir, primary) = (tempfile::tempdir().unwrap(), Arc::new(Primary::default()));
        let engine = standby(dir.path());
        engine.set_peers(primary.clone());
        let state = &engine.inner;
        state.bootstrap().unwrap();
        state.start().await.unwrap();
        let old = state.volume().unwrap();
        let history = own_history(&old);
        let upstream = Upstream { node: "n2".parse().unwrap(), address: "127.0.0.1:1".parse().unwrap() };

        // The kill overtakes `follow`, which then starts a receiver for the closed volume.
        state.close_volume(&old, None, "killed").await;
        let node = upstream.node.clone();
        let mut late =
            LogReceiver::start(&state.log_threads, old, primary.clone(), node, history.epoch).unwrap();
        while late.flow.changed().await.is_ok() {}
        *state.log_receiver.lock().await = Some(late);

        state.start().await.unwrap();
        let before = primary.0.load(SeqCst);
        let connected = async {
            while primary.0.load(SeqCst) == before {
                assert!(matches!(state.follow(&upstream, &history).await, Ok(FollowOutcome::Connecting)));
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), connected).await.unwrap();
        state.close_volume(&state.volume().unwrap(), None, "done").await;
    }
}

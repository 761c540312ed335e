//! The engine's state on this node: the copy of the volume, whether it is open, and in which role.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, watch};
use trine_description::Instance;
use trine_engine_core::common::measurement_runner::MeasurementRunner;
use trine_engine_core::common::threads::Threads;
use trine_engine_core::guard::blocking;
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{
    CopyId, CopyState, EngineError, PeerConnector, ProcessState, Role, copy_state_after,
};
use trine_platform::Clock;
use trine_protocol::{Epoch, Moment, NodeName, Position};
use trine_volume::{
    DirectoryStorage, FileTime, Storage, Tree, Volume, VolumeDamage, VolumeError, detach_stale_mounts,
};

use super::config::VolumeConfig;
use super::log_receiver::{LogReceiver, ReplicationState};
use super::mounted_database::MountedDatabase;
use super::opening::Opened;
use super::paths::Paths;
use super::sync_watch::SyncWatch;

/// The epoch of an empty volume. The first primary has a higher one.
pub(super) const FIRST: Epoch = Epoch(1);

/// The state of the engine.
#[derive(derive_more::Debug)]
#[debug("VolumeEngine({:?})", self.config.me)]
pub(super) struct EngineState {
    pub(super) config: VolumeConfig,
    pub(super) paths: Paths,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) instance: Instance,
    pub(super) threads: Threads,
    /// The threads that send and receive the log of the volume.
    pub(super) log_threads: Threads,
    pub(super) neighbours: OnceLock<Arc<dyn PeerConnector>>,
    /// Locked by each operation that changes the copy, or opens or closes the volume.
    pub(super) operation_lock: Arc<AsyncMutex<()>>,
    /// Locked while a new copy is made.
    pub(super) copy_lock: Arc<AsyncMutex<()>>,
    pub(super) log_receiver: AsyncMutex<Option<LogReceiver>>,
    /// Locked while the volume is closed.
    pub(super) close_lock: AsyncMutex<()>,
    pub(super) measurements: MeasurementRunner<()>,
    pub(super) open: Mutex<OpenState>,
    pub(super) process: watch::Sender<ProcessState>,
}

#[derive(Debug)]
pub(super) struct OpenState {
    pub(super) volume: Option<Volume>,
    pub(super) database: Option<Arc<MountedDatabase>>,
    pub(super) copy: CopyState,
    /// The part of the copy's log that the primary does not have, as the last comparison found it.
    pub(super) diverged_log: Option<DivergedLog>,
    /// The free space at the start of the last rebuild, in bytes, if that rebuild has run out of space.
    pub(super) too_little_space: Option<u64>,
    /// The node that this copy follows and the state of the replication, for [`EngineState::inspect`].
    pub(super) replication: Option<(NodeName, watch::Receiver<ReplicationState>)>,
    /// The start of the first failed health check, once the database counts as hung.
    pub(super) hung_since: Option<Moment>,
    /// The problem that the last health check found, if any.
    pub(super) problem: Option<String>,
    /// Where the database wrote at the last look.
    pub(super) written_files: trine_description::WrittenFiles,
    pub(super) sync_watch: SyncWatch,
    /// The damage that was known in the copy when its volume was closed.
    pub(super) damage: VolumeDamage,
    /// Why the last database ended.
    pub(super) end_reason: Option<String>,
}

impl EngineState {
    pub(super) fn open_volume(&self) -> (Option<Volume>, Option<Arc<MountedDatabase>>) {
        let open = self.open.lock();
        (open.volume.clone(), open.database.clone())
    }

    pub(super) fn volume(&self) -> Result<Volume, EngineError> {
        self.open.lock().volume.clone().ok_or(EngineError::NotRunning)
    }

    /// Returns the open volume if this node is a standby.
    pub(super) fn standby_volume(&self, operation: &'static str) -> Result<Volume, EngineError> {
        let volume = self.volume()?;
        match volume.primary_epoch() {
            None => Ok(volume),
            Some(_) => Err(EngineError::WrongRole { operation, found: Role::Primary, needed: Role::Standby }),
        }
    }

    pub(super) fn neighbours(&self) -> Result<Arc<dyn PeerConnector>, EngineError> {
        self.neighbours.get().cloned().ok_or(EngineError::NotRunning)
    }

    pub(super) fn open_storage(&self, folder: &Path) -> Result<DirectoryStorage, EngineError> {
        DirectoryStorage::open(folder).map_err(EngineError::io("open the directory", folder))
    }

    pub(super) async fn attach(&self) -> Result<ProcessState, EngineError> {
        // The volume of a database that an earlier agent has left is gone, so the database can't go on.
        if self.instance.attach().await? {
            self.instance.kill();
            let mut process = self.instance.process();
            let _ = process.wait_for(|p| *p == ProcessState::Stopped).await;
        }
        detach_stale_mounts(&self.paths.data)?;
        self.paths.finish()?;
        let copy = match Volume::read_identity(&self.open_storage(&self.paths.copy)?) {
            Ok(Some(_)) => copy_state_after(&self.paths.copy_log().check()),
            Ok(None) => CopyState::Missing,
            // A newer version has written the copy. The copy must not be replaced. Its start says what to do.
            Err(VolumeError::Version { .. }) => CopyState::Complete,
            Err(_) => CopyState::Incomplete,
        };
        self.open.lock().copy = copy;
        Ok(ProcessState::Stopped)
    }

    pub(super) fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        let disk = self.open_storage(&self.paths.copy)?;
        let found = Volume::read_identity(&disk).map_err(EngineError::volume("read the copy's identity"))?;
        Ok(found.map(CopyId))
    }

    /// Refuses to replace files that trine has not made. A folder with a valid checkpoint is a copy, whatever
    /// else somebody has put there.
    pub(super) fn refuse_foreign_data(&self) -> Result<(), EngineError> {
        let identity = Volume::read_identity(&self.open_storage(&self.paths.copy)?);
        if matches!(identity, Ok(Some(_)) | Err(VolumeError::Version { .. })) {
            return Ok(());
        }
        match self.paths.foreign_entry()? {
            Some(name) => Err(EngineError::ForeignData {
                path: self.paths.copy.clone(),
                why: format!("it contains {name}"),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn bootstrap(&self) -> Result<CopyId, EngineError> {
        self.refuse_foreign_data()?;
        // Clients must not get an empty database in the place of their data.
        if self.paths.adopting.exists() {
            let why = "the adoption was interrupted: recreate the cluster, and adopt again";
            return Err(EngineError::IncompleteCopy { path: self.paths.adopting.clone(), why: why.into() });
        }
        let disk = self.open_storage(&self.paths.copy)?;
        let (uid, gid) = self.config.spec.owner();
        let at = self.clock.wall();
        let at = FileTime { secs: i64::try_from(at.as_secs()).unwrap_or(i64::MAX), nanos: at.subsec_nanos() };
        // An earlier cluster may have left its identity in this folder.
        self.paths.identity.replace(CopyId(self.config.identity), || {
            match Volume::create(&disk, self.config.identity, FIRST, Tree::new(uid, gid, at)) {
                Ok(()) | Err(VolumeError::Exists(_)) => Ok(()),
                Err(error) => Err(EngineError::volume("make the first copy")(error)),
            }
        })?;
        self.open.lock().copy = CopyState::Complete;
        self.identity()?.ok_or_else(|| EngineError::NoCopy(self.paths.copy.clone()))
    }

    pub(super) async fn start(&self) -> Result<(), EngineError> {
        let lock = Arc::new(Arc::clone(&self.operation_lock).lock_owned().await);
        if self.open.lock().volume.is_some() {
            return Ok(());
        }
        if self.open.lock().copy == CopyState::Missing {
            return Err(EngineError::NoCopy(self.paths.copy.clone()));
        }
        // `Volume::open` changes the copy. If the identity can't be read, `Volume::open` says why.
        if let Ok(Some(found)) = self.identity() {
            self.paths.identity.check(&self.paths.copy, found)?;
            self.paths.copy_log().settle().inspect_err(|error| {
                if matches!(error, EngineError::IncompleteCopy { .. } | EngineError::StartFailed { .. }) {
                    self.open.lock().copy = CopyState::Incomplete;
                }
            })?;
        }
        let disk: Arc<dyn Storage> = Arc::new(self.open_storage(&self.paths.copy)?);
        match Opened::new(disk, self.config.settings, &lock).await {
            Ok(opened) => {
                let (volume, mut open) = (opened.keep(), self.open.lock());
                volume.set_damage(std::mem::take(&mut open.damage));
                open.volume = Some(volume);
                drop(open);
                self.process.send_replace(ProcessState::Running);
                Ok(())
            }
            Err(error @ VolumeError::Damaged { .. }) => {
                tracing::error!(%error, "this copy is damaged and can't be used");
                let why = error.to_string();
                self.open.lock().copy = CopyState::Incomplete;
                Err(EngineError::IncompleteCopy { path: self.paths.copy.clone(), why })
            }
            Err(error) => Err(EngineError::volume("open the volume")(error)),
        }
    }

    /// Ends the replication into this copy. When this returns, the copy receives nothing more.
    pub(super) async fn stop_replication(&self) {
        let mut receiver = self.log_receiver.lock().await;
        if let Some(f) = receiver.as_mut() {
            f.stop().await;
        }
        *receiver = None;
        self.open.lock().replication = None;
    }

    pub(super) async fn seal(&self) -> Result<Position, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let volume = self.standby_volume("seal it")?;
        self.stop_replication().await;
        let flush = volume.clone();
        blocking(move || flush.flush()).await.map_err(EngineError::volume("make the log durable"))?;
        Ok(volume.position())
    }

    /// Closes `volume` on this node: kills its database, unmounts it and ends the replication. If another
    /// volume has been opened in the meantime, that volume stays open.
    pub(super) async fn close_volume(
        &self,
        volume: &Volume,
        serving: Option<&Arc<MountedDatabase>>,
        why: &str,
    ) {
        let _one = self.close_lock.lock().await;
        if !self.open.lock().volume.as_ref().is_some_and(|open| open.is_same(volume)) {
            return;
        }
        if let Some(serving) = serving {
            serving.kill(why);
            serving.wait_ended().await;
            serving.unmount().await;
        }
        self.stop_replication().await;
        let (closing, reason) = (volume.clone(), why.to_owned());
        blocking(move || closing.close_and_wait(&reason)).await;
        let mut open = self.open.lock();
        open.database = None;
        open.volume = None;
        open.damage = volume.damage();
        open.hung_since = None;
        open.problem = None;
        drop(open);
        self.process.send_replace(ProcessState::Stopped);
    }
}

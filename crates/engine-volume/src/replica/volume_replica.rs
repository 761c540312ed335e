//! The read replica of a database on a volume.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::task::JoinHandle;
use trine_engine_core::common::files::{remove_tree, sync_all, sync_dir};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, ReplicaDatabase, ReplicaOptions, ReplicaProgress};
use trine_platform::{BoxStream, Clock};
use trine_protocol::Moment;
use trine_protocol::{ClientOrigin, KillOutcome, KillRequest};
use trine_store::LogReader;
use trine_volume::VolumeError;

use super::copy::ReplicaCopy;
use super::refresher::{Refresher, ViewsStatus};
use super::slot::ViewSlot;
use crate::VolumeConfig;

/// Small pieces of the log are applied together up to this size in bytes, because each step costs two syncs.
const BATCH_BYTES: usize = 4 << 20;
/// A checkpoint follows after this much log, in bytes, or after this time. Both limit what a replica fetches
/// again after a crash.
const CHECKPOINT_BYTES: u64 = 64 << 20;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);

/// Applies the store's log to a volume, and runs the database on views of this volume.
#[derive(Debug)]
pub(crate) struct VolumeReplica {
    config: Arc<VolumeConfig>,
    /// The folder of the copy.
    folder: PathBuf,
    options: ReplicaOptions,
    clock: Arc<dyn Clock>,
    copy: ReplicaCopy,
    status: watch::Sender<ViewsStatus>,
    is_disk_full: AtomicBool,
    /// `None`: the replica is stopped.
    running: AsyncMutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    refresher: JoinHandle<EngineError>,
    stop: watch::Sender<bool>,
    checkpoint_at: Moment,
}

impl VolumeReplica {
    /// Starts nothing. The copy is in `folder`.
    pub(crate) fn new(
        config: VolumeConfig,
        folder: PathBuf,
        options: ReplicaOptions,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            config: Arc::new(config),
            folder,
            options,
            clock,
            copy: ReplicaCopy::default(),
            status: watch::Sender::default(),
            is_disk_full: AtomicBool::new(false),
            running: AsyncMutex::new(None),
        }
    }

    /// Applies log that begins at the LSN `from`. Returns false if the disk has no space for it.
    async fn apply_batch(&self, from: u64, log: Vec<u8>) -> Result<bool, EngineError> {
        let applied = self.copy.with("apply the log", move |volume| match volume.apply(from, &log) {
            Err(VolumeError::NoSpace(_)) => Ok(false),
            done => done.map(|()| true),
        });
        applied.await
    }
}

#[async_trait]
impl ReplicaDatabase for VolumeReplica {
    async fn stop(&self) -> Result<(), EngineError> {
        let mut running = self.running.lock().await;
        if let Some(Running { refresher, stop, .. }) = running.as_mut() {
            stop.send_replace(true);
            let _ = refresher.await;
        }
        *running = None;
        self.status.send_replace(ViewsStatus::default());
        self.is_disk_full.store(false, Ordering::Relaxed);
        self.copy.close().await;
        for slot in ViewSlot::all(&self.config) {
            slot.clear().await?;
        }
        Ok(())
    }

    async fn remove_copy(&self) -> Result<(), EngineError> {
        let folder = self.folder.clone();
        blocking(move || remove_tree(&folder)).await
    }

    async fn install(&self, folder: &Path) -> Result<(), EngineError> {
        sync_all(folder).await?;
        let (from, to) = (folder.to_owned(), self.folder.clone());
        blocking(move || {
            fs::rename(from, &to).map_err(EngineError::io("move the copy to", &to))?;
            to.parent().map_or(Ok(()), sync_dir)
        })
        .await
    }

    /// The files of the backup say themselves how much log they need.
    async fn open(&self, _backup: Range<u64>) -> Result<(), EngineError> {
        let mut running = self.running.lock().await;
        self.copy.open(&self.folder).await?;
        let stop = watch::Sender::new(false);
        let refresher = Refresher {
            copy: self.copy.clone(),
            slots: ViewSlot::all(&self.config),
            options: self.options,
            clock: Arc::clone(&self.clock),
            status: self.status.clone(),
            stop: stop.subscribe(),
        };
        let refresher = tokio::spawn(refresher.run());
        *running = Some(Running { refresher, stop, checkpoint_at: self.clock.now() });
        Ok(())
    }

    async fn progress(&self) -> Result<ReplicaProgress, EngineError> {
        let mut running = self.running.lock().await;
        if let Some(ended) = running.take_if(|running| running.refresher.is_finished()) {
            return Err(ended.refresher.await.unwrap_or_else(|e| EngineError::ViewFailed(e.to_string())));
        }
        let checkpoint_at = &mut running.as_mut().ok_or(EngineError::NotRunning)?.checkpoint_at;
        let now = self.clock.now();
        let is_late = now.since(*checkpoint_at) >= CHECKPOINT_INTERVAL;
        let limit = if is_late { 1 } else { CHECKPOINT_BYTES };
        let looked = self.copy.with("write a checkpoint", move |volume| {
            let is_due = volume.log_since_checkpoint() >= limit;
            if is_due {
                volume.checkpoint()?;
            }
            Ok((is_due, volume.log_end(), volume.is_disk_full()?))
        });
        let (has_checkpointed, received, is_full) = looked.await?;
        if has_checkpointed {
            *checkpoint_at = now;
        }
        self.is_disk_full.store(is_full, Ordering::Relaxed);
        let visible = self.status.borrow().serving.as_ref().map(|view| view.position.offset);
        Ok(ReplicaProgress { received, visible, is_full })
    }

    async fn apply(&self, mut log: LogReader) -> Result<(), EngineError> {
        let (mut from, mut batch) = (log.from, Vec::new());
        while let Some(bytes) = log.next_bytes().await? {
            batch.extend_from_slice(&bytes);
            if batch.len() >= BATCH_BYTES {
                let end = from + batch.len() as u64;
                if !self.apply_batch(from, std::mem::take(&mut batch)).await? {
                    return Ok(());
                }
                from = end;
            }
        }
        self.apply_batch(from, batch).await.map(drop)
    }

    async fn connect(&self, _: ClientOrigin) -> io::Result<BoxStream> {
        let serving = self.status.borrow().serving.clone();
        serving.ok_or(io::ErrorKind::ConnectionRefused)?.connect().await
    }

    async fn kill_session(&self, _: KillRequest) -> Result<KillOutcome, EngineError> {
        Ok(KillOutcome::Unknown)
    }

    fn pid(&self) -> Option<u32> {
        self.status.borrow().serving.as_ref()?.pid()
    }

    fn problem(&self) -> Option<String> {
        if self.is_disk_full.load(Ordering::Relaxed) {
            return Some(VolumeError::NoSpace(self.folder.display().to_string()).to_string());
        }
        self.status.borrow().problem.clone()
    }
}

//! The copy of the volume on a read replica.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use trine_engine_core::EngineError;
use trine_engine_core::guard::blocking;
use trine_protocol::Position;
use trine_volume::{DirectoryStorage, ReplicaVolume, Storage, VolumeError};

/// The replica's volume, for tasks. Clones refer to the same volume. An operation runs to its end even if its
/// future is dropped, and the next operation waits for it.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicaCopy {
    /// `None`: the copy is closed.
    volume: Arc<Mutex<Option<ReplicaVolume>>>,
    /// The position that a new view would have. `None`: no view can be opened.
    newest: watch::Sender<Option<Position>>,
}

impl ReplicaCopy {
    /// Opens the copy in `folder`.
    pub(super) async fn open(&self, folder: &Path) -> Result<(), EngineError> {
        self.open_with(folder, ReplicaVolume::open).await
    }

    /// Opens the result of a restore in `folder`, for views only.
    pub(super) async fn open_restored(&self, folder: &Path) -> Result<(), EngineError> {
        self.open_with(folder, ReplicaVolume::open_restored).await
    }

    async fn open_with(
        &self,
        folder: &Path,
        open: fn(Arc<dyn Storage>) -> Result<ReplicaVolume, VolumeError>,
    ) -> Result<(), EngineError> {
        let folder = folder.to_owned();
        self.locked(move |volume| {
            *volume = None;
            if !folder.is_dir() {
                return Err(EngineError::NoCopy(folder));
            }
            let storage = DirectoryStorage::open(&folder).map_err(EngineError::io("open", &folder))?;
            *volume = Some(open(Arc::new(storage)).map_err(copy_error("open the volume"))?);
            Ok(())
        })
        .await
    }

    /// Closes the copy and its views. Writes a checkpoint, so that the next opening needs no old log.
    pub(super) async fn close(&self) {
        self.locked(|volume| {
            let changed = volume.take().filter(|volume| volume.log_since_checkpoint() > 0);
            match changed.map(|mut volume| volume.checkpoint()) {
                // The error that has closed the volume was reported at that time.
                None | Some(Ok(()) | Err(VolumeError::Closed)) => {}
                Some(Err(error)) => {
                    tracing::warn!(%error, "can't write a last checkpoint: the next start takes longer");
                }
            }
        })
        .await;
    }

    /// Runs `work`, which may wait for the disk, on the open volume. `action` names the work in an error.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        action: &'static str,
        work: impl FnOnce(&mut ReplicaVolume) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, EngineError> {
        self.locked(move |volume| {
            work(volume.as_mut().ok_or(EngineError::NotRunning)?).map_err(copy_error(action))
        })
        .await
    }

    /// Returns once a new view would contain more log than a view at `served`, or any log.
    pub(super) async fn wait_newer(&self, served: Option<Position>) {
        let offset = |position: Option<Position>| position.map(|position| position.offset);
        // The channel stays open, because `self` has a sender.
        let _ = self.newest.subscribe().wait_for(|newest| offset(*newest) > offset(served)).await;
    }

    async fn locked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Option<ReplicaVolume>) -> T + Send + 'static,
    ) -> T {
        let this = self.clone();
        blocking(move || {
            let mut volume = this.volume.lock();
            let done = work(&mut volume);
            let usable = volume.as_ref().filter(|volume| volume.is_consistent());
            this.newest.send_replace(usable.map(ReplicaVolume::position));
            done
        })
        .await
    }
}

/// For `map_err`: says whether only a new copy helps.
fn copy_error(action: &'static str) -> impl FnOnce(VolumeError) -> EngineError {
    move |error| match error {
        VolumeError::Replay { .. } | VolumeError::Missing(_) => EngineError::NeedsRebuild(error.to_string()),
        VolumeError::Damaged { what, .. } => EngineError::NeedsRebuild(what.to_owned()),
        error => EngineError::volume(action)(error),
    }
}

//! The volume of a read replica.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use trine_protocol::Position;

use super::open_views::OpenViews;
use super::overlay::Overlay;
use super::volume_view::VolumeView;
use crate::backup::{ReplayObserver, failed};
use crate::op::changed_file;
use crate::storage::{CopyFile, Folder, Storage};
use crate::volume::remove_unknown_objects;
use crate::{Ino, LogReplay, Op, VolumeError};

/// The files of a [`VolumeSnapshot`](crate::VolumeSnapshot), to which the log of a store is applied for ever.
/// The volume keeps no log of its own.
///
/// At every moment, the files on the disk are a valid snapshot again: they name the LSN from which on they
/// need the log, and the LSN that a replay must reach. So after a crash no view opens at an earlier LSN than
/// a view before the crash.
///
/// Dropping the volume closes its views.
#[derive(Debug)]
pub struct ReplicaVolume {
    storage: Arc<dyn Storage>,
    replay: LogReplay,
    changes: Changes,
    /// The LSN of the checkpoint on the disk.
    checkpoint_lsn: u64,
    /// Whether an error has left the objects in an unknown state.
    failed: bool,
}

/// Follows the changes of the objects, for the views and for the next checkpoint.
#[derive(Debug)]
struct Changes {
    views: Arc<OpenViews>,
    /// The objects that have changed since the last checkpoint.
    dirty: BTreeSet<Ino>,
}

impl ReplayObserver for Changes {
    const IS_RESUMABLE: bool = true;

    fn before_change(&mut self, op: &Op<'_>) {
        self.views.save_before(op);
        self.dirty.extend(changed_file(op));
    }

    fn keeps(&mut self, ino: Ino) -> bool {
        self.dirty.remove(&ino);
        self.views.keep(ino)
    }
}

impl ReplicaVolume {
    /// Opens the files of a snapshot, or those that an earlier `ReplicaVolume` has left. The files of a
    /// snapshot must be durable.
    ///
    /// # Errors
    /// The errors of [`LogReplay::open`].
    pub fn open(storage: Arc<dyn Storage>) -> Result<Self, VolumeError> {
        Self::with_replay(LogReplay::open(Arc::clone(&storage))?, storage)
    }

    /// Opens a copy that [`LogReplay::finish`] has made, and that nobody has opened since. This is for views
    /// only: apply no log.
    ///
    /// # Errors
    /// [`VolumeError::Missing`], [`VolumeError::Damaged`], or an error of the disk.
    pub fn open_restored(storage: Arc<dyn Storage>) -> Result<Self, VolumeError> {
        Self::with_replay(LogReplay::open_finished(Arc::clone(&storage))?, storage)
    }

    fn with_replay(replay: LogReplay, storage: Arc<dyn Storage>) -> Result<Self, VolumeError> {
        // A killed process may have left names that are not durable, and the replay relies on what they say.
        storage.sync_names(Folder::Control).map_err(failed("sync", &*storage))?;
        remove_unknown_objects(&*storage, replay.tree())?;
        let views = Arc::new(OpenViews::new(Arc::clone(&storage)));
        let changes = Changes { views, dirty: BTreeSet::new() };
        Ok(Self { storage, checkpoint_lsn: replay.position().offset, replay, changes, failed: false })
    }

    /// The end of the last whole entry that is applied.
    #[must_use]
    pub fn position(&self) -> Position {
        self.replay.position()
    }

    /// The LSN from which on the volume needs the log. It may lie within an entry.
    #[must_use]
    pub fn log_end(&self) -> u64 {
        self.replay.log_end()
    }

    /// Whether a view can be opened: the log has reached the last change that the objects may have.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        !self.failed && self.replay.is_consistent()
    }

    /// The number of bytes of log that a crash would make the volume apply again.
    #[must_use]
    pub fn log_since_checkpoint(&self) -> u64 {
        self.position().offset.saturating_sub(self.checkpoint_lsn)
    }

    /// Whether the disk has too little space for more log.
    ///
    /// # Errors
    /// An error of the disk.
    pub fn is_disk_full(&self) -> Result<bool, VolumeError> {
        let storage = &*self.storage;
        Ok(storage.disk_space().map_err(failed("read the free disk space of", storage))?.is_full(false))
    }

    /// Applies log as [`LogReplay::apply`] does. The open views do not change.
    ///
    /// # Errors
    /// [`VolumeError::NoSpace`]: nothing has changed, and a later call may succeed. After the errors of
    /// [`LogReplay::apply`], each later call fails with [`VolumeError::Closed`], but the open views go on.
    pub fn apply(&mut self, from: u64, log: &[u8]) -> Result<(), VolumeError> {
        if self.is_disk_full()? {
            return Err(VolumeError::NoSpace(self.storage.place()));
        }
        self.change(|this| this.replay.apply_observed(from, log, &mut this.changes))
    }

    /// Makes the applied log durable, so that the next opening needs only the log after it.
    ///
    /// # Errors
    /// An error of the disk, after which the volume takes no more log. [`VolumeError::Closed`].
    pub fn checkpoint(&mut self) -> Result<(), VolumeError> {
        self.change(|this| {
            let storage = &*this.storage;
            for ino in std::mem::take(&mut this.changes.dirty) {
                storage.sync(CopyFile::Object(ino)).map_err(failed("sync", storage))?;
            }
            storage.sync_names(Folder::Objects).map_err(failed("sync", storage))?;
            this.replay.save_start()?;
            this.checkpoint_lsn = this.position().offset;
            Ok(())
        })
    }

    /// Opens a view at [`ReplicaVolume::position`]. The view keeps its own blocks in `folder`, which must
    /// have no objects. `owner` is the user and the group for [`LogReplay::change_owner`].
    ///
    /// # Errors
    /// [`VolumeError::Replay`]: the volume is not consistent yet. [`VolumeError::TooManyViews`],
    /// [`VolumeError::Exists`], [`VolumeError::Closed`], or an error of the disk.
    pub fn open_view(
        &self,
        folder: Arc<dyn Storage>,
        owner: Option<(u32, u32)>,
    ) -> Result<VolumeView, VolumeError> {
        if self.failed {
            return Err(VolumeError::Closed);
        }
        if !folder.list(Folder::Objects).map_err(failed("list", &*folder))?.is_empty() {
            return Err(VolumeError::Exists(folder.place()));
        }
        let tree = self.replay.tree_for_new_database(owner)?;
        let overlay = Arc::new(Overlay::new(Arc::clone(&self.storage), folder, &tree));
        self.changes.views.add(&overlay)?;
        Ok(VolumeView {
            position: self.position(),
            overlay,
            views: Arc::clone(&self.changes.views),
            tree: Mutex::new(tree),
            write_lock: Mutex::new(()),
        })
    }

    /// Runs `change`, unless an earlier change has failed.
    fn change(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<(), VolumeError>,
    ) -> Result<(), VolumeError> {
        if std::mem::replace(&mut self.failed, true) {
            return Err(VolumeError::Closed);
        }
        change(self)?;
        self.failed = false;
        Ok(())
    }
}

impl Drop for ReplicaVolume {
    fn drop(&mut self) {
        // The next user of the folder would change the objects below the views.
        self.changes.views.close_all("the replica's volume is closed");
    }
}

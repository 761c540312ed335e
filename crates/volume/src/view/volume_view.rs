//! A view: a replica's volume at one LSN, as the storage of a mount.

use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;
use trine_protocol::Position;

use super::open_views::OpenViews;
use super::overlay::Overlay;
use crate::backup::to_index;
use crate::primary::{bytes_needed, needs_file};
use crate::{DiskSpace, Ino, MountBackend, Op, Tree};

/// A replica's volume as it was at one position, with the changes that were made through this view. These
/// changes reach neither the volume nor another view, and end with the view. A sync succeeds at once.
///
/// Dropping the view closes it.
#[derive(Debug)]
pub struct VolumeView {
    pub(super) position: Position,
    pub(super) overlay: Arc<Overlay>,
    pub(super) views: Arc<OpenViews>,
    /// Never locked while a thread waits for the disk.
    pub(super) tree: Mutex<Tree>,
    /// Held during a change. Locked before all other locks.
    pub(super) write_lock: Mutex<()>,
}

impl VolumeView {
    /// The end of the log that the view contains.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// Closes the view: each later read or change fails, and another view can be opened. Blocks until the
    /// view's folder is no longer used. The caller removes this folder.
    pub fn close(&self) {
        let _one = self.write_lock.lock();
        self.views.close(&self.overlay, "the view is closed");
    }

    /// Waits until the view is closed, and returns the reason. A view is also closed after an error of its
    /// disk, and together with its volume.
    pub async fn wait_closed(&self) -> String {
        let mut reason = self.overlay.close_reason.subscribe();
        reason.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }
}

impl MountBackend for VolumeView {
    fn with_tree<T>(&self, read: impl FnOnce(&Tree) -> T) -> T {
        read(&self.tree.lock())
    }

    fn change<'a, T>(&self, make: impl FnOnce(&Tree) -> Result<(Op<'a>, T), Errno>) -> Result<T, Errno> {
        let _one = self.write_lock.lock();
        self.overlay.check_open().map_err(|_| Errno::IO)?;
        let space = self.overlay.above.disk_space().map_err(|_| Errno::IO)?;
        let mut tree = self.tree.lock();
        let (op, answer) = make(&tree)?;
        let size = bytes_needed(&op);
        if size > 0 && !space.fits(size, needs_file(&op, &tree)) {
            return Err(Errno::NOSPC);
        }
        let gone = tree.apply(&op)?;
        drop(tree);
        self.overlay.change(&op, &gone).map_err(|error| {
            self.overlay.close_after_error(&error);
            Errno::IO
        })?;
        Ok(answer)
    }

    fn read(&self, ino: Ino, offset: u64, len: usize) -> Result<Vec<u8>, Errno> {
        let size = self.tree.lock().size(ino).ok_or(Errno::NOENT)?;
        let mut content = vec![0; to_index(size.saturating_sub(offset)).min(len)];
        self.overlay.read(ino, offset, &mut content).map_err(|error| {
            tracing::error!(%error, place = self.overlay.above.place(), ?ino, "can't read a file's content");
            Errno::IO
        })?;
        Ok(content)
    }

    fn sync(&self, done: Box<dyn FnOnce(Result<(), Errno>) + Send>) {
        done(self.overlay.check_open().map_err(|_| Errno::IO));
    }

    fn usable_space(&self) -> DiskSpace {
        self.overlay.above.disk_space().unwrap_or_default().without_reserve()
    }
}

impl Drop for VolumeView {
    fn drop(&mut self) {
        self.close();
    }
}

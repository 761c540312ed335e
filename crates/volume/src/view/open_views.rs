//! The open views of a replica's volume, as the log must respect them.

use std::sync::Arc;

use parking_lot::Mutex;

use super::overlay::Overlay;
use crate::op::overwritten;
use crate::storage::{CopyFile, Storage};
use crate::{Ino, Op, VolumeError};

/// The number of views that a volume can have at once: one that serves, and one that starts or drains. Each
/// view may copy each block that the log overwrites.
pub const MAX_VIEWS: usize = 2;

/// The open views of one volume.
#[derive(Debug)]
pub(super) struct OpenViews {
    storage: Arc<dyn Storage>,
    state: Mutex<ViewsState>,
}

#[derive(Debug, Default)]
struct ViewsState {
    overlays: Vec<Arc<Overlay>>,
    /// Files that the log has removed, and whose objects stay for a view. The log never uses their numbers
    /// again, so nothing must be copied.
    kept: Vec<Ino>,
}

impl OpenViews {
    pub(super) fn new(storage: Arc<dyn Storage>) -> Self {
        Self { storage, state: Mutex::default() }
    }

    pub(super) fn add(&self, overlay: &Arc<Overlay>) -> Result<(), VolumeError> {
        let mut state = self.state.lock();
        if state.overlays.len() >= MAX_VIEWS {
            return Err(VolumeError::TooManyViews);
        }
        state.overlays.push(Arc::clone(overlay));
        Ok(())
    }

    /// Closes a view, and removes the objects that only this view has needed.
    pub(super) fn close(&self, overlay: &Arc<Overlay>, why: &str) {
        overlay.close(why);
        let ViewsState { overlays, kept } = &mut *self.state.lock();
        overlays.retain(|other| !Arc::ptr_eq(other, overlay));
        // An object that can't be removed now is tried again with the next view.
        kept.retain(|ino| {
            overlays.iter().any(|overlay| overlay.needs(*ino))
                || self.storage.remove(CopyFile::Object(*ino)).is_err()
        });
    }

    /// Closes all views. They never touch the volume's folder again: the next user of the folder removes the
    /// objects that were kept.
    pub(super) fn close_all(&self, why: &str) {
        let state = std::mem::take(&mut *self.state.lock());
        state.overlays.iter().for_each(|overlay| overlay.close(why));
    }

    /// Saves for each view what an operation of the log is about to destroy. A view that can't save it is
    /// closed, and the log goes on.
    pub(super) fn save_before(&self, op: &Op<'_>) {
        let Some((ino, range)) = overwritten(op) else { return };
        for overlay in &self.state.lock().overlays {
            if let Err(error) = overlay.unshare(ino, &range) {
                overlay.close_after_error(&error);
            }
        }
    }

    /// Returns true if a view needs the object of a removed file. The object is then removed with this view.
    pub(super) fn keep(&self, ino: Ino) -> bool {
        let mut state = self.state.lock();
        let is_needed = state.overlays.iter().any(|overlay| overlay.needs(ino));
        if is_needed {
            state.kept.push(ino);
        }
        is_needed
    }
}

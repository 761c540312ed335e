//! Open directories.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Ino, SharedBytes};

/// The content of a directory when a process began to read it. So the process sees each file only once, even
/// if files are added and removed meanwhile.
pub(super) type Listing = Arc<Vec<(SharedBytes, Ino)>>;

/// Open directories, by handle.
#[derive(Debug, Default)]
pub(super) struct OpenDirectories(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    next: u64,
    open: HashMap<u64, Listing>,
}

impl OpenDirectories {
    /// Opens a directory. Returns its handle.
    pub(super) fn open(&self) -> u64 {
        let mut inner = self.0.lock();
        inner.next += 1;
        let handle = inner.next;
        inner.open.insert(handle, Listing::default());
        handle
    }

    pub(super) fn close(&self, handle: u64) {
        self.0.lock().open.remove(&handle);
    }

    pub(super) fn listing(&self, handle: u64) -> Option<Listing> {
        self.0.lock().open.get(&handle).cloned()
    }

    pub(super) fn set_listing(&self, handle: u64, listing: Listing) {
        if let Some(open) = self.0.lock().open.get_mut(&handle) {
            *open = listing;
        }
    }
}

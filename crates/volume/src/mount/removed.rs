//! Removed files.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::{Ino, Inode};

/// The inodes of removed files that the kernel still knows. A process may still work in a removed directory,
/// or hold a removed pipe open, and may ask for the attributes.
#[derive(Debug, Default)]
pub(super) struct RemovedInodes(Mutex<HashMap<Ino, Inode>>);

impl RemovedInodes {
    /// Adds a removed file. Must be called before the removal is answered, because the kernel can forget the
    /// file at any time after the answer.
    pub(super) fn add(&self, ino: Ino, mut inode: Inode) {
        inode.links = 0;
        self.0.lock().insert(ino, inode);
    }

    pub(super) fn get(&self, ino: Ino) -> Option<Inode> {
        self.0.lock().get(&ino).cloned()
    }

    /// Called when the kernel forgets the file.
    pub(super) fn forget(&self, ino: Ino) {
        self.0.lock().remove(&ino);
    }
}

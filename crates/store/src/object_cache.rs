//! Copies of objects on the local disk, so that an interrupted restore does not fetch them again.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

/// A small file takes this many bytes of a disk.
const DISK_BLOCK_BYTES: u64 = 4096;

/// A folder with encrypted objects. A copy may be cut or damaged: it counts only if it can be decrypted.
#[derive(Debug)]
pub(crate) struct ObjectCache {
    folder: PathBuf,
    /// How many more bytes may be written.
    room: AtomicU64,
}

impl ObjectCache {
    pub(crate) fn new(folder: PathBuf, room: u64) -> Self {
        Self { folder, room: AtomicU64::new(room) }
    }

    pub(crate) async fn get(&self, name: &str) -> Option<Bytes> {
        tokio::fs::read(self.path(name)).await.ok().map(Bytes::from)
    }

    /// Keeps a copy if there is room. A restore does not need the copy, so an error is ignored.
    pub(crate) async fn put(&self, name: &str, object: &[u8]) {
        let size = (object.len() as u64).next_multiple_of(DISK_BLOCK_BYTES);
        if self.room.try_update(Ordering::Relaxed, Ordering::Relaxed, |room| room.checked_sub(size)).is_ok() {
            let _ = tokio::fs::write(self.path(name), object).await;
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{:032x}", xxhash_rust::xxh3::xxh3_128(name.as_bytes())))
    }
}

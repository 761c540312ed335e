//! A disk whose writes can be made slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use trine_platform::{Disk, DiskError, FileDisk};

/// A folder whose log needs some milliseconds for each sync. A clone of the number changes them.
#[derive(Debug)]
pub(crate) struct SlowDisk {
    pub(crate) disk: FileDisk,
    pub(crate) sync_ms: Arc<AtomicU64>,
}

impl Disk for SlowDisk {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        self.disk.read(name)
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.disk.write(name, content)
    }

    fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.disk.append(name, content)
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.disk.remove(name)
    }

    fn display_path(&self, name: &str) -> String {
        self.disk.display_path(name)
    }

    fn open_log(&self, name: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError> {
        Ok(Box::new(SlowLog { log: self.disk.open_log(name)?, sync_ms: self.sync_ms.clone() }))
    }
}

#[derive(Debug)]
struct SlowLog {
    log: Box<dyn redb::StorageBackend>,
    sync_ms: Arc<AtomicU64>,
}

impl redb::StorageBackend for SlowLog {
    fn len(&self) -> Result<u64, redb::BackendError> {
        self.log.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        self.log.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        self.log.set_len(len)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        std::thread::sleep(Duration::from_millis(self.sync_ms.load(Ordering::Relaxed)));
        self.log.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        self.log.write(offset, data)
    }

    fn close(&self) -> Result<(), redb::BackendError> {
        self.log.close()
    }
}

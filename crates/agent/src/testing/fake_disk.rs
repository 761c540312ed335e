//! A disk that fails when a test says so.

use std::collections::VecDeque;
use std::path::PathBuf;

use parking_lot::Mutex;
use rustix::io::Errno;
use trine_platform::{Disk, DiskError};

/// An empty disk that stores nothing.
#[derive(Debug, Default)]
pub(crate) struct FakeDisk {
    /// The errors of the next writes. All later writes succeed.
    errors: Mutex<VecDeque<Errno>>,
}

impl FakeDisk {
    /// Lets the next writes fail, each with one of these errors.
    pub(crate) fn fail(&self, errors: &[Errno]) {
        self.errors.lock().extend(errors);
    }

    /// Whether all errors have been returned.
    pub(crate) fn has_failed(&self) -> bool {
        self.errors.lock().is_empty()
    }
}

impl Disk for FakeDisk {
    fn read(&self, _: &str) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(None)
    }

    fn write(&self, name: &str, _: &[u8]) -> Result<(), DiskError> {
        let error = self.errors.lock().pop_front();
        error.map_or(Ok(()), |error| {
            Err(DiskError { action: "write", path: PathBuf::from(name), source: error.into() })
        })
    }

    fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.write(name, content)
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        Ok(Vec::new())
    }

    fn rename(&self, _: &str, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn remove(&self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn open_log(&self, _: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError> {
        Ok(Box::new(redb::backends::InMemoryBackend::new()))
    }
}

//! An adapter for redb, which needs a concrete storage type. Our storage is a boxed trait object.

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redb::{BackendError, StorageBackend};

/// How often a write is tried on a full disk, and the pause before each further attempt. An error ends the
/// agent, and with it a volume's mount.
const ATTEMPTS: (u32, Duration) = (300, Duration::from_millis(200));

/// Any storage in a box, and whether its writes wait for space.
#[derive(derive_more::Debug)]
#[debug("{_0:?}")]
pub(crate) struct BoxedBackend(pub(crate) Box<dyn StorageBackend>, pub(crate) Arc<AtomicBool>);

impl BoxedBackend {
    fn with_space(&self, write: impl Fn() -> Result<(), BackendError>) -> Result<(), BackendError> {
        for _ in 1..ATTEMPTS.0 {
            match write() {
                Err(BackendError::Io(error))
                    if error.kind() == io::ErrorKind::StorageFull && self.1.load(Ordering::Relaxed) =>
                {
                    std::thread::sleep(ATTEMPTS.1);
                }
                done => return done,
            }
        }
        write()
    }
}

impl StorageBackend for BoxedBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.with_space(|| self.0.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.with_space(|| self.0.write(offset, data))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_write_waits_for_space_once_the_log_is_open() {
        for is_open in [false, true] {
            let backend =
                BoxedBackend(Box::new(redb::backends::InMemoryBackend::new()), Arc::new(is_open.into()));
            let is_full = Cell::new(true);
            let full = || io::Error::from(io::ErrorKind::StorageFull).into();
            let write = || if is_full.take() { Err(full()) } else { Ok(()) };
            assert_eq!(backend.with_space(write).is_ok(), is_open);
        }
    }
}

//! A simulated disk. Synced data survives a power loss; other data may be lost in part.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use trine_platform::{Blocking, Disk, DiskError};

/// The size of a disk sector, in bytes. Each sector that was not synced survives a power loss or is lost as a
/// whole.
const SECTOR: usize = 512;

/// The disk for the agent's own state on one node. Clones share the same disk.
#[derive(Clone, derive_more::Debug)]
#[debug("SimDisk")]
pub(in crate::cluster) struct SimDisk {
    inner: Arc<Mutex<DiskState>>,
}

struct DiskState {
    files: BTreeMap<String, Vec<u8>>,
    /// For files with appended data: the length that is certain to survive a power loss.
    synced: BTreeMap<String, usize>,
    logs: BTreeMap<String, Arc<Mutex<PagedFile>>>,
    rng: StdRng,
    /// The longest duration of a call, in milliseconds. `None`: calls hang until the disk is repaired.
    max_delay_ms: Option<u64>,
    full: bool,
}

/// A file that is changed in place.
#[derive(Default)]
struct PagedFile {
    content: Vec<u8>,
    durable: Vec<u8>,
    /// The ranges that were written since the last sync: offset and length.
    unsynced: Vec<(usize, usize)>,
    full: bool,
}

impl SimDisk {
    pub(in crate::cluster) fn new(seed: u64) -> Self {
        let inner = DiskState {
            files: BTreeMap::new(),
            synced: BTreeMap::new(),
            logs: BTreeMap::new(),
            rng: StdRng::seed_from_u64(seed),
            max_delay_ms: Some(1),
            full: false,
        };
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Sets the longest duration of a call, in milliseconds. `None`: calls hang.
    pub(in crate::cluster) fn set_max_delay(&self, most: Option<u64>) {
        self.inner.lock().max_delay_ms = most;
    }

    /// Sets whether the disk is full.
    pub(in crate::cluster) fn set_full(&self, full: bool) {
        let mut inner = self.inner.lock();
        inner.full = full;
        for pages in inner.logs.values() {
            pages.lock().full = full;
        }
    }

    /// Simulates a power loss. Of the sectors that were not synced, some survive and some do not.
    pub(in crate::cluster) fn lose_power(&self) {
        let mut inner = self.inner.lock();
        let DiskState { files, synced, logs, rng, .. } = &mut *inner;
        for pages in logs.values() {
            pages.lock().lose_power(rng);
        }
        for (name, synced) in std::mem::take(synced) {
            if let Some(content) = files.get_mut(&name).filter(|content| content.len() > synced) {
                content.truncate(rng.random_range(synced..=content.len()));
            }
        }
    }

    /// Replaces the disk by an empty one.
    pub(in crate::cluster) fn wipe(&self) {
        let mut inner = self.inner.lock();
        inner.files.clear();
        inner.synced.clear();
        inner.logs.clear();
    }
}

impl PagedFile {
    fn lose_power(&mut self, rng: &mut StdRng) {
        for (from, length) in std::mem::take(&mut self.unsynced) {
            let end = (from + length).min(self.content.len());
            for sector in (from..end).step_by(SECTOR) {
                let upto = (sector + SECTOR).min(end);
                if rng.random_bool(0.5) {
                    if self.durable.len() < upto {
                        self.durable.resize(upto, 0);
                    }
                    if let (Some(to), Some(new)) =
                        (self.durable.get_mut(sector..upto), self.content.get(sector..upto))
                    {
                        to.copy_from_slice(new);
                    }
                }
            }
        }
        // The new length of a file is on disk with the metadata. Data that was not written reads as zeros.
        if self.durable.len() < self.content.len() {
            self.durable.resize(self.content.len(), 0);
        }
        self.content.clone_from(&self.durable);
    }
}

fn full(action: &'static str, name: &str) -> DiskError {
    DiskError { action, path: PathBuf::from(name), source: io::Error::from(io::ErrorKind::StorageFull) }
}

impl Disk for SimDisk {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.inner.lock().files.get(name).cloned())
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        if inner.full {
            return Err(full("write", name));
        }
        inner.files.insert(name.to_owned(), content.to_vec());
        inner.synced.remove(name);
        Ok(())
    }

    fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        if inner.full {
            return Err(full("write", name));
        }
        let DiskState { files, synced, .. } = &mut *inner;
        let file = files.entry(name.to_owned()).or_default();
        synced.entry(name.to_owned()).or_insert(file.len());
        file.extend_from_slice(content);
        Ok(())
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        let inner = self.inner.lock();
        Ok(inner.files.keys().chain(inner.logs.keys()).cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        let missing = || DiskError {
            action: "rename",
            path: PathBuf::from(from),
            source: io::Error::from(io::ErrorKind::NotFound),
        };
        if let Some(log) = inner.logs.remove(from) {
            inner.logs.insert(to.to_owned(), log);
            return Ok(());
        }
        let content = inner.files.remove(from).ok_or_else(missing)?;
        inner.files.insert(to.to_owned(), content);
        if let Some(synced) = inner.synced.remove(from) {
            inner.synced.insert(to.to_owned(), synced);
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        inner.files.remove(name);
        inner.synced.remove(name);
        inner.logs.remove(name);
        Ok(())
    }

    fn blocking(&self) -> Blocking {
        let disk = self.clone();
        Blocking::Inline(Arc::new(move || {
            let disk = disk.clone();
            let pause: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move { disk.pause().await });
            pause
        }))
    }

    fn open_log(&self, name: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError> {
        let mut inner = self.inner.lock();
        let full = inner.full;
        let pages = inner.logs.entry(name.to_owned()).or_default();
        pages.lock().full = full;
        Ok(Box::new(LogFile(pages.clone())))
    }
}

impl SimDisk {
    async fn pause(&self) {
        loop {
            let takes = {
                let mut inner = self.inner.lock();
                let most = inner.max_delay_ms;
                most.map(|most| inner.rng.random_range(0..=most))
            };
            match takes {
                Some(0) => return,
                Some(takes) => return tokio::time::sleep(Duration::from_millis(takes)).await,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }
}

#[derive(derive_more::Debug)]
#[debug("LogFile")]
struct LogFile(Arc<Mutex<PagedFile>>);

fn place(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl redb::StorageBackend for LogFile {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.0.lock().content.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let from = place(offset)?;
        let pages = self.0.lock();
        let found =
            pages.content.get(from..from + out.len()).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(found);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        let mut pages = self.0.lock();
        let len = place(len)?;
        if pages.full && len > pages.content.len() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        pages.content.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        let mut pages = self.0.lock();
        if pages.full {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let PagedFile { content, durable, unsynced, .. } = &mut *pages;
        durable.resize(content.len(), 0);
        for (from, length) in unsynced.drain(..) {
            let end = (from + length).min(content.len());
            if let (Some(to), Some(new)) = (durable.get_mut(from..end), content.get(from..end)) {
                to.copy_from_slice(new);
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        let from = place(offset)?;
        let mut pages = self.0.lock();
        if pages.full {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        pages
            .content
            .get_mut(from..from + data.len())
            .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?
            .copy_from_slice(data);
        pages.unsynced.push((from, data.len()));
        Ok(())
    }
}

//! A real disk with faults that only some tests need.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};

use trine_volume::{CopyFile, DirectoryStorage, DiskSpace, Folder, Growth, Storage};

/// The space that a volume keeps in reserve, plus 4 MiB.
const TIGHT: u64 = (96 << 20) + (4 << 20);

/// A disk with little free space. Its syncs cost nothing, and it hangs when a test asks for this.
#[derive(Debug)]
pub(crate) struct TestDisk {
    disk: DirectoryStorage,
    gate: Mutex<Gate>,
    moved: Condvar,
    free: AtomicU64,
}

#[derive(Debug, Default)]
struct Gate {
    shut: bool,
    writers: usize,
    /// How often the free space was checked.
    space_checks: usize,
}

impl TestDisk {
    pub(crate) fn almost_full(disk: DirectoryStorage) -> Self {
        Self { disk, gate: Mutex::default(), moved: Condvar::new(), free: AtomicU64::new(TIGHT) }
    }

    /// Sets the free space, in bytes.
    pub(crate) fn set_free(&self, free: u64) {
        self.free.store(free, Ordering::Relaxed);
    }

    /// If `shut` is true, every change to a file waits from now on. Otherwise the waiting changes continue.
    pub(crate) fn hang(&self, shut: bool) {
        self.gate.lock().unwrap().shut = shut;
        self.moved.notify_all();
    }

    /// Returns once a thread waits to write log.
    pub(crate) fn wait_hung(&self) {
        drop(self.moved.wait_while(self.gate.lock().unwrap(), |g| g.writers == 0).unwrap());
    }

    /// Returns once the free space was checked this many times.
    pub(crate) fn wait_space_checks(&self, times: usize) {
        drop(self.moved.wait_while(self.gate.lock().unwrap(), |g| g.space_checks < times).unwrap());
    }

    fn pass(&self, writers: usize) {
        let mut gate = self.gate.lock().unwrap();
        gate.writers += writers;
        self.moved.notify_all();
        self.moved.wait_while(gate, |g| g.shut).unwrap().writers -= writers;
    }
}

impl Storage for TestDisk {
    fn read(&self, part: CopyFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.disk.read(part, offset, buffer)
    }
    fn write(&self, part: CopyFile, offset: u64, data: &[u8]) -> io::Result<()> {
        self.pass(matches!(part, CopyFile::Segment(_)).into());
        self.disk.write(part, offset, data)
    }
    fn length(&self, part: CopyFile) -> io::Result<Option<u64>> {
        self.disk.length(part)
    }
    fn shorten(&self, part: CopyFile, length: u64) -> io::Result<()> {
        self.pass(0);
        self.disk.shorten(part, length)
    }
    fn clear(&self, part: CopyFile, offset: u64, length: u64) -> io::Result<()> {
        self.pass(0);
        self.disk.clear(part, offset, length)
    }
    fn reserve(&self, part: CopyFile, offset: u64, length: u64, growth: Growth) -> io::Result<()> {
        self.disk.reserve(part, offset, length, growth)
    }
    fn is_allocated(&self, part: CopyFile, offset: u64, length: u64) -> bool {
        self.disk.is_allocated(part, offset, length)
    }
    fn sync(&self, _part: CopyFile) -> io::Result<()> {
        self.pass(0);
        Ok(())
    }
    fn sync_names(&self, _folder: Folder) -> io::Result<()> {
        self.pass(0);
        Ok(())
    }
    fn rename(&self, from: CopyFile, to: CopyFile) -> io::Result<()> {
        self.pass(0);
        self.disk.rename(from, to)
    }
    fn remove(&self, part: CopyFile) -> io::Result<()> {
        self.pass(0);
        self.disk.remove(part)
    }
    fn list(&self, folder: Folder) -> io::Result<Vec<u64>> {
        self.disk.list(folder)
    }
    fn disk_space(&self) -> io::Result<DiskSpace> {
        self.gate.lock().unwrap().space_checks += 1;
        self.moved.notify_all();
        Ok(DiskSpace { total: 1 << 30, free: self.free.load(Ordering::Relaxed), files: u64::MAX })
    }
    fn place(&self) -> String {
        self.disk.place()
    }
}

//! The files that a copy of a volume is made of.

use std::collections::HashMap;
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, SeekFrom, seek};
use rustix::io::Errno;
use trine_platform::if_found;

use crate::{DiskSpace, Growth, Ino};

/// The file name of the checkpoint.
pub(crate) const CHECKPOINT: &str = "checkpoint";
pub(crate) const NEW_CHECKPOINT: &str = "checkpoint.new";
/// The file that becomes the next segment.
pub(crate) const NEXT: CopyFile = CopyFile::Control("journal.next");

/// One file of a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CopyFile {
    /// A segment of the log, by its number.
    Segment(u64),
    /// A file's content.
    Object(Ino),
    /// The checksums of a file's content.
    Sums(Ino),
    /// The checksums of sectors that have changed in part. It is in the folder of the objects.
    Merges,
    /// A small file, by its name. One example is the checkpoint.
    Control(&'static str),
}

impl CopyFile {
    /// The path of the file in the folder of a [`DirectoryStorage`].
    #[must_use]
    pub fn relative_path(self) -> String {
        match self {
            Self::Segment(number) => format!("journal/{number:012x}"),
            Self::Object(ino) => format!("objects/{:012x}", ino.0),
            Self::Sums(ino) => format!("objects/sums/{:012x}", ino.0),
            Self::Merges => Self::Object(Ino(0)).relative_path(),
            Self::Control(name) => name.to_owned(),
        }
    }
}

/// A folder of a copy. The names in a folder are synced together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Folder {
    /// The folder of the log.
    Segments,
    /// The folder of the files' content.
    Objects,
    /// The folder of the checksums. It is in the folder of the objects, where older versions ignore it.
    Sums,
    /// The folder of the small files.
    Control,
}

/// The place where a copy is stored: a folder on a disk, or a substitute in a test.
///
/// As on a disk, every reader sees written data at once, but the data survives a loss of power only after a
/// sync. [`Storage::sync`] syncs content, [`Storage::sync_names`] syncs names. Before the sync any part of
/// the data can survive, in any combination. All calls block.
pub trait Storage: Send + Sync + fmt::Debug + 'static {
    /// Reads up to `buffer.len()` bytes. Reads fewer only at the end of the file. A missing file reads as an
    /// empty file.
    ///
    /// # Errors
    /// The error of the operating system.
    fn read(&self, part: CopyFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `data`. Creates the file if it is missing.
    ///
    /// # Errors
    /// The error of the operating system. A part of the data may be written.
    fn write(&self, part: CopyFile, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Drops a part of a file's content from the cache in memory, as far as the content is on the disk. The
    /// next read then reads from the disk. The rest of the part begins its way to the disk. This is only a
    /// hint.
    fn forget(&self, part: CopyFile, offset: u64, length: u64) {
        let _ = (part, offset, length);
    }

    /// Returns the file's length in bytes, or `None` if the file is missing.
    ///
    /// # Errors
    /// The error of the operating system.
    fn length(&self, part: CopyFile) -> io::Result<Option<u64>>;

    /// Makes a file shorter. A missing file, or a file that is not longer than `length`, does not change.
    ///
    /// # Errors
    /// The error of the operating system.
    fn shorten(&self, part: CopyFile, length: u64) -> io::Result<()>;

    /// Fills a range with zeros, without making the file longer. The space of the range can be freed.
    ///
    /// # Errors
    /// The error of the operating system.
    fn clear(&self, part: CopyFile, offset: u64, length: u64) -> io::Result<()>;

    /// Takes the space for a range in advance. Creates the file if it is missing.
    ///
    /// # Errors
    /// The error of the operating system. No content has changed.
    fn reserve(&self, part: CopyFile, offset: u64, length: u64, growth: Growth) -> io::Result<()> {
        let _ = (part, offset, length, growth);
        Ok(())
    }

    /// Whether a range is known to have its space on the disk already.
    fn is_allocated(&self, part: CopyFile, offset: u64, length: u64) -> bool {
        let _ = (part, offset, length);
        false
    }

    /// Returns the first offset from `offset` on that may be outside a hole. `None`: only zeros follow.
    fn next_data(&self, part: CopyFile, offset: u64) -> Option<u64> {
        let _ = part;
        Some(offset)
    }

    /// Whether the file system allows a file of this size.
    fn allows_size(&self, size: u64) -> bool {
        let _ = size;
        true
    }

    /// Makes the file's content and length durable. A missing file is not an error.
    ///
    /// # Errors
    /// The error of the operating system. After an error no part of the file can be trusted.
    fn sync(&self, part: CopyFile) -> io::Result<()>;

    /// Makes the names in a folder durable.
    ///
    /// # Errors
    /// The error of the operating system.
    fn sync_names(&self, folder: Folder) -> io::Result<()>;

    /// Renames a file. Replaces a file that has the new name.
    ///
    /// # Errors
    /// The error of the operating system.
    fn rename(&self, from: CopyFile, to: CopyFile) -> io::Result<()>;

    /// Removes a file. A missing file is not an error.
    ///
    /// # Errors
    /// The error of the operating system.
    fn remove(&self, part: CopyFile) -> io::Result<()>;

    /// Returns the numbers of the files in a folder of segments, of objects or of checksums.
    ///
    /// # Errors
    /// The error of the operating system.
    fn list(&self, folder: Folder) -> io::Result<Vec<u64>>;

    /// Returns the space on the disk.
    ///
    /// # Errors
    /// The error of the operating system.
    fn disk_space(&self) -> io::Result<DiskSpace>;

    /// Returns the path of a file of the copy. `None`: the copy is not stored in ordinary files.
    fn path(&self, part: CopyFile) -> Option<PathBuf> {
        let _ = part;
        None
    }

    /// Describes the place of the copy, for messages.
    fn place(&self) -> String;
}

/// The largest number of files that are kept open.
const MAX_OPEN_FILES: usize = 400;

/// A copy in a folder on this machine's disk: `journal/`, `objects/`, and small files beside them.
#[derive(Debug)]
pub struct DirectoryStorage {
    folder: PathBuf,
    /// Whether `journal` is a link, which may lead to another disk.
    has_linked_log: bool,
    open: Mutex<HashMap<CopyFile, Arc<File>>>,
}

impl DirectoryStorage {
    /// Uses `folder`. Creates the folder and its subfolders if they are missing.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn open(folder: impl Into<PathBuf>) -> io::Result<Self> {
        let folder = folder.into();
        let has_linked_log = folder.join("journal").is_symlink();
        if !has_linked_log {
            fs::create_dir_all(folder.join("journal"))?;
        }
        fs::create_dir_all(folder.join("objects"))?;
        trine_platform::make_private(&folder.join("."));
        File::open(&folder)?.sync_all()?;
        // The folder's own name must be durable too. Without this name, nothing in the folder can be found.
        match folder.parent() {
            Some(above) if !above.as_os_str().is_empty() => File::open(above)?.sync_all()?,
            _ => File::open(".")?.sync_all()?,
        }
        Ok(Self { folder, has_linked_log, open: Mutex::default() })
    }

    fn file_path(&self, part: CopyFile) -> PathBuf {
        // This file is renamed to a segment, so it must be on the same disk.
        if self.has_linked_log && part == NEXT {
            return self.folder_path(Folder::Segments).join(part.relative_path());
        }
        self.folder.join(part.relative_path())
    }

    fn folder_path(&self, folder: Folder) -> PathBuf {
        match folder {
            Folder::Segments => self.folder.join("journal"),
            Folder::Objects => self.folder.join("objects"),
            Folder::Sums => self.folder.join("objects/sums"),
            Folder::Control => self.folder.clone(),
        }
    }

    /// Returns the open file, or `None` if the file is missing.
    fn open_existing(&self, part: CopyFile) -> io::Result<Option<Arc<File>>> {
        self.open_file(part, OpenOptions::new().read(true).write(true))
    }

    fn open_or_create(&self, part: CopyFile) -> io::Result<Arc<File>> {
        let create =
            || self.open_file(part, OpenOptions::new().read(true).write(true).create(true).truncate(false));
        let mut made = create()?;
        // This folder is made late, so that a copy without it can be opened on a full disk.
        if made.is_none() && matches!(part, CopyFile::Sums(_)) {
            fs::create_dir(self.folder_path(Folder::Sums))?;
            made = create()?;
        }
        made.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn open_file(&self, part: CopyFile, how: &OpenOptions) -> io::Result<Option<Arc<File>>> {
        // The lock is held while the file is opened. Otherwise a rename in between could leave the old file
        // in the table under the new file's name.
        let mut open = self.open.lock();
        if let Some(file) = open.get(&part) {
            return Ok(Some(file.clone()));
        }
        let Some(file) = if_found(how.open(self.file_path(part)))?.map(Arc::new) else { return Ok(None) };
        if open.len() >= MAX_OPEN_FILES {
            // Any files can be dropped here: a caller that uses a file has its own reference, and opening a
            // file again is cheap.
            let some: Vec<CopyFile> = open.keys().take(MAX_OPEN_FILES / 4).copied().collect();
            for part in some {
                open.remove(&part);
            }
        }
        open.insert(part, file.clone());
        Ok(Some(file))
    }
}

impl Storage for DirectoryStorage {
    fn read(&self, part: CopyFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(file) = self.open_existing(part)? else { return Ok(0) };
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match file.read_at(rest, offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn forget(&self, part: CopyFile, offset: u64, length: u64) {
        if let (Ok(Some(file)), Some(length)) = (self.open_existing(part), NonZeroU64::new(length)) {
            let _ = rustix::fs::fadvise(&*file, offset, Some(length), rustix::fs::Advice::DontNeed);
        }
    }

    fn write(&self, part: CopyFile, offset: u64, data: &[u8]) -> io::Result<()> {
        self.open_or_create(part)?.write_all_at(data, offset)
    }

    fn length(&self, part: CopyFile) -> io::Result<Option<u64>> {
        match self.open_existing(part)? {
            Some(file) => Ok(Some(file.metadata()?.len())),
            None => Ok(None),
        }
    }

    fn shorten(&self, part: CopyFile, length: u64) -> io::Result<()> {
        let Some(file) = self.open_existing(part)? else { return Ok(()) };
        // An equal length frees what was reserved beyond the end.
        if file.metadata()?.len() >= length { file.set_len(length) } else { Ok(()) }
    }

    fn reserve(&self, part: CopyFile, offset: u64, length: u64, growth: Growth) -> io::Result<()> {
        let flags = if growth == Growth::Keeps { FallocateFlags::KEEP_SIZE } else { FallocateFlags::empty() };
        Ok(rustix::fs::fallocate(&*self.open_or_create(part)?, flags, offset, length)?)
    }

    fn is_allocated(&self, part: CopyFile, offset: u64, length: u64) -> bool {
        let (Ok(Some(file)), end) = (self.open_existing(part), offset.saturating_add(length)) else {
            return false;
        };
        // Space that is only reserved looks like a hole, but counts among the blocks.
        seek(&*file, SeekFrom::Hole(offset)).is_ok_and(|hole| hole >= end)
            || file.metadata().is_ok_and(|found| found.blocks() * 512 >= end.max(found.len()))
    }

    fn next_data(&self, part: CopyFile, offset: u64) -> Option<u64> {
        match self.open_existing(part).transpose()?.map(|file| seek(&*file, SeekFrom::Data(offset))) {
            Ok(Ok(found)) => Some(found),
            Ok(Err(Errno::NXIO)) => None,
            // The read reports the error.
            _ => Some(offset),
        }
    }

    fn allows_size(&self, size: u64) -> bool {
        // The kernel refuses to seek beyond the largest size.
        let file = File::open(self.file_path(CopyFile::Control(CHECKPOINT)));
        !file.is_ok_and(|file| seek(&file, SeekFrom::Start(size)) == Err(Errno::INVAL))
    }

    fn clear(&self, part: CopyFile, offset: u64, length: u64) -> io::Result<()> {
        let Some(file) = self.open_existing(part)? else { return Ok(()) };
        let end = offset.saturating_add(length).min(file.metadata()?.len());
        if offset >= end {
            return Ok(());
        }
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match rustix::fs::fallocate(&*file, punch, offset, end - offset) {
            Ok(()) => Ok(()),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => write_zeros(&file, offset, end),
            Err(e) => Err(e.into()),
        }
    }

    fn sync(&self, part: CopyFile) -> io::Result<()> {
        match self.open_existing(part)? {
            Some(file) => file.sync_data(),
            None => Ok(()),
        }
    }

    fn sync_names(&self, folder: Folder) -> io::Result<()> {
        match File::open(self.folder_path(folder)) {
            Err(e) if folder == Folder::Sums && e.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened?.sync_all(),
        }
    }

    fn rename(&self, from: CopyFile, to: CopyFile) -> io::Result<()> {
        let mut open = self.open.lock();
        open.remove(&from);
        open.remove(&to);
        fs::rename(self.file_path(from), self.file_path(to))
    }

    fn remove(&self, part: CopyFile) -> io::Result<()> {
        // Freeing a large file takes long, and every write to the log needs the lock. A file is freed when it
        // is last closed, so this handle outlives the lock.
        let _freed_last = File::open(self.file_path(part));
        let mut open = self.open.lock();
        open.remove(&part);
        if_found(fs::remove_file(self.file_path(part))).map(drop)
    }

    fn list(&self, folder: Folder) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let entries = match fs::read_dir(self.folder_path(folder)) {
            Err(e) if folder == Folder::Sums && e.kind() == io::ErrorKind::NotFound => return Ok(numbers),
            entries => entries?,
        };
        for entry in entries {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|n| u64::from_str_radix(n, 16).ok());
            // A name in another format is not a file of the volume, even if the name is a valid number.
            numbers.extend(number.filter(|number| name == *format!("{number:012x}")));
        }
        // That is `CopyFile::Merges`.
        numbers.retain(|number| (folder, *number) != (Folder::Objects, 0));
        Ok(numbers)
    }

    fn disk_space(&self) -> io::Result<DiskSpace> {
        let data = rustix::fs::statvfs(&self.folder)?;
        // Each write needs room on both disks. The files of a copy that has lost its log can still be read.
        let log = self.has_linked_log.then(|| rustix::fs::statvfs(self.folder_path(Folder::Segments)));
        // Some file systems have no fixed number of files, and report a total of 0.
        let files = if data.f_files == 0 { u64::MAX } else { data.f_favail };
        let free = |s: &rustix::fs::StatVfs| s.f_bavail.saturating_mul(s.f_frsize);
        let s = log.and_then(Result::ok).filter(|log| free(log) < free(&data)).unwrap_or(data);
        Ok(DiskSpace { total: s.f_blocks.saturating_mul(s.f_frsize), free: free(&s), files })
    }

    fn path(&self, part: CopyFile) -> Option<PathBuf> {
        Some(self.file_path(part))
    }

    fn place(&self) -> String {
        self.folder.display().to_string()
    }
}

/// Writes zeros from `offset` to `end`, for file systems that can't free a range of a file.
fn write_zeros(file: &File, offset: u64, end: u64) -> io::Result<()> {
    let zeros = vec![0; 64 << 10];
    let mut at = offset;
    while at < end {
        let step = usize::try_from(end - at).unwrap_or(usize::MAX).min(zeros.len());
        file.write_all_at(zeros.get(..step).unwrap_or_default(), at)?;
        at += step as u64;
    }
    Ok(())
}

/// Reads all of a small file. Returns `None` if the file is missing.
///
/// # Errors
/// The error of the storage.
pub(crate) fn read_file(storage: &dyn Storage, part: CopyFile) -> io::Result<Option<Vec<u8>>> {
    let Some(length) = storage.length(part)? else { return Ok(None) };
    let mut content = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    let read = storage.read(part, 0, &mut content)?;
    content.truncate(read);
    Ok(Some(content))
}

/// Replaces the content of a small file, through a temporary file with the name `fresh`. After a loss of
/// power the file has the old content or the new content.
///
/// # Errors
/// The error of the storage. The old content stays.
pub(crate) fn write_control_file(
    storage: &dyn Storage,
    name: &'static str,
    fresh: &'static str,
    content: &[u8],
) -> io::Result<()> {
    let new = CopyFile::Control(fresh);
    storage.remove(new)?;
    storage.write(new, 0, content)?;
    storage.sync(new)?;
    storage.rename(new, CopyFile::Control(name))?;
    storage.sync_names(Folder::Control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_stranger_has_put_there_is_no_part_of_it() {
        let folder = tempfile::tempdir().unwrap();
        let disk = DirectoryStorage::open(folder.path()).unwrap();
        disk.write(CopyFile::Object(Ino(0x2a)), 0, b"ours").unwrap();
        for name in ["2b", "+00000000002b", "00000000002B", "lost+found", "00000000002b~"] {
            fs::write(folder.path().join("objects").join(name), "a stranger's").unwrap();
        }
        assert_eq!(disk.list(Folder::Objects).unwrap(), [0x2a]);
    }

    #[test]
    fn a_renamed_file_is_read_under_its_new_name_whoever_reads_meanwhile() {
        let folder = tempfile::tempdir().unwrap();
        let disk = DirectoryStorage::open(folder.path()).unwrap();
        let (old, new) = (CopyFile::Control("note"), CopyFile::Control("note.new"));
        disk.write(old, 0, &0_u64.to_le_bytes()).unwrap();
        let done = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|s| {
            s.spawn(|| {
                while !done.load(std::sync::atomic::Ordering::Relaxed) {
                    disk.read(old, 0, &mut [0; 8]).unwrap();
                }
            });
            for round in 1..1000_u64 {
                disk.write(new, 0, &round.to_le_bytes()).unwrap();
                disk.rename(new, old).unwrap();
                let mut read = [0; 8];
                disk.read(old, 0, &mut read).unwrap();
                let stale = (u64::from_le_bytes(read) != round).then_some(round);
                if stale.is_some() {
                    done.store(true, std::sync::atomic::Ordering::Relaxed);
                }
                assert_eq!(stale, None, "an old file is read");
            }
            done.store(true, std::sync::atomic::Ordering::Relaxed);
        });
    }
}

//! Small files that survive a power failure.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Blocking;

/// The folder in which a node keeps its state: small files that are always written as a whole, and the
/// consensus log.
///
/// The methods block. Run them with [`Disk::blocking`], and never in the tasks that send heartbeats.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Returns the content of a file. `None`: there is no such file.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the file.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError>;

    /// Replaces the content of a file. If the power fails before this returns, the file has either the
    /// complete old content or the complete new content. Afterwards the file has the new content.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the file. The file keeps its old content.
    fn write(&self, name: &str, content: &[u8]) -> Result<(), DiskError>;

    /// Appends to a file, and creates the file if it is missing. A power failure may remove the last
    /// additions, or a part of them.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the file. A part of the content may have been added.
    fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError>;

    /// The names of all files, in alphabetical order.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the folder.
    fn list(&self) -> Result<Vec<String>, DiskError>;

    /// Renames a file durably. Needs no space on the disk, and replaces an existing file with the new name.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the file. The file is missing, or the disk fails.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Removes a file durably. Succeeds if the file is missing.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the file.
    fn remove(&self, name: &str) -> Result<(), DiskError>;

    /// The free space on the disk of this folder. If a disk of `others` has less, the smaller value counts.
    /// `None`: the free space is not known.
    fn free_space(&self, others: &[PathBuf]) -> Option<FreeSpace> {
        let _ = others;
        None
    }

    /// The path of a file, for messages.
    fn display_path(&self, name: &str) -> String {
        name.to_owned()
    }

    /// Where the methods of this disk must run.
    fn blocking(&self) -> Blocking {
        Blocking::Threads
    }

    /// Opens the storage of a log database.
    ///
    /// # Errors
    /// [`DiskError`] with the path of the file: another process has the file open, or the file can't be
    /// opened.
    fn open_log(&self, name: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError>;
}

/// The free space of a disk, as far as programs of ordinary users can use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeSpace {
    /// The number of free bytes.
    pub free: u64,
    /// The number of files that can still be created. `u64::MAX` if the file system has no limit.
    pub files: u64,
}

impl FreeSpace {
    /// Returns the free space of the file system that contains `folder`.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn at(folder: &Path) -> io::Result<Self> {
        let s = rustix::fs::statvfs(folder)?;
        let files = if s.f_files == 0 { u64::MAX } else { s.f_favail };
        Ok(Self { free: s.f_bavail.saturating_mul(s.f_frsize), files })
    }
}

/// The error of an operation on a state file.
#[derive(Debug, thiserror::Error)]
#[error("can't {action} the state file {}: {source}", path.display())]
pub struct DiskError {
    /// The action that failed: `read`, `write`, …
    pub action: &'static str,
    /// The path of the file or folder.
    pub path: PathBuf,
    /// The operating system's error.
    #[source]
    pub source: io::Error,
}

/// The text between the name of a file and the number of an unfinished write, in the name of the temporary
/// file.
const UNFINISHED: &str = ".new-";

/// The number of writes of this process so far.
static WRITES: AtomicU64 = AtomicU64::new(0);

/// A folder on a disk of this machine.
#[derive(Clone, Debug)]
pub struct FileDisk {
    folder: PathBuf,
    device: u64,
}

impl FileDisk {
    /// Opens `folder`, creates it if it is missing, and closes it to other users.
    ///
    /// # Errors
    /// [`DiskError`]: the folder can't be created or read.
    pub fn open(folder: impl Into<PathBuf>) -> Result<Self, DiskError> {
        let folder = folder.into();
        fs::create_dir_all(&folder).map_err(failed("create", &folder))?;
        crate::make_private(&folder.join("."));
        // Removes the temporary files of interrupted writes.
        for entry in fs::read_dir(&folder).map_err(failed("list", &folder))?.flatten() {
            if entry.file_name().to_string_lossy().contains(UNFINISHED) {
                fs::remove_file(entry.path()).map_err(failed("remove", &entry.path()))?;
            }
        }
        let device = fs::metadata(&folder).map_err(failed("list", &folder))?.dev();
        Ok(Self { folder, device })
    }

    /// A promise that was written below an empty mount point would be forgotten with the next mount.
    fn check_mounted(&self) -> io::Result<()> {
        match fs::metadata(&self.folder) {
            Ok(found) if found.dev() != self.device => Err(io::Error::other("its disk is no longer mounted")),
            _ => Ok(()),
        }
    }
}

impl Disk for FileDisk {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.folder.join(name);
        match fs::read(&path) {
            Ok(content) => Ok(Some(content)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                self.check_mounted().map(|()| None).map_err(failed("read", &path))
            }
            Err(e) => Err(failed("read", &path)(e)),
        }
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        let path = self.folder.join(name);
        // Each write has its own temporary file, so that two simultaneous writes of the same file do not mix.
        // Only one of them remains.
        let number = WRITES.fetch_add(1, Ordering::Relaxed);
        let fresh = self.folder.join(format!("{name}{UNFINISHED}{number}"));
        let written = (|| {
            let mut f = File::create_new(&fresh)?;
            self.check_mounted()?;
            f.write_all(content)?;
            f.sync_all()?;
            fs::rename(&fresh, &path)
        })();
        if written.is_err() {
            let _ = fs::remove_file(&fresh);
        }
        let done = written.and_then(|()| File::open(&self.folder)?.sync_all());
        done.and_then(|()| self.check_mounted()).map_err(failed("write", &path))
    }

    fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        let path = self.folder.join(name);
        let open =
            self.check_mounted().and_then(|()| OpenOptions::new().append(true).create(true).open(&path));
        open.and_then(|mut f| f.write_all(content)).map_err(failed("write", &path))
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        let entries = fs::read_dir(&self.folder).map_err(failed("list", &self.folder))?;
        let mut names: Vec<String> =
            entries.flatten().filter_map(|e| e.file_name().into_string().ok()).collect();
        names.sort();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let path = self.folder.join(from);
        let renamed = fs::rename(&path, self.folder.join(to));
        renamed.and_then(|()| File::open(&self.folder)?.sync_all()).map_err(failed("rename", &path))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let path = self.folder.join(name);
        match fs::remove_file(&path) {
            Ok(()) => File::open(&self.folder).and_then(|d| d.sync_all()).map_err(failed("remove", &path)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(failed("remove", &path)(e)),
        }
    }

    fn free_space(&self, others: &[PathBuf]) -> Option<FreeSpace> {
        let all = std::iter::once(&self.folder).chain(others).filter_map(|folder| FreeSpace::at(folder).ok());
        all.reduce(|a, b| FreeSpace { free: a.free.min(b.free), files: a.files.min(b.files) })
    }

    fn display_path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    fn open_log(&self, name: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError> {
        let path = self.folder.join(name);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(failed("open", &path))?;
        Ok(Box::new(redb::backends::FileBackend::new(file)))
    }
}

fn failed<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> DiskError + 'a {
    move |source| DiskError { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_written_whole_and_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(dir.path().join("state")).unwrap();
        assert_eq!(disk.read("promise").unwrap(), None);
        disk.write("promise", b"1").unwrap();
        disk.write("promise", b"22").unwrap();
        assert_eq!(disk.read("promise").unwrap().unwrap(), b"22");
        disk.append("events", b"a").unwrap();
        disk.append("events", b"b").unwrap();
        assert_eq!(disk.read("events").unwrap().unwrap(), b"ab");
        assert_eq!(disk.list().unwrap(), ["events", "promise"]);
        disk.rename("events", "old-events").unwrap();
        assert_eq!(disk.read("old-events").unwrap().unwrap(), b"ab");
        assert!(disk.rename("events", "old-events").is_err());
        disk.remove("promise").unwrap();
        disk.remove("promise").unwrap();
        assert_eq!(disk.read("promise").unwrap(), None);
    }

    #[test]
    fn what_a_killed_write_has_left_is_no_obstacle() {
        let dir = tempfile::tempdir().unwrap();
        let (left, kept) = (dir.path().join("promise.new-0"), dir.path().join("promise"));
        fs::write(&left, b"ha").unwrap();
        fs::write(&kept, b"1").unwrap();
        let disk = FileDisk::open(dir.path()).unwrap();
        assert!(!left.exists());
        assert_eq!(disk.read("promise").unwrap().unwrap(), b"1");
        disk.write("promise", b"2").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}

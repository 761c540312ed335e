//! Makes the same calls in two directories, and compares the results.

use std::fmt::{Debug, Write as _};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::os::fd::OwnedFd;

use crate::common::Pair;

pub(crate) const NEW: OFlags = OFlags::CREATE.union(OFlags::RDWR);

pub(crate) fn mode(mode: u32) -> Mode {
    Mode::from_raw_mode(mode)
}

pub(crate) fn write(fd: &OwnedFd, offset: u64, data: &[u8]) -> Result<usize, Errno> {
    rustix::io::pwrite(fd, data, offset)
}

pub(crate) fn read(fd: &OwnedFd, offset: u64, len: usize) -> Result<Vec<u8>, Errno> {
    let mut data = vec![0; len];
    let read = rustix::io::pread(fd, &mut *data, offset)?;
    data.truncate(read);
    Ok(data)
}

/// The calls in one of the directories, with their results.
pub(crate) struct Recorder {
    pub(crate) dir: PathBuf,
    log: Vec<String>,
}

impl Recorder {
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        // The path is built as text, so that a slash at the end and `..` stay in it.
        PathBuf::from(format!("{}/{name}", self.dir.display()))
    }

    /// Records the result of a call.
    pub(crate) fn record<T: Debug>(&mut self, what: impl AsRef<str>, result: Result<T, Errno>) -> Option<T> {
        match &result {
            Ok(value) => self.log.push(format!("{}: {value:?}", what.as_ref())),
            Err(error) => self.log.push(format!("{}: {error:?}", what.as_ref())),
        }
        result.ok()
    }

    /// Like [`Recorder::record`], for a call whose value does not matter.
    pub(crate) fn record_outcome<T>(&mut self, what: impl AsRef<str>, result: Result<T, Errno>) -> Option<T> {
        match &result {
            Ok(_) => self.log.push(format!("{}: done", what.as_ref())),
            Err(error) => self.log.push(format!("{}: {error:?}", what.as_ref())),
        }
        result.ok()
    }

    /// Like [`Recorder::record_outcome`], for a call of the standard library.
    pub(crate) fn io<T>(&mut self, what: impl AsRef<str>, result: std::io::Result<T>) -> Option<T> {
        self.record_outcome(
            what,
            result.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::NOSYS)),
        )
    }

    pub(crate) fn note(&mut self, what: impl Debug) {
        self.log.push(format!("{what:?}"));
    }

    pub(crate) fn open(&mut self, name: &str, flags: OFlags, mode: u32) -> Option<OwnedFd> {
        let opened = rustix::fs::open(self.path(name), flags | OFlags::CLOEXEC, Mode::from_raw_mode(mode));
        self.record_outcome(format!("open {name} {flags:?} {mode:o}"), opened)
    }

    /// Creates a file with this content, without recording a result.
    pub(crate) fn file(&self, name: &str, content: &[u8]) {
        fs::write(self.path(name), content).unwrap();
    }

    pub(crate) fn dir(&self, name: &str) {
        fs::create_dir(self.path(name)).unwrap();
    }

    /// Records everything that is in the directory.
    pub(crate) fn record_files(&mut self) {
        let mut all = Vec::new();
        list(&self.dir, &self.dir, &mut all);
        self.log.append(&mut all);
    }

    /// Runs `what` as a user without privileges.
    pub(crate) fn as_nobody(&mut self, what: impl FnOnce(&mut Self) + Send) {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                rustix::thread::set_thread_groups(&[]).unwrap();
                rustix::thread::set_thread_gid(rustix::fs::Gid::from_raw(65534)).unwrap();
                rustix::thread::set_thread_uid(rustix::fs::Uid::from_raw(65534)).unwrap();
                what(self);
            });
        });
    }
}

pub(crate) fn list(top: &Path, at: &Path, all: &mut Vec<String>) {
    let meta = fs::symlink_metadata(at).unwrap();
    let name = at.strip_prefix(top).unwrap().display();
    let mut line = format!("/{name} {:o} {}:{}", meta.permissions().mode(), meta.uid(), meta.gid());
    write!(line, " links {} rdev {}", meta.nlink(), meta.rdev()).unwrap();
    let kind = meta.file_type();
    if kind.is_symlink() {
        write!(line, " -> {} ({})", fs::read_link(at).unwrap().display(), meta.len()).unwrap();
    } else if kind.is_file() {
        let content = fs::read(at).unwrap();
        let sum = content.iter().fold(7_u64, |sum, b| sum.wrapping_mul(31).wrapping_add(u64::from(*b)));
        write!(line, " size {} read {} sum {sum:x}", meta.len(), content.len()).unwrap();
    } else if kind.is_fifo() || kind.is_socket() || kind.is_char_device() || kind.is_block_device() {
        write!(line, " size {}", meta.len()).unwrap();
    }
    all.push(line);
    if kind.is_dir() {
        let mut names: Vec<_> = fs::read_dir(at).unwrap().map(|entry| entry.unwrap().path()).collect();
        names.sort();
        for path in names {
            list(top, &path, all);
        }
    }
}

/// Makes the calls in both directories, and compares the results line by line.
pub(crate) fn compare(name: &str, pair: &Pair, calls: impl Fn(&mut Recorder)) {
    let [volume, plain] = [pair.volume(), pair.plain()].map(|top| {
        let dir = top.join(name);
        fs::create_dir(&dir).unwrap();
        for path in [&top, &dir] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let mut rec = Recorder { dir, log: Vec::new() };
        calls(&mut rec);
        rec.record_files();
        rec.log
    });
    for (number, (volume, plain)) in volume.iter().zip(&plain).enumerate() {
        assert_eq!(
            volume, plain,
            "{name}, line {number}: the volume on the left, a plain directory on the right"
        );
    }
    assert_eq!(volume.len(), plain.len(), "{name}");
    assert!(!volume.is_empty());
    pair.backend.check();
}

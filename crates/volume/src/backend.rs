//! The storage that a mount uses.

use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::{FileTime, Ino, Op, Tree};

/// The storage of a mounted volume: the log on this node and its copies, or a substitute in a test.
///
/// The mount's threads call these methods. [`MountBackend::read`] can block on this node's disk or on a
/// commit. [`MountBackend::change`] can block on this node's disk, or until more of the log is applied. No
/// other method blocks.
pub trait MountBackend: Send + Sync + 'static {
    /// Calls `read` with the tree as it is after the last change.
    fn with_tree<T>(&self, read: impl FnOnce(&Tree) -> T) -> T;

    /// Makes a change. `make` gets the tree and returns the operation. Nothing else changes the tree before
    /// the operation is done. The operation can borrow from the caller's data, but not from the tree, because
    /// the tree is about to change.
    ///
    /// # Errors
    /// The error of `make`, or of the tree. Nothing has changed then. `ENOSPC`: the disk of this node, or of
    /// a node that must have the change, is full. `EIO`: the volume is closed.
    fn change<'a, T>(&self, make: impl FnOnce(&Tree) -> Result<(Op<'a>, T), Errno>) -> Result<T, Errno>;

    /// Returns content of a file as it is after the last change. Content beyond the end of the file is left
    /// out. Parts that were never written are zeros.
    ///
    /// # Errors
    /// `EIO`: the disk fails, a checksum is wrong, or the volume is closed.
    fn read(&self, ino: Ino, offset: u64, len: usize) -> Result<Vec<u8>, Errno>;

    /// Calls `done` once every change up to now is acknowledged, or with `EIO` once the volume is closed.
    fn sync(&self, done: Box<dyn FnOnce(Result<(), Errno>) + Send>);

    /// Calls `done` once a write of `len` bytes, which was just made, may be answered, or with `EIO` once the
    /// volume is closed. A late answer slows the writer down. It does not mean that the write is durable.
    fn pace(&self, len: usize, done: impl FnOnce(Result<(), Errno>) + Send + 'static) {
        let _ = len;
        done(Ok(()));
    }

    /// Makes a write that the kernel has accepted already, and then calls `done` like [`MountBackend::pace`].
    /// The kernel does not send this data again, so a refusal leaves a hole in the file.
    fn write_back(
        &self,
        (ino, offset, at): (Ino, u64, FileTime),
        data: &[u8],
        done: impl FnOnce(Result<(), Errno>) + Send + 'static,
    ) {
        match self.change(|_| Ok((Op::Write { ino, offset, data: data.into(), at }, ()))) {
            Ok(()) => self.pace(data.len(), done),
            Err(error) => done(Err(error)),
        }
    }

    /// Returns the disk space that `statfs` reports.
    fn usable_space(&self) -> DiskSpace;
}

/// Disk space that the database can't use, in bytes. The space is kept for log that is written in any case,
/// for checkpoints, and for operations that free space.
const RESERVED_BYTES: u64 = 96 << 20;

/// The number of files that the database can't create, for the same reasons. This is more than the number of
/// files that are created between two checks of the disk.
const RESERVED_FILES: u64 = 256;

/// The space on the disk of a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The size of the disk, in bytes.
    pub total: u64,
    /// The free space, in bytes.
    pub free: u64,
    /// The number of files that can still be created. The largest number if the file system has no limit of
    /// its own.
    pub files: u64,
}

impl DiskSpace {
    /// The free space in coarse steps. Other nodes are told of the free space only when this value changes.
    pub(crate) fn rounded(self) -> (u64, u64) {
        (self.free >> 20, self.files.min(16 * RESERVED_FILES) / 64)
    }

    /// Whether the database may write `bytes` more, and create a file for them if `new_file` is set.
    pub(crate) fn fits(self, bytes: u64, new_file: bool) -> bool {
        // The data is written twice: to the log and to the file's content.
        let needs = RESERVED_BYTES.saturating_add(bytes.saturating_mul(2));
        self.free >= needs && (!new_file || self.files >= RESERVED_FILES)
    }

    /// Like [`DiskSpace::fits`], for what may use a part of the reserve. A standby still takes log then.
    pub(crate) fn fits_reserve(self, bytes: u64, new_file: bool) -> bool {
        let (free, files) = (RESERVED_BYTES / 12 * 5, RESERVED_FILES / 8 * 3);
        Self { free: self.free.saturating_add(free), files: self.files.saturating_add(files), ..self }
            .fits(bytes, new_file)
    }

    /// The part of the space that the database may use.
    pub(crate) fn without_reserve(self) -> Self {
        Self {
            free: self.free.saturating_sub(RESERVED_BYTES),
            files: self.files.saturating_sub(RESERVED_FILES),
            ..self
        }
    }

    /// Whether so little space is left that a standby should stop taking log. `was_full` says that the
    /// standby has stopped already. It starts again only with a little more space.
    #[must_use]
    pub fn is_full(self, was_full: bool) -> bool {
        let (free, files) = if was_full {
            (RESERVED_BYTES / 4 * 3, RESERVED_FILES / 4 * 3)
        } else {
            (RESERVED_BYTES / 2, RESERVED_FILES / 2)
        };
        self.free < free || self.files < files
    }

    /// Whether little space is left. Less log is kept for other nodes then.
    pub(crate) fn is_low(self) -> bool {
        self.free < RESERVED_BYTES + (64 << 20)
    }
}

/// The amount of data in a copy's files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VolumeSize {
    /// The size of all files in bytes, including holes.
    pub bytes: u64,
    /// The number of files that are not empty.
    pub files: u64,
}

impl VolumeSize {
    /// Whether a copy of this size needs much less space than a copy of size `other`.
    pub(crate) fn is_much_smaller(self, other: Self) -> bool {
        self.bytes.saturating_add(RESERVED_BYTES) <= other.bytes
            || self.files.saturating_add(RESERVED_FILES) <= other.files
    }
}

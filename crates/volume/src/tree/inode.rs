//! The attributes of one file of any type.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use rustix::io::Errno;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{FileKind, FileTime, Ino};

use super::MAX_TARGET_LENGTH;

/// Everything about a file except its content.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Inode {
    /// The type of the file.
    pub what: InodeKind,
    /// Permissions: the lowest 12 bits.
    pub mode: u32,
    /// The owner's user ID.
    pub uid: u32,
    /// The group ID.
    pub gid: u32,
    /// The number of the file's names. For a directory: 2, plus one for each directory in it.
    pub links: u32,
    /// The time of the last read. Reads do not update this time, only explicit changes do.
    pub atime: FileTime,
    /// The time of the last change to the content.
    pub mtime: FileTime,
    /// The time of the last change to anything of the file.
    pub ctime: FileTime,
    /// Extended attributes.
    pub xattrs: BTreeMap<SharedBytes, SharedBytes>,
}

/// The type of a file, with the data that only this type has.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum InodeKind {
    /// An ordinary file.
    File {
        /// The file's size, in bytes.
        size: u64,
    },
    /// A directory.
    Directory(Directory),
    /// A symbolic link, with its target.
    Symlink(SharedBytes),
    /// A named pipe.
    Fifo,
    /// A socket.
    Socket,
    /// A character device, with its device number.
    CharDevice(u32),
    /// A block device, with its device number.
    BlockDevice(u32),
}

/// The content of a directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Directory {
    /// The parent directory. For the root directory: itself.
    pub parent: Ino,
    /// The names in it, without `.` and `..`.
    pub entries: BTreeMap<SharedBytes, Ino>,
}

impl Inode {
    pub(super) fn new(what: InodeKind, mode: u32, uid: u32, gid: u32, at: FileTime) -> Self {
        let links = if matches!(what, InodeKind::Directory(_)) { 2 } else { 1 };
        Self { what, mode, uid, gid, links, atime: at, mtime: at, ctime: at, xattrs: BTreeMap::new() }
    }

    /// The content of the directory, or `None` if the file is not a directory.
    #[must_use]
    pub fn directory(&self) -> Option<&Directory> {
        match &self.what {
            InodeKind::Directory(directory) => Some(directory),
            _ => None,
        }
    }

    pub(super) fn directory_mut(&mut self) -> Option<&mut Directory> {
        match &mut self.what {
            InodeKind::Directory(directory) => Some(directory),
            _ => None,
        }
    }

    /// Whether the file is a regular file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        matches!(self.what, InodeKind::File { .. })
    }

    /// Whether the file is a directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        matches!(self.what, InodeKind::Directory(_))
    }

    /// The size in bytes that `stat` reports.
    #[must_use]
    pub fn size(&self) -> u64 {
        match &self.what {
            InodeKind::File { size } => *size,
            InodeKind::Symlink(target) => target.len() as u64,
            // Any value will do, because each file system computes the size of a directory in its own way.
            InodeKind::Directory(directory) => 32 * directory.entries.len() as u64,
            InodeKind::Fifo | InodeKind::Socket | InodeKind::CharDevice(_) | InodeKind::BlockDevice(_) => 0,
        }
    }
}

impl Directory {
    pub(super) fn new(parent: Ino) -> Self {
        Self { parent, entries: BTreeMap::new() }
    }
}

impl InodeKind {
    /// Converts the type of a new file.
    pub(super) fn new(kind: &FileKind<'_>, parent: Ino) -> Result<Self, Errno> {
        let device = |number: u64| u32::try_from(number).map_err(|_| Errno::INVAL);
        Ok(match kind {
            FileKind::File => Self::File { size: 0 },
            FileKind::Directory => Self::Directory(Directory::new(parent)),
            FileKind::Symlink(target) if target.is_empty() => return Err(Errno::NOENT),
            FileKind::Symlink(target) if target.len() > MAX_TARGET_LENGTH => return Err(Errno::NAMETOOLONG),
            FileKind::Symlink(target) if target.contains(&0) => return Err(Errno::INVAL),
            FileKind::Symlink(target) => Self::Symlink(SharedBytes::from(&**target)),
            FileKind::Fifo => Self::Fifo,
            FileKind::Socket => Self::Socket,
            FileKind::CharDevice(number) => Self::CharDevice(device(*number)?),
            FileKind::BlockDevice(number) => Self::BlockDevice(device(*number)?),
        })
    }
}

/// Immutable bytes that are cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug)]
#[debug("\"{}\"", self.escape_ascii())]
pub struct SharedBytes(Arc<[u8]>);

impl From<&[u8]> for SharedBytes {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl std::ops::Deref for SharedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for SharedBytes {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for SharedBytes {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for SharedBytes {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        serde_bytes::ByteBuf::deserialize(d).map(|bytes| Self(Arc::from(bytes.into_vec())))
    }
}

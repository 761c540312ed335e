//! The operations in a volume's log.
//!
//! An operation contains everything that it changes, including times and file numbers. So every copy that
//! applies the same operations reaches the same state.

use std::borrow::Cow;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use trine_protocol::Epoch;

/// A file's number (inode number). A number is never used again for another file, so an operation on a
/// removed file can't affect a newer file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ino(pub u64);

impl Ino {
    /// The root directory of the volume.
    pub const ROOT: Self = Self(1);
}

/// A time, since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct FileTime {
    /// Whole seconds; negative before 1970.
    pub secs: i64,
    /// Nanoseconds of the second that has begun, below 1,000,000,000.
    pub nanos: u32,
}

/// A name in a directory, or a target of a symbolic link: any bytes but NUL (and in a name, `/`).
pub type Name<'a> = Cow<'a, [u8]>;

/// The type of a new file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FileKind<'a> {
    /// An ordinary file, empty at first.
    File,
    /// A directory.
    Directory,
    /// A symbolic link, with its target.
    Symlink(#[serde(borrow, with = "bytes")] Name<'a>),
    /// A named pipe.
    Fifo,
    /// A socket.
    Socket,
    /// A character device, with its device number.
    CharDevice(u64),
    /// A block device, with its device number.
    BlockDevice(u64),
}

/// What a rename does if the new name exists already.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RenameMode {
    /// Replaces the existing file.
    Replace,
    /// Fails (`RENAME_NOREPLACE`).
    Keep,
    /// Exchanges the two files (`RENAME_EXCHANGE`).
    Exchange,
}

/// Whether an operation on a range beyond the end of a file makes the file longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Growth {
    /// The file grows to the end of the range.
    Grows,
    /// The file keeps its size (`FALLOC_FL_KEEP_SIZE`).
    Keeps,
}

/// A part of a volume that is compared between the copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Region {
    /// The tree: everything except the files' content.
    Tree,
    /// A range of a file's content, up to the end of the file.
    Content {
        /// The file.
        ino: Ino,
        /// The start of the range, in bytes.
        offset: u64,
        /// The length of the range, in bytes.
        len: u64,
    },
}

/// One change to a volume. An operation borrows its data, so that a write of 1 MiB is not copied.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Op<'a> {
    /// Begins the epoch of a new primary: the entries that follow belong to this epoch. Files that were open
    /// on the previous primary are closed, so files without a name are removed.
    Epoch {
        /// The new epoch.
        epoch: Epoch,
    },
    /// Changes nothing. Once a barrier is acknowledged, every entry before it is acknowledged too.
    Barrier,
    /// Creates a file of any type under a free name.
    Make {
        /// The directory that gets the file.
        parent: Ino,
        /// The file's name in this directory.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// The file's number, which must be the next number of the volume.
        ino: Ino,
        /// The type of the file.
        #[serde(borrow)]
        kind: FileKind<'a>,
        /// Permissions: the lowest 12 bits.
        mode: u32,
        /// The owner's user ID.
        uid: u32,
        /// The group ID.
        gid: u32,
        /// The time of the change.
        at: FileTime,
    },
    /// Adds another name to a file (a hard link).
    Link {
        /// The file, which can't be a directory.
        ino: Ino,
        /// The directory that gets the name.
        parent: Ino,
        /// The new name, which must be free.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// The time of the change.
        at: FileTime,
    },
    /// Removes a name. The file is removed with its last name, unless the file is open.
    Unlink {
        /// The directory that contains the name.
        parent: Ino,
        /// The name to remove, which can't be a directory's.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// Whether the file is open. An open file without a name stays until [`Op::Forget`].
        open: bool,
        /// The time of the change.
        at: FileTime,
    },
    /// Removes an empty directory.
    Rmdir {
        /// The parent directory.
        parent: Ino,
        /// The name of the directory that is removed.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// The time of the change.
        at: FileTime,
    },
    /// Renames or moves a file or a directory.
    Rename {
        /// The old parent directory.
        parent: Ino,
        /// The old name.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// The new parent directory.
        to: Ino,
        /// The new name.
        #[serde(borrow, with = "bytes")]
        new: Name<'a>,
        /// What happens if the new name exists already.
        how: RenameMode,
        /// Whether the replaced file is open: see [`Op::Unlink`].
        open: bool,
        /// The time of the change.
        at: FileTime,
    },
    /// Removes a file that has no name and is no longer open.
    Forget {
        /// The file.
        ino: Ino,
    },
    /// Writes content.
    Write {
        /// The file.
        ino: Ino,
        /// The offset of the data in the file, in bytes.
        offset: u64,
        /// The data to write.
        #[serde(borrow, with = "bytes")]
        data: Cow<'a, [u8]>,
        /// The time of the change. The file's set-user and set-group bits do not change.
        at: FileTime,
    },
    /// Sets a file's size. Content beyond the new size is removed. A part that is added reads as zeros.
    Resize {
        /// The file.
        ino: Ino,
        /// The new size, in bytes.
        size: u64,
        /// The time of the change.
        at: FileTime,
    },
    /// Reserves space for a range. The content does not change. A part that is added reads as zeros.
    Reserve {
        /// The file.
        ino: Ino,
        /// The start of the range, in bytes.
        offset: u64,
        /// The length of the range, in bytes.
        len: u64,
        /// Whether the file can become longer.
        growth: Growth,
        /// The time of the change.
        at: FileTime,
    },
    /// Fills a range with zeros. The space of the range can be freed.
    Clear {
        /// The file.
        ino: Ino,
        /// The start of the range, in bytes.
        offset: u64,
        /// The length of the range, in bytes.
        len: u64,
        /// Whether the file can become longer.
        growth: Growth,
        /// The time of the change.
        at: FileTime,
    },
    /// Sets owner, permissions and times. A field that is `None` does not change.
    Attributes {
        /// The file.
        ino: Ino,
        /// Permissions: the lowest 12 bits.
        mode: Option<u32>,
        /// The owner's user ID.
        uid: Option<u32>,
        /// The group ID.
        gid: Option<u32>,
        /// The time of the last read.
        atime: Option<FileTime>,
        /// The time of the last change to the content.
        mtime: Option<FileTime>,
        /// The time of the last change to anything of the file.
        ctime: FileTime,
    },
    /// Sets an extended attribute.
    SetXattr {
        /// The file.
        ino: Ino,
        /// The attribute's name.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// The attribute's value.
        #[serde(borrow, with = "bytes")]
        value: Cow<'a, [u8]>,
        /// The time of the change.
        at: FileTime,
    },
    /// Removes an extended attribute.
    RemoveXattr {
        /// The file.
        ino: Ino,
        /// The attribute's name.
        #[serde(borrow, with = "bytes")]
        name: Name<'a>,
        /// The time of the change.
        at: FileTime,
    },
    /// Changes nothing. Every copy that applies this operation hashes the region, so that the copies can be
    /// compared.
    Verify {
        /// The region to compare.
        region: Region,
    },
    /// Writes content that most copies have already, to repair the other copies. No attribute changes.
    Repair {
        /// The file. If the file no longer exists, nothing happens.
        ino: Ino,
        /// The offset of the data in the file, in bytes. All of the data is within the file.
        offset: u64,
        /// The content that most copies have.
        #[serde(borrow, with = "bytes")]
        data: Cow<'a, [u8]>,
    },
}

/// Serializes bytes, and borrows them from the input when they are deserialized.
mod bytes {
    use std::borrow::Cow;

    use serde::{Deserialize, Deserializer, Serializer};

    #[allow(clippy::ptr_arg, reason = "serde hands over what the field is")]
    pub(super) fn serialize<S: Serializer>(bytes: &Cow<'_, [u8]>, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Cow<'de, [u8]>, D::Error> {
        <&'de serde_bytes::Bytes>::deserialize(d).map(|b| Cow::Borrowed(&**b))
    }
}

/// Returns the file whose content an operation changes.
pub(crate) fn changed_file(op: &Op<'_>) -> Option<Ino> {
    match op {
        Op::Write { ino, .. } | Op::Resize { ino, .. } | Op::Clear { ino, .. } | Op::Repair { ino, .. } => {
            Some(*ino)
        }
        _ => None,
    }
}

/// Returns the file and the bytes whose old content an operation destroys.
pub(crate) fn overwritten(op: &Op<'_>) -> Option<(Ino, Range<u64>)> {
    match op {
        Op::Write { ino, offset, data, .. } | Op::Repair { ino, offset, data } => {
            Some((*ino, *offset..offset.saturating_add(data.len() as u64)))
        }
        Op::Clear { ino, offset, len, .. } => Some((*ino, *offset..offset.saturating_add(*len))),
        Op::Resize { ino, size, .. } => Some((*ino, *size..u64::MAX)),
        _ => None,
    }
}

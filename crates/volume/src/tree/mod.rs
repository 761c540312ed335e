//! Names, attributes and sizes of a volume's files.
//!
//! An operation comes from this node's mount, or from another node's log, which can contain anything. So each
//! operation is checked completely before anything changes.

mod attributes;
mod check;
mod content;
mod inode;
mod names;
mod rename;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use rustix::io::Errno;
use serde::{Deserialize, Serialize};

pub use check::DamagedTree;
pub use inode::{Directory, Inode, InodeKind, SharedBytes};

use crate::{FileTime, Ino, Op};

/// The longest name, in bytes.
pub const MAX_NAME_LENGTH: usize = 255;
/// The longest target of a symbolic link, in bytes: `PATH_MAX` without its NUL.
pub const MAX_TARGET_LENGTH: usize = 4095;
/// The largest value of an extended attribute, in bytes. Also the largest list of the names of a file's
/// extended attributes, each name with its NUL.
pub const MAX_XATTR_SIZE: usize = 64 << 10;
/// The largest number of names of a file. A directory can have any number of subdirectories.
pub const MAX_LINKS: u32 = 65_000;
/// The largest file, in bytes. This is the limit of the system calls.
pub const MAX_FILE_SIZE: u64 = i64::MAX as u64;

/// The state of a volume, except the files' content. The tree is a pure data structure. All copies that have
/// applied the same operations have the same tree.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tree {
    inodes: BTreeMap<Ino, Inode>,
    /// Open files without a name.
    orphans: BTreeSet<Ino>,
    next: Ino,
}

impl Tree {
    /// An empty volume: a root directory with mode 0700.
    #[must_use]
    pub fn new(uid: u32, gid: u32, at: FileTime) -> Self {
        let root = Inode::new(InodeKind::Directory(Directory::new(Ino::ROOT)), 0o700, uid, gid, at);
        Self {
            inodes: BTreeMap::from([(Ino::ROOT, root)]),
            orphans: BTreeSet::new(),
            next: Ino(Ino::ROOT.0.saturating_add(1)),
        }
    }

    /// Applies an operation, completely or not at all. Returns the regular files that no longer exist, so
    /// that their content can be removed.
    ///
    /// # Errors
    /// The error for the system call that asked for the change. On a standby, an error means that the tree
    /// differs from the primary's tree.
    pub fn apply(&mut self, op: &Op<'_>) -> Result<Vec<Ino>, Errno> {
        match op {
            Op::Epoch { .. } => return Ok(self.drop_orphans()),
            Op::Barrier | Op::Verify { .. } | Op::Repair { .. } => {}
            Op::Make { parent, name, ino, kind, mode, uid, gid, at } => {
                self.make(*parent, name, *ino, kind, (*mode, *uid, *gid), *at)?;
            }
            Op::Link { ino, parent, name, at } => self.link(*ino, *parent, name, *at)?,
            Op::Unlink { parent, name, open, at } => return self.unlink(*parent, name, *open, *at),
            Op::Rmdir { parent, name, at } => self.rmdir(*parent, name, *at)?,
            Op::Rename { parent, name, to, new, how, open, at } => {
                return self.rename((*parent, name), (*to, new), *how, *open, *at);
            }
            Op::Forget { ino } => return self.forget(*ino),
            Op::Write { ino, offset, data, at } => self.write(*ino, *offset, data.len() as u64, *at)?,
            Op::Resize { ino, size, at } => self.resize(*ino, *size, *at)?,
            Op::Reserve { ino, offset, len, growth, at } => {
                self.reserve(*ino, *offset, *len, *growth, *at)?
            }
            Op::Clear { ino, offset, len, growth, at } => self.clear(*ino, *offset, *len, *growth, *at)?,
            Op::Attributes { ino, mode, uid, gid, atime, mtime, ctime } => {
                self.attributes(*ino, (*mode, *uid, *gid), *atime, *mtime, *ctime)?;
            }
            Op::SetXattr { ino, name, value, at } => self.set_xattr(*ino, name, value, *at)?,
            Op::RemoveXattr { ino, name, at } => self.remove_xattr(*ino, name, *at)?,
        }
        Ok(Vec::new())
    }

    /// Returns a file, or `None` if there is no file with this number (any more).
    #[must_use]
    pub fn get(&self, ino: Ino) -> Option<&Inode> {
        self.inodes.get(&ino)
    }

    /// Returns the file with this name.
    ///
    /// # Errors
    /// `ENOENT` and `ENOTDIR`, for the directory or the name. `ENAMETOOLONG`.
    pub fn lookup(&self, parent: Ino, name: &[u8]) -> Result<Ino, Errno> {
        let directory = self.directory(parent)?;
        if name.len() > MAX_NAME_LENGTH {
            return Err(Errno::NAMETOOLONG);
        }
        directory.entries.get(name).copied().ok_or(Errno::NOENT)
    }

    /// Returns a file's size in bytes, or `None` if there is no regular file with this number.
    #[must_use]
    pub fn size(&self, ino: Ino) -> Option<u64> {
        match self.get(ino)?.what {
            InodeKind::File { size } => Some(size),
            _ => None,
        }
    }

    /// Returns the regular file with the next higher number.
    pub(crate) fn file_after(&self, ino: Ino) -> Option<Ino> {
        self.inodes
            .range(Ino(ino.0.saturating_add(1))..)
            .find(|(_, inode)| inode.is_file())
            .map(|(ino, _)| *ino)
    }

    /// Whether the file has no name and stays only until it is closed.
    #[must_use]
    pub fn is_orphan(&self, ino: Ino) -> bool {
        self.orphans.contains(&ino)
    }

    /// The number that the next new file gets.
    #[must_use]
    pub fn next(&self) -> Ino {
        self.next
    }

    /// All files, ordered by number. Files without a name are included.
    pub fn iter(&self) -> impl Iterator<Item = (Ino, &Inode)> {
        self.inodes.iter().map(|(ino, inode)| (*ino, inode))
    }

    /// The number of files of any type, including the root directory.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inodes.len()
    }

    /// Always false, because the root directory always exists.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.inodes.is_empty()
    }

    fn inode(&self, ino: Ino) -> Result<&Inode, Errno> {
        self.inodes.get(&ino).ok_or(Errno::NOENT)
    }

    fn inode_mut(&mut self, ino: Ino) -> Result<&mut Inode, Errno> {
        self.inodes.get_mut(&ino).ok_or(Errno::NOENT)
    }

    fn directory(&self, ino: Ino) -> Result<&Directory, Errno> {
        self.inode(ino)?.directory().ok_or(Errno::NOTDIR)
    }
}

/// An empty volume that belongs to root, with the Unix epoch as its time.
impl Default for Tree {
    fn default() -> Self {
        Self::new(0, 0, FileTime::default())
    }
}

//! Changes to content and attributes.

use std::borrow::Cow;

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::{FileTime, Growth, Ino, MountBackend, Op};

use super::attr::{Caller, mode_after_write, now};
use super::mounted::MountedVolume;

/// A change to attributes. A field that is `None` does not change.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttributeChange {
    pub(super) mode: Option<u32>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) size: Option<u64>,
    pub(super) atime: Option<FileTime>,
    pub(super) mtime: Option<FileTime>,
    pub(super) ctime: FileTime,
}

/// An attribute of programs that run with more rights than their user has.
const CAPABILITIES: &[u8] = b"security.capability";

impl<S: MountBackend> MountedVolume<S> {
    /// Changes attributes.
    pub(super) fn set_attributes(&self, ino: Ino, change: AttributeChange, by: Caller) -> Result<(), Errno> {
        if let Some(size) = change.size {
            if !by.is_root() {
                self.remove_privileges(ino, by)?;
            }
            let at = change.mtime.unwrap_or(change.ctime);
            self.backend.change(|_| Ok((Op::Resize { ino, size, at }, ())))?;
        }
        if change.uid.is_some() || change.gid.is_some() {
            self.remove_privileges(ino, by)?;
        }
        // A change without effect is not logged.
        let differs = self.backend.with_tree(|tree| {
            let inode = tree.get(ino).ok_or(Errno::NOENT)?;
            let mut differs = change.ctime != inode.ctime;
            for (new, old) in [(change.mode, inode.mode), (change.uid, inode.uid), (change.gid, inode.gid)] {
                differs |= new.is_some_and(|new| new != old);
            }
            for (new, old) in [(change.atime, inode.atime), (change.mtime, inode.mtime)] {
                differs |= new.is_some_and(|new| new != old);
            }
            Ok(differs)
        })?;
        if !differs || (change.size.is_some() && change.is_only_size()) {
            return Ok(());
        }
        let AttributeChange { mode, uid, gid, atime, mtime, ctime, .. } = change;
        self.backend.change(|_| Ok((Op::Attributes { ino, mode, uid, gid, atime, mtime, ctime }, ())))
    }

    /// Writes content. `caller` is set if the write must remove the file's set-user bit.
    pub(super) fn write_content(
        &self,
        ino: Ino,
        offset: u64,
        data: &[u8],
        caller: Option<Caller>,
    ) -> Result<(), Errno> {
        if let Some(by) = caller {
            self.remove_privileges(ino, by)?;
        }
        self.backend.change(|_| Ok((Op::Write { ino, offset, data: Cow::Borrowed(data), at: now() }, ())))
    }

    pub(super) fn allocate(
        &self,
        ino: Ino,
        offset: u64,
        len: u64,
        mode: fuser::FallocateFlags,
        by: Caller,
    ) -> Result<(), Errno> {
        let flags = FallocateFlags::from_bits_retain(mode.bits().cast_unsigned());
        let growth = if flags.contains(FallocateFlags::KEEP_SIZE) { Growth::Keeps } else { Growth::Grows };
        let rest = flags.difference(FallocateFlags::KEEP_SIZE);
        let clears = match (rest, growth) {
            (rest, _) if rest.is_empty() => false,
            (FallocateFlags::PUNCH_HOLE, Growth::Keeps) | (FallocateFlags::ZERO_RANGE, _) => true,
            _ => return Err(Errno::OPNOTSUPP),
        };
        if !by.is_root() {
            self.remove_privileges(ino, by)?;
        }
        let at = now();
        self.backend.change(|_| {
            let op = if clears {
                Op::Clear { ino, offset, len, growth, at }
            } else {
                Op::Reserve { ino, offset, len, growth, at }
            };
            Ok((op, ()))
        })
    }

    /// Removes everything that lets a program run with more rights than its user has.
    fn remove_privileges(&self, ino: Ino, by: Caller) -> Result<(), Errno> {
        let (mode, capabilities) = self.backend.with_tree(|tree| {
            let inode = tree.get(ino).ok_or(Errno::NOENT)?;
            Ok((mode_after_write(inode, by), inode.xattrs.contains_key(CAPABILITIES)))
        })?;
        if mode.is_some() {
            let ctime = now();
            self.backend.change(|_| {
                Ok((Op::Attributes { ino, mode, uid: None, gid: None, atime: None, mtime: None, ctime }, ()))
            })?;
        }
        if capabilities {
            self.backend
                .change(|_| Ok((Op::RemoveXattr { ino, name: CAPABILITIES.into(), at: now() }, ())))?;
        }
        Ok(())
    }
}

impl AttributeChange {
    /// Whether only times change.
    pub(super) fn is_only_times(&self) -> bool {
        self.size.is_none() && self.mode.or(self.uid).or(self.gid).is_none()
    }

    /// Whether only the size changes, with the time that belongs to this change.
    fn is_only_size(&self) -> bool {
        let attributes = self.mode.or(self.uid).or(self.gid).is_some();
        !attributes && self.atime.is_none() && self.mtime.is_none_or(|mtime| mtime == self.ctime)
    }
}

//! Creating, renaming and removing names, and opening and closing files.

use fuser::{Mode, Owner, RenameFlags};
use rustix::io::Errno;

use crate::{FileKind, Ino, Inode, InodeKind, MountBackend, Op, RenameMode};

use super::attr::{SGID, now};
use super::mounted::MountedVolume;

impl<S: MountBackend> MountedVolume<S> {
    /// Creates a file for the calling user.
    pub(super) fn make(
        &self,
        owner: Owner,
        parent: Ino,
        name: &[u8],
        kind: FileKind<'_>,
        mode: Mode,
    ) -> Result<Ino, Errno> {
        let (uid, mut gid, mut mode) = (owner.uid, owner.gid, u32::from(mode.bits()));
        self.backend.change(|tree| {
            let directory = tree.get(parent).ok_or(Errno::NOENT)?;
            // In a directory with the set-group bit, new files get the directory's group. New directories
            // also get the bit.
            if directory.mode & SGID != 0 {
                gid = directory.gid;
                if matches!(kind, FileKind::Directory) {
                    mode |= SGID;
                }
            }
            let ino = tree.next();
            Ok((Op::Make { parent, name: name.into(), ino, kind, mode, uid, gid, at: now() }, ino))
        })
    }

    pub(super) fn link_name(&self, ino: Ino, parent: Ino, name: &[u8]) -> Result<Ino, Errno> {
        self.backend.change(|_| Ok((Op::Link { ino, parent, name: name.into(), at: now() }, ino)))
    }

    pub(super) fn unlink_name(&self, parent: Ino, name: &[u8]) -> Result<(), Errno> {
        let (ino, last) = self.backend.change(|tree| {
            let ino = tree.lookup(parent, name)?;
            let open = self.open_files.is_open(ino);
            let last = tree.get(ino).filter(|inode| !open && inode.links == 1).cloned();
            Ok((Op::Unlink { parent, name: name.into(), open, at: now() }, (ino, last)))
        })?;
        self.name_removed(ino, last);
        Ok(())
    }

    pub(super) fn remove_directory(&self, parent: Ino, name: &[u8]) -> Result<(), Errno> {
        let (ino, inode) = self.backend.change(|tree| {
            let ino = tree.lookup(parent, name)?;
            let inode = tree.get(ino).filter(|inode| is_empty(inode)).cloned();
            Ok((Op::Rmdir { parent, name: name.into(), at: now() }, (ino, inode)))
        })?;
        if let Some(inode) = inode {
            self.removed.add(ino, inode);
        }
        Ok(())
    }

    pub(super) fn rename_name(
        &self,
        (parent, name): (Ino, &[u8]),
        (to, new): (Ino, &[u8]),
        flags: RenameFlags,
    ) -> Result<(), Errno> {
        let how = match flags.bits() {
            0 => RenameMode::Replace,
            bits if bits == RenameFlags::RENAME_NOREPLACE.bits() => RenameMode::Keep,
            bits if bits == RenameFlags::RENAME_EXCHANGE.bits() => RenameMode::Exchange,
            _ => return Err(Errno::INVAL),
        };
        let replaced = self.backend.change(|tree| {
            let target = tree.lookup(to, new).ok().filter(|_| how == RenameMode::Replace);
            let open = target.is_some_and(|ino| self.open_files.is_open(ino));
            let last =
                |inode: &&Inode| is_empty(inode) || (!inode.is_directory() && !open && inode.links == 1);
            let replaced = target.map(|ino| (ino, tree.get(ino).filter(last).cloned()));
            let op = Op::Rename { parent, name: name.into(), to, new: new.into(), how, open, at: now() };
            Ok((op, replaced))
        })?;
        if let Some((ino, last)) = replaced {
            self.name_removed(ino, last);
        }
        Ok(())
    }

    /// Called after a name was removed. `last` is the file's inode, if the file was removed with the name.
    fn name_removed(&self, ino: Ino, last: Option<Inode>) {
        match last {
            Some(inode) => self.removed.add(ino, inode),
            None => self.remove_if_unused(ino),
        }
    }

    pub(super) fn symlink_target(&self, ino: Ino) -> Result<Vec<u8>, Errno> {
        self.backend.with_tree(|tree| match tree.get(ino).map(|inode| &inode.what) {
            Some(InodeKind::Symlink(target)) => Ok(self.symlinks.to_local(target).into_owned()),
            Some(_) => Err(Errno::INVAL),
            None => Err(Errno::NOENT),
        })
    }

    pub(super) fn open_file(&self, ino: Ino) -> Result<(), Errno> {
        // The file counts as open first. If its name is removed from now on, the file stays. If the file is
        // gone already, the kernel looks up the name again.
        self.open_files.open(ino);
        if self.backend.with_tree(|tree| tree.get(ino).is_some_and(Inode::is_file)) {
            return Ok(());
        }
        self.open_files.close(ino);
        Err(Errno::STALE)
    }

    pub(super) fn close_file(&self, ino: Ino) {
        if self.open_files.close(ino) {
            self.remove_if_unused(ino);
        }
    }

    /// Removes the file if it has no name and is not open. Called when a file is closed and when a name is
    /// removed, because either can happen last.
    fn remove_if_unused(&self, ino: Ino) {
        let orphan = self.backend.with_tree(|tree| tree.get(ino).filter(|_| tree.is_orphan(ino)).cloned());
        let Some(inode) = orphan.filter(|_| !self.open_files.is_open(ino)) else { return };
        // The kernel may still write back the file's times until it forgets the file. So the inode must be in
        // `removed` before the file leaves the tree.
        self.removed.add(ino, inode);
        let forgotten = self.backend.change(|tree| {
            if tree.is_orphan(ino) && !self.open_files.is_open(ino) {
                Ok((Op::Forget { ino }, ()))
            } else {
                Err(Errno::NOENT)
            }
        });
        if let Err(error) = forgotten
            && error != Errno::NOENT
        {
            // The file is removed when the next epoch begins.
            tracing::warn!(
                ino = ino.0,
                %error,
                "can't remove a deleted file; it is removed when the next epoch begins"
            );
        }
    }
}

/// Whether the file is an empty directory.
fn is_empty(inode: &Inode) -> bool {
    inode.directory().is_some_and(|directory| directory.entries.is_empty())
}

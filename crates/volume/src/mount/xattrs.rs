//! Extended attributes.

use fuser::XattrFlags;
use rustix::io::Errno;

use crate::{Ino, MountBackend, Op};

use super::attr::now;
use super::mounted::MountedVolume;

/// The prefixes of the attributes that are stored. The kernel checks who may use them. Access control lists
/// (`system.`) are not stored, because the mount would have to enforce them.
const STORED_PREFIXES: [&[u8]; 3] = [b"user.", b"trusted.", b"security."];

impl<S: MountBackend> MountedVolume<S> {
    pub(super) fn set_attribute(
        &self,
        ino: Ino,
        name: &[u8],
        value: &[u8],
        flags: XattrFlags,
    ) -> Result<(), Errno> {
        check_name(name)?;
        self.backend.change(|tree| {
            let there = tree.get(ino).ok_or(Errno::NOENT)?.xattrs.contains_key(name);
            if there && flags.contains(XattrFlags::XATTR_CREATE) {
                return Err(Errno::EXIST);
            }
            if !there && flags.contains(XattrFlags::XATTR_REPLACE) {
                return Err(Errno::NODATA);
            }
            Ok((Op::SetXattr { ino, name: name.into(), value: value.into(), at: now() }, ()))
        })
    }

    pub(super) fn attribute(&self, ino: Ino, name: &[u8]) -> Result<Vec<u8>, Errno> {
        check_name(name)?;
        self.backend.with_tree(|tree| {
            let inode = tree.get(ino).ok_or(Errno::NOENT)?;
            inode.xattrs.get(name).map(|value| value.to_vec()).ok_or(Errno::NODATA)
        })
    }

    /// Returns the names of all attributes, each followed by a NUL.
    pub(super) fn attribute_names(&self, ino: Ino) -> Result<Vec<u8>, Errno> {
        self.backend.with_tree(|tree| {
            let inode = tree.get(ino).ok_or(Errno::NOENT)?;
            Ok(inode.xattrs.keys().flat_map(|name| name.iter().copied().chain([0])).collect())
        })
    }

    pub(super) fn remove_attribute(&self, ino: Ino, name: &[u8]) -> Result<(), Errno> {
        check_name(name)?;
        self.backend.change(|_| Ok((Op::RemoveXattr { ino, name: name.into(), at: now() }, ())))
    }
}

fn check_name(name: &[u8]) -> Result<(), Errno> {
    match STORED_PREFIXES.iter().find_map(|prefix| name.strip_prefix(*prefix)) {
        Some([]) => Err(Errno::INVAL),
        Some(_) => Ok(()),
        None => Err(Errno::OPNOTSUPP),
    }
}

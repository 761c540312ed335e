//! The engine's own notes in the volume: extended attributes of the root directory.

use trine_volume::{Ino, Op, Tree};

pub(super) fn get(tree: &Tree, name: &[u8]) -> Option<Vec<u8>> {
    Some(tree.get(Ino::ROOT)?.xattrs.get(name)?.to_vec())
}

/// The operation leaves the times of the directory as they are.
pub(super) fn set<'a>(tree: &Tree, name: &'a [u8], value: &'a [u8]) -> Op<'a> {
    let at = tree.get(Ino::ROOT).map(|root| root.ctime).unwrap_or_default();
    Op::SetXattr { ino: Ino::ROOT, name: name.into(), value: value.into(), at }
}

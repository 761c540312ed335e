//! Base backups: trees of files, stored as blocks.
//!
//! A full backup stores all blocks, and begins a chain. An incremental backup stores the blocks whose hashes
//! differ from those of its parent, and refers to the other blocks. The index of each backup names all of its
//! blocks, so a restore reads one index, however long the chain is. No backup refers to another chain.
//!
//! A chain never has to end. Each manifest names its sources: the backups whose packs it refers to. A backup
//! stores the live blocks of a source again when most of its blocks are dead, and then the source's packs can
//! expire.

mod delta;
mod frame;
mod index;
mod layout;
mod manifest;
mod packer;
mod parent;
mod presence;
mod reader;
mod sources;
mod target_tree;
mod writer;

pub use layout::{BackupEntry, BackupLayout, FrameRun, StoredFrame};
pub(crate) use manifest::IndexParts;
pub use manifest::{BackupId, Manifest};
pub(crate) use presence::ListedData;
pub(crate) use reader::check_index;
#[cfg(test)]
pub(crate) use sources::Sources;
pub use writer::{BaseWriter, CHUNK_BYTES, FileChunk, NewBackup};

pub(crate) const BASES: &str = "bases";
pub(crate) const DATA: &str = "data";
/// The beginning of the name of each part of an index.
pub(crate) const INDEX: &str = "index";

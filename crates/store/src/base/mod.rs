//! Base backups: trees of files, stored as blocks.
//!
//! A full backup stores all blocks, and begins a chain. An incremental backup stores the blocks whose hashes
//! differ from those of its parent, and refers to the other blocks. The index of each backup names all of its
//! blocks, so a restore reads one index, however long the chain is. No backup refers to another chain.

mod delta;
mod frame;
mod index;
mod layout;
mod manifest;
mod packer;
mod parent;
mod reader;
mod target_tree;
mod writer;

pub use layout::{BackupEntry, BackupLayout, FrameRun, StoredFrame};
pub(crate) use manifest::IndexParts;
pub use manifest::{BackupId, Manifest};
pub(crate) use reader::check_index;
pub use writer::{BaseWriter, CHUNK_BYTES, FileChunk, NewBackup};

pub(crate) const BASES: &str = "bases";
pub(crate) const DATA: &str = "data";

//! The files of a clone: a folder whose content is fetched from a base backup when it is read.
//!
//! This crate knows no database. The files of the backup are created as sparse files, and a FUSE mount passes
//! all requests on to them. Some ranges of these files are *missing*: only the store has their bytes. A range
//! stops missing when it is fetched, overwritten or cut off. A journal records this. When nothing is missing,
//! the clone is *hydrated*, and the sparse files are an ordinary folder. `docs/internals/adr/017-clone.md`
//! has the reasons.
//!
//! # Invariants
//! - No read is answered from a missing range. Without the mount, the database does not find its files.
//! - A fetch writes only into missing ranges, so it never undoes a write.
//! - The journal names a range only after the range is durable in its file.
//! - An `fsync` is answered only after the journal names all ranges that were written before it.

mod disk_file;
mod error;
mod fetcher;
mod filesystem;
mod folder;
mod hydration;
mod inodes;
mod journal;
mod range_set;
mod server;
mod sparse_files;
#[cfg(test)]
mod tests;

pub use error::CloneError;
pub use folder::{CloneFolder, CloneSource, HydrationProgress};
pub use server::{CloneServer, CloneStage};

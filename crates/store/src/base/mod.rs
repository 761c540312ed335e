//! Base backups: trees of files, stored as blocks.
//!
//! A full backup stores all blocks, and begins a chain. An incremental backup stores the blocks whose hashes
//! differ from those of its parent, and refers to the other blocks. The index of each backup names all of its
//! blocks, so a restore reads one index, however long the chain is. No backup refers to another chain.

mod index;
mod manifest;
mod packer;
mod parent;
mod reader;
mod writer;

use futures::{StreamExt, stream};

use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

pub use manifest::{BackupId, Manifest};
pub use writer::{BaseWriter, CHUNK_BYTES, FileChunk, NewBackup};

pub(crate) const BASES: &str = "bases";
pub(crate) const DATA: &str = "data";

/// The manifests in a store, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Manifests {
    pub(crate) readable: Vec<Manifest>,
    /// The errors of the manifests that are damaged, or need another key.
    pub(crate) damaged: Vec<StoreError>,
}

impl Store {
    /// The manifests of all base backups that have not expired, oldest first. Leaves out damaged manifests.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn backups(&self) -> Result<Vec<Manifest>, StoreError> {
        let boundary = self.boundary().await?;
        let mut manifests = self.read_manifests().await?.readable;
        manifests.retain(|manifest| boundary.keeps_backup(manifest));
        Ok(manifests)
    }

    pub(crate) async fn read_manifests(&self) -> Result<Manifests, StoreError> {
        let names =
            self.list(BASES, "").await?.into_iter().filter_map(|object| BackupId::parse(&object.name));
        let read = |id: BackupId| async move { self.read_json::<Manifest>(&id.manifest_name()).await };
        let mut results = stream::iter(names.collect::<Vec<_>>()).map(read).buffered(PARALLEL_REQUESTS);
        let mut manifests = Manifests::default();
        while let Some(result) = results.next().await {
            match result {
                Ok(manifest) => manifests.readable.push(manifest),
                Err(error) if error.is_damage() => manifests.damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        manifests.readable.sort_by_key(|manifest| (manifest.end, manifest.finished_ms));
        Ok(manifests)
    }
}

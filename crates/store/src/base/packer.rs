//! Collects frames in packs, and uploads the packs.

use bytes::Bytes;
use tokio::task::JoinSet;

use super::BackupId;
use super::index::FrameLocation;
use crate::{Store, StoreError};

/// A pack is uploaded when it has this many bytes. At most two packs are in memory.
const PACK_BYTES: usize = 4 << 20;

/// Stores the frames of one backup.
#[derive(Debug)]
pub(super) struct Packer {
    pub(super) store: Store,
    chain: BackupId,
    backup: BackupId,
    number: u32,
    pack: Vec<u8>,
    /// The pack that is being uploaded while the next one is filled.
    upload: JoinSet<Result<(), StoreError>>,
    /// The size of all frames so far, in bytes.
    pub(super) stored_bytes: u64,
}

impl Packer {
    pub(super) fn new(store: Store, chain: BackupId, backup: BackupId) -> Self {
        Self { store, chain, backup, number: 0, pack: Vec::new(), upload: JoinSet::new(), stored_bytes: 0 }
    }

    /// Adds a frame, which is in the store after [`finish`](Self::finish).
    pub(super) async fn add(&mut self, frame: Vec<u8>) -> Result<FrameLocation, StoreError> {
        let offset = self.pack.len() as u64;
        let location = FrameLocation { backup: self.backup.clone(), pack: self.number, offset, length: 0 };
        let (store, name) = (self.store.clone(), location.frame_name(&self.chain));
        let encrypted = self.store.blocking.run(move || store.encrypt(&name, &frame)).await?;
        self.pack.extend_from_slice(&encrypted);
        self.stored_bytes += encrypted.len() as u64;
        if self.pack.len() >= PACK_BYTES {
            self.start_upload().await?;
        }
        Ok(FrameLocation { length: encrypted.len() as u64, ..location })
    }

    /// Returns when all frames are in the store.
    pub(super) async fn finish(&mut self) -> Result<(), StoreError> {
        if !self.pack.is_empty() {
            self.start_upload().await?;
        }
        self.wait_for_upload().await
    }

    async fn start_upload(&mut self) -> Result<(), StoreError> {
        self.wait_for_upload().await?;
        let (store, name) = (self.store.clone(), self.chain.data_name(&self.backup, "pack", self.number));
        let pack = Bytes::from(std::mem::take(&mut self.pack));
        self.number += 1;
        self.upload.spawn(async move {
            match store.create_raw(&name, pack.clone()).await? {
                Some(existing) if existing != pack => Err(StoreError::Conflict(name)),
                _ => Ok(()),
            }
        });
        Ok(())
    }

    pub(super) async fn wait_for_upload(&mut self) -> Result<(), StoreError> {
        let Some(ended) = self.upload.join_next().await else { return Ok(()) };
        ended.map_err(|_| StoreError::Encode(format!("a pack of {}", self.backup)))?
    }
}

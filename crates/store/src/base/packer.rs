//! Compresses frames, collects them in packs, and uploads the packs.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use tokio::task::{JoinHandle, JoinSet};

use super::BackupId;
use super::frame::{FRAME_BYTES, Frame};
use super::index::FrameLocation;
use crate::keyring::COMPRESSION_LEVEL;
use crate::{Store, StoreError};

/// A pack is uploaded when it has this many bytes. At most two packs are in memory.
const PACK_BYTES: usize = 4 << 20;
/// The level of zstd for an increment, which compresses only the changed blocks. On the changed pages of
/// pgbench, level 3 writes 18 % less than level 1.
const INCREMENT_LEVEL: i32 = 3;

/// Stores the frames of one backup.
#[derive(Debug)]
pub(super) struct Packer {
    pub(super) store: Store,
    chain: BackupId,
    backup: BackupId,
    /// The level of zstd.
    level: i32,
    /// The frames that are being compressed, with the indexes of their locations. The oldest comes first.
    compressing: VecDeque<(usize, JoinHandle<io::Result<Frame>>)>,
    spare_frames: Vec<Frame>,
    number: u32,
    pack: Vec<u8>,
    /// The pack that is being uploaded while the next one is filled.
    upload: JoinSet<Result<(), StoreError>>,
    /// The size of all frames so far, in bytes.
    pub(super) stored_bytes: u64,
}

impl Packer {
    pub(super) fn new(store: Store, chain: BackupId, backup: BackupId) -> Self {
        Self {
            level: if chain == backup { COMPRESSION_LEVEL } else { INCREMENT_LEVEL },
            store,
            chain,
            backup,
            compressing: VecDeque::new(),
            spare_frames: Vec::new(),
            number: 0,
            pack: Vec::new(),
            upload: JoinSet::new(),
            stored_bytes: 0,
        }
    }

    pub(super) fn empty_frame(&mut self) -> Frame {
        self.spare_frames.pop().unwrap_or_else(|| Frame::new(self.level))
    }

    /// Begins to compress a frame. [`pack_frames`](Self::pack_frames) writes its location at `index`.
    pub(super) fn add(&mut self, index: usize, mut frame: Frame) {
        let blocking = self.store.blocking.clone();
        let compress = async move { blocking.run(move || frame.compress().map(|()| frame)).await };
        self.compressing.push_back((index, tokio::spawn(compress)));
    }

    /// Puts the oldest frames into packs, until at most `keep` frames are being compressed. A frame that
    /// fails gets no location.
    pub(super) async fn pack_frames(
        &mut self,
        keep: usize,
        locations: &mut [FrameLocation],
    ) -> Result<(), StoreError> {
        while self.compressing.len() > keep
            && let Some((index, compressing)) = self.compressing.pop_front()
        {
            let (backup, offset) = (self.backup.clone(), self.pack.len() as u64);
            let location = FrameLocation { backup, pack: self.number, offset, length: 0 };
            let name = location.frame_name(&self.chain);
            let Ok(Ok(mut frame)) = compressing.await else { return Err(StoreError::Encode(name)) };
            self.store.encrypt_compressed(&name, &mut frame.compressed)?;
            if self.pack.is_empty() {
                // A buffer that grows leaves its smaller copies with the allocator.
                self.pack.reserve_exact(PACK_BYTES + FRAME_BYTES);
            }
            self.pack.extend_from_slice(&frame.compressed);
            let length = frame.compressed.len() as u64;
            self.stored_bytes += length;
            self.spare_frames.push(frame);
            if self.pack.len() >= PACK_BYTES {
                self.start_upload().await?;
            }
            if let Some(placeholder) = locations.get_mut(index) {
                *placeholder = FrameLocation { length, ..location };
            }
        }
        Ok(())
    }

    /// Returns when all frames that have a location are in the store.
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

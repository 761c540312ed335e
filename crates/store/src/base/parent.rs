//! Reads the index of the backup that an incremental backup is compared with.

use std::collections::VecDeque;
use std::ops::Range;

use super::index::{Block, FileExtent, FrameLocation, IndexPart};
use super::sources::Sources;
use super::{BackupId, ListedData, Manifest};
use crate::{Store, StoreError};

/// Goes through the index of the parent once. The parent and the new backup have their files in the same
/// order, so only one part of the index is in memory.
#[derive(Debug)]
pub(super) struct ParentIndex {
    manifest: Manifest,
    listed: ListedData,
    usable: Sources,
    /// The parts that were not read yet.
    parts: Range<u32>,
    /// `None`: the pack of the frame is missing or cut, or belongs to no usable source.
    frames: Vec<Option<FrameLocation>>,
    extents: VecDeque<FileExtent>,
}

impl ParentIndex {
    /// Only the blocks in the packs of `usable` count as stored.
    pub(super) async fn open(
        store: &Store,
        manifest: Manifest,
        usable: &Sources,
    ) -> Result<Self, StoreError> {
        let (listed, usable) = (ListedData::of_chain(store, &manifest.chain).await?, usable.clone());
        let parts = manifest.index_parts.numbers();
        Ok(Self { manifest, listed, usable, parts, frames: Vec::new(), extents: VecDeque::new() })
    }

    /// Returns the parent's blocks at this place, and passes over everything before the place. There are none
    /// if the file is new, or comes out of order.
    pub(super) async fn blocks(
        &mut self,
        store: &Store,
        path: &str,
        offset: u64,
    ) -> Result<Vec<Block>, StoreError> {
        loop {
            let Some(next) = self.extents.front() else {
                let Some(number) = self.parts.next() else { return Ok(Vec::new()) };
                let part = IndexPart::read(store, &self.manifest, number).await?;
                let is_there = |frame: &FrameLocation| {
                    self.usable.contains(&frame.backup) && self.listed.has_frame(&self.manifest.chain, frame)
                };
                self.frames = part.frames.into_iter().map(|frame| Some(frame).filter(is_there)).collect();
                self.extents = part.extents.into();
                continue;
            };
            let order = (next.path.as_str(), next.offset).cmp(&(path, offset));
            if order.is_gt() {
                return Ok(Vec::new());
            }
            if let Some(extent) = self.extents.pop_front().filter(|_| order.is_eq()) {
                return Ok(extent.blocks);
            }
        }
    }

    /// The size of the packs of a source when the index was opened, in bytes.
    pub(super) fn packed(&self, source: &BackupId) -> u64 {
        self.listed.packed(&self.manifest.chain, source)
    }

    pub(super) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The frame of one of the blocks that were returned last. `None`: the block has to be stored again.
    pub(super) fn frame(&self, block: &Block) -> Option<&FrameLocation> {
        self.frames.get(block.frame)?.as_ref()
    }
}

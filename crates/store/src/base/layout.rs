//! The whole index of a base backup in a compact form, for a reader that fetches frames in any order.

use std::collections::HashMap;
use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::index::{BLOCK_BYTES, FrameLocation, IndexPart, hash_block};
use super::reader::runs_by_frame;
use super::{BackupId, Manifest};
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// The files of a base backup, and the frames that have their bytes. A byte that no frame has is zero.
///
/// The value contains the seed of the hashes, so only the owner of the store's key may read it.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupLayout {
    chain: BackupId,
    seed: u64,
    /// A folder comes before its content.
    pub entries: Vec<BackupEntry>,
    /// The frames, roughly in the order of the files.
    pub frames: Vec<StoredFrame>,
}

/// A file or a folder of a base backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupEntry {
    /// The relative path, which does not leave its folder.
    pub path: String,
    /// Whether the entry is a folder.
    pub is_folder: bool,
    /// The size of the file in bytes.
    pub size: u64,
}

/// About 1 MiB of blocks, which can only be fetched together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredFrame {
    location: FrameLocation,
    /// The parts of the frame that the backup uses.
    pub runs: Vec<FrameRun>,
}

/// Bytes that follow each other both in a frame and in a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FrameRun {
    /// The index of the file in [`BackupLayout::entries`].
    pub entry: usize,
    /// The bytes in the file.
    pub range: Range<u64>,
    /// The offset in the frame.
    at: u64,
    /// The hash of the blocks' hashes.
    digest: u64,
}

impl FrameRun {
    /// Finds a part of [`range`](Self::range) in the content of the frame.
    #[must_use]
    pub fn bytes<'a>(&self, content: &'a [u8], part: &Range<u64>) -> Option<&'a [u8]> {
        let in_frame =
            |offset: u64| usize::try_from(offset.checked_sub(self.range.start)?.checked_add(self.at)?).ok();
        content.get(in_frame(part.start)?..in_frame(part.end)?)
    }
}

fn digest(hashes: impl Iterator<Item = [u8; 16]>) -> u64 {
    xxh3_64(hashes.collect::<Vec<_>>().as_flattened())
}

impl BackupLayout {
    /// `numbers` has the index of each entry so far, by its path.
    fn add(&mut self, part: &IndexPart, numbers: &mut HashMap<String, usize>) {
        for extent in &part.extents {
            numbers.entry(extent.path.clone()).or_insert_with(|| {
                self.entries.push(BackupEntry {
                    path: extent.path.clone(),
                    is_folder: extent.is_folder,
                    size: 0,
                });
                self.entries.len() - 1
            });
        }
        for (location, blocks) in part.frames.iter().zip(runs_by_frame(part)) {
            let mut runs = Vec::new();
            for run in blocks {
                let Some(&entry) = numbers.get(&*run.path) else { continue };
                let range = run.offset..run.offset + run.range.len() as u64;
                if let Some(file) = self.entries.get_mut(entry) {
                    file.size = file.size.max(range.end);
                }
                let digest = digest(run.blocks.iter().map(|block| block.hash));
                runs.push(FrameRun { entry, range, at: run.range.start as u64, digest });
            }
            if !runs.is_empty() {
                self.frames.push(StoredFrame { location: location.clone(), runs });
            }
        }
    }
}

impl Store {
    /// Reads the whole index of a backup.
    ///
    /// # Errors
    /// An object is damaged or missing, or the storage fails.
    pub async fn read_layout(&self, manifest: &Manifest) -> Result<BackupLayout, StoreError> {
        let (chain, seed) = (manifest.chain.clone(), manifest.seed);
        let mut layout = BackupLayout { chain, seed, entries: Vec::new(), frames: Vec::new() };
        let mut numbers = HashMap::new();
        let read = |number| IndexPart::read(self, manifest, number);
        let mut parts = stream::iter(manifest.index_parts.numbers()).map(read).buffered(PARALLEL_REQUESTS);
        while let Some(part) = parts.try_next().await? {
            layout.add(&part, &mut numbers);
        }
        Ok(layout)
    }

    /// Fetches one frame of `layout`, and checks the hashes of its runs. Returns the content.
    ///
    /// # Errors
    /// The pack is damaged or missing, or the storage fails.
    pub async fn fetch_frame(
        &self,
        layout: &BackupLayout,
        frame: StoredFrame,
    ) -> Result<Vec<u8>, StoreError> {
        let StoredFrame { location, runs } = frame;
        let range = location.offset..location.offset.saturating_add(location.length);
        let object = self.read_raw(&location.pack_name(&layout.chain), Some(range)).await?;
        let (store, name, seed) = (self.clone(), location.frame_name(&layout.chain), layout.seed);
        let check = move || {
            let content = store.decrypt(&name, &object)?;
            let is_intact = |run: &FrameRun| {
                let blocks = run.bytes(&content, &run.range).map(|bytes| bytes.chunks(BLOCK_BYTES));
                blocks.is_some_and(|blocks| digest(blocks.map(|b| hash_block(b, seed))) == run.digest)
            };
            if runs.iter().all(is_intact) {
                Ok(content)
            } else {
                Err(StoreError::damaged(&name, "a block has the wrong hash"))
            }
        };
        self.blocking.run(check).await
    }
}

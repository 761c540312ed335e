//! Reads a base backup, and writes its files.

use std::fs::{DirBuilder, File};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use rustix::fs::{Advice, fadvise};

use super::Manifest;
use super::index::{Block, FrameLocation, IndexPart, hash_block};
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// A shorter run waits for the final flush, which can join it with its neighbours. In bytes.
const EARLY_WRITEBACK_BYTES: usize = 512 << 10;

/// Blocks that follow each other both in a frame and in a file.
pub(super) struct BlockRun {
    pub(super) path: Arc<str>,
    /// The offset in the file.
    pub(super) offset: u64,
    /// The range in the frame.
    pub(super) range: Range<usize>,
    pub(super) blocks: Vec<Block>,
}

impl BlockRun {
    /// Writes the bytes of the run into its file below `folder`.
    pub(super) fn write(&self, folder: &Path, bytes: &[u8]) -> Result<(), StoreError> {
        let path = folder.join(&*self.path);
        let file = File::options().write(true).open(&path);
        let written = file.and_then(|file| file.write_all_at(bytes, self.offset).map(|()| file));
        let file = written.map_err(write_error(path))?;
        if bytes.len() >= EARLY_WRITEBACK_BYTES {
            // With this advice, Linux begins to write the pages to the disk, and does not wait. So the disk
            // works while the next frames are fetched, and the final flush has little left to do.
            let _ = fadvise(&file, self.offset, NonZeroU64::new(bytes.len() as u64), Advice::DontNeed);
        }
        Ok(())
    }
}

impl Store {
    /// Reads all blocks of a backup, and checks their hashes. Writes the files into `folder`, if there is
    /// one. This folder must be empty, and nobody else may have access to it. The files are not flushed.
    /// `progress` is called with the number of bytes that were read since its last call.
    ///
    /// # Errors
    /// An object is damaged or missing, the storage fails, or a file can't be written.
    pub async fn read_backup(
        &self,
        manifest: &Manifest,
        folder: Option<&Path>,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), StoreError> {
        for number in manifest.index_parts.numbers() {
            let part = IndexPart::read(self, manifest, number).await?;
            let (frames, runs) = (part.frames.clone(), runs_by_frame(&part));
            if let Some(folder) = folder.map(Path::to_owned) {
                self.blocking.run(move || create_entries(&part, &folder)).await?;
            }
            let read = |(frame, runs)| self.read_frame(manifest, frame, runs, folder.map(Path::to_owned));
            let mut done =
                stream::iter(frames.into_iter().zip(runs)).map(read).buffer_unordered(PARALLEL_REQUESTS);
            while let Some(bytes) = done.try_next().await? {
                progress(bytes);
            }
        }
        Ok(())
    }

    /// Returns the size of the blocks in bytes.
    pub(super) async fn read_frame(
        &self,
        manifest: &Manifest,
        frame: FrameLocation,
        runs: Vec<BlockRun>,
        folder: Option<PathBuf>,
    ) -> Result<u64, StoreError> {
        let range = frame.offset..frame.offset.saturating_add(frame.length);
        let object = self.read_raw(&frame.pack_name(&manifest.chain), Some(range)).await?;
        let (store, name, seed) = (self.clone(), frame.frame_name(&manifest.chain), manifest.seed);
        let write = move || {
            let content = store.decrypt(&name, &object)?;
            let is_intact = |block: &Block| {
                let bytes = content.get(block.at..block.at.saturating_add(block.length));
                bytes.is_some_and(|bytes| hash_block(bytes, seed) == block.hash)
            };
            let mut size = 0;
            for run in runs {
                let bytes = content.get(run.range.clone()).filter(|_| run.blocks.iter().all(is_intact));
                let bytes = bytes.ok_or_else(|| StoreError::damaged(&name, "a block has the wrong hash"))?;
                if let Some(folder) = &folder {
                    run.write(folder, bytes)?;
                }
                size += bytes.len() as u64;
            }
            Ok(size)
        };
        self.blocking.run(write).await
    }
}

/// Sorts the blocks of a part by their frames, so that each frame is read once.
pub(super) fn runs_by_frame(part: &IndexPart) -> Vec<Vec<BlockRun>> {
    let mut by_frame: Vec<Vec<BlockRun>> = part.frames.iter().map(|_| Vec::new()).collect();
    for extent in &part.extents {
        let path: Arc<str> = extent.path.as_str().into();
        let mut offset = extent.offset;
        for blocks in
            extent.blocks.chunk_by(|a, b| a.frame == b.frame && a.at.saturating_add(a.length) == b.at)
        {
            let Some(first) = blocks.first() else { continue };
            let length: usize = blocks.iter().map(|block| block.length).sum();
            let range = first.at..first.at.saturating_add(length);
            if let Some(runs) = by_frame.get_mut(first.frame) {
                runs.push(BlockRun { path: path.clone(), offset, range, blocks: blocks.to_vec() });
            }
            offset += length as u64;
        }
    }
    by_frame
}

/// For the fuzzer: panics if a part of an index is accepted, and would lose a block or leave its folder.
pub(crate) fn check_index(content: &[u8]) {
    let Some(part) = IndexPart::decode(content) else { return };
    let blocks: usize = part.extents.iter().map(|extent| extent.blocks.len()).sum();
    assert_eq!(runs_by_frame(&part).iter().flatten().map(|run| run.blocks.len()).sum::<usize>(), blocks);
    let mut parts = part.extents.iter().flat_map(|extent| Path::new(&extent.path).components());
    assert!(parts.all(|part| matches!(part, std::path::Component::Normal(_))));
}

/// Creates the folders and the empty files that begin in this part.
fn create_entries(part: &IndexPart, folder: &Path) -> Result<(), StoreError> {
    for extent in part.extents.iter().filter(|extent| extent.offset == 0) {
        let path = folder.join(&extent.path);
        create_entry(&path, extent.is_folder).map_err(write_error(path))?;
    }
    Ok(())
}

pub(super) fn create_entry(path: &Path, is_folder: bool) -> io::Result<()> {
    if is_folder {
        DirBuilder::new().mode(0o700).create(path)
    } else {
        File::options().write(true).create_new(true).mode(0o600).open(path).map(drop)
    }
}

pub(super) fn write_error(path: PathBuf) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Write { path, source }
}

//! Restores the files of a base backup, and fetches only what the disk lacks.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustix::fs::{Mode, OFlags, open, openat};

use super::Manifest;
use super::index::{FrameLocation, IndexPart, hash_block};
use super::reader::{BlockRun, runs_by_frame};
use super::target_tree::TargetTree;
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// The folders in which a restore looks for blocks before it asks the store.
struct LocalBlocks {
    /// The folder that the restore writes.
    target: PathBuf,
    /// Whether an earlier restore has left files in `target`.
    is_resumed: bool,
    /// Folders that are only read.
    old: Vec<PathBuf>,
    /// The seed of the hashes.
    seed: u64,
}

impl Store {
    /// Makes `folder` contain exactly the files of a backup. Returns how many bytes came from the disk.
    ///
    /// A block comes from the disk if `folder` or one of the folders `old` has it at the same place, with the
    /// right hash. So a second call goes on after an interruption. A frame is fetched as a whole if the disk
    /// lacks one of its blocks.
    ///
    /// Nobody else may have access to `folder`. The folders `old` may belong to another user, be in use, or
    /// be missing. They are only read, and no link in them is followed. The files are not flushed. `progress`
    /// is called with the number of bytes that were restored since its last call.
    ///
    /// # Errors
    /// An object is damaged or missing, the storage fails, or a file can't be written.
    pub async fn restore_files(
        &self,
        manifest: &Manifest,
        folder: &Path,
        old: &[PathBuf],
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<u64, StoreError> {
        let target = folder.to_owned();
        let mut tree = self.blocking.run(move || TargetTree::open(target)).await?;
        let (target, is_resumed) = (folder.to_owned(), tree.has_leftovers());
        let local = Arc::new(LocalBlocks { target, is_resumed, old: old.to_vec(), seed: manifest.seed });
        let mut reused = 0;
        for number in manifest.index_parts.numbers() {
            let part = IndexPart::read(self, manifest, number).await?;
            let (frames, runs) = (part.frames.clone(), runs_by_frame(&part));
            tree = self.blocking.run(move || tree.add(&part).map(|()| tree)).await?;
            let restore = |(frame, runs)| self.restore_frame(manifest, frame, runs, local.clone());
            let mut waiting = frames.into_iter().zip(runs).map(restore);
            let mut running: FuturesUnordered<_> = waiting.by_ref().take(PARALLEL_REQUESTS).collect();
            while let Some(restored) = running.next().await {
                if restored.is_err() {
                    // A write goes on when its future is dropped, and would change the next backup that is
                    // restored into this folder.
                    while running.next().await.is_some() {}
                }
                let (bytes, is_reused) = restored?;
                running.extend(waiting.next());
                reused += if is_reused { bytes } else { 0 };
                progress(bytes);
            }
        }
        self.blocking.run(move || tree.finish()).await?;
        Ok(reused)
    }

    /// Returns the size of the blocks in bytes, and whether they came from the disk.
    async fn restore_frame(
        &self,
        manifest: &Manifest,
        frame: FrameLocation,
        runs: Vec<BlockRun>,
        local: Arc<LocalBlocks>,
    ) -> Result<(u64, bool), StoreError> {
        let target = local.target.clone();
        let (is_complete, runs) =
            self.blocking.run(move || local.supply(&runs).map(|is_complete| (is_complete, runs))).await?;
        if is_complete {
            return Ok((runs.iter().map(|run| run.range.len() as u64).sum(), true));
        }
        Ok((self.read_frame(manifest, frame, runs, Some(target)).await?, false))
    }
}

impl LocalBlocks {
    /// Puts the runs into the target, up to the first one that the disk lacks. Returns whether it had all.
    fn supply(&self, runs: &[BlockRun]) -> Result<bool, StoreError> {
        for run in runs {
            if self.is_resumed && self.read(&self.target, run).is_some() {
                continue;
            }
            let Some(bytes) = self.old.iter().find_map(|folder| self.read(folder, run)) else {
                return Ok(false);
            };
            // These are the bytes that were hashed, whatever has happened to their file since.
            run.write(&self.target, &bytes)?;
        }
        Ok(true)
    }

    /// The bytes of a run in `folder`, if each of its blocks has the right hash.
    fn read(&self, folder: &Path, run: &BlockRun) -> Option<Vec<u8>> {
        let file = open_below(folder, &run.path)?;
        let mut bytes = vec![0; run.range.len()];
        file.read_exact_at(&mut bytes, run.offset).ok()?;
        let mut rest = bytes.as_slice();
        for block in &run.blocks {
            let (content, after) = rest.split_at_checked(block.length)?;
            if hash_block(content, self.seed) != block.hash {
                return None;
            }
            rest = after;
        }
        Some(bytes)
    }
}

/// Opens a regular file for reading. Follows no link below `folder`, and does not wait for a pipe.
fn open_below(folder: &Path, path: &str) -> Option<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let mut here = open(folder, flags | OFlags::DIRECTORY, Mode::empty()).ok()?;
    for name in path.split('/') {
        here = openat(&here, name, flags | OFlags::NOFOLLOW, Mode::empty()).ok()?;
    }
    Some(File::from(here)).filter(|file| file.metadata().is_ok_and(|found| found.is_file()))
}

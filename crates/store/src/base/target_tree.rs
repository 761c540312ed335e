//! The folder that a restore writes, and what an earlier restore has left in it.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::CHUNK_BYTES;
use super::index::{FileExtent, IndexPart};
use super::reader::{create_entry, write_error};
use crate::StoreError;

/// Gives a folder the entries of a backup, and removes all else. The caller writes the blocks.
#[derive(Debug)]
pub(super) struct TargetTree {
    root: PathBuf,
    /// The entries that the backup has not named so far, and whether each is a folder.
    leftovers: HashMap<PathBuf, bool>,
    /// The files that were there before, with the ranges in which the backup has blocks.
    reused: HashMap<PathBuf, Vec<Range<u64>>>,
}

impl TargetTree {
    /// Lists the folder. Removes links and special files, so that no write leaves the folder.
    pub(super) fn open(root: PathBuf) -> Result<Self, StoreError> {
        let (mut leftovers, mut folders) = (HashMap::new(), vec![root.clone()]);
        while let Some(folder) = folders.pop() {
            let mut list = || -> io::Result<()> {
                for entry in fs::read_dir(&folder)? {
                    let path = entry?.path();
                    let found = fs::symlink_metadata(&path)?;
                    if found.is_dir() {
                        folders.push(path.clone());
                    } else if !found.is_file() || found.nlink() > 1 {
                        fs::remove_file(&path)?;
                        continue;
                    }
                    leftovers.insert(path, found.is_dir());
                }
                Ok(())
            };
            list().map_err(write_error(folder))?;
        }
        Ok(Self { root, leftovers, reused: HashMap::new() })
    }

    pub(super) fn has_leftovers(&self) -> bool {
        !self.leftovers.is_empty()
    }

    /// Creates the folders and the files that begin in this part, unless they are there.
    pub(super) fn add(&mut self, part: &IndexPart) -> Result<(), StoreError> {
        for extent in &part.extents {
            let path = self.root.join(&extent.path);
            if extent.offset == 0 {
                self.begin(&path, extent).map_err(write_error(path.clone()))?;
            }
            let Some(ranges) = self.reused.get_mut(&path) else { continue };
            let end = extent.offset + extent.blocks.iter().map(|block| block.length as u64).sum::<u64>();
            match ranges.last_mut() {
                _ if end == extent.offset => {}
                Some(last) if last.end == extent.offset => last.end = end,
                _ => ranges.push(extent.offset..end),
            }
        }
        Ok(())
    }

    fn begin(&mut self, path: &Path, extent: &FileExtent) -> io::Result<()> {
        match self.leftovers.remove(path) {
            Some(true) if extent.is_folder => return Ok(()),
            Some(false) if !extent.is_folder => {
                self.reused.insert(path.to_owned(), Vec::new());
                return Ok(());
            }
            Some(is_folder) => remove(path, is_folder)?,
            None => {}
        }
        create_entry(path, extent.is_folder)
    }

    /// Removes the entries and the bytes that the backup does not have.
    pub(super) fn finish(self) -> Result<(), StoreError> {
        for (path, is_folder) in self.leftovers {
            remove(&path, is_folder).map_err(write_error(path))?;
        }
        for (path, ranges) in self.reused {
            keep_only(&path, ranges).map_err(write_error(path))?;
        }
        Ok(())
    }
}

/// The entry may have been removed with its folder.
fn remove(path: &Path, is_folder: bool) -> io::Result<()> {
    match if is_folder { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        removed => removed,
    }
}

/// Cuts a file after the last of the ranges, and clears the holes between them. A backup has no hash for a
/// hole.
fn keep_only(path: &Path, mut ranges: Vec<Range<u64>>) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    ranges.sort_by_key(|range| range.start);
    let mut end = 0;
    for range in ranges {
        for offset in (end..range.start).step_by(CHUNK_BYTES) {
            let length = usize::try_from(range.start - offset).map_or(CHUNK_BYTES, |n| n.min(CHUNK_BYTES));
            let (mut found, zeros) = (vec![0; length], vec![0; length]);
            file.read_exact_at(&mut found, offset)?;
            if found != zeros {
                file.write_all_at(&zeros, offset)?;
            }
        }
        end = end.max(range.end);
    }
    file.set_len(end)
}

//! The checksums of the files' content: one for each sector, in a file beside each object.
//!
//! Like the objects, these files are synced only for a checkpoint, so a crash leaves any mixture of old and
//! new content and checksums. The log puts both right again: see [`Checksums::change`].

mod backfill;
mod damage;
mod merges;
mod reading;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub use damage::VolumeDamage;
pub(crate) use merges::Merges;
pub(crate) use reading::PendingChange;

use crate::backup::to_index;
use crate::storage::{CopyFile, Folder, Storage};
use crate::{Ino, LogMark, Op, Tree};

/// The bytes that one checksum covers. Direct I/O writes whole sectors and the kernel's cache whole pages, so
/// a write hardly ever has to be merged with older content.
pub(crate) const SECTOR: u64 = 512;

/// A file of checksums begins with its version (u64). A u32 for each sector follows. Both are little-endian.
const VERSION_SIZE: u64 = 8;
const SUM_SIZE: u64 = 4;

const ZEROS: [u8; SECTOR as usize] = [0; SECTOR as usize];

/// What a checkpoint says about the checksums.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SumsState {
    /// From this file and offset on, sectors may lack their checksum. They have 0 in its place.
    next: (Ino, u64),
    /// The files from this number on have had checksums since their creation.
    first_new: Ino,
    /// The least version of each file of checksums. It grows after each checkpoint if the file changes. So it
    /// is noticed if an object and its checksums are both missing, or both old.
    versions: BTreeMap<Ino, u64>,
}

impl SumsState {
    /// The state of a new copy of `tree`, which gets its checksums together with its content.
    pub(crate) fn complete(tree: &Tree) -> Self {
        Self { next: (tree.next(), 0), first_new: tree.next(), versions: BTreeMap::new() }
    }

    /// Makes a file of such a copy durable.
    pub(crate) fn finish_file(&mut self, storage: &dyn Storage, ino: Ino) -> io::Result<()> {
        self.versions.insert(ino, 1);
        storage.write(CopyFile::Sums(ino), 0, &1_u64.to_le_bytes())?;
        storage.sync(CopyFile::Sums(ino))?;
        storage.sync(CopyFile::Object(ino))
    }

    /// The offset from which on a file's sectors may lack their checksums.
    fn summed_until(&self, ino: Ino) -> u64 {
        match self.next {
            (next, _) if ino < next || ino >= self.first_new => u64::MAX,
            (next, offset) if ino == next => offset,
            _ => 0,
        }
    }
}

/// The checksums of an open copy. Whoever changes them holds the lock of the applied state.
#[derive(Debug)]
pub(crate) struct Checksums {
    storage: Arc<dyn Storage>,
    /// Never locked while a thread waits for the disk.
    pub(crate) state: Mutex<SumsState>,
}

/// The result of [`Checksums::read`].
#[derive(Debug)]
pub(crate) struct CheckedRead {
    /// How many of the bytes the object has. The rest are zeros.
    pub(crate) stored: usize,
    /// The offsets of the sectors that do not match their checksums.
    pub(crate) wrong: Vec<u64>,
}

impl Checksums {
    /// `saved` is what the checkpoint with this tree says. If it says nothing, a version without checksums
    /// may have changed any object, so all checksums are discarded.
    pub(crate) fn open(storage: Arc<dyn Storage>, tree: &Tree, saved: Option<SumsState>) -> io::Result<Self> {
        for ino in storage.list(Folder::Sums)?.into_iter().map(Ino) {
            if saved.is_none() || tree.size(ino).is_none() {
                storage.remove(CopyFile::Sums(ino))?;
            }
        }
        let first = || (tree.file_after(Ino::ROOT).unwrap_or(tree.next()), 0);
        let state = saved.unwrap_or_else(|| SumsState { next: first(), ..SumsState::complete(tree) });
        Ok(Self { storage, state: Mutex::new(state) })
    }

    /// Replaces `buffer` with a range of a file, and checks all sectors that the range touches. A sector that
    /// changes meanwhile may seem wrong.
    pub(crate) fn read(&self, ino: Ino, range: &Range<u64>, buffer: &mut Vec<u8>) -> io::Result<CheckedRead> {
        let summed_until = self.state.lock().summed_until(ino);
        let is_current = self.is_current(ino)?;
        let whole = whole_sectors(range);
        buffer.clear();
        buffer.resize(to_index(whole.end - whole.start), 0);
        let stored = self.storage.read(CopyFile::Object(ino), whole.start, buffer)?;
        let sectors = (whole.start..).step_by(ZEROS.len()).zip(buffer.chunks(ZEROS.len()));
        let wrong = sectors.zip(self.read_sums(ino, &whole)?).filter_map(|((at, bytes), known)| {
            let is_unknown = known == 0 && at >= summed_until;
            (!is_current || !is_unknown && known != sum(bytes)).then_some(at)
        });
        let wrong = wrong.collect();
        let before = to_index(range.start - whole.start);
        buffer.truncate(to_index(range.end - whole.start));
        buffer.drain(..before);
        Ok(CheckedRead { stored: stored.saturating_sub(before).min(buffer.len()), wrong })
    }

    fn read_sums(&self, ino: Ino, sectors: &Range<u64>) -> io::Result<Vec<u32>> {
        let mut bytes = vec![0; to_index(place(sectors.end) - place(sectors.start))];
        self.storage.read(CopyFile::Sums(ino), place(sectors.start), &mut bytes)?;
        Ok(bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect())
    }

    /// Makes the next read of a range come from the disk.
    pub(crate) fn forget(&self, ino: Ino, range: &Range<u64>) {
        self.storage.forget(CopyFile::Object(ino), range.start, range.end - range.start);
        // The kernel drops only whole pages.
        let (from, upto) = (place(range.start) / 4096 * 4096, place(range.end).next_multiple_of(4096));
        self.storage.forget(CopyFile::Sums(ino), from, upto - from);
    }

    /// Returns the first offset from `offset` on where a file has content, or should have some.
    pub(crate) fn next_content(&self, ino: Ino, offset: u64) -> Option<u64> {
        let data = self.storage.next_data(CopyFile::Object(ino), offset);
        self.first_summed(ino, offset..data.unwrap_or(u64::MAX)).or(data)
    }

    /// Returns the first offset in `range` whose checksum is not that of zeros.
    fn first_summed(&self, ino: Ino, mut range: Range<u64>) -> Option<u64> {
        const STEP: u64 = 1024 * SECTOR;
        while !range.is_empty() {
            let found = self.storage.next_data(CopyFile::Sums(ino), place(range.start))?;
            let at = found.saturating_sub(VERSION_SIZE) / SUM_SIZE * SECTOR;
            let mut sums = [0; (STEP / SECTOR * SUM_SIZE) as usize];
            let first = match self.storage.read(CopyFile::Sums(ino), place(at), &mut sums) {
                Ok(0) => return None,
                Ok(_) => sums.iter().position(|byte| *byte != 0),
                // The read of the content reports the error.
                Err(_) => Some(0),
            };
            if let Some(first) = first {
                return Some((at + first as u64 / SUM_SIZE * SECTOR).max(range.start))
                    .filter(|at| *at < range.end);
            }
            range.start = at + STEP;
        }
        None
    }

    /// Whether the file of checksums is at least as new as it has to be.
    fn is_current(&self, ino: Ino) -> io::Result<bool> {
        let Some(least) = self.state.lock().versions.get(&ino).copied() else { return Ok(true) };
        let mut found = [0; VERSION_SIZE as usize];
        self.storage.read(CopyFile::Sums(ino), 0, &mut found)?;
        Ok(u64::from_le_bytes(found) >= least)
    }

    /// Gives a file its next version. An outdated file stays so, unless it is empty now.
    pub(crate) fn raise_version(&self, ino: Ino, size: u64) -> io::Result<()> {
        if size == 0 || self.is_current(ino)? {
            let version = self.state.lock().versions.get(&ino).map_or(1, |version| version + 1);
            self.storage.write(CopyFile::Sums(ino), 0, &version.to_le_bytes())?;
            self.state.lock().versions.insert(ino, version);
        }
        Ok(())
    }

    pub(crate) fn remove(&self, ino: Ino) -> io::Result<()> {
        self.state.lock().versions.remove(&ino);
        self.storage.remove(CopyFile::Sums(ino))
    }

    /// Writes the checksums that a file has after `op`, which has not changed the object yet. `size` is the
    /// file's size after `op`. Returns the sectors that `op` changes in part, and that are wrong now.
    ///
    /// The checksum of a sector that is replaced as a whole follows from the log alone. That of a sector that
    /// changes in part is in `merges` before the object changes. So a replay never asks the object what is
    /// right.
    pub(crate) fn change(
        &self,
        (op, mark): (&Op<'_>, LogMark),
        (ino, range): (Ino, &Range<u64>),
        size: u64,
        merges: &mut Merges,
    ) -> io::Result<Vec<u64>> {
        let data: &[u8] = match op {
            Op::Write { data, .. } | Op::Repair { data, .. } => data,
            _ => &[],
        };
        let new_bytes = |from: u64| data.get(to_index(from - range.start)..).unwrap_or_default();
        let whole = replaced_sectors(range, size);
        let last = (range.end - 1) / SECTOR * SECTOR;
        let first = Some(range.start / SECTOR * SECTOR).filter(|first| *first != last);
        let edges = [first, Some(last)].map(|at| at.filter(|at| *at < size && !whole.contains(at)));
        let (mut before, mut after, mut wrong, mut changes) = ([0; 2], [0; 2], Vec::new(), false);
        for ((at, before), after) in edges.into_iter().zip(&mut before).zip(&mut after) {
            let Some(at) = at else { continue };
            let mut bytes = ZEROS;
            self.storage.read(CopyFile::Object(ino), at, &mut bytes)?;
            let (old, from) = (sum(&bytes), range.start.max(at));
            let part = bytes.iter_mut().take(to_index(range.end - at)).skip(to_index(from - at));
            part.zip(new_bytes(from).iter().chain(&ZEROS)).for_each(|(byte, new)| *byte = *new);
            *before = self.read_sums(ino, &(at..at + SECTOR))?.pop().unwrap_or(0);
            let is_unknown = *before == 0 && at >= self.state.lock().summed_until(ino);
            // What is wrong before the change stays wrong by as much.
            let error = if is_unknown || merges.is_unrecorded(mark) { 0 } else { *before ^ old };
            *after = sum(&bytes) ^ error;
            changes |= sum(&bytes) != old;
            wrong.extend((error != 0).then_some(at));
        }
        match merges.get(mark) {
            Some(recorded) => after = recorded,
            None if changes => merges.add(&*self.storage, mark, after)?,
            None => {}
        }
        let part = CopyFile::Sums(ino);
        match op {
            Op::Resize { .. } => self.storage.shorten(part, place(whole.start))?,
            _ if whole.is_empty() => {}
            Op::Clear { .. } => {
                self.storage.clear(part, place(whole.start), place(whole.end) - place(whole.start))?;
            }
            _ => {
                let bytes = new_bytes(whole.start);
                let bytes = bytes.get(..to_index(whole.end - whole.start)).unwrap_or(bytes);
                write_sums(&*self.storage, ino, whole.start, bytes)?;
            }
        }
        for ((at, before), after) in edges.into_iter().zip(before).zip(after) {
            if let Some(at) = at.filter(|_| before != after) {
                self.storage.write(part, place(at), &after.to_le_bytes())?;
            }
        }
        Ok(wrong)
    }
}

/// Writes the checksums of content that begins with a sector, and ends with a sector or with its file.
pub(crate) fn write_sums(storage: &dyn Storage, ino: Ino, offset: u64, content: &[u8]) -> io::Result<()> {
    let sums: Vec<[u8; 4]> = content.chunks(ZEROS.len()).map(|bytes| sum(bytes).to_le_bytes()).collect();
    storage.write(CopyFile::Sums(ino), place(offset), sums.as_flattened())
}

/// Widens a range to the sectors that it touches.
pub(crate) fn whole_sectors(range: &Range<u64>) -> Range<u64> {
    range.start / SECTOR * SECTOR..range.end.div_ceil(SECTOR).saturating_mul(SECTOR)
}

/// The sectors of which nothing old remains if `range` is overwritten. `size` is the file's size afterwards.
pub(crate) fn replaced_sectors(range: &Range<u64>, size: u64) -> Range<u64> {
    let end = if range.end >= size { whole_sectors(range).end } else { range.end / SECTOR * SECTOR };
    let start = range.start.div_ceil(SECTOR).saturating_mul(SECTOR);
    start..end.max(start)
}

/// Where the checksum of the sector with this offset is.
const fn place(offset: u64) -> u64 {
    VERSION_SIZE + offset / SECTOR * SUM_SIZE
}

/// The checksum of a sector that has these bytes, and zeros after them. A sector of zeros has the checksum 0,
/// so a hole in an object is a hole in its checksums.
fn sum(bytes: &[u8]) -> u32 {
    static OF_ZEROS: LazyLock<u64> = LazyLock::new(|| xxh3_64(&ZEROS));
    let hash = match ZEROS.get(bytes.len()..) {
        Some([]) | None => xxh3_64(bytes),
        Some(rest) => xxh3_64(&[bytes, rest].concat()),
    };
    (hash ^ *OF_ZEROS) as u32
}

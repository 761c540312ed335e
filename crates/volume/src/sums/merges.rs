//! The checksums of sectors that an operation has changed in part.
//!
//! After a crash such a sector may have the bytes of any later operation, so its old checksum can't confirm
//! the bytes that remain. Its new checksum is therefore made durable before the sector changes.

use std::collections::{BTreeSet, HashMap};
use std::io;

use xxhash_rust::xxh3::xxh3_64;

use crate::LogMark;
use crate::storage::{CopyFile, Folder, Storage, read_file};

/// The size of a record: the entry's LSN and checksum, the checksums of its first and last sector, and the
/// hash of all this. No record crosses a sector. The first one has only the LSN `unrecorded_until`.
const RECORD: u64 = 32;

/// The file of merges.
#[derive(Debug)]
pub(crate) struct Merges {
    /// Up to here, a version without checksums may have applied the log. Such a version removes the file when
    /// it opens the copy, because the file has the name of an object that does not exist.
    unrecorded_until: u64,
    /// The records that were there at the opening, by their entry's LSN and checksum.
    found: HashMap<(u64, u64), [u32; 2]>,
    /// The LSN and the offset of each record.
    places: BTreeSet<(u64, u64)>,
    /// The LSN of the checkpoint on the disk. No record up to it is needed any more.
    pub(crate) checkpoint: u64,
}

impl Merges {
    /// Reads the file, and makes it durable. `opened_at` is the end of the log that may have been applied.
    pub(crate) fn open(storage: &dyn Storage, opened_at: u64) -> io::Result<Self> {
        let bytes = read_file(storage, CopyFile::Merges)?.unwrap_or_default();
        let mut records = bytes.as_chunks::<{ RECORD as usize }>().0.iter().map(|record| parse(record));
        let first = records.next().flatten();
        if first.is_none() {
            storage.write(CopyFile::Merges, 0, &record([opened_at, 0, 0]))?;
        }
        storage.sync(CopyFile::Merges)?;
        storage.sync_names(Folder::Objects)?;
        let (mut found, mut places) = (HashMap::new(), BTreeSet::new());
        for (number, record) in (1..).zip(records) {
            let [lsn, check, sums] = record.unwrap_or_default();
            found.insert((lsn, check), [sums as u32, (sums >> 32) as u32]);
            places.insert((lsn, number * RECORD));
        }
        Ok(Self { unrecorded_until: first.map_or(opened_at, |[lsn, ..]| lsn), found, places, checkpoint: 0 })
    }

    /// Whether this entry may have changed an object, and not its checksums.
    pub(super) const fn is_unrecorded(&self, mark: LogMark) -> bool {
        mark.lsn <= self.unrecorded_until
    }

    /// The checksums that this entry has left when it was applied before.
    pub(super) fn get(&self, mark: LogMark) -> Option<[u32; 2]> {
        self.found.get(&(mark.lsn, mark.check)).copied().filter(|_| !self.is_unrecorded(mark))
    }

    /// Records the checksums that this entry is about to leave, durably.
    pub(super) fn add(&mut self, storage: &dyn Storage, mark: LogMark, sums: [u32; 2]) -> io::Result<()> {
        if self.is_unrecorded(mark) {
            return Ok(());
        }
        let free = self.places.first().copied().filter(|(lsn, _)| *lsn <= self.checkpoint);
        let offset = free.map_or((self.places.len() as u64 + 1) * RECORD, |(_, offset)| offset);
        if free.is_some() {
            self.places.pop_first();
        }
        self.places.insert((mark.lsn, offset));
        let [first, last] = sums.map(u64::from);
        storage.write(CopyFile::Merges, offset, &record([mark.lsn, mark.check, first | last << 32]))?;
        storage.sync(CopyFile::Merges)
    }
}

fn record(words: [u64; 3]) -> Vec<u8> {
    let mut bytes = words.map(u64::to_le_bytes).concat();
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

fn parse(bytes: &[u8]) -> Option<[u64; 3]> {
    let word = |n: usize| Some(u64::from_le_bytes(*bytes.get(n * 8..)?.first_chunk()?));
    let words = [word(0)?, word(1)?, word(2)?];
    (record(words) == bytes).then_some(words)
}

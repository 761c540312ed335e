//! Compares the files of all copies with each other.
//!
//! A comparison is an entry of the log ([`crate::Op::Verify`]). Each copy hashes the same region after it has
//! applied the same operations, so a difference can only be damage. The log itself needs no comparison,
//! because each entry's checksum covers the previous entry's checksum.

use std::io;
use std::ops::Range;

use rustix::io::Errno;
use trine_protocol::NodeName;
use xxhash_rust::xxh3::xxh3_64;

use crate::comparisons::{ComparisonCallback, CopyDigest, TrackedRegion, report_comparisons};
use crate::entry::LogMark;
use crate::op::Region;
use crate::shared::Shared;
use crate::storage::CopyFile;
use crate::sums::whole_sectors;
use crate::{Ino, MountBackend as _, Op, Tree, Volume, VolumeError};

/// The largest part of a file that is compared in one step, in bytes. No log is applied during this step.
pub const MAX_REGION_SIZE: u64 = 1 << 20;

/// How many regions of stored zeros a copy reads within a hole of the primary.
const MAX_ZERO_REGIONS: usize = 16;

/// The largest number of results that a standby keeps until a primary takes them.
const MAX_PENDING_DIGESTS: usize = 1024;

impl Shared {
    /// Hashes a region, as it is after the operation that ends at `at`.
    pub(crate) fn hash_region(&self, region: Region, at: LogMark, tree: &Tree) -> CopyDigest {
        if at.lsn <= self.opened_at() {
            return CopyDigest::Unsure;
        }
        match region {
            Region::Tree => match postcard::to_vec(tree) {
                Ok(bytes) => CopyDigest::Hash(xxh3_64(&bytes)),
                Err(_) => CopyDigest::Unreadable,
            },
            Region::Content { ino, offset, len } => {
                let there = tree.size(ino).unwrap_or(0).saturating_sub(offset).min(len).min(MAX_REGION_SIZE);
                let (part, range) = (CopyFile::Object(ino), offset..offset + there);
                let mut content = Vec::new();
                // The data must come from the disk. Cached data in memory would hide damage.
                self.sums.forget(ino, &range);
                let read = self.sums.read(ino, &range, &mut content);
                // The primary repairs a standby's copy, which is much cheaper than a new one.
                if self.state.lock().primary.is_some() {
                    self.note_read(ino, &range, &read);
                }
                match read.and_then(|read| read.checked(ino)) {
                    Ok(_) => {
                        let end = tree.size(ino).unwrap_or(0).min(offset.saturating_add(len));
                        let stray = self.first_content(part, offset.saturating_add(there)..end);
                        CopyDigest::Hash(xxh3_64(&content) ^ stray.unwrap_or(0))
                    }
                    // That is no fault of the copy.
                    Err(error) if is_shortage(&error) => CopyDigest::Unsure,
                    Err(error) => {
                        tracing::warn!(
                            %error,
                            place = self.storage.place(),
                            ?ino,
                            offset,
                            "a file's content can't be read",
                        );
                        CopyDigest::Unreadable
                    }
                }
            }
        }
    }

    /// Looks for content in a range that is a hole on the primary. Returns the offset of a part that has
    /// some. Gives up where this copy has stored many zeros.
    fn first_content(&self, part: CopyFile, mut range: Range<u64>) -> Option<u64> {
        for _ in 0..MAX_ZERO_REGIONS {
            let found = (!range.is_empty()).then(|| self.storage.next_data(part, range.start))??;
            let at = (found - found % MAX_REGION_SIZE).max(range.start);
            let mut content = vec![0; usize::try_from(range.end.checked_sub(at)?.min(MAX_REGION_SIZE)).ok()?];
            if self.storage.read(part, at, &mut content).is_err() || content.iter().any(|byte| *byte != 0) {
                return Some(at);
            }
            range.start = at + MAX_REGION_SIZE;
        }
        None
    }

    /// Passes results on: to the comparisons of this copy if it is the primary's, or else to the primary,
    /// over the stream.
    pub(crate) fn report_digests(&self, found: Vec<(u64, CopyDigest)>) {
        if found.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        let answered = match state.primary.as_mut() {
            Some(primary) => {
                found.into_iter().for_each(|(lsn, found)| primary.comparisons.add_own(lsn, found));
                primary.comparisons.take_finished()
            }
            None => {
                let more = (state.digests.len() + found.len())
                    .saturating_sub(MAX_PENDING_DIGESTS)
                    .min(state.digests.len());
                state.digests.drain(..more);
                state.digests.extend(found);
                self.publish(&mut state);
                Vec::new()
            }
        };
        drop(state);
        report_comparisons(answered);
    }
}

/// Whether the machine has too little memory or too many open files.
fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOMEM | Errno::MFILE | Errno::NFILE))
}

impl Volume {
    /// Divides a file of this size into regions, from the one with the byte `from` on. Only a hole is longer
    /// than [`MAX_REGION_SIZE`]. Each step blocks.
    pub fn regions(&self, ino: Ino, from: u64, size: u64) -> impl Iterator<Item = Region> + use<> {
        let (shared, mut next) = (self.shared.clone(), from - from % MAX_REGION_SIZE);
        // The file may grow, and only a whole sector can be repaired.
        let size = whole_sectors(&(0..size)).end;
        std::iter::from_fn(move || {
            let offset = Some(next).filter(|next| *next < size)?;
            let data = shared.sums.next_content(ino, offset).unwrap_or(size);
            next = (data - data % MAX_REGION_SIZE).max(offset + MAX_REGION_SIZE).min(size);
            Some(Region::Content { ino, offset, len: next - offset })
        })
    }

    /// Asks every copy, through the log, to hash a region. Calls `callback` with the results. If the volume
    /// is closed first, `callback` is dropped without a call.
    ///
    /// # Errors
    /// [`VolumeError::Closed`], or an error of the disk.
    pub fn verify(&self, region: Region, callback: ComparisonCallback) -> Result<(), VolumeError> {
        let shared = &self.shared;
        self.append_op(&Op::Verify { region }, |state, mark| {
            if let Some(primary) = state.primary.as_mut() {
                primary.comparisons.begin(mark.lsn, region, primary.standbys.keys().cloned(), callback);
            }
            // The entry is applied only after it is acknowledged, and log that nobody waits for is
            // acknowledged late. So this code waits for the entry.
            state.apply_wanted = mark.lsn;
            shared.call_when_committed(state, mark.lsn, Box::new(|_| ()));
        })
    }

    /// Records the result that a standby reports.
    pub(crate) fn add_digest(&self, node: &NodeName, lsn: u64, found: CopyDigest) {
        let mut state = self.shared.state.lock();
        let Some(primary) = state.primary.as_mut() else { return };
        primary.comparisons.add_standby(node, lsn, found);
        let answered = primary.comparisons.take_finished();
        drop(state);
        report_comparisons(answered);
    }

    /// Writes the majority's content of a region to every copy, if this copy has this content. `lsn` is the
    /// end of the entry that asked for the comparison. `majority_hash` is the hash that the majority has.
    /// Returns false if the region has changed meanwhile, or if this copy does not have the right content.
    ///
    /// # Errors
    /// [`VolumeError::Closed`], or an error of the disk.
    pub fn repair(&self, lsn: u64, majority_hash: u64) -> Result<bool, VolumeError> {
        let shared = &self.shared;
        // Nothing else is written from here on, so the region stays as it was checked.
        let one = shared.write_lock.lock();
        let watch = shared.state.lock().primary.as_mut().and_then(|l| l.comparisons.differing.remove(&lsn));
        let Some(TrackedRegion { region: Region::Content { ino, offset, len }, changed: false }) = watch
        else {
            return Ok(false);
        };
        let size = self.with_tree(|tree| tree.size(ino)).unwrap_or(0);
        let there = size.saturating_sub(offset).min(len).min(MAX_REGION_SIZE);
        let mut content = Vec::new();
        if shared.read_content(ino, &(offset..offset + there), &mut content).is_err()
            || xxh3_64(&content) != majority_hash
        {
            return Ok(false);
        }
        let op = Op::Repair { ino, offset, data: content.into() };
        self.append_locked(&one, &op, |state, mark| {
            if let Some(primary) = state.primary.as_mut() {
                primary.unapplied.add(&op, mark.lsn);
            }
            shared.call_when_committed(state, mark.lsn, Box::new(|_| ()));
        })?;
        Ok(true)
    }

    /// Returns the results of this copy since the last call, to be sent to the primary.
    pub(crate) fn take_digests(&self) -> Vec<(u64, CopyDigest)> {
        std::mem::take(&mut self.shared.state.lock().digests)
    }
}

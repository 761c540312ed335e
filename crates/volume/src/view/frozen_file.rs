//! Which bytes of a file a view still reads from the replica's object.

use std::collections::BTreeMap;
use std::ops::Range;

/// The unit of copying, in bytes: a page of the kernel, which is what the mount writes at least.
const BLOCK: u64 = 4096;

/// The number of blocks in one word of the bitmap.
const WORD: u64 = u64::BITS as u64;

/// A file that had content when its view was opened. A byte is *shared* with the replica's object if the byte
/// lies before `length`, and its block is not copied. All other bytes are in the view's own object.
#[derive(Debug)]
pub(super) struct FrozenFile {
    /// The size at the view's LSN in bytes, or the smallest size that the view has given the file since.
    length: u64,
    /// A bit for each copied block. Words without a bit are left out.
    copied: BTreeMap<u64, u64>,
}

impl FrozenFile {
    pub(super) fn new(length: u64) -> Self {
        Self { length, copied: BTreeMap::new() }
    }

    /// Returns the first run of shared bytes in `range`, with at most `max` bytes.
    pub(super) fn first_shared(&self, range: Range<u64>, max: u64) -> Option<Range<u64>> {
        let end = range.end.min(self.length);
        if range.start >= end {
            return None;
        }
        let first = (range.start / BLOCK..end.div_ceil(BLOCK)).find(|block| !self.is_copied(*block))?;
        let start = range.start.max(first * BLOCK);
        let end = end.min(start.saturating_add(max));
        let copied = (first..end.div_ceil(BLOCK)).find(|block| self.is_copied(*block));
        Some(start..copied.map_or(end, |block| block * BLOCK))
    }

    /// Widens a range that is about to change to the whole blocks that must be copied for this change.
    pub(super) fn blocks_around(&self, range: &Range<u64>) -> Range<u64> {
        let end = range.end.min(self.length);
        if range.start >= end {
            return 0..0;
        }
        range.start / BLOCK * BLOCK..end.next_multiple_of(BLOCK)
    }

    /// Records that the blocks of `range` are in the view's own object.
    pub(super) fn mark_copied(&mut self, range: &Range<u64>) {
        for block in range.start / BLOCK..range.end.div_ceil(BLOCK) {
            *self.copied.entry(block / WORD).or_default() |= 1 << (block % WORD);
        }
    }

    /// Records that the view has cut the file at `length`. The bytes after it never come back.
    pub(super) fn shorten(&mut self, length: u64) {
        self.length = self.length.min(length);
    }

    fn is_copied(&self, block: u64) -> bool {
        self.copied.get(&(block / WORD)).is_some_and(|word| word & (1 << (block % WORD)) != 0)
    }
}

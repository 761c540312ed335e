//! Writing to the end of the log.

use parking_lot::MutexGuard;

use super::{Journal, Tail};
use crate::entry::{Entries, EntrySpan, HEADER, Header, LogMark, decode, encode};
use crate::storage::CopyFile;
use crate::{Op, VolumeError};

impl Journal {
    /// Writes an operation to the end of the log. Returns the mark at the end of the entry.
    ///
    /// # Errors
    /// The errors of [`Journal::stage`] and of [`StagedEntry::write`].
    pub(crate) fn append(&self, op: &Op<'_>) -> Result<LogMark, VolumeError> {
        self.stage(op)?.write()
    }

    /// Prepares everything to write an operation to the end of the log. No other thread can write until the
    /// returned value is dropped.
    ///
    /// # Errors
    /// [`VolumeError::TooLarge`], or an error of the disk, for example because the disk is full. Nothing has
    /// changed then, and other operations may still succeed.
    pub(crate) fn stage(&self, op: &Op<'_>) -> Result<StagedEntry<'_>, VolumeError> {
        self.check_usable()?;
        let mut tail = self.tail.lock();
        let mut buffer = std::mem::take(&mut tail.buffer);
        let end = encode(op, tail.end, &mut buffer);
        tail.buffer = buffer;
        let end = end.ok_or(VolumeError::TooLarge)?;
        let from = tail.end.lsn;
        self.allocate(&mut tail, from, end.lsn)?;
        Ok(StagedEntry { journal: self, tail, end })
    }

    /// Writes the complete and valid entries at the start of `bytes`, which must follow the end of the log.
    /// Returns the number of bytes written. `check` gets each entry before anything is written.
    ///
    /// # Errors
    /// [`VolumeError::Invalid`]: the next bytes are not an entry of this log. The errors of `check` and of
    /// the disk.
    pub(crate) fn append_entries(
        &self,
        bytes: &[u8],
        mut check: impl FnMut(&Op<'_>, EntrySpan) -> Result<(), VolumeError>,
    ) -> Result<usize, VolumeError> {
        let mut tail = self.tail.lock();
        let start = tail.end;
        let mut ends = Vec::new();
        let mut entries = Entries::new(bytes, start);
        for (body, mark) in entries.by_ref() {
            let op = decode(body)
                .map_err(|_| VolumeError::Invalid("an operation that this version does not know"))?;
            check(&op, EntrySpan { from: ends.last().map_or(start.lsn, |m: &LogMark| m.lsn), end: mark })?;
            ends.push(mark);
        }
        let done = usize::try_from(ends.last().map_or(0, |m| m.lsn - start.lsn)).unwrap_or(usize::MAX);
        let rest = bytes.get(done..).unwrap_or_default();
        let whole = match rest.first_chunk::<HEADER>() {
            Some(header) => Header::parse(header).is_none_or(|h| rest.len() >= HEADER + h.length),
            None => false,
        };
        if whole {
            return Err(VolumeError::Invalid("bytes that are not an entry of this log"));
        }
        self.check_usable()?;
        let end = start.lsn + done as u64;
        self.allocate(&mut tail, start.lsn, end)?;
        self.write_log(start.lsn, bytes.get(..done).unwrap_or_default())?;
        for mark in ends {
            tail.end = mark;
            tail.add_mark(mark);
        }
        Ok(done)
    }

    pub(super) fn write_log(&self, at: u64, bytes: &[u8]) -> Result<(), VolumeError> {
        let segment = self.tuning.segment_size;
        let (mut at, mut rest) = (at, bytes);
        while !rest.is_empty() {
            let room = usize::try_from(segment - at % segment).unwrap_or(usize::MAX);
            let (piece, more) = rest.split_at_checked(room).unwrap_or((rest, &[]));
            let written = self.storage.write(CopyFile::Segment(at / segment), at % segment, piece);
            self.check_result(written, "write the log in")?;
            at += piece.len() as u64;
            rest = more;
        }
        Ok(())
    }
}

/// An operation that is ready to be written. The log stays locked until this value is dropped. If the value
/// is dropped without [`StagedEntry::write`], the log does not change.
#[derive(Debug)]
pub(crate) struct StagedEntry<'a> {
    journal: &'a Journal,
    tail: MutexGuard<'a, Tail>,
    end: LogMark,
}

impl StagedEntry<'_> {
    /// Returns the mark at the future end of the entry.
    pub(crate) fn end(&self) -> LogMark {
        self.end
    }

    /// Writes the entry. Returns the mark at its end.
    ///
    /// # Errors
    /// The errors of the disk. The log can't be written any more then, because an unknown part of the entry
    /// may be on the disk.
    pub(crate) fn write(mut self) -> Result<LogMark, VolumeError> {
        self.journal.write_log(self.tail.end.lsn, &self.tail.buffer)?;
        self.tail.end = self.end;
        self.tail.add_mark(self.end);
        Ok(self.end)
    }
}

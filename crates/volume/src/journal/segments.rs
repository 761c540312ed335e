//! The files of the log. Their space is allocated before it is needed.

use std::io;

use super::{Journal, Tail, failed};
use crate::error::{VolumeError, is_disk_full};
use crate::storage::{CopyFile, Folder, NEXT};

impl Journal {
    /// Allocates space in the files for the log from `from` to `upto`. Does not change existing log.
    pub(super) fn allocate(&self, tail: &mut Tail, from: u64, upto: u64) -> Result<(), VolumeError> {
        let segment = self.tuning.segment_size;
        for number in from / segment..upto.div_ceil(segment) {
            if tail.allocated.contains(&number) {
                continue;
            }
            if tail.segments.insert(number) {
                tail.names_changed = true;
            }
            let part = CopyFile::Segment(number);
            let room = || failed("allocate space for the log in", &*self.storage);
            let begin = self
                .storage
                .length(part)
                .map_err(room())?
                .unwrap_or(0)
                .max(from.saturating_sub(number * segment));
            self.write_zeros(part, begin, segment).map_err(room())?;
            tail.allocated.insert(number);
        }
        Ok(())
    }

    pub(super) fn write_zeros(&self, part: CopyFile, begin: u64, end: u64) -> io::Result<()> {
        let zeros = vec![0; usize::try_from(end.saturating_sub(begin).min(1 << 20)).unwrap_or(0)];
        let mut at = begin;
        while at < end {
            let step = usize::try_from(end - at).unwrap_or(usize::MAX).min(zeros.len());
            self.storage.write(part, at, zeros.get(..step).unwrap_or_default())?;
            at += step as u64;
        }
        Ok(())
    }

    /// Creates the next segment's file in advance, if it does not exist. Reuses a segment that nobody needs
    /// any more (all before `keep`), or else writes a new file full of zeros. Space that is only reserved
    /// would make each flush more expensive. Removes all other segments that nobody needs.
    ///
    /// If the disk is full, no file is created. [`Journal::stage`] then reports the error to the writer.
    ///
    /// # Errors
    /// The errors of the disk. No data is lost.
    pub(crate) fn prepare_next_segment(&self, keep: u64) -> Result<(), VolumeError> {
        let error = || failed("make a file for the log in", &*self.storage);
        let segment = self.tuning.segment_size;
        let (next, old) = {
            let mut tail = self.tail.lock();
            let old: Vec<u64> = tail.segments.range(..keep.min(tail.end.lsn) / segment).copied().collect();
            for number in &old {
                tail.segments.remove(number);
                tail.allocated.remove(number);
                tail.names_changed = true;
            }
            if let Some(last) = old.last() {
                let first = (last + 1) * segment;
                tail.marks.retain(|lsn, _| *lsn >= first);
            }
            let next = tail.end.lsn / segment + 1;
            ((!tail.segments.contains(&next)).then_some(next), old)
        };
        let mut old = old.into_iter();
        if let Some(next) = next {
            let made = match old.next() {
                Some(number) => self.recycle(number),
                None => self.create_next(),
            };
            match made {
                Err(e) if is_disk_full(&e) => {
                    tracing::warn!(
                        place = self.storage.place(),
                        "the disk is full: can't create the next log file in advance"
                    );
                    self.storage.remove(NEXT).map_err(error())?;
                }
                made => {
                    made.map_err(error())?;
                    let mut tail = self.tail.lock();
                    if tail.segments.insert(next) {
                        self.storage.rename(NEXT, CopyFile::Segment(next)).map_err(error())?;
                        tail.allocated.insert(next);
                        tail.names_changed = true;
                    }
                }
            }
        }
        for number in old {
            self.storage.remove(CopyFile::Segment(number)).map_err(error())?;
        }
        Ok(())
    }

    /// Turns a segment that nobody needs into [`NEXT`].
    fn recycle(&self, number: u64) -> io::Result<()> {
        self.storage.rename(CopyFile::Segment(number), NEXT)?;
        // The old name must be durably gone before the file gets other content. Otherwise a crash could leave
        // this content under the name of an old segment.
        self.storage.sync_names(Folder::Segments)?;
        if self.storage.length(NEXT)? == Some(self.tuning.segment_size) { Ok(()) } else { self.create_next() }
    }

    fn create_next(&self) -> io::Result<()> {
        // A crash can leave a file here that is also a segment under another name. So its content must not
        // change.
        self.storage.remove(NEXT)?;
        self.write_zeros(NEXT, 0, self.tuning.segment_size)?;
        self.storage.sync(NEXT)
    }
}

//! Reads the files' content while the log is applied to it.

use std::io;
use std::ops::Range;

use super::damage::{describe, is_damage};
use super::{CheckedRead, SECTOR, whole_sectors};
use crate::applied_state::AppliedState;
use crate::apply::redo;
use crate::op::overwritten;
use crate::shared::Shared;
use crate::{Ino, VolumeError};

/// Sectors that the entry with this end changes or removes.
pub(crate) type PendingChange = (u64, Ino, Range<u64>);

impl Shared {
    /// Replaces `buffer` with a range of a file. Returns how many of these bytes the object has: the rest are
    /// zeros. The caller must not hold the lock of the applied state.
    ///
    /// # Errors
    /// The error of the disk, or a checksum is wrong. The copy is known as damaged then.
    pub(crate) fn read_content(
        &self,
        ino: Ino,
        range: &Range<u64>,
        buffer: &mut Vec<u8>,
    ) -> io::Result<usize> {
        if let Some(read) = self.sums.read(ino, range, buffer).ok().filter(|read| read.wrong.is_empty()) {
            return Ok(read.stored);
        }
        // The content may have changed during the read. It can't while this lock is held.
        let mut files = self.applied_state.lock();
        let mut read = self.sums.read(ino, range, buffer);
        if let Ok(read) = &mut read {
            // A crash has left these sectors in any state, and the log will put them right.
            let applied = files.at.lsn;
            for (lsn, other, sectors) in self.pending_changes(&mut files).map_err(io::Error::other)? {
                if *lsn > applied && *other == ino && sectors.start < range.end && range.start < sectors.end {
                    read.wrong.retain(|at| !sectors.contains(at));
                }
            }
        }
        self.note_read(ino, range, &read);
        read?.checked(ino)
    }

    /// Checks that an object that ends at `length` has not lost content after it.
    pub(crate) fn check_end(&self, ino: Ino, length: u64) -> io::Result<()> {
        let at = self.sums.first_summed(ino, length.next_multiple_of(SECTOR)..u64::MAX).unwrap_or(length);
        self.read_content(ino, &(at..at + 1), &mut Vec::new()).map(drop)
    }

    /// Remembers the damage that a read has met while nothing has changed.
    pub(crate) fn note_read(&self, ino: Ino, range: &Range<u64>, read: &io::Result<CheckedRead>) {
        match read {
            Ok(read) => self.note_damaged_sectors(ino, &read.wrong),
            Err(error) if is_damage(error) => self.note_damaged_sectors(ino, &[whole_sectors(range).start]),
            Err(_) => {}
        }
    }

    /// What the log changes that is not applied yet, but may have been applied before.
    fn pending_changes<'a>(&self, files: &'a mut AppliedState) -> Result<&'a [PendingChange], VolumeError> {
        let upto = self.opened_at().max(self.journal.applied());
        if files.at.lsn < upto && files.pending.is_none() {
            let (mut tree, mut pending) = (files.tree.clone(), Vec::new());
            redo(self, files.at, upto, |op, mark| {
                let gone = tree.apply(op).map_err(|errno| self.differs(mark, errno))?;
                let changed = gone.into_iter().map(|ino| (ino, 0..u64::MAX)).chain(overwritten(op));
                pending.extend(changed.map(|(ino, range)| (mark.lsn, ino, whole_sectors(&range))));
                Ok(())
            })?;
            files.pending = Some(pending);
        }
        Ok(files.pending.as_deref().unwrap_or_default())
    }
}

impl CheckedRead {
    /// Returns how many bytes the object has, or an error if a sector is wrong.
    pub(crate) fn checked(&self, ino: Ino) -> io::Result<usize> {
        match self.wrong.first() {
            Some(at) => Err(io::Error::new(io::ErrorKind::InvalidData, describe(ino, *at))),
            None => Ok(self.stored),
        }
    }
}

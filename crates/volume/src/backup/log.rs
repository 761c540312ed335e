//! Reads the acknowledged log for a backup.

use super::to_index;
use crate::entry::{Entries, HEADER, MAX_BODY};
use crate::{Volume, VolumeError};

impl Volume {
    /// Reads the log from the LSN `from` on, up to `to` or as far as it is acknowledged. Neither LSN needs to
    /// be the end of an entry. Checks the entries, so damage on this disk does not get into a backup.
    ///
    /// The result is empty if a later call may succeed. `None`: this part of the log is no longer kept.
    ///
    /// # Errors
    /// [`VolumeError::Damaged`], [`VolumeError::Closed`], or an error of the disk.
    pub fn read_committed(&self, from: u64, to: u64) -> Result<Option<Vec<u8>>, VolumeError> {
        self.read_and_check(from, to).inspect_err(|error| self.shared.note_damage(error))
    }

    fn read_and_check(&self, from: u64, to: u64) -> Result<Option<Vec<u8>>, VolumeError> {
        let shared = &self.shared;
        let progress = shared.state.lock().progress;
        if progress.closed {
            return Err(VolumeError::Closed);
        }
        let to = to.min(progress.commit);
        if from >= to {
            return Ok(Some(Vec::new()));
        }
        // The check needs whole entries, and the checksum before the first of them.
        let Some(first) = shared.journal.last_mark_up_to(from) else { return Ok(None) };
        let end = progress.commit.min(to.saturating_add((HEADER + MAX_BODY) as u64));
        let mut log = vec![0; to_index(end - first.lsn)];
        let read = shared.journal.read(first.lsn, &mut log);
        // A file of the log may have been reused during the read.
        let start = self.log_start();
        if start > first.lsn {
            return Ok((start <= from).then(Vec::new));
        }
        log.truncate(read?);
        let intact = Entries::new(&log, first).last().map_or(first.lsn, |(_, end)| end.lsn);
        if intact < to {
            return Err(shared.damaged(intact));
        }
        log.truncate(to_index(to - first.lsn));
        Ok(Some(log.split_off(to_index(from - first.lsn))))
    }
}

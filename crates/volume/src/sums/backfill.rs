//! Computes the checksums of content that has none: of an older version, an adoption or a restore.

use std::io;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use super::damage::is_damage;
use super::{SECTOR, ZEROS, place, sum, whole_sectors};
use crate::apply::CheckpointData;
use crate::backup::to_index;
use crate::shared::Shared;
use crate::storage::CopyFile;
use crate::{Ino, VolumeError};

/// The most bytes of one step. No log is applied during a step.
const STEP: u64 = 1 << 20;

/// The least bytes that a step counts for, so that many small files are paced too.
const MIN_STEP: u64 = 32 << 10;

/// Bytes per second. A terabyte takes about five hours.
const PACE: f64 = (64 << 20) as f64;

/// After this many bytes, a checkpoint saves the progress.
const SAVE_INTERVAL: u64 = 1 << 30;

/// The pause while no step is possible.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

impl Shared {
    /// Returns once all content has checksums, or the volume is closed.
    pub(crate) fn backfill_loop(&self, ready: &SyncSender<CheckpointData>) -> Result<(), VolumeError> {
        let mut unsaved = 0;
        while !self.settings.is_lazy && (self.lacks_sums() || unsaved > 0) {
            let done = self.backfill_step()?;
            unsaved += done;
            if (unsaved >= SAVE_INTERVAL || !self.lacks_sums())
                && self.hand_over_checkpoint(&mut self.applied_state.lock(), ready)?
            {
                unsaved = 0;
            }
            let pause = if done == 0 { IDLE_PAUSE } else { Duration::from_secs_f64(done as f64 / PACE) };
            let mut state = self.state.lock();
            self.applied.wait_while_for(&mut state, |s| !s.progress.closed, pause);
            if state.progress.closed {
                break;
            }
        }
        Ok(())
    }

    fn lacks_sums(&self) -> bool {
        let state = self.sums.state.lock();
        state.next.0 < state.first_new
    }

    /// Does one step. Returns the bytes that it counts for, or 0 if no step is possible.
    pub(crate) fn backfill_step(&self) -> Result<u64, VolumeError> {
        let is_low = self.state.lock().disk_space.is_low();
        let mut files = self.applied_state.lock();
        // Until the log of the opening is applied, the objects are in the state that a crash has left.
        if !self.lacks_sums() || is_low || files.at.lsn < self.opened_at() {
            return Ok(0);
        }
        let (ino, offset) = self.sums.state.lock().next;
        let size = files.tree.size(ino).unwrap_or(0);
        let Some(data) = self.storage.next_data(CopyFile::Object(ino), offset).filter(|at| *at < size) else {
            self.sums.state.lock().next = (files.tree.file_after(ino).unwrap_or(files.tree.next()), 0);
            return Ok(MIN_STEP);
        };
        let range = whole_sectors(&(data..size.min(data + STEP)));
        let version = if files.dirty.insert(ino) { self.sums.raise_version(ino, size) } else { Ok(()) };
        match version.and_then(|()| self.add_sums(ino, range.start, range.end)) {
            Err(error) if is_damage(&error) => {
                // Only the sectors that the disk has lost stay without a checksum.
                let sectors = range.clone().step_by(ZEROS.len());
                let lost: Vec<u64> =
                    sectors.filter(|at| self.add_sums(ino, *at, at + SECTOR).is_err()).collect();
                self.note_damaged_sectors(ino, &lost);
            }
            added => added.map_err(self.failed("add checksums in"))?,
        }
        self.sums.state.lock().next = (ino, range.end);
        Ok((range.end - range.start).max(MIN_STEP))
    }

    /// A checksum that is there already stays, because the content may have been damaged since.
    fn add_sums(&self, ino: Ino, from: u64, upto: u64) -> io::Result<()> {
        let mut content = vec![0; to_index(upto - from)];
        self.storage.read(CopyFile::Object(ino), from, &mut content)?;
        let sectors = self.sums.read_sums(ino, &(from..upto))?.into_iter().zip(content.chunks(ZEROS.len()));
        let sums = sectors.map(|(known, bytes)| if known == 0 { sum(bytes) } else { known }.to_le_bytes());
        self.storage.write(CopyFile::Sums(ino), place(from), sums.collect::<Vec<_>>().as_flattened())
    }
}

//! The control files beside the log: how far the log was durable and applied.

use std::sync::atomic::Ordering;

use xxhash_rust::xxh3::xxh3_64;

use super::{Journal, failed};
use crate::VolumeError;
use crate::storage::{CopyFile, NEXT};

/// Stores the LSN up to which the log was durable.
pub(super) const DURABLE: CopyFile = CopyFile::Control("durable");

/// Stores the LSN up to which the log may be applied to the other files. Everything before this LSN was
/// acknowledged.
pub(super) const APPLIED: CopyFile = CopyFile::Control("applied");

/// All files of the log except its segments.
pub(crate) const CONTROL_FILES: [CopyFile; 3] = [DURABLE, APPLIED, NEXT];

impl Journal {
    /// Saves how far the log is durable. With this file, a loss of log on the disk is noticed. The file
    /// itself can be lost.
    ///
    /// # Errors
    /// The errors of the disk.
    pub(crate) fn save_durable(&self) -> Result<(), VolumeError> {
        let _one = self.flushing.lock();
        self.ignore_disk_full(self.write_lsn(DURABLE, self.durable()))
    }

    /// Ignores the error of a full disk, because a control file is not essential.
    pub(super) fn ignore_disk_full(&self, done: Result<(), VolumeError>) -> Result<(), VolumeError> {
        match done {
            Err(error) if error.is_disk_full() => {
                tracing::warn!(
                    place = self.storage.place(),
                    "the disk is full: can't save the progress of the log"
                );
                Ok(())
            }
            done => done,
        }
    }

    /// Saves that the log up to `upto` is about to be applied to the other files. This part of the log must
    /// be acknowledged and durable. The file survives the end of the process, but can be lost with the
    /// machine's power.
    ///
    /// # Errors
    /// The errors of the disk.
    pub(crate) fn save_applied(&self, upto: u64) -> Result<(), VolumeError> {
        if self.applied.fetch_max(upto, Ordering::AcqRel) < upto {
            self.write_lsn(APPLIED, upto)
        } else {
            Ok(())
        }
    }

    /// Returns the LSN up to which the log may be applied to the other files. Everything before this LSN was
    /// acknowledged.
    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    pub(super) fn write_lsn(&self, part: CopyFile, lsn: u64) -> Result<(), VolumeError> {
        let bytes = [lsn.to_le_bytes(), xxh3_64(&lsn.to_le_bytes()).to_le_bytes()].concat();
        self.storage.write(part, 0, &bytes).map_err(failed("write the log's progress in", &*self.storage))
    }

    /// Returns the LSN in a control file, or 0 if there is no valid file.
    pub(super) fn read_lsn(&self, part: CopyFile) -> Result<u64, VolumeError> {
        let mut bytes = [0; 16];
        self.storage
            .read(part, 0, &mut bytes)
            .map_err(failed("read the log's progress in", &*self.storage))?;
        let (Some(lsn), Some(check)) = (bytes.first_chunk::<8>(), bytes.last_chunk::<8>()) else {
            return Ok(0);
        };
        let sound = xxh3_64(lsn) == u64::from_le_bytes(*check);
        Ok(if sound { u64::from_le_bytes(*lsn) } else { 0 })
    }
}

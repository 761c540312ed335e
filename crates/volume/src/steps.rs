//! The work of a volume's threads, one step at a time, for tests. The calls are the same, but the test
//! chooses their order.

use std::sync::Arc;

use crate::apply::CheckpointData;
use crate::tuning::Tuning;
use crate::{Storage, Volume, VolumeError, VolumeSettings};

/// An open volume without threads.
#[derive(Clone, Debug)]
pub struct SteppedVolume {
    /// The volume. A call that waits for a thread's work waits forever.
    pub volume: Volume,
}

/// A checkpoint that is not written to the disk yet.
#[derive(Debug)]
pub struct PendingCheckpoint(CheckpointData);

/// Like [`Volume::open`], with threads, but with another tuning.
///
/// # Errors
/// The errors of [`Volume::open`].
pub fn open_with_tuning(
    storage: Arc<dyn Storage>,
    settings: VolumeSettings,
    tuning: Tuning,
) -> Result<Volume, VolumeError> {
    Volume::open_with_tuning(storage, settings, tuning)
}

impl SteppedVolume {
    /// Like [`Volume::open`], but without threads and with another tuning.
    ///
    /// # Errors
    /// The errors of [`Volume::open`].
    pub fn open(
        storage: Arc<dyn Storage>,
        settings: VolumeSettings,
        tuning: Tuning,
    ) -> Result<Self, VolumeError> {
        Ok(Self { volume: Volume::open_without_threads(storage, settings, tuning)? })
    }

    /// Applies a part of the acknowledged log. Returns false if nothing is left to apply.
    ///
    /// # Errors
    /// The errors of the thread that does this work. They close the volume.
    pub fn apply(&self) -> Result<bool, VolumeError> {
        let shared = &self.volume.shared;
        let progress = shared.state.lock().progress;
        let upto = progress.commit.min(progress.durable);
        let from = shared.applied_state.lock().at.lsn;
        if upto <= from {
            return Ok(false);
        }
        self.check(shared.apply_batch(upto)).map(|applied| applied < upto)
    }

    /// Does the first half of a checkpoint: collects its content.
    ///
    /// # Errors
    /// The errors of the thread that does this work. They close the volume.
    pub fn begin_checkpoint(&self) -> Result<PendingCheckpoint, VolumeError> {
        let shared = &self.volume.shared;
        let mut files = shared.applied_state.lock();
        let pending = self.check(shared.prepare_checkpoint(&files))?;
        files.dirty.clear();
        Ok(PendingCheckpoint(pending))
    }

    /// Does the second half of a checkpoint: makes the checkpoint durable, with all file content that it
    /// needs.
    ///
    /// # Errors
    /// The errors of the thread that does this work. They close the volume.
    pub fn write_checkpoint(&self, checkpoint: &PendingCheckpoint) -> Result<(), VolumeError> {
        self.check(self.volume.shared.write_checkpoint(&checkpoint.0))
    }

    /// Computes the checksums of a part of the content that has none. Returns false if nothing was done.
    ///
    /// # Errors
    /// The errors of the thread that does this work. They close the volume.
    pub fn backfill(&self) -> Result<bool, VolumeError> {
        self.check(self.volume.shared.backfill_step()).map(|done| done > 0)
    }

    /// Writes the log's control files, and prepares and removes its files.
    ///
    /// # Errors
    /// The errors of the thread that does this work. They close the volume.
    pub fn maintain_log(&self) -> Result<(), VolumeError> {
        let shared = &self.volume.shared;
        self.check(shared.journal.save_durable())?;
        self.check(shared.journal.prepare_next_segment(shared.first_needed()))
    }

    fn check<T>(&self, done: Result<T, VolumeError>) -> Result<T, VolumeError> {
        done.inspect_err(|error| self.volume.shared.close_after_error(error))
    }
}

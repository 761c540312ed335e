//! The copy of a standby, which takes the log from the primary.

use std::sync::atomic::Ordering;

use crate::entry::LogMark;
use crate::state::StandbyAck;
use crate::volume::{Volume, track_epoch};
use crate::{Grade, Op, VolumeError};

impl Volume {
    /// Takes log from the primary: the complete and valid entries at the start of `bytes`, which must follow
    /// the end of the log. Returns the number of bytes taken.
    ///
    /// # Errors
    /// [`VolumeError::Invalid`]: the bytes are not log, or do not follow the end of the log.
    /// [`VolumeError::Closed`]. The errors of the disk.
    pub fn receive(&self, bytes: &[u8]) -> Result<usize, VolumeError> {
        let shared = &self.shared;
        {
            let state = shared.state.lock();
            if state.progress.closed || state.primary.is_some() {
                return Err(VolumeError::Closed);
            }
        }
        let mut lineage = self.lineage();
        let mut apply_wanted = 0;
        let done = shared.journal.append_entries(bytes, |op, span| {
            if matches!(op, Op::Verify { .. }) {
                apply_wanted = span.end.lsn;
            }
            track_epoch(&mut lineage, op, span)
        });
        let done = done.inspect_err(|e| shared.close_unless_disk_full(e))?;
        let end = shared.journal.end().lsn;
        let mut state = shared.state.lock();
        state.lineage = lineage;
        state.progress.end = end;
        state.apply_wanted = state.apply_wanted.max(apply_wanted);
        if state.is_flush_due() {
            shared.flusher.notify_one();
        }
        Ok(done)
    }

    /// Returns the progress of this copy, for the primary.
    #[must_use]
    pub fn standby_ack(&self) -> StandbyAck {
        let state = self.shared.state.lock();
        StandbyAck { received: state.progress.end, durable: state.progress.durable, room: state.disk_space }
    }

    /// Returns when a standby counts as having a commit.
    #[must_use]
    pub fn grade(&self) -> Grade {
        self.shared.settings.grade
    }

    /// Records that the primary has acknowledged the log up to `commit`.
    pub fn set_commit(&self, commit: u64) {
        let mut state = self.shared.state.lock();
        let commit = commit.min(state.progress.end);
        if commit > state.progress.commit && state.primary.is_none() {
            state.progress.commit = commit;
            self.shared.wake(&mut state);
        }
    }

    /// Truncates the log at `to`. Nothing may be received at the same time.
    ///
    /// # Errors
    /// [`VolumeError::AlreadyApplied`]: log after `to` is acknowledged and may be applied.
    /// [`VolumeError::Invalid`]: no entry ends at `to`, or this copy writes the log. The errors of the disk.
    pub fn truncate(&self, to: u64) -> Result<(), VolumeError> {
        let shared = &self.shared;
        let files = shared.applied_state.lock();
        // After a restart, the files can be ahead of the checkpoint. The log's control file says how far.
        let applied = files.at.lsn.max(shared.journal.applied());
        if applied > to {
            return Err(VolumeError::AlreadyApplied { to, applied });
        }
        if shared.state.lock().primary.is_some() {
            return Err(VolumeError::Invalid("a request to truncate the log that this node writes"));
        }
        let check =
            shared.journal.checksum_at(to)?.ok_or(VolumeError::Invalid("an LSN where no entry ends"))?;
        shared.journal.truncate(LogMark { lsn: to, check }).inspect_err(|e| shared.close_after_error(e))?;
        shared.opened_at.fetch_min(to, Ordering::AcqRel);
        let mut state = shared.state.lock();
        state.lineage.cut(to);
        state.progress.end = to;
        state.progress.durable = state.progress.durable.min(to);
        state.progress.commit = state.progress.commit.min(to);
        state.apply_wanted = state.apply_wanted.min(to);
        shared.publish(&mut state);
        drop(state);
        drop(files);
        Ok(())
    }
}

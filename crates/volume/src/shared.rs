//! The state that an open volume, its threads and its streams share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;
use trine_platform::{BootClock, Clock as _};

use crate::applied_state::AppliedState;
use crate::entry::LogMark;
use crate::journal::Journal;
use crate::state::{LogProgress, State, SyncCallback};
use crate::storage::Storage;
use crate::sums::{Checksums, VolumeDamage};
use crate::tuning::Tuning;
use crate::waiting_writes::WaitingWrites;
use crate::{VolumeError, VolumeSettings};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) journal: Journal,
    pub(crate) sums: Checksums,
    pub(crate) damage: Mutex<VolumeDamage>,
    pub(crate) identity: u64,
    pub(crate) settings: VolumeSettings,
    pub(crate) tuning: Tuning,
    /// The end of the log when the volume was opened, or where it was truncated since. Log before this LSN
    /// may have been applied already, before the volume was opened.
    pub(crate) opened_at: AtomicU64,
    /// Held while this node writes an entry to the log. Locked before all other locks.
    pub(crate) write_lock: Mutex<()>,
    /// Held only for a moment, and never while a thread waits for a disk.
    pub(crate) state: Mutex<State>,
    /// The thread that flushes waits here. Like the thread that applies, it is woken only if it has work to
    /// do, because to wake a thread costs more than most changes.
    pub(crate) flusher: Condvar,
    /// The thread that applies waits here.
    pub(crate) applier: Condvar,
    /// The thread that creates the log's files waits here.
    pub(crate) maintainer: Condvar,
    /// Notified when more log is applied. Reads and writes can wait for this.
    pub(crate) applied: Condvar,
    pub(crate) applied_state: Mutex<AppliedState>,
    pub(crate) waiting_writes: WaitingWrites,
    /// How many writes and syncs the mount has asked for.
    pub(crate) writes: AtomicU64,
    pub(crate) syncs: AtomicU64,
    /// The LSN of the checkpoint on the disk.
    pub(crate) checkpoint_lsn: AtomicU64,
    pub(crate) progress: watch::Sender<LogProgress>,
    /// The same progress, for the streams to the standbys. A stream is woken only if it has something to
    /// send.
    pub(crate) stream_progress: watch::Sender<LogProgress>,
    pub(crate) threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Shared {
    pub(crate) fn opened_at(&self) -> u64 {
        self.opened_at.load(Ordering::Acquire)
    }

    /// Publishes the progress to threads and tasks.
    pub(crate) fn publish(&self, state: &mut State) {
        let now = state.progress;
        let segment = |lsn: u64| lsn / self.tuning.segment_size;
        if segment(state.published_end) != segment(now.end) {
            state.new_segment = true;
            self.maintainer.notify_one();
        }
        state.published_end = now.end;
        self.progress.send_replace(now);
        self.stream_progress.send_if_modified(|last| {
            let before = std::mem::replace(last, now);
            // The acknowledged LSN is sent with the next log, unless somebody waits until the log is applied.
            let hurries = before.commit < now.commit.min(state.apply_wanted);
            hurries || (before.end, before.wanted, before.closed) != (now.end, now.wanted, now.closed)
        });
        self.wake(state);
    }

    /// Wakes the threads that have something to do.
    pub(crate) fn wake(&self, state: &mut State) {
        if state.is_flush_due() {
            self.flusher.notify_one();
        }
        if state.is_apply_due() || state.applier_idle && state.is_apply_possible() {
            state.applier_idle = false;
            self.applier.notify_one();
        }
        if state.progress.closed {
            self.flusher.notify_one();
            self.applier.notify_one();
            self.maintainer.notify_one();
            self.applied.notify_all();
        }
    }

    /// Makes sure that the log up to `lsn` is applied soon, because somebody waits for this.
    pub(crate) fn apply_soon(&self, state: &mut State, lsn: u64) {
        if lsn > state.apply_wanted {
            state.apply_wanted = lsn;
            state.progress.wanted = state.progress.wanted.max(lsn);
            self.publish(state);
        }
    }

    pub(crate) fn flush(&self) -> Result<(), VolumeError> {
        // After a disk error no progress is reported.
        if self.state.lock().failed {
            return Err(VolumeError::Closed);
        }
        self.journal.flush().inspect_err(|e| self.close_after_error(e))?;
        let mut state = self.state.lock();
        // Uses the current end: the flushed log may have been truncated since, and replaced by other log.
        state.progress.durable = self.journal.durable().min(state.progress.end);
        let done = state.advance_commit(BootClock.now());
        self.publish(&mut state);
        drop(state);
        run_callbacks(done, Ok(()));
        Ok(())
    }

    /// Calls `done` once the log is acknowledged up to `lsn`.
    pub(crate) fn call_when_committed(&self, state: &mut State, lsn: u64, done: SyncCallback) {
        state.last_id += 1;
        let number = state.last_id;
        state.waiters.insert((lsn, number), done);
        state.progress.wanted = state.progress.wanted.max(lsn);
        self.publish(state);
    }

    pub(crate) fn close(&self, why: &str) {
        let mut state = self.state.lock();
        let done = state.close(why);
        self.publish(&mut state);
        drop(state);
        run_callbacks(done, Err(rustix::io::Errno::IO));
    }

    /// Closes the volume after an error of the disk or of the copy. Nothing is tried again after such an
    /// error, because the state of the data on the disk is unknown.
    pub(crate) fn close_after_error(&self, error: &VolumeError) {
        if matches!(
            error,
            VolumeError::Io { .. } | VolumeError::Damaged { .. } | VolumeError::Diverged { .. },
        ) {
            tracing::error!(%error, "the volume is closed after an error");
            if matches!(error, VolumeError::Damaged { .. } | VolumeError::Diverged { .. }) {
                self.state.lock().corrupt = true;
            }
            self.state.lock().failed = true;
            self.close(&error.to_string());
        }
    }

    /// Like [`Shared::close_after_error`], but does nothing if the disk was full and nothing was written.
    pub(crate) fn close_unless_disk_full(&self, error: &VolumeError) {
        if !(error.is_disk_full() && self.journal.is_usable()) {
            self.close_after_error(error);
        }
    }

    pub(crate) fn differs(&self, mark: LogMark, errno: rustix::io::Errno) -> VolumeError {
        VolumeError::Diverged { place: self.storage.place(), lsn: mark.lsn, errno }
    }

    pub(crate) fn check_disk_space(&self) -> Result<(), VolumeError> {
        let space = self.storage.disk_space().map_err(|source| VolumeError::Io {
            action: "read the free disk space of",
            place: self.storage.place(),
            source,
        })?;
        let mut state = self.state.lock();
        let full = space.is_full(state.disk_full);
        let news = state.disk_space.rounded() != space.rounded() || state.disk_full != full;
        (state.disk_space, state.disk_full) = (space, full);
        if news {
            self.publish(&mut state);
        }
        Ok(())
    }

    /// Returns the LSN from which on the log must be kept.
    pub(crate) fn first_needed(&self) -> u64 {
        let first = self.journal.start();
        // A reader that pins the log from now on needs it only from the checkpoint on.
        let state = self.state.lock();
        let pinned = state.pins.values().min().copied().unwrap_or(u64::MAX);
        let end = state.progress.end;
        // If space is tight, each call releases half of the log, until there is enough space.
        let there = end.saturating_sub(first);
        let retain = if state.disk_space.is_low() {
            (there / 2).min(self.settings.retain)
        } else {
            self.settings.retain
        };
        let retained = end.saturating_sub(retain);
        self.checkpoint_lsn.load(Ordering::Acquire).min(retained).min(pinned)
    }
}

pub(crate) fn run_callbacks(done: Vec<SyncCallback>, outcome: Result<(), rustix::io::Errno>) {
    for done in done {
        done(outcome);
    }
}

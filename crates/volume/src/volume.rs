//! An open copy of a volume.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;
use trine_platform::{BootClock, Clock as _};
use trine_protocol::{Epoch, NodeName, Position, SyncSetting};

use crate::applied_state::AppliedState;
use crate::apply::redo;
use crate::checkpoint::Checkpoint;
use crate::comparisons::{Comparisons, report_comparisons};
use crate::entry::{EntrySpan, LogMark};
use crate::journal::Journal;
use crate::shared::{Shared, run_callbacks};
use crate::state::{LogProgress, PrimaryState, StandbyAck, State, SyncCallback, VolumeStandby};
use crate::storage::{CHECKPOINT, CopyFile, Folder, NEW_CHECKPOINT, Storage};
use crate::sums::Checksums;
use crate::sync_timer::SyncTimer;
use crate::tuning::Tuning;
use crate::unapplied::Unapplied;
use crate::waiting_writes::WaitingWrites;
use crate::{DiskSpace, Ino, Lineage, Op, SyncTimes, Tree, VolumeError, VolumeSettings, VolumeSize};

/// An open copy of a volume: its log, and the files that result from the log.
///
/// A standby's copy takes the log from the primary ([`Volume::receive`]). The primary's copy writes the log
/// ([`Volume::promote`], then the methods of [`crate::MountBackend`]). Only acknowledged log is applied to
/// the files. So a part of the log that must be removed ([`Volume::truncate`]) has never changed the files.
#[derive(Clone, Debug)]
pub struct Volume {
    pub(crate) shared: Arc<Shared>,
}

/// Computes the identity of a cluster's volume from the cluster's identifier.
#[must_use]
pub fn identity_of(cluster: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(cluster.as_bytes())
}

/// Whether trine creates files or folders with this name in the folder of a copy.
#[must_use]
pub fn is_copy_entry(name: &OsStr) -> bool {
    let is_log_control = |file: &CopyFile| matches!(file, CopyFile::Control(known) if name == *known);
    crate::journal::CONTROL_FILES.iter().any(is_log_control)
        || [CHECKPOINT, NEW_CHECKPOINT, "journal", "objects"].iter().any(|known| name == *known)
}

impl Volume {
    /// Creates an empty volume: its first copy.
    ///
    /// # Errors
    /// [`VolumeError::Exists`], or an error of the disk.
    pub fn create(storage: &dyn Storage, identity: u64, first: Epoch, tree: Tree) -> Result<(), VolumeError> {
        if Checkpoint::read(storage)?.is_some() {
            return Err(VolumeError::Exists(storage.place()));
        }
        // Remains of an older volume would look like the log of the new one.
        let failed = |source| VolumeError::Io { action: "clear", place: storage.place(), source };
        for number in storage.list(Folder::Segments).map_err(failed)? {
            storage.remove(CopyFile::Segment(number)).map_err(failed)?;
        }
        for note in crate::journal::CONTROL_FILES.into_iter().chain([CopyFile::Merges]) {
            storage.remove(note).map_err(failed)?;
        }
        for folder in [Folder::Segments, Folder::Objects, Folder::Control] {
            storage.sync_names(folder).map_err(failed)?;
        }
        let at = LogMark { lsn: 0, check: identity };
        let checkpoint = Checkpoint::new(identity, at, Lineage::new(first), BTreeMap::new(), tree);
        Checkpoint::write(&checkpoint.to_bytes()?, storage)
    }

    /// Returns the identity of the volume in `storage`, or `None` if there is no volume.
    ///
    /// # Errors
    /// The volume can't be read.
    pub fn read_identity(storage: &dyn Storage) -> Result<Option<u64>, VolumeError> {
        Ok(Checkpoint::read(storage)?.map(|c| c.identity))
    }

    /// Like [`Volume::read_identity`], and also returns the epoch of the copy's checkpoint.
    ///
    /// # Errors
    /// The volume can't be read.
    pub fn read_identity_and_epoch(storage: &dyn Storage) -> Result<Option<(u64, Epoch)>, VolumeError> {
        Ok(Checkpoint::read(storage)?.map(|c| (c.identity, c.lineage.epoch())))
    }

    /// Opens a copy. The copy neither takes nor writes log yet. When this returns, the whole log is durable
    /// on the disk.
    ///
    /// # Errors
    /// [`VolumeError::Missing`], [`VolumeError::Damaged`], or an error of the disk.
    pub fn open(storage: Arc<dyn Storage>, settings: VolumeSettings) -> Result<Self, VolumeError> {
        Self::open_with_tuning(storage, settings, Tuning::default())
    }

    pub(crate) fn open_with_tuning(
        storage: Arc<dyn Storage>,
        settings: VolumeSettings,
        tuning: Tuning,
    ) -> Result<Self, VolumeError> {
        let this = Self::open_without_threads(storage, settings, tuning)?;
        let shared = &this.shared;
        let threads = Shared::start(shared).map_err(|source| VolumeError::Io {
            action: "start threads for",
            place: shared.storage.place(),
            source,
        })?;
        *shared.threads.lock() = threads;
        Ok(this)
    }

    /// Like [`Volume::open`], but without threads: nothing happens in the background.
    pub(crate) fn open_without_threads(
        storage: Arc<dyn Storage>,
        settings: VolumeSettings,
        tuning: Tuning,
    ) -> Result<Self, VolumeError> {
        let (checkpoint, sums) =
            Checkpoint::read_with_sums(&*storage)?.ok_or_else(|| VolumeError::Missing(storage.place()))?;
        let mut lineage = checkpoint.lineage.clone();
        let journal = Journal::open(storage.clone(), tuning, checkpoint.at, checkpoint.marks, |op, span| {
            track_epoch(&mut lineage, op, span)
        })?;
        remove_unknown_objects(&*storage, &checkpoint.tree)?;
        let sums = Checksums::open(storage.clone(), &checkpoint.tree, sums);
        let sums = sums.map_err(crate::backup::failed("clean up", &*storage))?;
        let at = checkpoint.at;
        let end = journal.end().lsn;
        let progress =
            LogProgress { end, durable: end, commit: at.lsn, applied: at.lsn, ..LogProgress::default() };
        let state = State {
            progress,
            lineage,
            primary: None,
            setting: SyncSetting::Wait,
            grade: settings.grade,
            waiters: BTreeMap::new(),
            sync_timer: SyncTimer::default(),
            last_id: 0,
            published_end: end,
            apply_wanted: 0,
            new_segment: false,
            applier_idle: false,
            disk_space: DiskSpace::default(),
            disk_full: false,
            pins: BTreeMap::new(),
            digests: Vec::new(),
            close_reason: None,
            corrupt: false,
            failed: false,
        };
        let files = AppliedState {
            tree: checkpoint.tree,
            at,
            lineage: checkpoint.lineage,
            dirty: BTreeSet::new(),
            merges: None,
            pending: None,
        };
        let shared = Arc::new(Shared {
            storage,
            journal,
            sums,
            damage: Mutex::default(),
            identity: checkpoint.identity,
            settings,
            tuning,
            opened_at: AtomicU64::new(end),
            write_lock: Mutex::new(()),
            state: Mutex::new(state),
            flusher: Condvar::new(),
            applier: Condvar::new(),
            maintainer: Condvar::new(),
            applied: Condvar::new(),
            applied_state: Mutex::new(files),
            waiting_writes: WaitingWrites::default(),
            writes: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            checkpoint_lsn: AtomicU64::new(at.lsn),
            progress: watch::channel(progress).0,
            stream_progress: watch::channel(progress).0,
            threads: Mutex::default(),
        });
        shared.check_disk_space()?;
        Ok(Self { shared })
    }

    /// Whether both values refer to the same open copy.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// The identity of the volume, which is the same in all copies.
    #[must_use]
    pub fn identity(&self) -> u64 {
        self.shared.identity
    }

    /// The position of this copy: the end of its log.
    #[must_use]
    pub fn position(&self) -> Position {
        let state = self.shared.state.lock();
        state.lineage.position(state.progress.end)
    }

    /// The epochs in the log, and the end of the log in bytes. Both values belong to the same moment, even
    /// while the log grows.
    #[must_use]
    pub fn lineage_and_end(&self) -> (Lineage, u64) {
        let state = self.shared.state.lock();
        (state.lineage.clone(), state.progress.end)
    }

    /// The epochs in the log.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.shared.state.lock().lineage.clone()
    }

    /// The end of the log.
    #[must_use]
    pub fn log_end(&self) -> LogMark {
        self.shared.journal.end()
    }

    /// The LSN from which on the log is kept.
    #[must_use]
    pub fn log_start(&self) -> u64 {
        self.shared.journal.start()
    }

    /// Returns a receiver for the progress of the log.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<LogProgress> {
        self.shared.progress.subscribe()
    }

    /// Like [`Volume::progress`], but wakes the receiver only when there is something to send, or when the
    /// volume is closed.
    pub(crate) fn stream_progress(&self) -> watch::Receiver<LogProgress> {
        self.shared.stream_progress.subscribe()
    }

    /// Why the volume was closed. `None` if the volume is open.
    #[must_use]
    pub fn close_reason(&self) -> Option<String> {
        self.shared.state.lock().close_reason.clone()
    }

    /// Waits until the volume is closed, and returns the reason.
    pub async fn wait_closed(&self) -> String {
        let mut progress = self.stream_progress();
        // The returned guard blocks the thread that publishes progress, and this thread holds the lock of the
        // state. So the guard must be dropped before `closed` locks the state.
        drop(progress.wait_for(|p| p.closed).await);
        self.close_reason().unwrap_or_default()
    }

    /// Whether the volume was closed because the copy is damaged, or differs from the primary's copy.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.shared.state.lock().corrupt
    }

    /// The epoch in which this copy writes the log. `None` if this copy does not write the log.
    #[must_use]
    pub fn primary_epoch(&self) -> Option<Epoch> {
        self.shared.state.lock().primary.as_ref().map(|l| l.epoch)
    }

    /// The standbys that take the log from this copy, with their progress.
    #[must_use]
    pub fn standbys(&self) -> BTreeMap<NodeName, VolumeStandby> {
        self.shared.state.lock().primary.as_ref().map(|l| l.standbys.clone()).unwrap_or_default()
    }

    /// The standbys that this primary can rely on: they are not far behind and have disk space. Standbys
    /// without disk space are included only if there are too few others.
    #[must_use]
    pub fn usable_standbys(&self) -> BTreeMap<NodeName, VolumeStandby> {
        self.shared.state.lock().usable_standbys(BootClock.now())
    }

    /// Whether this copy takes no log because the disk of this node has too little space.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.shared.state.lock().disk_full
    }

    /// The space on this node's disk.
    #[must_use]
    pub fn disk_space(&self) -> DiskSpace {
        self.shared.state.lock().disk_space
    }

    /// The amount of data in the volume's files.
    #[must_use]
    pub fn size(&self) -> VolumeSize {
        let of = |tree: &Tree| {
            let sizes = tree.iter().filter_map(|(ino, _)| tree.size(ino)).filter(|size| *size > 0);
            sizes.fold(VolumeSize::default(), |all, size| VolumeSize {
                bytes: all.bytes.saturating_add(size),
                files: all.files + 1,
            })
        };
        if let Some(primary) = &self.shared.state.lock().primary {
            return of(&primary.tree);
        }
        of(&self.shared.applied_state.lock().tree)
    }

    /// Returns how long the database's syncs have taken on average since the last call. If one of them still
    /// waits and none has ended, this is the time that it has waited so far. `None`: there was no sync.
    #[must_use]
    pub fn take_sync_times(&self) -> Option<SyncTimes> {
        self.shared.state.lock().sync_timer.take(BootClock.now())
    }

    /// How many writes from the kernel's cache, and how many syncs, this open copy was asked for.
    #[must_use]
    pub fn writes_and_syncs(&self) -> (u64, u64) {
        (self.shared.writes.load(Ordering::Relaxed), self.shared.syncs.load(Ordering::Relaxed))
    }

    /// Begins to write the log in a new epoch. When this returns, the epoch's first entry is on this node's
    /// disk. The copy can't receive log any more.
    ///
    /// # Errors
    /// [`VolumeError::PromoteRefused`]: the copy writes the log already, or its last epoch is not older than
    /// `epoch`. [`VolumeError::Closed`]. The errors of the disk.
    pub fn promote(&self, epoch: Epoch) -> Result<(), VolumeError> {
        let shared = &self.shared;
        let files = shared.applied_state.lock();
        let mut tree = files.tree.clone();
        let mut unapplied = Unapplied::default();
        let end = shared.journal.end().lsn;
        redo(shared, files.at, end, |op, mark| {
            unapplied.add(op, mark.lsn);
            tree.apply(op).map(drop).map_err(|errno| shared.differs(mark, errno))
        })?;
        drop(files);
        let one = shared.write_lock.lock();
        {
            let state = shared.state.lock();
            if state.progress.closed {
                return Err(VolumeError::Closed);
            }
            if state.primary.is_some() || epoch <= state.lineage.epoch() || end != state.progress.end {
                return Err(VolumeError::PromoteRefused(epoch));
            }
        }
        let op = Op::Epoch { epoch };
        let mark = shared.journal.append(&op).inspect_err(|error| shared.close_unless_disk_full(error))?;
        tree.apply(&op).map_err(|errno| shared.differs(mark, errno))?;
        let mut state = shared.state.lock();
        state.lineage.begin(epoch, end);
        state.progress.end = mark.lsn;
        state.primary = Some(PrimaryState {
            epoch,
            first_entry_end: mark.lsn,
            tree,
            unapplied,
            standbys: BTreeMap::new(),
            comparisons: Comparisons::default(),
        });
        shared.publish(&mut state);
        drop((state, one));
        self.flush()
    }

    /// Sets the sync rule: which standbys must have the log before it is acknowledged.
    pub fn set_sync(&self, setting: &SyncSetting) {
        let shared = &self.shared;
        let mut state = shared.state.lock();
        state.setting = setting.clone();
        let done = state.advance_commit(BootClock.now());
        shared.publish(&mut state);
        drop(state);
        run_callbacks(done, Ok(()));
    }

    /// Writes a barrier, and calls `done` once everything up to the barrier is acknowledged, under the sync
    /// rule at that time.
    ///
    /// # Errors
    /// [`VolumeError::Closed`]: the volume is closed, or this copy does not write the log. The errors of the
    /// disk.
    pub fn barrier(&self, done: SyncCallback) -> Result<(), VolumeError> {
        let shared = &self.shared;
        self.append_op(&Op::Barrier, |state, mark| shared.call_when_committed(state, mark.lsn, done))
    }

    /// Writes an operation that does not change the tree. Calls `then` before others can learn of the new
    /// entry.
    pub(crate) fn append_op(
        &self,
        op: &Op<'_>,
        then: impl FnOnce(&mut State, LogMark),
    ) -> Result<(), VolumeError> {
        self.append_locked(&self.shared.write_lock.lock(), op, then)
    }

    /// Like [`Volume::append_op`], for a caller that holds [`Shared::lock_writes`] already.
    pub(crate) fn append_locked(
        &self,
        _one: &MutexGuard<'_, ()>,
        op: &Op<'_>,
        then: impl FnOnce(&mut State, LogMark),
    ) -> Result<(), VolumeError> {
        let shared = &self.shared;
        let leads = |state: &State| state.primary.is_some() && !state.progress.closed;
        if !leads(&shared.state.lock()) {
            return Err(VolumeError::Closed);
        }
        let mark = shared.journal.append(op).inspect_err(|error| shared.close_unless_disk_full(error))?;
        let mut state = shared.state.lock();
        state.progress.end = mark.lsn;
        // If the volume was closed meanwhile, nobody would notify a new waiter.
        if !leads(&state) {
            return Err(VolumeError::Closed);
        }
        then(&mut state, mark);
        Ok(())
    }

    /// Makes the whole log durable.
    ///
    /// # Errors
    /// The errors of the disk. The volume is closed then, because the state of the data on the disk is
    /// unknown.
    pub fn flush(&self) -> Result<(), VolumeError> {
        self.shared.flush()
    }

    /// Reads the log from an LSN on: up to `buffer.len()` bytes, or as much as there is.
    ///
    /// # Errors
    /// [`VolumeError::Invalid`]: this part of the log is no longer kept. The errors of the disk.
    pub fn read_log(&self, from: u64, buffer: &mut [u8]) -> Result<usize, VolumeError> {
        let read = self.shared.journal.read(from, buffer)?;
        // The data is valid only if this part of the log was still kept during the read.
        if self.log_start() > from {
            return Err(VolumeError::Invalid("a request for log that is no longer kept"));
        }
        Ok(read)
    }

    /// Returns the checksum at an LSN of the log. `None` if no entry ends there, or if this part of the log
    /// is no longer kept.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn checksum_at(&self, lsn: u64) -> Result<Option<u64>, VolumeError> {
        self.shared.journal.checksum_at(lsn)
    }

    /// Records that a standby begins to take the log from this copy. Returns the number of the stream.
    pub(crate) fn add_standby(&self, node: &NodeName, epoch: Epoch, acked: StandbyAck) -> u64 {
        let mut stream = 0;
        self.with_standbys(epoch, |state| stream = state.add_standby(node, acked));
        stream
    }

    /// Records the progress that a standby reports.
    pub(crate) fn update_standby(&self, node: &NodeName, epoch: Epoch, stream: u64, acked: StandbyAck) {
        self.with_standbys(epoch, |state| state.update_standby(node, stream, acked));
    }

    fn with_standbys(&self, epoch: Epoch, change: impl FnOnce(&mut State)) {
        let mut state = self.shared.state.lock();
        if state.primary.as_ref().is_none_or(|l| l.epoch != epoch) {
            return;
        }
        change(&mut state);
        let done = state.advance_commit(BootClock.now());
        self.shared.publish(&mut state);
        drop(state);
        run_callbacks(done, Ok(()));
    }

    /// Records that a stream to a standby has ended.
    pub(crate) fn remove_standby(&self, node: &NodeName, epoch: Epoch, stream: u64) {
        let mut state = self.shared.state.lock();
        if state.primary.as_ref().is_none_or(|l| l.epoch != epoch) || !state.remove_standby(node, stream) {
            return;
        }
        let answered = state.primary.as_mut().map(|l| l.comparisons.take_finished()).unwrap_or_default();
        drop(state);
        report_comparisons(answered);
    }

    /// The place where the copy is stored.
    pub(crate) fn storage(&self) -> &dyn Storage {
        &*self.shared.storage
    }

    /// Keeps the log from the current checkpoint on, until [`Volume::unpin`]. Returns the number for that
    /// call.
    pub(crate) fn pin(&self) -> u64 {
        let shared = &self.shared;
        let mut state = shared.state.lock();
        state.last_id += 1;
        let number = state.last_id;
        state.pins.insert(number, shared.checkpoint_lsn.load(Ordering::Acquire));
        number
    }

    pub(crate) fn unpin(&self, number: u64) {
        self.shared.state.lock().pins.remove(&number);
    }

    /// Closes the volume. From now on it accepts no change and answers no read. Everybody who waits gets an
    /// error. Returns at once.
    pub fn close(&self, why: &str) {
        self.shared.close(why);
    }

    /// Closes the volume and waits until its threads have ended. Only then can the copy be opened again.
    pub fn close_and_wait(&self, why: &str) {
        self.close(why);
        // Waits for a write that was under way when the volume was closed.
        drop(self.shared.write_lock.lock());
        let threads = std::mem::take(&mut *self.shared.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }

    /// Ends the volume like [`Volume::close_and_wait`], and writes a checkpoint, so that the next opening is
    /// fast.
    pub fn close_cleanly(&self) {
        self.close_and_wait("it was closed");
        // The checkpoint is not essential. Without it, the next opening only takes longer.
        if let Err(error) = self.shared.final_checkpoint() {
            tracing::warn!(%error, "can't write a last checkpoint: the next start takes longer");
        }
    }
}

pub(crate) fn track_epoch(lineage: &mut Lineage, op: &Op<'_>, span: EntrySpan) -> Result<(), VolumeError> {
    match op {
        Op::Epoch { epoch } if !lineage.begin(*epoch, span.from) => {
            Err(VolumeError::Invalid("an epoch that is not newer than the previous epoch"))
        }
        _ => Ok(()),
    }
}

/// Removes the content of files that are not in the checkpoint. The log has the operations that create this
/// content again.
pub(crate) fn remove_unknown_objects(storage: &dyn Storage, tree: &Tree) -> Result<(), VolumeError> {
    let failed = |source| VolumeError::Io { action: "clean up", place: storage.place(), source };
    for number in storage.list(Folder::Objects).map_err(failed)? {
        if tree.size(Ino(number)).is_none() {
            storage.remove(CopyFile::Object(Ino(number))).map_err(failed)?;
        }
    }
    Ok(())
}

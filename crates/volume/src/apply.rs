//! Applies acknowledged log to the files.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, atomic::Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use trine_platform::{BootClock, Clock};

use crate::applied_state::AppliedState;
use crate::checkpoint::Checkpoint;
use crate::entry::{Entries, HEADER, Header, LogMark, decode};
use crate::op::overwritten;
use crate::primary::BULK_WRITE;
use crate::shared::Shared;
use crate::state::{LogProgress, State};
use crate::storage::{CopyFile, Folder, Storage};
use crate::sums::{Merges, replaced_sectors};
use crate::{Ino, Op, Tree, VolumeError};

/// Log that nobody waits for is made durable after this time at the latest.
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);

/// The time between two checks of the disk space when nothing is written. The space can change for other
/// reasons than the log.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A checkpoint that is ready to be written. The content that it needs may not be durable yet.
#[derive(Debug)]
pub(crate) struct CheckpointData {
    bytes: Vec<u8>,
    at: u64,
    dirty: BTreeSet<Ino>,
}

/// The work of a thread until the volume is closed.
type ThreadBody = Box<dyn FnOnce(&Shared) -> Result<(), VolumeError> + Send>;

/// Calls `each` for every entry of the log from `at` to `upto`.
///
/// # Errors
/// The errors of `each` and of the disk.
pub(crate) fn redo(
    shared: &Shared,
    at: LogMark,
    upto: u64,
    mut each: impl FnMut(&Op<'_>, LogMark) -> Result<(), VolumeError>,
) -> Result<(), VolumeError> {
    let mut at = at;
    let mut chunk = Vec::new();
    let mut want = shared.tuning.read_size;
    while at.lsn < upto {
        let there = usize::try_from(upto - at.lsn).unwrap_or(usize::MAX).min(want);
        chunk.resize(there, 0);
        let read = shared.journal.read(at.lsn, &mut chunk)?;
        let chunk = chunk.get(..read).unwrap_or_default();
        let before = at;
        for (body, mark) in Entries::new(chunk, at) {
            let op = decode(body).map_err(|_| shared.damaged(at.lsn))?;
            each(&op, mark)?;
            at = mark;
        }
        if at == before {
            match Entries::new(chunk, at).next_length() {
                Some(length) if length > want => want = length,
                _ => return Err(shared.damaged(at.lsn)),
            }
        }
    }
    Ok(())
}

/// Applies an operation to the files' content. `tree` has the operation already.
pub(crate) fn change_object(storage: &dyn Storage, op: &Op<'_>, tree: &Tree) -> io::Result<()> {
    match op {
        Op::Write { ino, offset, data, .. } => storage.write(CopyFile::Object(*ino), *offset, data)?,
        Op::Resize { ino, size, .. } => storage.shorten(CopyFile::Object(*ino), *size)?,
        Op::Clear { ino, offset, len, .. } => storage.clear(CopyFile::Object(*ino), *offset, *len)?,
        Op::Repair { ino, offset, data } if tree.size(*ino).is_some() => {
            storage.write(CopyFile::Object(*ino), *offset, data)?;
        }
        // A copy without this space has the same content, and must not fill its disk with a part of it.
        Op::Reserve { ino, offset, len, growth, .. }
            if storage.disk_space().is_ok_and(|space| space.fits_reserve(len.div_ceil(2), true)) =>
        {
            let _ = storage.reserve(CopyFile::Object(*ino), *offset, *len, *growth);
        }
        _ => {}
    }
    Ok(())
}

impl Shared {
    pub(crate) fn damaged(&self, lsn: u64) -> VolumeError {
        VolumeError::Damaged { place: self.storage.place(), lsn, what: "an entry of the log is damaged" }
    }

    /// Starts the threads of an open volume. The threads end when the volume is closed.
    pub(crate) fn start(shared: &Arc<Self>) -> io::Result<Vec<JoinHandle<()>>> {
        let (ready, checkpoints) = sync_channel(1);
        let also_ready = ready.clone();
        let thread = |name: &str, run: ThreadBody| {
            let shared = shared.clone();
            std::thread::Builder::new().name(name.to_owned()).spawn(move || {
                if let Err(error) = run(&shared) {
                    shared.close_after_error(&error);
                }
            })
        };
        Ok(vec![
            thread("volume-flush", Box::new(Self::flush_loop))?,
            thread("volume-house", Box::new(Self::maintenance_loop))?,
            thread("volume-apply", Box::new(move |s| s.apply_loop(&ready)))?,
            thread("volume-sums", Box::new(move |s| s.backfill_loop(&also_ready)))?,
            thread("volume-point", Box::new(move |s| s.checkpoint_loop(&checkpoints)))?,
        ])
    }

    fn flush_loop(&self) -> Result<(), VolumeError> {
        loop {
            let rest = |s: &mut State| !s.progress.closed && !s.is_flush_due();
            let mut state = self.state.lock();
            self.flusher.wait_while_for(&mut state, rest, FLUSH_INTERVAL);
            let LogProgress { end, durable, closed, .. } = state.progress;
            drop(state);
            if closed {
                return Ok(());
            }
            if end > durable {
                self.flush()?;
            }
        }
    }

    /// Saves the progress of the log, checks the disk space, and creates the next file of the log. This does
    /// not run on the thread that flushes, because clients wait for that thread.
    fn maintenance_loop(&self) -> Result<(), VolumeError> {
        let (mut noted, mut looked) = (0, BootClock.now());
        loop {
            let end = {
                let rest = |s: &mut State| !s.progress.closed && !s.new_segment;
                let mut state = self.state.lock();
                self.maintainer.wait_while_for(&mut state, rest, FLUSH_INTERVAL);
                if state.progress.closed {
                    return Ok(());
                }
                state.new_segment = false;
                state.progress.end
            };
            // The check depends on the clock, and not on a pause of the database. Each write reduces the
            // recorded free space, even if it overwrites old data. So if a database never paused, its disk
            // would seem to fill up.
            let rested = BootClock.now().since(looked);
            if end != noted && rested >= FLUSH_INTERVAL {
                self.journal.save_durable()?;
            }
            if end != noted && rested >= FLUSH_INTERVAL || rested >= SPACE_CHECK_INTERVAL {
                self.check_disk_space()?;
                (noted, looked) = (end, BootClock.now());
            }
            self.journal.prepare_next_segment(self.first_needed())?;
        }
    }

    fn apply_loop(&self, ready: &SyncSender<CheckpointData>) -> Result<(), VolumeError> {
        loop {
            let rest = |s: &mut State| {
                s.applier_idle = !s.progress.closed && !s.is_apply_possible();
                s.applier_idle
            };
            let mut state = self.state.lock();
            self.applier.wait_while(&mut state, rest);
            let early = |s: &mut State| !s.progress.closed && !s.is_apply_due();
            self.applier.wait_while_for(&mut state, early, self.tuning.apply_delay);
            if state.progress.closed {
                return Ok(());
            }
            let upto = state.apply_limit();
            drop(state);
            self.apply_batch(upto)?;
            self.checkpoint_if_due(ready)?;
        }
    }

    /// Applies a part of the log up to `commit`. Returns the end of this part. The parts are small, so that
    /// whoever waits for one of them can continue soon.
    pub(crate) fn apply_batch(&self, commit: u64) -> Result<u64, VolumeError> {
        let mut files = self.applied_state.lock();
        let files = &mut *files;
        let upto = self.batch_end(files.at, commit)?;
        self.journal.save_applied(upto)?;
        let mut found = Vec::new();
        let merges = match &mut files.merges {
            Some(merges) => merges,
            none => {
                let opened = Merges::open(&*self.storage, self.opened_at());
                none.insert(opened.map_err(self.failed("open the checksums in"))?)
            }
        };
        merges.checkpoint = self.checkpoint_lsn.load(Ordering::Acquire);
        let (tree, dirty, lineage, at) =
            (&mut files.tree, &mut files.dirty, &mut files.lineage, &mut files.at);
        redo(self, *at, upto, |op, mark| {
            let gone = tree.apply(op).map_err(|errno| self.differs(mark, errno))?;
            self.change_sums(op, mark, tree, dirty, merges).map_err(self.failed("write checksums in"))?;
            change_object(&*self.storage, op, tree).map_err(self.failed("write a file's content in"))?;
            // Otherwise the next checkpoint would give the disk all bulk data at once, and the syncs of the
            // log would wait behind it.
            if let Op::Write { ino, offset, data, .. } = op
                && data.len() >= BULK_WRITE
            {
                self.storage.forget(CopyFile::Object(*ino), *offset, data.len() as u64);
            }
            for ino in gone {
                dirty.remove(&ino);
                self.damage.lock().clear(ino, &(0..u64::MAX));
                let removed = self.storage.remove(CopyFile::Object(ino)).and_then(|()| self.sums.remove(ino));
                removed.map_err(self.failed("remove a file's content in"))?;
            }
            if let Op::Epoch { epoch } = op {
                lineage.begin(*epoch, at.lsn);
            }
            if let Op::Verify { region } = op {
                found.push((mark.lsn, self.hash_region(*region, mark, tree)));
            }
            *at = mark;
            Ok(())
        })?;
        let applied = files.at.lsn;
        files.pending.take_if(|_| applied >= self.opened_at());
        let mut state = self.state.lock();
        state.progress.applied = applied;
        if let Some(primary) = state.primary.as_mut() {
            primary.unapplied.remove_applied(applied);
        }
        self.publish(&mut state);
        drop(state);
        self.applied.notify_all();
        self.report_digests(found);
        Ok(applied)
    }

    /// Prepares the checksums for an operation, and notes its file for the next checkpoint. `tree` has the
    /// operation already, and the object does not.
    fn change_sums(
        &self,
        op: &Op<'_>,
        mark: LogMark,
        tree: &Tree,
        dirty: &mut BTreeSet<Ino>,
        merges: &mut Merges,
    ) -> io::Result<()> {
        let Some((ino, range)) = overwritten(op).filter(|(_, range)| !range.is_empty()) else {
            return Ok(());
        };
        let Some(size) = tree.size(ino) else { return Ok(()) };
        if dirty.insert(ino) || size == 0 {
            self.sums.raise_version(ino, size)?;
        }
        let wrong = self.sums.change((op, mark), (ino, &range), size, merges)?;
        self.damage.lock().clear(ino, &replaced_sectors(&range, size));
        // Before that, a later operation may have changed these sectors.
        if mark.lsn > self.opened_at() {
            self.note_damaged_sectors(ino, &wrong);
        }
        Ok(())
    }

    /// Returns the end of the entries for one step: about [`Tuning::apply_batch`](crate::Tuning::apply_batch)
    /// bytes from `at` on, but nothing after `commit`.
    fn batch_end(&self, at: LogMark, commit: u64) -> Result<u64, VolumeError> {
        let mut end = at.lsn;
        let mut header = [0; HEADER];
        while end < commit.min(at.lsn + self.tuning.apply_batch) {
            self.journal.read(end, &mut header)?;
            let next = Header::parse(&header).map(|h| end + (HEADER + h.length) as u64);
            end = next.filter(|next| *next <= commit).ok_or_else(|| self.damaged(end))?;
        }
        Ok(end)
    }

    pub(crate) fn failed(&self, action: &'static str) -> impl Fn(io::Error) -> VolumeError + '_ {
        move |source| VolumeError::Io { action, place: self.storage.place(), source }
    }

    /// Hands over a new checkpoint to be written, if one is due and the previous one is finished.
    fn checkpoint_if_due(&self, ready: &SyncSender<CheckpointData>) -> Result<(), VolumeError> {
        let is_low = self.state.lock().disk_space.is_low();
        let (mut files, last) = (self.applied_state.lock(), self.checkpoint_lsn.load(Ordering::Acquire));
        // Only a checkpoint frees a file of the log.
        let frees_log = files.at.lsn / self.tuning.segment_size > last / self.tuning.segment_size;
        if files.at.lsn < last + self.tuning.checkpoint_interval && !(is_low && frees_log) {
            return Ok(());
        }
        self.hand_over_checkpoint(&mut files, ready).map(drop)
    }

    /// Returns false if the previous checkpoint still waits to be written.
    pub(crate) fn hand_over_checkpoint(
        &self,
        files: &mut AppliedState,
        ready: &SyncSender<CheckpointData>,
    ) -> Result<bool, VolumeError> {
        let is_taken = ready.try_send(self.prepare_checkpoint(files)?).is_ok();
        if is_taken {
            files.dirty.clear();
        }
        Ok(is_taken)
    }

    pub(crate) fn prepare_checkpoint(&self, files: &AppliedState) -> Result<CheckpointData, VolumeError> {
        let marks = self.journal.marks();
        let checkpoint =
            Checkpoint::new(self.identity, files.at, files.lineage.clone(), marks, files.tree.clone());
        let sums = self.sums.state.lock().clone();
        Ok(CheckpointData {
            bytes: checkpoint.to_bytes_with(&sums)?,
            at: files.at.lsn,
            dirty: files.dirty.clone(),
        })
    }

    fn checkpoint_loop(&self, checkpoints: &Receiver<CheckpointData>) -> Result<(), VolumeError> {
        while let Ok(pending) = checkpoints.recv() {
            self.write_checkpoint(&pending)?;
        }
        Ok(())
    }

    pub(crate) fn write_checkpoint(&self, pending: &CheckpointData) -> Result<(), VolumeError> {
        for part in pending.dirty.iter().flat_map(|ino| [CopyFile::Object(*ino), CopyFile::Sums(*ino)]) {
            self.storage.sync(part).map_err(self.failed("sync a file's content in"))?;
        }
        for folder in [Folder::Sums, Folder::Objects] {
            self.storage.sync_names(folder).map_err(self.failed("sync the files' content in"))?;
        }
        Checkpoint::write(&pending.bytes, &*self.storage)?;
        self.checkpoint_lsn.store(pending.at, Ordering::Release);
        Ok(())
    }

    /// Applies all acknowledged log and writes a checkpoint, after the threads have ended. The next opening
    /// then has nothing to apply. If the volume was closed because of an error, this writes nothing and
    /// returns an error, because the state of the files is unknown.
    pub(crate) fn final_checkpoint(&self) -> Result<(), VolumeError> {
        if self.state.lock().failed {
            return Err(VolumeError::Closed);
        }
        loop {
            let upto = self.state.lock().apply_limit();
            if self.applied_state.lock().at.lsn >= upto {
                break;
            }
            self.apply_batch(upto)?;
        }
        let pending = self.prepare_checkpoint(&self.applied_state.lock())?;
        if pending.at == self.checkpoint_lsn.load(Ordering::Acquire) && pending.dirty.is_empty() {
            return Ok(());
        }
        self.write_checkpoint(&pending)
    }
}

//! The primary's copy, as the storage of a mount.

use std::sync::atomic::Ordering;

use rustix::io::Errno;
use trine_platform::{BootClock, Clock as _};

use crate::state::State;
use crate::storage::CopyFile;
use crate::sums::whole_sectors;
use crate::{DiskSpace, FileTime, Growth, Ino, MountBackend, Op, Tree, Volume, VolumeError};

/// Log that nobody waits for is sent to the standbys once there are this many bytes of it. To wake their
/// streams costs more than a small write.
const SEND_THRESHOLD: u64 = 256 << 10;

/// A write of at least this many bytes counts as bulk data. The kernel joins adjacent pages, so this does not
/// depend on the size of the database's own calls.
pub(crate) const BULK_WRITE: usize = 128 << 10;

/// Bulk data is answered once at most this many bytes of the log up to it are not acknowledged. A commit
/// waits for all log before it, and memory takes data much faster than disks and standbys do.
const BULK_BACKLOG: u64 = 4 << 20;

/// The same for other writes. It is larger, so that the writes of a commit pass while bulk data waits.
const BACKLOG: u64 = 32 << 20;

/// Every file system allows files of this size.
const ALWAYS_ALLOWED_SIZE: u64 = 1 << 31;

/// The size of the largest file on ext4. A standby or a restore may use ext4 where the primary does not, and
/// could never get past an entry that it can't apply.
const MAX_PORTABLE_SIZE: u64 = (1 << 44) - 4096;

/// The disk space that a change may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Space {
    /// The reserve only for the log of an overwrite, which is soon free again.
    Ordinary,
    Reserve,
}

impl Volume {
    /// [`MountBackend::change`], with the space that the change may use.
    pub(crate) fn change_in<'a, T>(
        &self,
        space: Space,
        make: impl FnOnce(&Tree) -> Result<(Op<'a>, T), Errno>,
    ) -> Result<T, Errno> {
        let shared = &self.shared;
        let behind = shared.settings.retain / 2;
        let full =
            |s: &mut State| !s.progress.closed && s.progress.end > s.progress.applied.saturating_add(behind);
        let mut state = shared.state.lock();
        if full(&mut state) {
            let end = state.progress.end;
            shared.apply_soon(&mut state, end);
            shared.applied.wait_while(&mut state, full);
        }
        drop(state);
        // The state is never locked while this thread waits for the disk. A disk that hangs must not block
        // others that read the state or close the volume.
        let one = shared.write_lock.lock();
        let state = shared.state.lock();
        let primary = state.primary.as_ref().filter(|_| !state.progress.closed).ok_or(Errno::IO)?;
        let (op, answer) = make(&primary.tree)?;
        let (size, new_file) = (bytes_needed(&op), needs_file(&op, &primary.tree));
        let fits = size == 0 || state.has_disk_space(size, new_file);
        // Reserved space is not in the log.
        let logged = if matches!(op, Op::Reserve { .. }) { 0 } else { size };
        let fits_reserve = fits || state.is_true_of_needed_disks(|disk| disk.fits_reserve(logged, new_file));
        let range = written_range(&op);
        let old_size = range.and_then(|(ino, ..)| primary.tree.size(ino)).unwrap_or(0);
        drop(state);
        let end = range.map_or(0, |(_, offset, len)| offset.saturating_add(len));
        let is_portable = end <= MAX_PORTABLE_SIZE || old_size > MAX_PORTABLE_SIZE;
        if end > old_size.max(ALWAYS_ALLOWED_SIZE) && !(is_portable && shared.storage.allows_size(end)) {
            return Err(Errno::FBIG);
        }
        let is_allocated =
            |(ino, offset, len)| shared.storage.is_allocated(CopyFile::Object(ino), offset, len);
        if !(fits || fits_reserve && (space == Space::Reserve || range.is_some_and(is_allocated))) {
            return Err(Errno::NOSPC);
        }
        // Every refusal comes before the first change, so that the tree and the log never differ.
        let written = match shared.journal.stage(&op) {
            Ok(staged) => {
                let mut state = shared.state.lock();
                let primary = state.primary.as_mut().ok_or(Errno::IO)?;
                primary.tree.apply(&op)?;
                primary.comparisons.mark_changed(&op);
                primary.unapplied.add(&op, staged.end().lsn);
                drop(state);
                staged.write()
            }
            Err(error) if error.is_disk_full() => return Err(Errno::NOSPC),
            Err(VolumeError::TooLarge) => return Err(Errno::TOOBIG),
            Err(error) => Err(error),
        };
        let mark = match written {
            Ok(mark) => mark,
            Err(error) => {
                drop(one);
                shared.close_after_error(&error);
                return Err(Errno::IO);
            }
        };
        let mut state = shared.state.lock();
        // The data is written twice: to the log and to the file's content.
        state.disk_space.free = state.disk_space.free.saturating_sub(2 * if fits { size } else { logged });
        state.progress.end = mark.lsn;
        if mark.lsn >= state.published_end + SEND_THRESHOLD || state.progress.wanted >= mark.lsn {
            shared.publish(&mut state);
        }
        Ok(answer)
    }
}

impl MountBackend for Volume {
    fn with_tree<T>(&self, read: impl FnOnce(&Tree) -> T) -> T {
        let state = self.shared.state.lock();
        match &state.primary {
            Some(primary) => read(&primary.tree),
            None => read(&Tree::default()),
        }
    }

    fn change<'a, T>(&self, make: impl FnOnce(&Tree) -> Result<(Op<'a>, T), Errno>) -> Result<T, Errno> {
        self.change_in(Space::Ordinary, make)
    }

    fn write_back(
        &self,
        (ino, offset, at): (Ino, u64, FileTime),
        data: &[u8],
        done: impl FnOnce(Result<(), Errno>) + Send + 'static,
    ) {
        self.shared.writes.fetch_add(1, Ordering::Relaxed);
        match self.change(|_| Ok((Op::Write { ino, offset, data: data.into(), at }, ()))) {
            Ok(()) => self.pace(data.len(), done),
            Err(Errno::NOSPC) => self.wait_for_space((ino, offset, at), data, Box::new(done)),
            Err(error) => done(Err(error)),
        }
    }

    fn read(&self, ino: Ino, offset: u64, len: usize) -> Result<Vec<u8>, Errno> {
        let shared = &self.shared;
        let mut state = shared.state.lock();
        let primary = state.primary.as_ref().ok_or(Errno::IO)?;
        let size = primary.tree.size(ino).ok_or(Errno::NOENT)?;
        let len = usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX).min(len);
        let range = offset.min(size)..offset.min(size) + len as u64;
        let last = primary.unapplied.last_change(ino, &whole_sectors(&range));
        if last > state.progress.applied {
            shared.apply_soon(&mut state, last);
            let early = |s: &mut State| !s.progress.closed && s.progress.applied < last;
            shared.applied.wait_while(&mut state, early);
        }
        if state.progress.closed {
            return Err(Errno::IO);
        }
        drop(state);
        let mut content = Vec::new();
        if range.is_empty() {
            return Ok(content);
        }
        shared.read_content(ino, &range, &mut content).map_err(|error| {
            tracing::error!(%error, place = shared.storage.place(), ?ino, "can't read a file's content");
            Errno::IO
        })?;
        Ok(content)
    }

    fn sync(&self, done: Box<dyn FnOnce(Result<(), Errno>) + Send>) {
        let shared = &self.shared;
        shared.syncs.fetch_add(1, Ordering::Relaxed);
        let mut state = shared.state.lock();
        let end = state.progress.end;
        if state.progress.closed || state.primary.is_none() {
            drop(state);
            return done(Err(Errno::IO));
        }
        if end <= state.progress.commit {
            drop(state);
            return done(Ok(()));
        }
        state.sync_timer.begin(end, BootClock.now());
        shared.call_when_committed(&mut state, end, done);
    }

    fn pace(&self, len: usize, done: impl FnOnce(Result<(), Errno>) + Send + 'static) {
        let mut state = self.shared.state.lock();
        let progress = state.progress;
        let lsn = progress.end.saturating_sub(if len >= BULK_WRITE { BULK_BACKLOG } else { BACKLOG });
        if progress.closed || lsn <= progress.commit {
            drop(state);
            return done(if progress.closed { Err(Errno::IO) } else { Ok(()) });
        }
        self.shared.call_when_committed(&mut state, lsn, Box::new(done));
    }

    fn usable_space(&self) -> DiskSpace {
        self.shared.state.lock().common_disk_space().without_reserve()
    }
}

/// The file, the offset and the length of the range that must exist for an operation.
fn written_range(op: &Op<'_>) -> Option<(Ino, u64, u64)> {
    match *op {
        Op::Write { ino, offset, ref data, .. } => Some((ino, offset, data.len() as u64)),
        Op::Reserve { ino, offset, len, .. } | Op::Clear { ino, offset, len, growth: Growth::Grows, .. } => {
            Some((ino, offset, len))
        }
        Op::Resize { ino, size, .. } => Some((ino, size, 0)),
        _ => None,
    }
}

/// Whether an operation creates a file on the disk, or leads to a new file soon.
pub(crate) fn needs_file(op: &Op<'_>, tree: &Tree) -> bool {
    match op {
        Op::Make { .. } => true,
        Op::Write { ino, .. } | Op::Reserve { ino, .. } => tree.size(*ino) == Some(0),
        _ => false,
    }
}

/// Returns about how many more bytes an operation needs on a disk. Returns 0 for operations that free space
/// or need almost none.
pub(crate) fn bytes_needed(op: &Op<'_>) -> u64 {
    match op {
        Op::Write { data, .. } => data.len() as u64,
        Op::Make { .. } | Op::Link { .. } | Op::SetXattr { .. } => 4096,
        // Callers count each byte twice, but this space is not in the log.
        Op::Reserve { len, .. } => len.div_ceil(2),
        _ => 0,
    }
}

//! Makes a copy from the files of a snapshot and the log.

use std::io;
use std::sync::Arc;

use rustix::io::Errno;
use trine_protocol::Position;

use super::{END_FILE, NEW_FILE, START_FILE, to_index};
use crate::apply::change_object;
use crate::checkpoint::Checkpoint;
use crate::entry::{Entries, HEADER, LogMark, decode};
use crate::storage::{CopyFile, Folder, Storage, read_file, write_control_file};
use crate::{Ino, Inode, Op, Tree, VolumeError};

const OWNER_REFUSED: &str = "the owner of a file can't be changed";

/// Takes part in a replay.
pub(crate) trait ReplayObserver {
    /// Whether the files must stay a valid snapshot, so that the replay can begin again after a crash.
    const IS_RESUMABLE: bool;

    /// Called before an operation changes an object.
    fn before_change(&mut self, op: &Op<'_>);

    /// Called for each file that the log removes. If this returns true, the observer removes the object.
    fn keeps(&mut self, ino: Ino) -> bool;
}

/// The observer of a restore.
struct Unobserved;

impl ReplayObserver for Unobserved {
    const IS_RESUMABLE: bool = false;

    fn before_change(&mut self, _op: &Op<'_>) {}

    fn keeps(&mut self, _ino: Ino) -> bool {
        false
    }
}

/// Applies log to the files of a [`VolumeSnapshot`](crate::VolumeSnapshot). The log goes straight into the
/// objects, so it needs no space of its own. The files are no copy before [`LogReplay::finish`], and are
/// useless after an error.
#[derive(Debug)]
pub struct LogReplay {
    storage: Arc<dyn Storage>,
    /// The state after the last whole entry.
    state: Checkpoint,
    /// The LSN from which on the files are consistent.
    consistent_at: u64,
    /// The beginning of the next entry.
    incomplete: Vec<u8>,
}

impl LogReplay {
    /// Opens the files of a snapshot.
    ///
    /// # Errors
    /// [`VolumeError::Missing`]: the snapshot is not complete. [`VolumeError::Replay`],
    /// [`VolumeError::Damaged`], [`VolumeError::Version`], or an error of the disk.
    pub fn open(storage: Arc<dyn Storage>) -> Result<Self, VolumeError> {
        let missing = || VolumeError::Missing(storage.place());
        let read = |name| read_file(&*storage, CopyFile::Control(name)).map_err(failed("read", &*storage));
        let state = Checkpoint::parse(&read(START_FILE)?.ok_or_else(missing)?, &storage.place())?;
        let end = read(END_FILE)?.and_then(|bytes| bytes.try_into().ok()).ok_or_else(missing)?;
        let this = Self { storage, state, consistent_at: u64::from_le_bytes(end), incomplete: Vec::new() };
        this.state.tree.check().map_err(|_| this.stopped("the snapshot has an invalid file tree"))?;
        Ok(this)
    }

    /// Opens the result of [`LogReplay::finish`] again.
    pub(crate) fn open_finished(storage: Arc<dyn Storage>) -> Result<Self, VolumeError> {
        let state = Checkpoint::read(&*storage)?.ok_or_else(|| VolumeError::Missing(storage.place()))?;
        Ok(Self { storage, consistent_at: state.at.lsn, state, incomplete: Vec::new() })
    }

    /// Applies the whole entries in `log`, which begins at the LSN `from`. The log may be cut anywhere. Skips
    /// the bytes that the replay has already.
    ///
    /// # Errors
    /// [`VolumeError::Replay`], or an error of the disk.
    pub fn apply(&mut self, from: u64, log: &[u8]) -> Result<(), VolumeError> {
        self.apply_observed(from, log, &mut Unobserved)
    }

    /// Like [`LogReplay::apply`], with an observer.
    pub(crate) fn apply_observed<O: ReplayObserver>(
        &mut self,
        from: u64,
        log: &[u8],
        observer: &mut O,
    ) -> Result<(), VolumeError> {
        let start = self.state.at;
        let known = self.log_end().checked_sub(from).ok_or_else(|| self.stopped("the log has a gap"))?;
        let mut bytes = std::mem::take(&mut self.incomplete);
        bytes.extend_from_slice(log.get(to_index(known)..).unwrap_or_default());
        let entries: Vec<_> = Entries::new(&bytes, start).collect();
        if let Some((_, end)) =
            entries.last().filter(|(_, end)| O::IS_RESUMABLE && end.lsn > self.consistent_at)
        {
            // The disk must know of these entries before the objects can have any of them.
            self.save(END_FILE, &end.lsn.to_le_bytes())?;
            self.consistent_at = end.lsn;
        }
        for (body, end) in entries {
            self.apply_entry(body, end, observer)?;
        }
        bytes.drain(..to_index(self.state.at.lsn - start.lsn));
        let next_length = Entries::new(&bytes, self.state.at).next_length();
        if bytes.len() >= next_length.unwrap_or(HEADER) {
            return Err(self.stopped("the log is damaged, or belongs to another volume"));
        }
        self.incomplete = bytes;
        Ok(())
    }

    fn apply_entry(
        &mut self,
        body: &[u8],
        end: LogMark,
        observer: &mut impl ReplayObserver,
    ) -> Result<(), VolumeError> {
        let op = decode(body).map_err(|_| self.stopped("a newer version of trine has written the log"))?;
        let gone = self.state.tree.apply(&op);
        let gone = gone.map_err(|_| self.stopped("an operation does not fit the snapshot's files"))?;
        if let Op::Epoch { epoch } = op
            && !self.state.lineage.begin(epoch, self.state.at.lsn)
        {
            return Err(self.stopped("an epoch is not newer than the previous epoch"));
        }
        let storage = &*self.storage;
        observer.before_change(&op);
        change_object(storage, &op, &self.state.tree)
            .map_err(failed("write a file's content in", storage))?;
        for ino in gone.into_iter().filter(|ino| !observer.keeps(*ino)) {
            storage.remove(CopyFile::Object(ino)).map_err(failed("remove a file's content in", storage))?;
        }
        self.state.at = end;
        Ok(())
    }

    /// Gives the files of the user and of the group of the root directory to this user and this group. A
    /// database's user may have other numbers on another machine. Call this after the last log.
    ///
    /// # Errors
    /// [`VolumeError::Replay`]: the tree refuses the change.
    pub fn change_owner(&mut self, owner: (u32, u32)) -> Result<(), VolumeError> {
        change_owner(&mut self.state.tree, owner).map_err(|_| self.stopped(OWNER_REFUSED))
    }

    /// Turns the files into the first copy of the volume `identity`, durably. The copy's log ends with the
    /// last whole entry. Returns this position.
    ///
    /// # Errors
    /// [`VolumeError::Replay`]: the files are not consistent yet. The errors of the disk.
    pub fn finish(mut self, identity: u64) -> Result<Position, VolumeError> {
        self.check_consistent()?;
        let storage = &*self.storage;
        for number in storage.list(Folder::Objects).map_err(failed("list", storage))? {
            storage.sync(CopyFile::Object(Ino(number))).map_err(failed("sync", storage))?;
        }
        storage.sync_names(Folder::Objects).map_err(failed("sync", storage))?;
        for name in [START_FILE, END_FILE] {
            storage.remove(CopyFile::Control(name)).map_err(failed("clean up", storage))?;
        }
        self.state.identity = identity;
        // The checkpoint is written last, because a folder without a checkpoint does not count as a copy.
        Checkpoint::write(&self.state.to_bytes()?, storage)?;
        Ok(self.position())
    }

    /// The end of the last whole entry.
    pub(crate) fn position(&self) -> Position {
        self.state.lineage.position(self.state.at.lsn)
    }

    /// The LSN after the last byte that the replay has.
    pub(crate) fn log_end(&self) -> u64 {
        self.state.at.lsn + self.incomplete.len() as u64
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.state.tree
    }

    /// Returns the tree as a database finds it that starts now, with the user and the group `owner`.
    pub(crate) fn tree_for_new_database(&self, owner: Option<(u32, u32)>) -> Result<Tree, VolumeError> {
        self.check_consistent()?;
        let mut tree = self.state.tree.clone();
        // As in a new epoch, no file is open any more.
        let closed = tree.apply(&Op::Epoch { epoch: self.state.lineage.epoch() });
        let changed = closed.and_then(|_| owner.map_or(Ok(()), |owner| change_owner(&mut tree, owner)));
        changed.map_err(|_| self.stopped(OWNER_REFUSED))?;
        Ok(tree)
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.state.at.lsn >= self.consistent_at
    }

    fn check_consistent(&self) -> Result<(), VolumeError> {
        if self.is_consistent() {
            return Ok(());
        }
        Err(self.stopped("the log ends before the snapshot's files are consistent"))
    }

    /// Makes the present state the start of the snapshot. The objects must be durable.
    pub(crate) fn save_start(&self) -> Result<(), VolumeError> {
        self.save(START_FILE, &self.state.to_bytes()?)
    }

    fn save(&self, name: &'static str, content: &[u8]) -> Result<(), VolumeError> {
        let storage = &*self.storage;
        write_control_file(storage, name, NEW_FILE, content)
            .map_err(failed("record the progress in", storage))
    }

    fn stopped(&self, why: &'static str) -> VolumeError {
        VolumeError::Replay { lsn: self.state.at.lsn, why }
    }
}

fn change_owner(tree: &mut Tree, (uid, gid): (u32, u32)) -> Result<(), Errno> {
    let old = tree.get(Ino::ROOT).map_or((uid, gid), |root| (root.uid, root.gid));
    let change = |(ino, inode): (Ino, &Inode)| Op::Attributes {
        ino,
        mode: None,
        uid: (inode.uid == old.0).then_some(uid),
        gid: (inode.gid == old.1).then_some(gid),
        atime: None,
        mtime: None,
        ctime: inode.ctime,
    };
    let changes: Vec<Op<'static>> = tree.iter().filter(|_| old != (uid, gid)).map(change).collect();
    changes.iter().try_for_each(|op| tree.apply(op).map(drop))
}

pub(crate) fn failed<'a>(
    action: &'static str,
    storage: &'a dyn Storage,
) -> impl FnOnce(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { action, place: storage.place(), source }
}

//! Makes a copy from the files of a snapshot and the log.

use std::io;
use std::sync::Arc;

use trine_protocol::Position;

use super::{END_FILE, START_FILE, to_index};
use crate::apply::change_object;
use crate::checkpoint::Checkpoint;
use crate::entry::{Entries, HEADER, LogMark, decode};
use crate::storage::{CopyFile, Folder, Storage, read_control_file};
use crate::{Ino, Inode, Op, VolumeError};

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
        let read = |name| read_control_file(&*storage, name).map_err(failed("read", &*storage));
        let state = Checkpoint::parse(&read(START_FILE)?.ok_or_else(missing)?, &storage.place())?;
        let end = read(END_FILE)?.and_then(|bytes| bytes.try_into().ok()).ok_or_else(missing)?;
        let this = Self { storage, state, consistent_at: u64::from_le_bytes(end), incomplete: Vec::new() };
        this.state.tree.check().map_err(|_| this.stopped("the snapshot has an invalid file tree"))?;
        Ok(this)
    }

    /// Applies the whole entries in `log`, which begins at the LSN `from`. The log may be cut anywhere. Skips
    /// the bytes that the replay has already.
    ///
    /// # Errors
    /// [`VolumeError::Replay`], or an error of the disk.
    pub fn apply(&mut self, from: u64, log: &[u8]) -> Result<(), VolumeError> {
        let start = self.state.at;
        let known = (start.lsn + self.incomplete.len() as u64).checked_sub(from);
        let known = known.ok_or_else(|| self.stopped("the log has a gap"))?;
        let mut bytes = std::mem::take(&mut self.incomplete);
        bytes.extend_from_slice(log.get(to_index(known)..).unwrap_or_default());
        for (body, end) in Entries::new(&bytes, start) {
            self.apply_entry(body, end)?;
        }
        bytes.drain(..to_index(self.state.at.lsn - start.lsn));
        let next_length = Entries::new(&bytes, self.state.at).next_length();
        if bytes.len() >= next_length.unwrap_or(HEADER) {
            return Err(self.stopped("the log is damaged, or belongs to another volume"));
        }
        self.incomplete = bytes;
        Ok(())
    }

    fn apply_entry(&mut self, body: &[u8], end: LogMark) -> Result<(), VolumeError> {
        let op = decode(body).map_err(|_| self.stopped("a newer version of trine has written the log"))?;
        let gone = self.state.tree.apply(&op);
        let gone = gone.map_err(|_| self.stopped("an operation does not fit the snapshot's files"))?;
        if let Op::Epoch { epoch } = op
            && !self.state.lineage.begin(epoch, self.state.at.lsn)
        {
            return Err(self.stopped("an epoch is not newer than the previous epoch"));
        }
        let storage = &*self.storage;
        change_object(storage, &op, &self.state.tree)
            .map_err(failed("write a file's content in", storage))?;
        for ino in gone {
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
    pub fn change_owner(&mut self, (uid, gid): (u32, u32)) -> Result<(), VolumeError> {
        let tree = &self.state.tree;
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
        for op in changes {
            self.state.tree.apply(&op).map_err(|_| self.stopped("the owner of a file can't be changed"))?;
        }
        Ok(())
    }

    /// Turns the files into the first copy of the volume `identity`, durably. The copy's log ends with the
    /// last whole entry. Returns this position.
    ///
    /// # Errors
    /// [`VolumeError::Replay`]: the files are not consistent yet. The errors of the disk.
    pub fn finish(mut self, identity: u64) -> Result<Position, VolumeError> {
        if self.state.at.lsn < self.consistent_at {
            return Err(self.stopped("the log ends before the snapshot's files are consistent"));
        }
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
        Ok(self.state.lineage.position(self.state.at.lsn))
    }

    fn stopped(&self, why: &'static str) -> VolumeError {
        VolumeError::Replay { lsn: self.state.at.lsn, why }
    }
}

fn failed<'a>(action: &'static str, storage: &'a dyn Storage) -> impl FnOnce(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { action, place: storage.place(), source }
}

//! The Raft log for openraft. The log is stored on disk, and read from memory.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, EntryPayload, ErrorSubject, ErrorVerb, LogState, RaftLogReader, StorageIOError};
use parking_lot::RwLock;
use trine_protocol::Change;

use crate::store::{LoadedState, RaftStore};
use crate::types::{Entry, LogId, StorageError, Types, Vote, next_index};

/// The Raft log. Clones share the same log.
///
/// openraft waits for each change before it starts the next one, so there is only one change at a time. The
/// copy in memory changes after the disk. The entries since the last snapshot easily fit in memory: they are
/// a few thousand small commands.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    store: Arc<RaftStore>,
    memory: Arc<RwLock<Memory>>,
}

#[derive(Debug)]
struct Memory {
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
}

impl Log {
    /// Takes over everything that was read from disk at the start, except the snapshot.
    pub(crate) fn new(store: Arc<RaftStore>, loaded: &mut LoadedState) -> Self {
        let memory = Memory {
            entries: std::mem::take(&mut loaded.log),
            purged: loaded.purged,
            vote: loaded.vote,
            committed: loaded.committed,
        };
        Self { store, memory: Arc::new(RwLock::new(memory)) }
    }

    async fn on_disk(
        &self,
        subject: ErrorSubject<u64>,
        verb: ErrorVerb,
        f: impl FnOnce(&RaftStore) -> io::Result<()> + Send + 'static,
    ) -> Result<(), StorageError> {
        let done = self.store.run(f).await;
        done.map_err(|e| StorageIOError::new(subject, verb, AnyError::new(&e)).into())
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        // `BTreeMap::range` panics if a range ends before it begins.
        let (from, to) = (range.start_bound().cloned(), range.end_bound().cloned());
        let empty = match (from, to) {
            (Bound::Included(a), Bound::Excluded(b)) => a >= b,
            (Bound::Excluded(a), Bound::Excluded(b) | Bound::Included(b)) => a >= b,
            (Bound::Included(a), Bound::Included(b)) => a > b,
            _ => false,
        };
        if empty {
            return Ok(Vec::new());
        }
        Ok(self.memory.read().entries.range((from, to)).map(|(_, e)| e.clone()).collect())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let memory = self.memory.read();
        let last = memory.entries.last_key_value().map(|(_, e)| e.log_id).or(memory.purged);
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        self.on_disk(ErrorSubject::Vote, ErrorVerb::Write, move |s| s.save_vote(&vote)).await?;
        self.memory.write().vote = Some(vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.memory.read().vote)
    }

    /// Stores the value only in memory. The value goes to disk with the next entries. After a restart with an
    /// older value, this node replays fewer entries and learns the rest from the leader.
    ///
    /// A revision can't wait for that: a revoked token must stay revoked after a restart without a majority.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let has_revision = {
            let memory = self.memory.read();
            let later = memory.entries.range(next_index(memory.committed.as_ref())..);
            later.take_while(|(index, _)| **index < next_index(committed.as_ref())).any(|(_, entry)| {
                matches!(&entry.payload, EntryPayload::Normal(c) if matches!(c.change, Change::Revise(_)))
            })
        };
        if has_revision {
            self.on_disk(ErrorSubject::Logs, ErrorVerb::Write, move |s| s.append(&[], committed)).await?;
        }
        self.memory.write().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.memory.read().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let committed = self.memory.read().committed;
        let as_json = |e: &Entry| serde_json::to_vec(e).map(|json| (e.log_id.index, json));
        let written = match entries.iter().map(as_json).collect::<Result<Vec<_>, _>>() {
            Ok(json) => self.store.run(move |store| store.append(&json, committed)).await,
            Err(e) => Err(io::Error::other(e)),
        };
        if written.is_ok() {
            self.memory.write().entries.extend(entries.into_iter().map(|e| (e.log_id.index, e)));
        }
        callback.log_io_completed(written);
        Ok(())
    }

    async fn truncate(&mut self, id: LogId) -> Result<(), StorageError> {
        let subject = ErrorSubject::Log(id);
        self.on_disk(subject, ErrorVerb::Delete, move |s| s.truncate(id.index)).await?;
        self.memory.write().entries.split_off(&id.index);
        Ok(())
    }

    async fn purge(&mut self, id: LogId) -> Result<(), StorageError> {
        self.on_disk(ErrorSubject::Log(id), ErrorVerb::Delete, move |s| s.purge(&id)).await?;
        let mut memory = self.memory.write();
        memory.entries = memory.entries.split_off(&(id.index + 1));
        memory.purged = Some(id);
        Ok(())
    }
}

//! The storage of a voter: its log, its vote and its id, which it must never forget.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trine_platform::{Blocking, Disk, catch_panic};
use trine_protocol::{FeatureLevel, NodeName};

use crate::backend::BoxedBackend;
use crate::change_count;
use crate::errors::RaftLogError;
use crate::held_entries::{EntryCounts, HeldEntries};
use crate::levels;
use crate::types::{Entry, LogId, SnapshotMeta, Vote, next_index};

/// The name of the log file.
pub(crate) const LOG_FILE: &str = "consensus.redb";

/// The name of the file that records that the log file was created, and under which id. Because of this file,
/// a missing or empty log file is recognized as a loss and not taken for a first start.
pub(crate) const ID_FILE: &str = "consensus.json";

/// The log entries, by index.
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// All other values as JSON, by the names below.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const OWNER: &str = "owner";
const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const WAS_VOTER: &str = "was_voter";
const CHANGES: &str = "changes";
const HELD: &str = "held";
const SNAPSHOT_META: &str = "snapshot_meta";
const SNAPSHOT: &str = "snapshot";

/// The size of redb's cache, in bytes. Reads use our own copy of the log, so the cache only holds data that
/// is being written.
const CACHE_SIZE: usize = 2 << 20;

/// The owner of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The voter's random id.
    pub(crate) id: u64,
    pub(crate) cluster: String,
    pub(crate) node: String,
}

/// A snapshot of the state.
#[derive(Clone, Debug)]
pub(crate) struct StoredSnapshot {
    pub(crate) meta: SnapshotMeta,
    /// The state as JSON.
    pub(crate) data: Vec<u8>,
}

/// Everything that was on disk at the start.
#[derive(Debug)]
pub(crate) struct LoadedState {
    pub(crate) id: u64,
    pub(crate) was_voter: bool,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) log: BTreeMap<u64, Entry>,
    pub(crate) snapshot: Option<StoredSnapshot>,
}

/// The log file. Each method that changes the file returns after the change is on disk (fsync). All methods
/// block.
#[derive(Debug)]
pub(crate) struct RaftStore {
    /// `None` once it is closed.
    db: RwLock<Option<Database>>,
    blocking: Blocking,
    /// The disk for the [`change_count`], and the voter's id. `None`: the log is not checked yet.
    witness: Option<(Arc<dyn Disk>, u64)>,
    /// Its counts go to disk with the next entries.
    pub(crate) held: Arc<HeldEntries>,
}

/// An error of a read or a change. The caller decides what the error means.
#[derive(Debug)]
enum DbError {
    Redb(redb::Error),
    Json(&'static str, serde_json::Error),
    /// A newer version of trine has written the data.
    Newer(FeatureLevel),
    Closed,
}

impl<E: Into<redb::Error>> From<E> for DbError {
    fn from(e: E) -> Self {
        Self::Redb(e.into())
    }
}

impl DbError {
    fn into_io(self) -> io::Error {
        match self {
            Self::Redb(redb::Error::Io(e)) => e,
            Self::Redb(e) => io::Error::other(e.to_string()),
            Self::Json(what, e) => io::Error::other(format!("{what}: {e}")),
            Self::Newer(level) => io::Error::other(levels::explain(level)),
            Self::Closed => io::Error::other("the consensus log is closed"),
        }
    }

    fn into_store_error(self, file: String) -> RaftLogError {
        let damaged = |file, reason| RaftLogError::Damaged { file, reason };
        match self {
            Self::Redb(redb::Error::DatabaseAlreadyOpen) => RaftLogError::Busy { file },
            Self::Redb(redb::Error::Io(e)) => match e.kind() {
                io::ErrorKind::InvalidData => damaged(file, e.to_string()),
                io::ErrorKind::UnexpectedEof => damaged(file, "the file ends too early".to_owned()),
                _ => RaftLogError::Io { file, reason: e.to_string() },
            },
            Self::Redb(e) => damaged(file, e.to_string()),
            Self::Json(what, e) => RaftLogError::Unreadable { file, reason: format!("{what}: {e}") },
            Self::Newer(level) => RaftLogError::Newer { file, level },
            Self::Closed => RaftLogError::Io { file, reason: "it is closed".to_owned() },
        }
    }
}

impl RaftStore {
    /// Opens the log. If this node has never had a log, creates one under a new random id.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        cluster: &str,
        node: &NodeName,
    ) -> Result<(Self, LoadedState), RaftLogError> {
        let file = || disk.display_path(LOG_FILE);
        let damaged = |reason: String| RaftLogError::Damaged { file: file(), reason };
        let mark = disk.read(ID_FILE)?.map(|text| serde_json::from_slice::<Owner>(&text).ok());
        let backend = disk.open_log(LOG_FILE)?;
        let fresh = backend.len().map_err(|e| RaftLogError::Io { file: file(), reason: e.to_string() })? == 0;
        if fresh && mark.is_some() {
            return Err(damaged("the log is missing or empty, but this node had one before".to_owned()));
        }
        // redb verifies the checksum of every page here. A damaged file can still make redb panic.
        let opened = catch_panic(|| Self::open_database(backend, disk.blocking(), fresh, cluster, node));
        let (mut store, owner, mut loaded) = opened
            .map_err(|_| damaged("its structure is broken".to_owned()))?
            .map_err(|error| error.into_store_error(file()))?;
        if owner.cluster != cluster || owner.node != node.as_str() {
            return Err(RaftLogError::Foreign { file: file(), node: owner.node, cluster: owner.cluster });
        }
        let counted = change_count::last(&*disk)?.filter(|(id, _)| *id == owner.id).map(|(_, count)| count);
        let changes = store.read(|meta, _| get(meta, CHANGES)).map_err(|e| e.into_store_error(file()))?;
        if counted > changes {
            return Err(damaged("it has lost its last changes".to_owned()));
        }
        match mark.flatten() {
            Some(mark) if mark == owner => {}
            Some(mark) if mark.id != owner.id && counted.is_none() => {
                return Err(damaged(format!(
                    "it belongs to voter {}, but the file {ID_FILE} names voter {}",
                    owner.id, mark.id
                )));
            }
            // The log has the same, with a checksum.
            _ => disk.write(ID_FILE, &serde_json::to_vec(&owner).unwrap_or_default())?,
        }
        store.witness = Some((disk.clone(), owner.id));
        store.migrate(&mut loaded).map_err(|e| RaftLogError::Io { file: file(), reason: e.to_string() })?;
        Ok((store, loaded))
    }

    /// Removes the entries that a snapshot of release 7c52d83 contains, so that a node that is behind gets
    /// this snapshot instead. From the entries, that node would derive a `group` that the snapshot lacks, and
    /// take the others for another group.
    fn migrate(&self, loaded: &mut LoadedState) -> io::Result<()> {
        let snapshot = loaded.snapshot.as_ref().filter(|s| levels::is_unversioned(&s.data));
        if let Some(last) = snapshot.and_then(|s| s.meta.last_log_id).filter(|id| Some(*id) > loaded.purged) {
            self.purge(&last)?;
            loaded.log.retain(|index, _| *index > last.index);
            loaded.purged = Some(last);
        }
        Ok(())
    }

    /// Runs a blocking call on a thread where it delays no other task. One slow fsync must not stop the
    /// heartbeats.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let store = self.clone();
        self.blocking.run(move || call(&store)).await
    }

    fn open_database(
        backend: Box<dyn redb::StorageBackend>,
        blocking: Blocking,
        fresh: bool,
        cluster: &str,
        node: &NodeName,
    ) -> Result<(Self, Owner, LoadedState), DbError> {
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_SIZE).set_check_integrity_on_open(!fresh);
        let waits = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let db = builder.create_with_backend(BoxedBackend(backend, Arc::clone(&waits)))?;
        let store = Self { db: RwLock::new(Some(db)), blocking, witness: None, held: Arc::default() };
        let mut owner: Option<Owner> = None;
        if !fresh {
            owner = store.read(|meta, _| get(meta, OWNER))?;
        }
        // A file without an owner contains nothing else either: the machine stopped while the file was being
        // created.
        let owner = match owner {
            Some(owner) => owner,
            None => store.create(cluster, node)?,
        };
        // A start reports a full disk at once, and a simulation has no thread that could wait.
        waits.store(matches!(store.blocking, Blocking::Threads), std::sync::atomic::Ordering::Relaxed);
        let id = owner.id;
        let loaded = store.read(|meta, log| {
            let data = meta.get(SNAPSHOT)?.map(|v| v.value().to_vec());
            if let Some(level) = data.as_deref().and_then(levels::unknown_in_state) {
                return Err(DbError::Newer(level));
            }
            let mut entries = BTreeMap::new();
            for item in log.iter()? {
                let (index, json) = item?;
                if let Some(level) = levels::unknown_in_entry(json.value()) {
                    return Err(DbError::Newer(level));
                }
                let entry: Entry =
                    serde_json::from_slice(json.value()).map_err(|e| DbError::Json("an entry", e))?;
                entries.insert(index.value(), entry);
            }
            let snapshot_meta: Option<SnapshotMeta> = get(meta, SNAPSHOT_META)?;
            let in_snapshot = snapshot_meta.as_ref().and_then(|snapshot| snapshot.last_log_id);
            let purged: Option<LogId> = get(meta, PURGED)?;
            for last in [entries.values().next_back().map(|entry| entry.log_id), in_snapshot, purged] {
                store.held.record_own_length(next_index(last.as_ref()));
            }
            store.held.record(get::<EntryCounts>(meta, HELD)?.unwrap_or_default());
            Ok(LoadedState {
                id,
                was_voter: get(meta, WAS_VOTER)?.unwrap_or(false),
                vote: get(meta, VOTE)?,
                committed: get(meta, COMMITTED)?,
                purged,
                log: entries,
                snapshot: snapshot_meta.zip(data).map(|(meta, data)| StoredSnapshot { meta, data }),
            })
        })?;
        Ok((store, owner, loaded))
    }

    fn create(&self, cluster: &str, node: &NodeName) -> Result<Owner, DbError> {
        // The id is never 0, because openraft uses 0 for "no node".
        let id = rand::random_range(1..=u64::MAX);
        let owner = Owner { id, cluster: cluster.to_owned(), node: node.to_string() };
        self.change(|meta, _| put(meta, OWNER, &owner))?;
        Ok(owner)
    }

    /// Adds entries (JSON by index). The last committed log id is written in the same transaction. This costs
    /// nothing, and after a restart the node has the state again without waiting for a leader.
    pub(crate) fn append(&self, entries: &[(u64, Vec<u8>)], committed: Option<LogId>) -> io::Result<()> {
        let done = self.change(|meta, log| {
            for (index, json) in entries {
                log.insert(index, json.as_slice())?;
                self.held.record_own_length(index.saturating_add(1));
            }
            put(meta, HELD, &self.held.counts())?;
            put(meta, COMMITTED, &committed)
        });
        done.map_err(DbError::into_io)
    }

    pub(crate) fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        self.change(|meta, _| put(meta, VOTE, vote)).map_err(DbError::into_io)
    }

    /// Removes the entries from `index` on.
    pub(crate) fn truncate(&self, index: u64) -> io::Result<()> {
        self.change(|_, log| Ok(log.retain_in(index.., |_, _| false)?)).map_err(DbError::into_io)
    }

    /// Removes the entries up to and including `id`, which a snapshot contains.
    pub(crate) fn purge(&self, id: &LogId) -> io::Result<()> {
        self.held.record_own_length(next_index(Some(id)));
        let done = self.change(|meta, log| {
            log.retain_in(..=id.index, |_, _| false)?;
            put(meta, PURGED, id)
        });
        done.map_err(DbError::into_io)
    }

    pub(crate) fn save_snapshot(&self, saved: &StoredSnapshot) -> io::Result<()> {
        self.held.record_own_length(next_index(saved.meta.last_log_id.as_ref()));
        let done = self.change(|meta, _| {
            put(meta, SNAPSHOT_META, &saved.meta)?;
            meta.insert(SNAPSHOT, saved.data.as_slice())?;
            Ok(())
        });
        done.map_err(DbError::into_io)
    }

    /// Records that this id has been a voter.
    pub(crate) fn save_was_voter(&self) -> io::Result<()> {
        self.change(|meta, _| put(meta, WAS_VOTER, &true)).map_err(DbError::into_io)
    }

    /// Closes the file. All later calls fail.
    pub(crate) fn close(&self) {
        drop(self.db.write().take());
    }

    fn change(
        &self,
        f: impl FnOnce(
            &mut redb::Table<'_, &'static str, &'static [u8]>,
            &mut LogTable<'_>,
        ) -> Result<(), DbError>,
    ) -> Result<(), DbError> {
        let db = self.db.read();
        // `Durability::Immediate` is redb's default: `commit()` returns after the fsync.
        let txn = db.as_ref().ok_or(DbError::Closed)?.begin_write()?;
        let count = {
            let (mut meta, mut log) = (txn.open_table(META)?, txn.open_table(LOG)?);
            f(&mut meta, &mut log)?;
            let count = get::<u64>(&meta, CHANGES)?.unwrap_or(0).saturating_add(1);
            put(&mut meta, CHANGES, &count)?;
            count
        };
        txn.commit()?;
        if let Some((disk, id)) = &self.witness {
            change_count::record(&**disk, *id, count);
        }
        Ok(())
    }

    fn read<T>(
        &self,
        f: impl FnOnce(
            &redb::ReadOnlyTable<&'static str, &'static [u8]>,
            &redb::ReadOnlyTable<u64, &'static [u8]>,
        ) -> Result<T, DbError>,
    ) -> Result<T, DbError> {
        let db = self.db.read();
        let txn = db.as_ref().ok_or(DbError::Closed)?.begin_read()?;
        f(&txn.open_table(META)?, &txn.open_table(LOG)?)
    }
}

type LogTable<'t> = redb::Table<'t, u64, &'static [u8]>;

fn put<T: Serialize>(
    meta: &mut redb::Table<'_, &'static str, &'static [u8]>,
    key: &'static str,
    value: &T,
) -> Result<(), DbError> {
    let json = serde_json::to_vec(value).map_err(|e| DbError::Json(key, e))?;
    meta.insert(key, json.as_slice())?;
    Ok(())
}

fn get<T: DeserializeOwned>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &'static str,
) -> Result<Option<T>, DbError> {
    match meta.get(key)? {
        None => Ok(None),
        Some(json) => serde_json::from_slice(json.value()).map_err(|e| DbError::Json(key, e)),
    }
}

#[cfg(test)]
mod release_tests;
#[cfg(test)]
mod tests;

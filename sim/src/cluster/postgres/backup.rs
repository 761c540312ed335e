//! What the simulated PostgreSQL gives to the store, and takes from it.

use std::ops::Range;
use std::path::Path;

use async_trait::async_trait;
use trine_engine_core::fetched_backup::check_identity;
use trine_engine_core::{BackupSource, CopyId, EngineError, FetchedBackup, LogRead, Role, Snapshot};
use trine_protocol::{Epoch, Position};
use trine_store::{FileChunk, LogHistory, LogReader};

use crate::cluster::entry::{Entry, EntryKind};
use crate::cluster::handle::DatabaseHandle;
use crate::cluster::world::World;

/// The only file of a base backup: the identity, and then the records.
const FILE: &str = "data";

const NO_RESTORES: EngineError = EngineError::Unsupported { operation: "restore", kind: "simulated" };

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

impl World {
    fn encode(&mut self, i: usize, part: Range<usize>) -> Vec<u8> {
        let (bucket, from) = (self.storage.clone(), part.start);
        let log = self.machine(i).db.log.get(part);
        bucket.zip(log).map(|(bucket, log)| bucket.lock().encode(from, log)).unwrap_or_default()
    }
}

impl DatabaseHandle {
    fn decode(&self, from: usize, bytes: &[u8]) -> Vec<Entry> {
        self.with(|w, _| w.storage.as_ref().map(|bucket| bucket.lock().decode(from, bytes)))
            .unwrap_or_default()
    }

    async fn fetch(&self, mut log: LogReader) -> Result<Vec<Entry>, EngineError> {
        let mut bytes = Vec::new();
        while let Some(part) = log.next_bytes().await? {
            bytes.extend(part);
        }
        self.disk_delay(1, 30).await;
        if self.with(|w, i| w.machine(i).db.faults.full) {
            return Err(self.disk_full_error());
        }
        Ok(self.decode(index(log.from), &bytes))
    }

    pub(super) async fn append_log(&self, log: LogReader) -> Result<u64, EngineError> {
        let (from, to) = (index(log.from), log.to);
        let records = self.fetch(log).await?;
        self.require_role(Role::Standby, "take the store's log")?;
        self.with(|w, i| {
            let db = &mut w.machine(i).db;
            if db.receiver.is_some() || db.log.len() != from {
                return w.report_violation(format!("{} gets log that does not continue its own", w.name(i)));
            }
            db.log.extend(records);
            db.flushed = db.log.len();
        });
        Ok(to)
    }

    pub(super) async fn restore(&self, backup: FetchedBackup) -> Result<(), EngineError> {
        self.check_cut_off(|db| db.receiver.is_some());
        let file = std::fs::read(backup.folder.join(FILE)).map_err(EngineError::io("read", FILE))?;
        let (id, base) = file.split_first_chunk().ok_or(NO_RESTORES)?;
        check_identity(CopyId(u64::from_le_bytes(*id)), backup.identity)?;
        let mut log = self.decode(0, base);
        log.truncate(index(backup.log.from));
        log.extend(self.fetch(backup.log).await?);
        self.with(|w, i| {
            let db = &mut w.machine(i).db;
            db.kill();
            db.replace(log);
            db.id = Some(backup.identity.0);
            w.trace(format!("{} has a new copy from the store", w.name(i)));
        });
        Ok(())
    }
}

#[async_trait]
impl BackupSource for DatabaseHandle {
    async fn log_end(&self) -> Result<Position, EngineError> {
        self.disk_delay(0, 2).await;
        self.require_role(Role::Primary, "read the end of the log")?;
        Ok(self.with(|w, i| {
            let db = &w.machine(i).db;
            db.position(db.flushed)
        }))
    }

    async fn checkpoint(&self) -> Result<u64, EngineError> {
        Ok(self.log_end().await?.offset.saturating_sub(1))
    }

    async fn read_log(&self, history: &LogHistory, from: u64, to: u64) -> Result<LogRead, EngineError> {
        self.disk_delay(0, 3).await;
        self.with(|w, i| {
            let db = &w.machine(i).db;
            let part = index(from)..index(to).min(db.flushed);
            if !db.is_running() {
                Err(EngineError::NotRunning)
            } else if db.log.iter().skip(part.start).any(|entry| entry.kind == EntryKind::MajorUpgrade) {
                Ok(LogRead::Gone)
            } else if part.is_empty() || !history.contains(db.position(part.end)) {
                Ok(LogRead::NotYet)
            } else {
                Ok(LogRead::Bytes(w.encode(i, part)))
            }
        })
    }

    async fn keep_log(&self, _: Option<u64>) -> Result<(), EngineError> {
        Ok(())
    }

    async fn last_replay_barrier(&self) -> Option<u64> {
        None
    }

    async fn snapshot(&self, after: Position, _: u64) -> Result<Box<dyn Snapshot>, EngineError> {
        self.disk_delay(20, 200).await;
        self.with(|w, i| {
            let db = &w.machine(i).db;
            let has_log = db.is_running() && db.position(db.flushed.min(index(after.offset))) == after;
            let id = db.id.filter(|_| has_log).ok_or(EngineError::NotRunning)?;
            let file = [id.to_le_bytes().to_vec(), w.encode(i, 0..index(after.offset))].concat();
            Ok(Box::new(SimSnapshot { file: Some(file), end: after.offset }) as Box<dyn Snapshot>)
        })
    }

    async fn recover(&self, _: &Path, _: LogReader, _: &(dyn Fn(u64) + Sync)) -> Result<(), EngineError> {
        Err(NO_RESTORES)
    }

    async fn take_over(
        &self,
        _: &Path,
        _: LogReader,
        _: Epoch,
        _: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        Err(NO_RESTORES)
    }

    async fn check_restored(&self, _: &Path) -> Result<Vec<&'static str>, EngineError> {
        Err(NO_RESTORES)
    }
}

struct SimSnapshot {
    file: Option<Vec<u8>>,
    end: u64,
}

#[async_trait]
impl Snapshot for SimSnapshot {
    async fn next_chunk(&mut self) -> Result<Option<FileChunk>, EngineError> {
        Ok(self.file.take().map(|bytes| FileChunk { path: FILE.to_owned(), offset: 0, bytes: Some(bytes) }))
    }

    fn reuse(&mut self, _: Vec<u8>) {}

    fn log_range(&self) -> Option<Range<u64>> {
        Some(self.end.saturating_sub(1)..self.end)
    }
}

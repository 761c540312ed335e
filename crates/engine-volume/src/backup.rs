//! Backups to the store: the volume's own log, and snapshots of a copy.
//!
//! Only acknowledged log is shipped, so no failover takes back what the store has. The database takes no
//! part: a restored volume is what the database would have found after a power loss.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::sleep;
use trine_engine_core::guard::blocking;
use trine_engine_core::{BackupSource, EngineError, LogRead, Role, Snapshot};
use trine_protocol::{Epoch, Position};
use trine_store::{CHUNK_BYTES, FileChunk, LogHistory, LogReader};
use trine_volume::{SnapshotChunk, Volume, VolumeSnapshot};

use super::log_receiver::ReplicationState;
use super::replica::start_restored;
use super::standby::own_history;
use super::state::EngineState;

/// The pause between two looks whether the copy has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a snapshot waits for the copy to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// The backups of the volume on this node.
#[derive(Debug)]
pub(super) struct VolumeBackups(pub(super) Arc<EngineState>);

/// The offset from which on the store must have the log, for a snapshot that begins at `lsn`. The store can
/// restore only a position that ends a byte of its log, and an idle volume writes no further log.
fn first_needed(lsn: u64) -> u64 {
    lsn.saturating_sub(1)
}

impl VolumeBackups {
    /// Whether the copy's log is a part of a primary's log. A primary has compared the checksums before it
    /// streams. The numbers of the epochs do not prove this, because a reformed cluster may use one again.
    fn is_in_line(&self, volume: &Volume) -> bool {
        let flow = self.0.open.lock().replication.as_ref().map(|(_, flow)| flow.clone());
        volume.primary_epoch().is_some()
            || flow.is_some_and(|flow| *flow.borrow() == ReplicationState::Streaming)
    }
}

#[async_trait]
impl BackupSource for VolumeBackups {
    async fn log_end(&self) -> Result<Position, EngineError> {
        let volume = self.0.volume()?;
        let Some(epoch) = volume.primary_epoch() else {
            let (found, needed) = (Role::Standby, Role::Primary);
            return Err(EngineError::WrongRole { operation: "read the end of the log", found, needed });
        };
        let progress = *volume.progress().borrow();
        if progress.closed {
            return Err(EngineError::NotRunning);
        }
        Ok(Position { epoch, offset: progress.commit })
    }

    /// A snapshot begins at the applied log and not at a checkpoint, so there is nothing to write.
    async fn checkpoint(&self) -> Result<u64, EngineError> {
        Ok(first_needed(self.log_end().await?.offset))
    }

    async fn read_log(&self, history: &LogHistory, from: u64, to: u64) -> Result<LogRead, EngineError> {
        let volume = self.0.volume()?;
        let has_history = || self.is_in_line(&volume) && LogHistory::from(&own_history(&volume)) == *history;
        if !has_history() {
            return Ok(LogRead::NotYet);
        }
        let source = volume.clone();
        let read = blocking(move || source.read_committed(from, to)).await;
        Ok(match read.map_err(EngineError::volume("read the log for the store"))? {
            None => LogRead::Gone,
            // The copy may have been rewound during the read.
            Some(bytes) if bytes.is_empty() || !has_history() => LogRead::NotYet,
            Some(bytes) => LogRead::Bytes(bytes),
        })
    }

    async fn read_sealed_log(
        &self,
        _history: &LogHistory,
        from: u64,
        to: u64,
    ) -> Result<LogRead, EngineError> {
        let volume = self.0.volume()?;
        // The primary may have stopped before it told this copy so.
        volume.set_commit(volume.log_end().lsn);
        let read = blocking(move || volume.read_committed(from, to)).await;
        Ok(match read.map_err(EngineError::volume("read the log for the store"))? {
            None => LogRead::Gone,
            Some(bytes) if bytes.is_empty() => LogRead::NotYet,
            Some(bytes) => LogRead::Bytes(bytes),
        })
    }

    /// Each copy always keeps the last `volume.journal_mb` of its log. This is also the limit for the store.
    async fn keep_log(&self, _from: Option<u64>) -> Result<(), EngineError> {
        Ok(())
    }

    async fn last_replay_barrier(&self) -> Option<u64> {
        None
    }

    async fn snapshot(&self, after: Position, _rate: u64) -> Result<Box<dyn Snapshot>, EngineError> {
        let began = self.0.clock.now();
        loop {
            let volume = self.0.volume()?;
            if volume.position().epoch > after.epoch {
                return Err(EngineError::BackupFailed(
                    "the primary has changed during the backup".to_owned(),
                ));
            }
            if self.is_in_line(&volume) {
                let begun = blocking(move || volume.snapshot(after, CHUNK_BYTES)).await;
                if let Some(snapshot) = begun.map_err(EngineError::volume("begin a base backup"))? {
                    return Ok(Box::new(CopySnapshot { files: Some(snapshot), has_folder: false }));
                }
            }
            if self.0.clock.now().since(began) > CATCH_UP_TIMEOUT {
                return Err(EngineError::BackupFailed(format!(
                    "the copy of {} does not catch up with the primary: see `trine status`, or choose \
                     another node with --node",
                    self.0.config.me
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn recover(
        &self,
        folder: &Path,
        log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        self.0.recover(folder, log, progress).await
    }

    async fn take_over(
        &self,
        folder: &Path,
        log: LogReader,
        _epoch: Epoch,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        self.0.recover(folder, log, progress).await?;
        self.0.adopt(folder).map(drop)
    }

    async fn check_restored(&self, folder: &Path) -> Result<Vec<&'static str>, EngineError> {
        start_restored(&self.0, folder).await.map(|()| vec!["start", "health check"])
    }
}

/// The snapshot of a copy, as the store takes it.
struct CopySnapshot {
    /// `None`: a read has failed or was dropped.
    files: Option<VolumeSnapshot>,
    /// Whether the folder of the objects was returned.
    has_folder: bool,
}

#[async_trait]
impl Snapshot for CopySnapshot {
    async fn next_chunk(&mut self) -> Result<Option<FileChunk>, EngineError> {
        if !std::mem::replace(&mut self.has_folder, true) {
            return Ok(Some(FileChunk { path: "objects".to_owned(), offset: 0, bytes: None }));
        }
        loop {
            let mut files = self.files.take().ok_or(EngineError::NotRunning)?;
            let read = blocking(move || files.next_chunk().map(|chunk| (files, chunk))).await;
            let (files, chunk) = read.map_err(EngineError::volume("read the files for a base backup"))?;
            self.files = Some(files);
            let Some(SnapshotChunk { file, offset, bytes }) = chunk else { return Ok(None) };
            // Zeros stay a hole. The first chunk creates the file.
            if offset == 0 || !bytes.is_empty() {
                return Ok(Some(FileChunk { path: file.relative_path(), offset, bytes: Some(bytes) }));
            }
        }
    }

    fn reuse(&mut self, buffer: Vec<u8>) {
        if let Some(files) = &mut self.files {
            files.reuse(buffer);
        }
    }

    fn log_range(&self) -> Option<Range<u64>> {
        let files = self.files.as_ref()?;
        Some(first_needed(files.start())..files.end()?)
    }
}

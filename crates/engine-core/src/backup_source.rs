//! What an engine must be able to do for backups.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use trine_protocol::{Epoch, Position, SyncRule};
use trine_store::{FileChunk, LogHistory, LogReader, MAX_PIECE_BYTES, TransactionBatch};

use crate::EngineError;
use crate::guard::blocking;

/// The log and the files of a database, as the store needs them.
///
/// The methods run on the caller's runtime, so that a backup never delays the engine's other operations. They
/// have no time limits, and may be dropped at any time.
#[async_trait]
pub trait BackupSource: Send + Sync + fmt::Debug + 'static {
    /// On a primary: the end of the durable log. Called ten times a second.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn log_end(&self) -> Result<Position, EngineError>;

    /// On a primary: how far the log was acknowledged under `rule`, also by standbys that are gone. May be
    /// slow.
    ///
    /// # Errors
    /// Those of [`log_end`](Self::log_end).
    async fn acknowledged_end(&self, _rule: &SyncRule) -> Result<u64, EngineError> {
        Ok(self.log_end().await?.offset)
    }

    /// On a primary: makes a checkpoint. Returns an offset such that no later snapshot needs the log before
    /// it.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::WrongRole`], or an error of the database.
    async fn checkpoint(&self) -> Result<u64, EngineError>;

    /// On any node: reads the log of `history` from the offset `from` on, at most up to `to`. A log of
    /// transactions always gives the transaction after `from`, whatever its number is.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or the log can't be read.
    async fn read_log(&self, history: &LogHistory, from: u64, to: u64) -> Result<LogRead, EngineError>;

    /// Like [`read_log`](Self::read_log), on a standby that is sealed at `to` or later, within `history`.
    ///
    /// # Errors
    /// Those of [`read_log`](Self::read_log).
    async fn read_sealed_log(
        &self,
        history: &LogHistory,
        from: u64,
        to: u64,
    ) -> Result<LogRead, EngineError> {
        self.read_log(history, from, to).await
    }

    /// On any node: keeps the log from the offset `from` on, within the limit that protects the disk. `None`:
    /// keeps what is kept now.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database.
    async fn keep_log(&self, from: Option<u64>) -> Result<(), EngineError>;

    /// When the database last wrote log that a restore can't replay, in milliseconds since the Unix epoch.
    /// The log after this time needs a base backup that begins after it. The time may be too late, never too
    /// early.
    async fn last_replay_barrier(&self) -> Option<u64>;

    /// The latest part of the log that this node has read, and that a replay refuses.
    fn unfit_log(&self) -> Option<Range<u64>> {
        None
    }

    /// On a standby that is sealed at `end`: whether it has later changes, which have no offset.
    ///
    /// # Errors
    /// Those of [`read_log`](Self::read_log).
    async fn has_changes_after(&self, _end: u64) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// The settings that statements have made permanent on this node, and that are not in the log.
    ///
    /// # Errors
    /// They can't be read.
    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError> {
        Ok(BTreeMap::new())
    }

    /// Keeps the result of [`recover`](Self::recover) from writing into the original's own archive.
    ///
    /// # Errors
    /// Its settings can't be changed.
    fn stop_archiving(&self, _folder: &Path) -> Result<(), EngineError> {
        Ok(())
    }

    /// On any node: begins to read the files, once this node has applied the log up to `after`. An engine
    /// that first copies its files limits this copy to `rate` bytes per second, if its tool can.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], [`EngineError::BackupFailed`], or an error of the database.
    async fn snapshot(&self, after: Position, rate: u64) -> Result<Box<dyn Snapshot>, EngineError>;

    /// Replays `log` onto the files of a snapshot in `folder`, which belongs to the agent's user. Afterwards
    /// [`Engine::adopt`](crate::Engine::adopt) accepts the folder. `progress` is called with the number of
    /// bytes or transactions that were fetched since its last call.
    ///
    /// # Errors
    /// [`EngineError::RestoreFailed`], or the log can't be read or written. The folder is useless then.
    async fn recover(
        &self,
        folder: &Path,
        log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError>;

    /// Like [`recover`](Self::recover), but makes the result this node's copy, in the cluster that the log is
    /// from. The copy keeps its accounts and its epochs, so its log continues the log in the store. It will
    /// be promoted in `epoch` or later. The number before `epoch` must be above all that were ever used: the
    /// replay may need an epoch of its own.
    ///
    /// # Errors
    /// Those of [`recover`](Self::recover), or the node has a copy already.
    async fn take_over(
        &self,
        folder: &Path,
        log: LogReader,
        epoch: Epoch,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError>;

    /// Starts the copy that [`recover`](Self::recover) has made in `folder`, where no client reaches it, and
    /// checks it with the database's own tools. The copy may be changed. Returns the names of the checks.
    ///
    /// # Errors
    /// The copy does not start, or a check finds damage.
    async fn check_restored(&self, folder: &Path) -> Result<Vec<&'static str>, EngineError>;
}

/// The result of [`BackupSource::read_log`].
#[derive(Debug, PartialEq, Eq)]
pub enum LogRead {
    /// At least one byte.
    Bytes(Vec<u8>),
    /// What [`Store::write_transactions`](trine_store::Store::write_transactions) accepts.
    Transactions(TransactionBatch),
    /// One transaction that is larger than a piece.
    LargeTransaction(LargeTransaction),
    /// This node has not received this part of the log yet.
    NotYet,
    /// This node does not have this part of the log any more.
    Gone,
}

/// A transaction that is read from its file part by part. The database may remove the file meanwhile.
#[derive(Debug)]
pub struct LargeTransaction {
    /// The offset after the transaction.
    pub number: u64,
    /// The header of a [`TransactionBatch`].
    pub header: Vec<u8>,
    /// The file of the log that has the transaction.
    pub file: Arc<File>,
    /// The bytes of the file that are still to be read.
    pub rest: Range<u64>,
}

impl LargeTransaction {
    /// Returns the next bytes, at most [`MAX_PIECE_BYTES`]. `None`: all bytes were returned.
    ///
    /// # Errors
    /// The file can't be read.
    pub async fn next_part(&mut self) -> io::Result<Option<Vec<u8>>> {
        let (file, at) = (self.file.clone(), self.rest.start);
        let length = usize::try_from(self.rest.end - at).map_or(MAX_PIECE_BYTES, |n| n.min(MAX_PIECE_BYTES));
        if length == 0 {
            return Ok(None);
        }
        let read = move || {
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, at).map(|()| bytes)
        };
        let bytes = blocking(read).await?;
        self.rest.start += length as u64;
        Ok(Some(bytes))
    }
}

impl PartialEq for LargeTransaction {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file) && self.rest == other.rest
    }
}

impl Eq for LargeTransaction {}

/// The files of a running database, which changes them meanwhile.
#[async_trait]
pub trait Snapshot: Send {
    /// Returns the next folder, or the next chunk of a file. `None`: the snapshot is complete.
    ///
    /// # Errors
    /// A file can't be read, or the database was stopped or promoted. The snapshot is useless then.
    async fn next_chunk(&mut self) -> Result<Option<FileChunk>, EngineError>;

    /// Takes a buffer for the next chunk. A new buffer would cost a page fault for each of its pages.
    fn reuse(&mut self, buffer: Vec<u8>);

    /// What the database's own checksums say is damaged in the files of a complete snapshot, as a text for
    /// people. `None`: nothing was found, or the engine does not look.
    fn damage(&self) -> Option<String> {
        None
    }

    /// The range of the log whose replay makes the files consistent. `None`: the snapshot is not complete.
    fn log_range(&self) -> Option<std::ops::Range<u64>>;
}

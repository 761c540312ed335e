//! What a copy takes from the store: a base backup on this node's disk, or the log that it has missed.

use std::path::PathBuf;

use tokio::sync::watch;
use trine_store::{LogHistory, LogReader, Store};

use crate::{CopyId, EngineError, EpochHistory, OffsetUnit, Progress};

/// A new copy is faster than the replay of a log that is larger than the data. A log up to this size, in
/// bytes, is short in any case.
const SHORT_LOG_BYTES: u64 = 256 << 20;

/// What [`Replication::rebuild_from_backup`](crate::Engine::rebuild_from_backup) makes a copy of.
#[derive(Debug)]
pub struct FetchedBackup {
    /// The files of the base backup. The folder is in the node's folder, belongs to the agent's user, and has
    /// a name that is never used again. The engine may move the folder. The caller removes what is left.
    pub folder: PathBuf,
    /// The log from the start of the base backup on. The new copy ends with the last whole record of it.
    pub log: LogReader,
    /// The identity that the new copy must have.
    pub identity: CopyId,
    /// A new name in the node's folder for the old copy. `None`: the old copy is removed.
    pub keep_old_as: Option<PathBuf>,
}

/// Refuses a base backup with other data than the cluster's.
pub fn check_identity(found: CopyId, expected: CopyId) -> Result<(), EngineError> {
    if found == expected {
        return Ok(());
    }
    Err(EngineError::OtherCluster { what: "the base backup".to_owned(), found, expected })
}

/// Whether a log of so many bytes takes longer to replay than a copy of `data_bytes` takes to make.
#[must_use]
pub fn is_long_log(log_bytes: u64, data_bytes: u64) -> bool {
    log_bytes > data_bytes.max(SHORT_LOG_BYTES)
}

/// Reads the primary's log after `from`, as far as the store has it. `None`: it has none, or so much that a
/// new copy is faster. This also ends the attempts of a copy that replays more slowly than the primary
/// writes.
///
/// # Errors
/// The store fails.
pub async fn missing_log(
    store: &Store,
    primary: &EpochHistory,
    from: u64,
) -> Result<Option<LogReader>, EngineError> {
    let data_bytes = store.backups().await?.last().map_or(0, |backup| backup.size);
    let log = store.read_log(&LogHistory::from(primary), from, primary.end).await?;
    let bytes = |log: &LogReader| {
        log.transactions.map_or(log.length(), |count| count.saturating_mul(OffsetUnit::TRANSACTION_BYTES))
    };
    Ok(log.filter(|log| log.to > from && !is_long_log(bytes(log), data_bytes)))
}

/// Begins the phase of the replay. Returns a function that takes what was fetched since its last call.
pub fn report_replay<'a>(
    log: &LogReader,
    progress: &'a watch::Sender<Progress>,
) -> impl Fn(u64) + Send + Sync + use<'a> {
    let total = log.transactions.is_none().then(|| log.to.saturating_sub(log.from));
    progress.send_replace(Progress {
        phase: "replaying the transaction log from the store".into(),
        done: 0,
        total,
    });
    move |count| {
        if total.is_some() {
            progress.send_modify(|progress| progress.done += count);
        }
    }
}

//! A base backup on this node's disk, from which a new copy is made.

use std::path::PathBuf;

use tokio::sync::watch;
use trine_store::LogReader;

use crate::{CopyId, EngineError, Progress};

/// What [`Engine::rebuild_from_backup`](crate::Engine::rebuild_from_backup) makes a copy of.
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

/// Begins the phase of the replay. Returns a function that takes what was fetched since its last call.
pub fn report_replay<'a>(
    log: &LogReader,
    progress: &'a watch::Sender<Progress>,
) -> impl Fn(u64) + Send + Sync + use<'a> {
    let total = log.transactions.is_none().then(|| log.to.saturating_sub(log.from));
    progress.send_replace(Progress { phase: "replaying the log from the store".into(), done: 0, total });
    move |count| {
        if total.is_some() {
            progress.send_modify(|progress| progress.done += count);
        }
    }
}

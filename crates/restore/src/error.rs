//! The errors of a restore.

use std::io;
use std::path::{Path, PathBuf};

use trine_agent::SwitchError;
use trine_clone::CloneError;
use trine_config::ConfigError;
use trine_engine_core::EngineError;
use trine_protocol::NodeName;
use trine_store::{BackupFetchError, Catalog, RestoreTarget, StoreError};

/// The result of a step of a restore.
pub(crate) type RestoreResult<T = ()> = Result<T, RestoreError>;

/// Why a restore is refused, or has failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The store can't be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No base backup can be fetched, or the copy does not fit.
    #[error(transparent)]
    Fetch(#[from] BackupFetchError),
    /// The node's files of settings or secrets can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node's folder can't be locked or changed.
    #[error(transparent)]
    Switch(#[from] SwitchError),
    /// The files of a clone can't be made.
    #[error(transparent)]
    Clone(#[from] CloneError),
    /// The engine can't be opened.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A file operation has failed.
    #[error("can't {} {}", .0, .1.display())]
    File(&'static str, PathBuf, #[source] io::Error),
    /// Nothing in this catalog leads to this target.
    #[error("{2}")]
    NoPlan(Box<Catalog>, RestoreTarget, Box<StoreError>),
    /// The copy is not complete. A restore of the same target goes on with what this folder has.
    #[error("the restore in {} is not complete", .0.display())]
    Unfinished(PathBuf, RestoreTarget, #[source] Box<Self>),
    /// This command does not work with this kind of engine.
    #[error("this version can't {0} {1}")]
    Unsupported(&'static str, &'static str),
    /// In this command, the engine can't replay the log or adopt the result.
    #[error("can't {0}")]
    Replay(&'static str, #[source] EngineError),
    /// The process has got SIGINT.
    #[error("interrupted")]
    Interrupted,
    /// Nothing would keep the backup that a clone reads.
    #[error("can't add a hold for the clone")]
    CloneHold(#[source] StoreError),
    /// The backup has more files than a process may open.
    #[error("the clone needs {0} open files, but the limit is {1}")]
    FileLimit(u64, u64),
    /// The node's agent would not own the new files.
    #[error("the agent of {0} runs as UID {1}")]
    OtherUser(NodeName, u32),
    /// The node's data can't be moved aside.
    #[error("{0} is a clone whose data is mounted")]
    MountedClone(NodeName),
    /// A process still uses the node's folder.
    #[error("{0} still runs (process {1})")]
    StillRuns(NodeName, u32),
    /// The node's incarnation has changed since its configuration was loaded.
    #[error("{0} has joined another restore meanwhile")]
    JoinedAnother(NodeName),
    /// The restored copy is no longer the end of the store.
    #[error("the store has received more transaction log during the restore, and its commits would be lost")]
    MoreLog,
}

impl RestoreError {
    pub(crate) fn file(action: &'static str, path: &Path, error: io::Error) -> Self {
        Self::File(action, path.to_owned(), error)
    }
}

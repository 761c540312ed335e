//! The errors of a read replica.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use trine_config::ConfigError;
use trine_engine_core::EngineError;
use trine_platform::DiskError;
use trine_store::StoreError;

/// Why a read replica does not start, or ends.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The store can't be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The database can't be used.
    #[error(transparent)]
    Engine(EngineError),
    /// The key file can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The record of the copy can't be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A file operation has failed.
    #[error("can't {action} {}", path.display())]
    File {
        /// The attempted action.
        action: &'static str,
        /// The file or the folder.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// Another process has the folder's lock.
    #[error("another replica runs in {}: stop it, or use another --dir", .0.display())]
    FolderInUse(PathBuf),
    /// The folder is not safe to use.
    #[error("{} can't be the directory of a replica: {why}", path.display())]
    ForeignFolder {
        /// The folder.
        path: PathBuf,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// The folder has the copy of another cluster.
    #[error("{} is of another cluster ({series}): remove it, or use another --dir", path.display())]
    OtherCluster {
        /// The folder.
        path: PathBuf,
        /// The series that the copy is from.
        series: String,
    },
    /// The replica's port can't be opened.
    #[error("can't listen on {address}; choose another port with --set ports.reader=PORT")]
    Listen {
        /// The address of the port.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The threads for the sessions can't be started.
    #[error("can't start a thread")]
    Threads(#[source] io::Error),
    /// The cluster has new rules for clients, or new parameters. They apply from the replica's next start on.
    #[error("the cluster has changed its settings: start the replica again")]
    AccessChanged,
    /// The cluster ships its log into another folder of the store now.
    #[error(
        "the transaction log in the store's directory {old}/ has ended: after a restore in place or a \
         failover with data loss, the cluster ships to {new}/. Start the replica again: it then makes a new \
         copy"
    )]
    SeriesEnded {
        /// The series that the replica has followed.
        old: String,
        /// The series that has replaced it.
        new: String,
    },
}

impl ReplicaError {
    /// For `map_err`: a file operation has failed.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }

    /// Whether only a person can help, so that the replica ends.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Engine(
                EngineError::Config(_) | EngineError::NoBinaries(_) | EngineError::UnknownVersion { .. }
            ) | Self::Store(StoreError::NewerFormat(_))
        )
    }
}

impl From<EngineError> for ReplicaError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Store(error) => Self::Store(error),
            error => Self::Engine(error),
        }
    }
}

//! The errors that end an instance.

use std::io;
use std::path::{Path, PathBuf};

use trine_agent::AgentError;
use trine_config::ConfigError;
use trine_engine_core::EngineError;
use trine_platform::DiskError;
use trine_store::StoreError;

/// Why an instance can't start, or has not ended well.
#[derive(Debug, thiserror::Error)]
pub enum SoloError {
    /// One of the node's disks can't be used.
    #[error(transparent)]
    OwnDisk(#[from] trine_agent::disks::DiskProblem),
    /// The store fails, or has damage.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The key file can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The agent can't start, or has failed.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// The instance's record can't be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log can't be replayed.
    #[error("can't restore the database from the store")]
    Restore(#[source] EngineError),
    /// A file of the instance can't be used.
    #[error("can't {action} {}", path.display())]
    File {
        /// The attempted action.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The node's configuration or certificates can't be written: the reason.
    #[error("{0}")]
    NodeFiles(String),
    /// Another process has the folder's lock.
    #[error("another instance runs in {}: stop it, or use another --dir", .0.display())]
    FolderInUse(PathBuf),
    /// Another user could put links into the folder.
    #[error(
        "another user owns {} or can write to it: change its owner and run `chmod go-w`, or use \
         another --dir",
        .0.display()
    )]
    ForeignFolder(PathBuf),
    /// The configuration lacks `[store]`, or its engine has no backups.
    #[error("a group of one needs a store, and a database with backups")]
    NoStore,
    /// The store overwrites objects.
    #[error(
        "the store overwrites an object although the request forbids it (If-None-Match), so two instances \
         could both get the claim: use another store"
    )]
    Unconditional,
    /// The store has another kind of database.
    #[error(
        "the store has a database of {found}, but this instance runs {wanted}: check --engine, --set and \
         --config"
    )]
    OtherDatabase {
        /// The engine and the preset in the store.
        found: String,
        /// The engine and the preset of this instance.
        wanted: String,
    },
    /// The disk was used with a store that is not there.
    #[error(
        "{} belongs to a database that this store does not have: check --store and --cluster, and mount the \
         store. To start over, move this directory away",
        .0.display()
    )]
    OtherStore(PathBuf),
    /// The store can't restore all that it had: what is missing.
    #[error(
        "{0}: repair the store, or start the instance that has the disk. `trine backup list` shows what can \
         be restored, and --accept-data-loss starts with the newest of it"
    )]
    Incomplete(String),
    /// The store can't restore anything, although it has had a database.
    #[error(
        "the store has had a database, but can't restore any state of it: repair the store, or start the \
         instance that has the disk. To start over, use another --cluster"
    )]
    NothingRestorable,
    /// The store has a database, but not its secrets.
    #[error(
        "the store has a database, but lacks its passwords: put the object secrets/solo back, or make a new \
         cluster with `trine restore`"
    )]
    NoSecrets,
    /// The instance has stopped, and the store is not known to restore its whole log.
    #[error(
        "the instance has stopped, but the store may be unable to restore its last commits: start it again \
         with the directory {} before another instance takes over",
        .0.display()
    )]
    NotShipped(PathBuf),
}

impl SoloError {
    /// For `map_err`: a file can't be used.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }

    /// Whether the instance has refused to start, because data could be lost.
    #[must_use]
    pub const fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Unconditional
                | Self::OtherStore(_)
                | Self::Incomplete(_)
                | Self::NothingRestorable
                | Self::NoSecrets
        )
    }
}

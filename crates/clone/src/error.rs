//! The errors of a clone.

use std::io;
use std::path::{Path, PathBuf};

use trine_store::StoreError;
use trine_volume::MountError;

/// Why the files of a clone can't be created, served or fetched.
#[derive(Debug, thiserror::Error)]
pub enum CloneError {
    /// An operation on a local file has failed.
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
    /// A file of the clone is not what trine has written.
    #[error("{} is damaged ({why}): repair the file, or make a new clone", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What shows this.
        why: String,
    },
    /// The folder is a copy. Its files may have lost their links, and would then show zeros.
    #[error("{} is a copy of a clone that is not hydrated: use the original", .0.display())]
    Copied(PathBuf),
    /// The creation was interrupted.
    #[error("the clone in {} was not created completely: run `trine clone` again", .0.display())]
    Incomplete(PathBuf),
    /// Another process serves the files.
    #[error("another process serves {}: stop the node's agent first", .0.display())]
    InUse(PathBuf),
    /// The hold stays in the store.
    #[error("can't remove the hold {name} from the parent's store ({why}): use `trine store hold remove`")]
    HoldStays {
        /// The name of the hold.
        name: String,
        /// The reason.
        why: String,
    },
    /// The folder is a copy, and the hold belongs to its original.
    #[error(
        "the hold {0} stays for the original of this copy: if that is gone, use `trine store hold remove`"
    )]
    HoldOfOriginal(String),
    /// A read has failed while the copy was prepared.
    #[error("can't read the base backup: {0}")]
    Unreadable(String),
    /// The store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The files can't be mounted.
    #[error(transparent)]
    Mount(#[from] MountError),
}

impl CloneError {
    /// For `map_err`: an operation on a local file has failed.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }

    pub(crate) fn damaged(path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Damaged { path: path.to_owned(), why: why.to_string() }
    }
}

//! The folder in which a restore makes its copy. It outlives an interruption.
//!
//! | entry | content |
//! |---|---|
//! | `base` | the files of the base backup, as far as they are fetched |
//! | `pieces` | the fetched pieces of the log |
//! | `replay` | the same files from the replay of the log on |
//! | all else | the files of the engine that replays the log, and the complete copy |
//!
//! The database's user gets `replay`, so a later restore only reads this folder. This user never has access
//! to the first two.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use trine_platform::if_found;
use trine_store::disk_usage;

use crate::{RestoreError, RestoreResult};

/// The name of the folder in the folder of a new local cluster.
pub const RESTORE_FOLDER: &str = "restore";

/// The file that shows that the folder is trine's own. A restore holds a lock on it.
const LOCK_FILE: &str = "restore.lock";
const BASE: &str = "base";
const PIECES: &str = "pieces";
const REPLAY: &str = "replay";

/// Where an engine moves `replay` during and after the adoption.
const ADOPTED: [&str; 3] = ["data.adopt", "volume", "data"];

/// Bits of a file's mode.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// The folder of one restore.
#[derive(Debug)]
pub struct RestoreFolder {
    pub(crate) path: PathBuf,
    _lock: File,
}

impl RestoreFolder {
    /// Whether a restore has left its folder at `path`.
    pub fn is_at(path: &Path) -> bool {
        path.join(LOCK_FILE).exists()
    }

    /// Creates the folder, or takes over what an interrupted restore has left.
    pub fn open(path: &Path) -> RestoreResult<Self> {
        Self::try_open(path).map_err(|e| RestoreError::file("use the directory", path, e))
    }

    fn try_open(path: &Path) -> io::Result<Self> {
        create_private(path)?;
        if !Self::is_at(path) && fs::read_dir(path)?.next().is_some() {
            return Err(io::Error::other("it has files that are not trine's: move them away"));
        }
        let lock = File::create(path.join(LOCK_FILE))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error {
            Errno::WOULDBLOCK => io::Error::other("another restore uses it: wait for its end"),
            other => other.into(),
        })?;
        for name in ADOPTED {
            // This fails if the folder is missing, or `replay` has files. Both are as good.
            let _ = fs::rename(path.join(name), path.join(REPLAY));
        }
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if [LOCK_FILE, BASE, PIECES, REPLAY].iter().any(|name| entry.file_name() == *name) {
                continue;
            }
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        create_private(&path.join(BASE))?;
        create_private(&path.join(PIECES))?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    pub(crate) fn base(&self) -> PathBuf {
        self.path.join(BASE)
    }

    pub(crate) fn pieces(&self) -> PathBuf {
        self.path.join(PIECES)
    }

    pub(crate) fn replay(&self) -> PathBuf {
        self.path.join(REPLAY)
    }

    /// The space that the fetched files of the base backup take, in bytes.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        disk_usage(&self.base())
    }

    /// Removes what an interrupted replay has left.
    pub(crate) fn remove_replay(&self) -> RestoreResult {
        let replay = self.replay();
        if_found(fs::remove_dir_all(&replay)).map(drop).map_err(|e| RestoreError::file("remove", &replay, e))
    }

    /// Turns the complete base backup into the folder for the replay.
    pub(crate) fn begin_replay(&self) -> RestoreResult {
        self.remove_replay()?;
        fs::rename(self.base(), self.replay()).map_err(|e| RestoreError::file("move", &self.base(), e))
    }

    /// Removes the folder after a restore. The next restore removes what stays after an error.
    pub(crate) fn remove(self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Creates a folder for this user alone. Accepts an existing one if nobody else can change it.
fn create_private(path: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        created => return created,
    }
    let found = fs::symlink_metadata(path)?;
    let is_own = found.uid() == rustix::process::geteuid().as_raw();
    if found.is_dir() && is_own && found.mode() & WRITABLE_BY_OTHERS == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!("{} is a link, or other users can change it: remove it", path.display())))
}

#[cfg(test)]
mod tests {
    use trine_platform::error_chain;

    use super::*;

    #[test]
    fn what_the_database_has_had_is_never_written_again() {
        for place in [REPLAY, "data.adopt", "data", "volume"] {
            let parent = tempfile::tempdir().unwrap();
            let path = parent.path().join(RESTORE_FOLDER);
            let first = RestoreFolder::open(&path).unwrap();
            assert!(error_chain(&RestoreFolder::open(&path).unwrap_err()).contains("another restore"));
            fs::write(first.base().join("file"), "").unwrap();
            first.begin_replay().unwrap();
            fs::rename(first.replay(), path.join(place)).unwrap();
            // The engine of a volume creates its mount point.
            fs::create_dir_all(path.join("data")).unwrap();
            drop(first);
            let second = RestoreFolder::open(&path).unwrap();
            assert!(second.replay().join("file").exists() && !path.join("data").exists(), "{place}");
            assert_eq!(fs::read_dir(second.base()).unwrap().count(), 0);
        }
    }

    #[test]
    fn foreign_folders_and_links_are_refused() {
        let parent = tempfile::tempdir().unwrap();
        let (foreign, link) = (parent.path().join("foreign"), parent.path().join("link"));
        create_private(&foreign).unwrap();
        fs::write(foreign.join("dump.sql"), "").unwrap();
        std::os::unix::fs::symlink(&foreign, &link).unwrap();
        assert!(error_chain(&RestoreFolder::open(&foreign).unwrap_err()).contains("not trine's"));
        assert!(error_chain(&RestoreFolder::open(&link).unwrap_err()).contains("is a link"));
        assert!(foreign.join("dump.sql").exists());
    }
}

//! The folder into which a backup is restored for its verification.

use std::fs::File;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use trine_config::Config;
use trine_volume::detach_stale_mounts;

/// The name of the folder. It is short, because the path of the database's socket in it is limited.
const NAME: &str = "verify";

/// The file that shows that the folder is trine's own. A verification holds a lock on it.
const LOCK_FILE: &str = "verify.lock";

/// Bits of a file's mode.
const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// An empty folder that only one verification uses. Dropping the value removes the folder.
#[derive(Debug)]
pub struct VerifyFolder {
    path: PathBuf,
    _lock: File,
}

impl VerifyFolder {
    /// The path of the folder: in `store.verify_dir`, or else on the data disk.
    #[must_use]
    pub fn path_of(config: &Config) -> PathBuf {
        let parent = config.store.as_ref().and_then(|store| store.verify_dir.as_ref());
        // Several nodes may share a machine, and so the parent.
        parent.map_or_else(
            || config.data_home().join(NAME),
            |parent| parent.join(format!("{NAME}-{}", config.node)),
        )
    }

    /// Creates the folder, or empties what an interrupted verification has left.
    ///
    /// # Errors
    /// Another verification runs, the folder has other content, other users can change it, or it can't be
    /// written.
    pub fn create(path: &Path) -> io::Result<Self> {
        let is_own = |owner: u32| owner == 0 || owner == rustix::process::geteuid().as_raw();
        // Whoever can replace the folder by a link could make this process empty any folder.
        let parent = fs::metadata(path.parent().unwrap_or(path))?;
        if !is_own(parent.uid()) || parent.mode() & WRITABLE_BY_OTHERS != 0 && parent.mode() & STICKY == 0 {
            return Err(io::Error::other(
                "other users can change the directory above it: set store.verify_dir",
            ));
        }
        if let Err(error) = fs::DirBuilder::new().mode(0o700).create(path) {
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(error);
            }
            let found = fs::symlink_metadata(path)?;
            if !found.is_dir() || !is_own(found.uid()) || found.mode() & WRITABLE_BY_OTHERS != 0 {
                return Err(io::Error::other("it is a link, or other users can change it: remove it"));
            }
            if !path.join(LOCK_FILE).exists() && fs::read_dir(path)?.next().is_some() {
                return Err(io::Error::other("it has files that are not trine's: move them away"));
            }
        }
        let lock = File::create(path.join(LOCK_FILE))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error {
            Errno::WOULDBLOCK => io::Error::other("another verification uses it: wait for its end"),
            other => other.into(),
        })?;
        remove_content(path)?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Frees the space that a verification has used until its machine crashed.
    pub(super) fn remove_abandoned(path: &Path) {
        if path.join(LOCK_FILE).exists() {
            drop(Self::create(path));
        }
    }
}

/// Removes everything but the lock file.
fn remove_content(path: &Path) -> io::Result<()> {
    // A verification of a volume that was killed leaves its mount.
    detach_stale_mounts(&path.join("data")).map_err(io::Error::other)?;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != LOCK_FILE {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

impl Drop for VerifyFolder {
    fn drop(&mut self) {
        // The lock file goes last. So the next verification removes what stays after an error.
        let _ = remove_content(&self.path).and_then(|()| fs::remove_dir_all(&self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_an_ended_verification_has_left_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join(NAME);
        let running = VerifyFolder::create(&path).unwrap();
        fs::write(path.join("data"), "").unwrap();
        assert!(VerifyFolder::create(&path).is_err());
        VerifyFolder::remove_abandoned(&path);
        assert!(path.join("data").exists());
        drop(running);

        fs::DirBuilder::new().mode(0o700).create(&path).unwrap();
        fs::write(path.join("data"), "").unwrap();
        assert!(VerifyFolder::create(&path).unwrap_err().to_string().contains("not trine's"));
        fs::write(path.join(LOCK_FILE), "").unwrap();
        VerifyFolder::remove_abandoned(&path);
        assert!(!path.exists());
    }

    #[test]
    fn a_link_is_not_followed() {
        let parent = tempfile::tempdir().unwrap();
        let (path, other) = (parent.path().join(NAME), parent.path().join("other"));
        fs::create_dir(&other).unwrap();
        fs::write(other.join(LOCK_FILE), "kept").unwrap();
        std::os::unix::fs::symlink(&other, &path).unwrap();
        VerifyFolder::remove_abandoned(&path);
        assert_eq!(fs::read(other.join(LOCK_FILE)).unwrap(), b"kept");
    }
}

//! The adoption of an existing data directory as the first copy of the cluster's data.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::account::Account;
use super::files::{remove_tree, sync_dir};
use crate::{CopyState, EngineError, common::safe_fs};

/// A data directory that is being adopted.
#[derive(Debug)]
pub struct Adoption {
    /// The original path.
    from: PathBuf,
    /// The current path, on the node's file system.
    pub at: PathBuf,
    /// True: the directory was moved, so this is the only copy. False: the directory was copied, and `from`
    /// is unchanged.
    moved: bool,
}

/// The note for data that has a user `app` already.
pub const APP_KEEPS_PASSWORD: &str = "! app keeps its password, so the URIs that trine prints may lack \
    the right \
    one. When the cluster runs, tell it: trine rotate password app --from FILE";

impl Adoption {
    /// Continues an interrupted adoption, which had already moved the directory to `place`. `there` is the
    /// state of the node's own copy, which is in `data`.
    ///
    /// # Errors
    /// The node already has data; or there is another directory at `from`, and it is unclear which of the two
    /// is meant.
    pub fn resume(
        from: &Path,
        place: &Path,
        (there, data): (CopyState, &Path),
    ) -> Result<Option<Self>, EngineError> {
        if there != CopyState::Missing {
            return Err(EngineError::AdoptRefused {
                path: from.to_owned(),
                why: format!(
                    "this node has data already, in {}: adopt on a node that has none",
                    data.display()
                ),
            });
        }
        if !place.exists() {
            return Ok(None);
        }
        if from.exists() {
            return Err(EngineError::AdoptRefused {
                path: from.to_owned(),
                why: format!(
                    "an interrupted adoption has left the directory in {}: move the directory back to its \
                     original path first",
                    place.display()
                ),
            });
        }
        Ok(Some(Self { from: from.to_owned(), at: place.to_owned(), moved: true }))
    }

    /// Moves the directory to `place`, or copies it to `scratch` when it is on another file system.
    ///
    /// # Errors
    /// The directory can't be moved or copied. It is unchanged, at its original path.
    pub fn begin(account: &Account, from: &Path, place: &Path, scratch: &Path) -> Result<Self, EngineError> {
        let (at, moved) = match fs::rename(from, place) {
            Ok(()) => (place, true),
            // A mount point is busy.
            Err(e) if matches!(e.kind(), io::ErrorKind::CrossesDevices | io::ErrorKind::ResourceBusy) => {
                remove_tree(scratch)?;
                if let Err(e) = copy_tree(account, from, scratch) {
                    let _ = remove_tree(scratch);
                    return Err(e);
                }
                (scratch, false)
            }
            Err(e) => return Err(EngineError::io("move", from)(e)),
        };
        if let Some(folder) = at.parent() {
            sync_dir(folder)?;
        }
        Ok(Self { from: from.to_owned(), at: at.to_owned(), moved })
    }

    /// Undoes the adoption after an error: the directory is at its original path again.
    pub fn put_back(self) {
        if !self.moved {
            let _ = remove_tree(&self.at);
        } else if let Err(error) = fs::rename(&self.at, &self.from) {
            tracing::warn!(
                at = %self.at.display(), to = %self.from.display(), %error,
                "can't move the adopted directory back to its original path"
            );
        } else {
            tracing::info!(
                path = %self.from.display(),
                "moved the adopted directory back to its original path"
            );
        }
    }

    /// Moves the directory to `data`, as the copy in use.
    ///
    /// # Errors
    /// The directory can't be moved there.
    pub fn complete(&self, data: &Path) -> Result<(), EngineError> {
        fs::rename(&self.at, data).map_err(EngineError::io("move the adopted directory to", data))?;
        data.parent().map_or(Ok(()), sync_dir)
    }
}

/// Refuses a directory that belongs to a user other than the database's.
pub fn check_owner(account: &Account, from: &Path) -> Result<(), EngineError> {
    let owner = fs::metadata(from).map_err(EngineError::io("look at", from))?.uid();
    if owner == account.uid {
        return Ok(());
    }
    Err(EngineError::AdoptRefused {
        path: from.to_owned(),
        why: format!(
            "it belongs to UID {owner}, but the database will run as {} ({}): set engine.user to the \
             directory's owner",
            account.name, account.uid
        ),
    })
}

fn copy_tree(account: &Account, from: &Path, to: &Path) -> Result<(), EngineError> {
    account.make_dir(to)?;
    for entry in fs::read_dir(from).map_err(EngineError::io("read", from))? {
        let entry = entry.map_err(EngineError::io("read", from))?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type().map_err(EngineError::io("look at", &path))?;
        if entry.file_name() == "lost+found" {
            continue;
        }
        if kind.is_dir() {
            copy_tree(account, &path, &target)?;
        } else if kind.is_file() {
            safe_fs::copy(&path, &target, 0o600, account.owner()).map_err(EngineError::io("copy", &path))?;
        }
    }
    sync_dir(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("old");
        fs::create_dir_all(from.join("sub")).unwrap();
        fs::write(from.join("sub/file"), "text").unwrap();
        let place = dir.path().join("data.adopt");
        (dir, from, place)
    }

    fn me() -> Account {
        Account::from_ids(None)
    }

    #[test]
    fn what_is_refused_is_where_it_was() {
        let (dir, from, place) = folder();
        let adoption = Adoption::begin(&me(), &from, &place, &dir.path().join("data.new")).unwrap();
        assert!(!from.exists() && adoption.at == place);
        adoption.put_back();
        assert_eq!(fs::read(from.join("sub/file")).unwrap(), b"text");
        assert!(!place.exists());
    }

    #[test]
    fn an_attempt_that_was_cut_off_goes_on_with_the_same_directory_only() {
        let (dir, from, place) = folder();
        let resume = |there| Adoption::resume(&from, &place, (there, dir.path()));
        let taken = resume(CopyState::Complete).unwrap_err().to_string();
        assert!(taken.contains("has data already"), "{taken}");
        assert!(resume(CopyState::Missing).unwrap().is_none());
        let _cut_off = Adoption::begin(&me(), &from, &place, &dir.path().join("data.new")).unwrap();
        let again = resume(CopyState::Missing).unwrap().unwrap();
        assert!(again.at == place && again.moved);
        fs::create_dir(&from).unwrap();
        let refused = resume(CopyState::Missing).unwrap_err().to_string();
        assert!(refused.contains("data.adopt"), "{refused}");
        assert!(place.join("sub/file").exists(), "the only copy was touched");
        again.complete(&dir.path().join("data")).unwrap();
        assert!(dir.path().join("data/sub/file").exists());
    }

    #[test]
    fn a_copy_has_all_of_it() {
        let (dir, from, _) = folder();
        let to = dir.path().join("copy");
        copy_tree(&me(), &from, &to).unwrap();
        assert_eq!(fs::read(to.join("sub/file")).unwrap(), b"text");
        let copied = Adoption { from: from.clone(), at: to.clone(), moved: false };
        copied.put_back();
        assert!(from.join("sub/file").exists() && !to.exists());
    }
}

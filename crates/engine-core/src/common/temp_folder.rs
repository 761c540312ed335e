//! The folder of a database on the node's disk for temporary files. It is made anew for each start, because
//! such a disk may come back empty.

use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use super::account::Account;
use super::files::remove_tree;
use super::safe_fs;
use crate::EngineError;

const PREFIX: &str = "trine-tmp-";

/// Makes an empty folder on the disk of the node in `dir`. Several databases may share the disk: `key` is a
/// path that only this one has. `None`: there is no such disk, or it fails, which must stop no database.
pub fn renew(dir: &Path, key: &Path, account: &Account) -> Option<PathBuf> {
    let disk = trine_platform::temp_disk(dir)?;
    let make = || -> Result<PathBuf, EngineError> {
        // The target of a link may have gone with all else on the disk.
        let root = fs::read_link(&disk).map_or_else(|_| disk.clone(), |target| dir.join(target));
        let root = fs::create_dir_all(&root).and_then(|()| fs::canonicalize(&root));
        let root = root.map_err(EngineError::io("create the directory", &disk))?;
        account.admit_to(Some(&root))?;
        let folder = root.join(name_for(key));
        remove_tree(&folder)?;
        account.make_dir(&folder).map(|()| folder)
    };
    make().inspect_err(|e| tracing::warn!(error = e.chain(), "the disk for temporary files is not used")).ok()
}

/// The folder that [`renew`] has made.
pub fn path(dir: &Path, key: &Path) -> Option<PathBuf> {
    Some(fs::canonicalize(trine_platform::temp_disk(dir)?).ok()?.join(name_for(key)))
}

fn name_for(key: &Path) -> String {
    format!("{PREFIX}{:016x}", xxh3_64(key.as_os_str().as_bytes()))
}

/// Makes `name` in `parent` a link to a folder from [`renew`]. Without a folder, removes such a link.
pub fn link(parent: &Path, name: &str, folder: Option<&Path>) -> Result<(), EngineError> {
    let path = parent.join(name);
    if folder.is_none() && !fs::read_link(&path).is_ok_and(|to| to.to_string_lossy().contains(PREFIX)) {
        return Ok(());
    }
    // The database's user could replace the parent with a link at any moment.
    let parent = safe_fs::open_folder(parent).map_err(EngineError::io("open the directory", parent))?;
    let pinned = PathBuf::from(format!("/proc/self/fd/{}/{name}", parent.as_raw_fd()));
    remove_tree(&pinned)?;
    folder.map_or(Ok(()), |to| std::os::unix::fs::symlink(to, pinned).map_err(EngineError::io("write", path)))
}

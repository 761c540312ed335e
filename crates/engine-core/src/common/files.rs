//! Durable changes of files and folders, and their removal.

use std::fs;
use std::io;
use std::path::Path;

use trine_platform::if_found;

use crate::{EngineError, common::safe_fs};

/// Makes the changes of a folder's entries durable: files that were created, renamed or removed.
pub fn sync_dir(folder: &Path) -> Result<(), EngineError> {
    let done = safe_fs::open_folder(folder).and_then(|folder| Ok(rustix::fs::fsync(folder)?));
    done.map_err(EngineError::io("sync", folder))
}

/// Makes everything in a folder durable. Flushes the whole file system once, because a flush for each of
/// thousands of small files takes seconds.
pub async fn sync_all(folder: &Path) -> Result<(), EngineError> {
    let folder = folder.to_owned();
    crate::guard::blocking(move || sync_file_system(&folder)).await
}

/// Like [`sync_all`], for a thread that may block.
pub fn sync_file_system(folder: &Path) -> Result<(), EngineError> {
    let done = safe_fs::open_folder(folder).and_then(|folder| Ok(rustix::fs::syncfs(folder)?));
    done.map_err(EngineError::io("sync", folder))
}

/// Whether there is something at `path`. Unlike with [`Path::exists`], a disk that fails does not say no.
pub fn is_there(path: &Path) -> Result<bool, EngineError> {
    path.try_exists().map_err(EngineError::io("look for", path))
}

/// Whether a folder exists and is not empty.
pub fn has_entries(folder: &Path) -> Result<bool, EngineError> {
    match fs::read_dir(folder).and_then(|mut entries| entries.next().transpose()) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        first => Ok(first.map_err(EngineError::io("read", folder))?.is_some()),
    }
}

/// Removes a folder with its whole content. Does nothing when the folder does not exist.
pub fn remove_tree(folder: &Path) -> Result<(), EngineError> {
    if_found(fs::remove_dir_all(folder)).map(drop).map_err(EngineError::io("remove", folder))
}

/// Removes a file. Does nothing when the file does not exist.
pub fn remove_file(file: &Path) -> Result<(), EngineError> {
    if_found(safe_fs::remove(file)).map(drop).map_err(EngineError::io("remove", file))
}

/// Writes a whole file that all can read who may enter its folder. The file has either the old or the new
/// content. The write need not survive a power loss.
pub fn write_readable(path: &Path, text: &str) -> Result<(), EngineError> {
    safe_fs::write(path, text.as_bytes(), 0o644, None, false).map_err(EngineError::io("write", path))
}

/// Changes the owner of a tree. The top comes last, so the new owner can't change the tree meanwhile.
pub fn give_tree(path: &Path, (uid, gid): (u32, u32)) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        for child in fs::read_dir(path)? {
            give_tree(&child?.path(), (uid, gid))?;
        }
    }
    std::os::unix::fs::lchown(path, Some(uid), Some(gid))
}

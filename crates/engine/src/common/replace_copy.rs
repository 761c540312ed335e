//! Replaces an old copy of the data with a complete new copy.

use std::fs;
use std::io;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::files::{remove_tree, sync_dir};
use crate::EngineError;

/// Replaces the old copy with the complete new copy, and removes the old copy or moves it to `keep_old_as`.
/// After a crash at any point, either one of the copies is in place, or [`finish_replacement`] puts one in
/// place. All paths are folders in `dir`.
pub(crate) fn replace_copy(
    dir: &Path,
    data: &Path,
    fresh: &Path,
    old: &Path,
    keep_old_as: Option<&Path>,
) -> Result<(), EngineError> {
    install_copy(dir, data, fresh, old)?;
    keep_old_as.map_or(Ok(()), |to| keep_old_copy(dir, fresh, old, to))?;
    remove_tree(fresh)?;
    remove_tree(old)
}

/// The first half of [`replace_copy`]: puts the new copy in place, durably. The old copy still exists.
pub(crate) fn install_copy(dir: &Path, data: &Path, fresh: &Path, old: &Path) -> Result<(), EngineError> {
    let failed = EngineError::io("move the new copy to", data);
    remove_tree(old)?;
    let done = match exchange(fresh, data) {
        // The old copy is now at `fresh`.
        Ok(()) => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => fs::rename(fresh, data),
        Err(_) => fs::rename(data, old).and_then(|()| fs::rename(fresh, data)),
    };
    done.map_err(failed)?;
    sync_dir(dir)
}

/// After [`install_copy`]: moves the old copy to `to`, if there was one.
pub(crate) fn keep_old_copy(dir: &Path, fresh: &Path, old: &Path, to: &Path) -> Result<(), EngineError> {
    if let Some(from) = [fresh, old].into_iter().find(|from| from.exists()) {
        fs::rename(from, to).map_err(EngineError::io("move the old copy to", to))?;
    }
    sync_dir(dir)
}

/// Completes a [`replace_copy`] that a crash has interrupted. Called when the agent starts. The crash has
/// left the old copy, the new copy, or both.
pub(crate) fn finish_replacement(
    dir: &Path,
    data: &Path,
    fresh: &Path,
    old: &Path,
) -> Result<(), EngineError> {
    finish_installation(dir, data, fresh, old)?;
    remove_tree(fresh)?;
    if data.exists() { remove_tree(old) } else { Ok(()) }
}

/// The first half of [`finish_replacement`]: puts one copy in place, if there is a complete one. Whatever is
/// left of the others can be removed.
pub(crate) fn finish_installation(
    dir: &Path,
    data: &Path,
    fresh: &Path,
    old: &Path,
) -> Result<(), EngineError> {
    if !data.exists() && old.exists() {
        // The old copy is moved away only when the new copy is complete.
        let from = if fresh.exists() { fresh } else { old };
        fs::rename(from, data).map_err(EngineError::io("move the copy to", data))?;
        sync_dir(dir)?;
    }
    Ok(())
}

/// Exchanges two folders atomically. Not every file system supports this.
fn exchange(a: &Path, b: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, a, CWD, b, RenameFlags::EXCHANGE)?)
}

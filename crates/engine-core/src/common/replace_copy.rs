//! Replaces an old copy of the data with a complete new copy.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use trine_platform::if_found;

use super::copy_log::CopyLog;
use super::files::{is_there, remove_file, remove_tree, sync_dir};
use super::safe_fs;
use crate::EngineError;

/// While a copy is replaced that must be kept, this file has its inode and its next name. The name of its
/// present folder does not tell it from the new copy.
const KEEP_NOTE: &str = "keep-old-copy";
/// The file with the name from [`keep_when_replaced`].
const KEEP_WISH: &str = "keep-next-copy";

/// Replaces the old copy with the complete new copy, and removes the old copy or moves it to `keep_old_as`.
/// After a crash at any point, either one of the copies is in place, or [`finish_replacement`] puts one in
/// place. All paths are folders in `dir`.
pub fn replace_copy(
    dir: &Path,
    used: CopyLog<'_>,
    fresh: &Path,
    old: &Path,
    keep_old_as: Option<&Path>,
) -> Result<(), EngineError> {
    used.remove_copy(old)?;
    plan_keeping(dir, used.copy, keep_old_as)?;
    install_copy(dir, used.copy, fresh, old)?;
    keep_old_copy(dir, fresh, old)?;
    used.remove_copy(fresh)?;
    used.remove_copy(old)
}

/// The first half of [`replace_copy`]: puts the new copy in place, durably. The old copy still exists.
pub fn install_copy(dir: &Path, data: &Path, fresh: &Path, old: &Path) -> Result<(), EngineError> {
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

/// Lets the next replacement in `dir` keep the old copy as `name`, wherever the new one comes from. `None`
/// takes this back.
pub fn keep_when_replaced(dir: &Path, name: Option<&str>) -> Result<(), EngineError> {
    let wish = dir.join(KEEP_WISH);
    let Some(name) = name else { return remove_file(&wish) };
    safe_fs::write(&wish, name.as_bytes(), 0o600, None, true).map_err(EngineError::io("write", &wish))
}

/// Before the copy `data` is replaced: notes durably that it is to be kept as `keep_as`, a folder in `dir`.
pub fn plan_keeping(dir: &Path, data: &Path, keep_as: Option<&Path>) -> Result<(), EngineError> {
    let wish = if_found(safe_fs::read(&dir.join(KEEP_WISH))).map_err(EngineError::io("read", dir))?;
    let wished = wish.map(|name| dir.join(&*String::from_utf8_lossy(&name)));
    let keep_as = keep_as.or(wished.as_deref().filter(|path| !path.exists()));
    let Some(name) = keep_as.and_then(Path::file_name) else { return Ok(()) };
    let Some(inode) = inode_of(data)? else { return Ok(()) };
    let note = dir.join(KEEP_NOTE);
    remove_file(&note)?;
    let write = || {
        let mut file = fs::File::create_new(&note)?;
        writeln!(file, "{inode} {}", name.to_string_lossy())?;
        file.sync_all()
    };
    write().map_err(EngineError::io("write", &note))?;
    sync_dir(dir)
}

/// Carries out what [`plan_keeping`] has noted, if the old copy was replaced. Must be called before `fresh`
/// or `old` is removed.
pub fn keep_old_copy(dir: &Path, fresh: &Path, old: &Path) -> Result<(), EngineError> {
    let note = dir.join(KEEP_NOTE);
    let Some(content) = if_found(safe_fs::read(&note)).map_err(EngineError::io("read", &note))? else {
        return Ok(());
    };
    // No replacement has begun after a note that is incomplete.
    if let Some((inode, name)) = String::from_utf8_lossy(&content).trim_end().split_once(' ') {
        for from in [fresh, old] {
            if inode_of(from)?.is_some_and(|found| inode.parse() == Ok(found)) {
                let to = dir.join(name);
                fs::rename(from, &to).map_err(EngineError::io("move the old copy to", &to))?;
                sync_dir(dir)?;
            }
        }
    }
    remove_file(&note)?;
    sync_dir(dir)
}

/// `None`: there is no such folder.
fn inode_of(folder: &Path) -> Result<Option<u64>, EngineError> {
    let found = if_found(fs::symlink_metadata(folder)).map_err(EngineError::io("read", folder))?;
    Ok(found.map(|found| found.ino()))
}

/// Completes a [`replace_copy`] that a crash has interrupted. Called when the agent starts. The crash has
/// left the old copy, the new copy, or both.
pub fn finish_replacement(
    dir: &Path,
    used: CopyLog<'_>,
    fresh: &Path,
    old: &Path,
) -> Result<(), EngineError> {
    finish_installation(dir, used.copy, fresh, old)?;
    used.remove_copy(fresh)?;
    if used.copy.exists() { used.remove_copy(old) } else { Ok(()) }
}

/// The first half of [`finish_replacement`]: puts one copy in place, if there is a complete one, and keeps
/// the old copy if this was planned. Whatever is left of the others can be removed.
pub fn finish_installation(dir: &Path, data: &Path, fresh: &Path, old: &Path) -> Result<(), EngineError> {
    if !is_there(data)? && is_there(old)? {
        // The old copy is moved away only when the new copy is complete.
        let from = if is_there(fresh)? { fresh } else { old };
        fs::rename(from, data).map_err(EngineError::io("move the copy to", data))?;
        sync_dir(dir)?;
    }
    keep_old_copy(dir, fresh, old)
}

/// Exchanges two folders atomically. Not every file system supports this.
fn exchange(a: &Path, b: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, a, CWD, b, RenameFlags::EXCHANGE)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_crash_loses_an_old_copy_that_is_to_be_kept() {
        type Steps = fn(&Path, &Path, &Path) -> io::Result<()>;
        let crashes: [(Steps, _); 4] = [
            (|_, _, _| Ok(()), ("data", None)),
            (|data, fresh, _| exchange(fresh, data), ("fresh", Some("data"))),
            (|data, _, old| fs::rename(data, old), ("fresh", Some("data"))),
            (|data, fresh, old| fs::rename(data, old).and(fs::rename(fresh, data)), ("fresh", Some("data"))),
        ];
        for (steps, expected) in crashes {
            let folder = tempfile::tempdir().unwrap();
            let dir = folder.path();
            let [data, fresh, old, kept] = ["data", "fresh", "old", "kept"].map(|name| dir.join(name));
            for (copy, name) in [(&data, "data"), (&fresh, "fresh")] {
                fs::create_dir(copy).unwrap();
                fs::write(copy.join("of"), name).unwrap();
            }
            plan_keeping(dir, &data, Some(&kept)).unwrap();
            steps(&data, &fresh, &old).unwrap();
            let used = CopyLog { copy: &data, disk: None, link: "wal", loose: None };
            finish_replacement(dir, used, &fresh, &old).unwrap();
            let of = |copy: &Path| fs::read_to_string(copy.join("of")).ok();
            assert_eq!((of(&data).unwrap().as_str(), of(&kept).as_deref()), expected);
            assert!(!fresh.exists() && !old.exists() && !dir.join(KEEP_NOTE).exists());
        }
    }
}

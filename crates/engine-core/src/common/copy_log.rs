//! Keeps the log of a copy on the node's log disk.
//!
//! A copy is always made as one tree. Before a start, its log moves to a new folder on the log disk, and the
//! copy gets a link to this folder. So a rename of the copy takes its log along, and two copies never share
//! one. A move copies the files and then changes the link in one step: a crash leaves a whole log in use.

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{CWD, RenameFlags, fstat, renameat_with};
use rustix::process::geteuid;

use super::files::{is_there, remove_file, remove_tree, sync_dir};
use super::safe_fs;
use crate::EngineError;

/// What the names of the folders on a log disk begin with.
const PREFIX: &str = "trine-log-";
/// During a move, this entry of the copy is the log that is not in use: first the new one, then the old one.
const UNUSED: &str = ".trine-unused-log";

/// The log of the copy in use.
#[derive(Clone, Copy, Debug)]
pub struct CopyLog<'a> {
    /// The folder of the copy.
    pub copy: &'a Path,
    /// Where the log belongs. `None`: in the copy. Nothing on any other disk is ever removed.
    pub disk: Option<&'a Path>,
    /// The name of the link in the copy.
    pub link: &'a str,
    /// Which entries of a copy without the link are its log. `None`: a folder with the name of the link.
    pub loose: Option<fn(&Path) -> bool>,
}

impl CopyLog<'_> {
    /// Fails with [`EngineError::IncompleteCopy`] if the log is gone. The database might start without it,
    /// and lack commits that it has acknowledged.
    pub fn check(&self) -> Result<(), EngineError> {
        let link = self.copy.join(self.link);
        match own_target(&link) {
            Some(folder) if !self.on_disk(&link).is_some_and(|f| f.is_dir()) && !folder.is_dir() => {
                let why = format!("its transaction log, {}, is gone", folder.display());
                Err(EngineError::IncompleteCopy { path: self.copy.to_owned(), why })
            }
            _ => Ok(()),
        }
    }

    /// Moves the log to where it belongs. No process may use the copy. This blocks, so that a start that is
    /// cancelled leaves no move running.
    pub fn settle(&self) -> Result<(), EngineError> {
        self.check()?;
        self.remove_unused()?;
        let link = self.copy.join(self.link);
        match self.on_disk(&link).filter(|folder| folder.is_dir()) {
            Some(folder) => self.relink(&link, &folder),
            // Without a log disk, a link that a person has made stays.
            None if self.disk.is_none() && own_target(&link).is_none() => Ok(()),
            None => self.relocate(),
        }
    }

    /// For an adoption: replaces a link of any origin with the log itself. The link's target stays as it is.
    pub fn bring_inside(&self, copy: &Path) -> Result<(), EngineError> {
        let log = CopyLog { copy, disk: None, link: self.link, loose: self.loose };
        log.remove_unused()?;
        if copy.join(self.link).is_symlink() { log.relocate() } else { Ok(()) }
    }

    /// Removes a copy, if it exists, with its log.
    pub fn remove_copy(&self, copy: &Path) -> Result<(), EngineError> {
        for name in [UNUSED, self.link] {
            self.remove_target(&copy.join(name))?;
        }
        remove_tree(copy)
    }

    /// The folder on the log disk that has the name of a link's target.
    fn on_disk(&self, link: &Path) -> Option<PathBuf> {
        Some(self.disk?.join(own_target(link)?.file_name()?))
    }

    fn remove_target(&self, link: &Path) -> Result<(), EngineError> {
        let used = self.copy.join(self.link);
        let folder = self.on_disk(link).filter(|f| link == used || self.on_disk(&used).as_ref() != Some(f));
        folder.map_or(Ok(()), |folder| remove_tree(&folder))
    }

    /// Removes what a move has left, whether it was completed or not.
    fn remove_unused(&self) -> Result<(), EngineError> {
        let (unused, link) = (self.copy.join(UNUSED), self.copy.join(self.link));
        if unused.symlink_metadata().is_ok() {
            // The change of the link must be durable before the old log goes.
            sync_dir(self.copy)?;
            self.remove_target(&unused)?;
            remove_tree(&unused)?;
        }
        if let Some(is_log) = self.loose.filter(|_| own_target(&link).is_some() && link.is_dir()) {
            sync_dir(self.copy)?;
            for path in entries(self.copy, is_log).map_err(EngineError::io("read", self.copy))? {
                if path.is_dir() { remove_tree(&path) } else { remove_file(&path) }?;
            }
        }
        Ok(())
    }

    /// Repairs the link if the disk has got another path, or if `chown -R` has made the link untrusted.
    fn relink(&self, link: &Path, folder: &Path) -> Result<(), EngineError> {
        let folder = fs::canonicalize(folder).map_err(EngineError::io("find the directory", folder))?;
        if own_target(link).as_ref() == Some(&folder) && safe_fs::open_folder(link).is_ok() {
            return Ok(());
        }
        let unused = self.copy.join(UNUSED);
        let linked = symlink(folder, &unused).and_then(|()| fs::rename(&unused, link));
        linked.map_err(EngineError::io("write", link))?;
        sync_dir(self.copy)
    }

    fn relocate(&self) -> Result<(), EngineError> {
        let (link, to) = (self.copy.join(self.link), self.disk.unwrap_or(self.copy));
        let was = fs::read_link(&link).ok();
        tracing::info!(to = %to.display(), "moving the database's transaction log");
        let moved = self.copy_and_switch(&link, is_there(&link)?);
        let removed = self.remove_unused();
        match (moved, was) {
            // The disk that the log was to leave has failed, so only a new copy helps.
            (Err(error), Some(was)) if error.raw_os_error() == Some(libc::EIO) => {
                let why = format!("its transaction log can't be moved from {}", was.display());
                return Err(EngineError::StartFailed { why, log: error.to_string() });
            }
            (Err(error), _) => {
                return Err(EngineError::io("move the database's transaction log to", to)(error));
            }
            (Ok(()), Some(was)) => tracing::info!(folder = %was.display(), "this log is no longer used"),
            (Ok(()), None) => {}
        }
        removed
    }

    fn copy_and_switch(&self, link: &Path, exists: bool) -> io::Result<()> {
        let sync = |folder: &Path| fs::File::open(folder)?.sync_all();
        let (copy, loose) = (fs::canonicalize(self.copy)?, self.loose.filter(|_| !link.is_symlink()));
        let from = if loose.is_some() { copy.clone() } else { fs::canonicalize(link)? };
        // The database's user can make the link lead anywhere.
        if fstat(safe_fs::open_folder(&from)?)?.st_uid != fs::metadata(&copy)?.uid() {
            return Err(io::Error::other(format!("{} has another owner than the data", from.display())));
        }
        let is_log = self.loose.unwrap_or(|path| !path.ends_with("lost+found"));
        let unused = copy.join(UNUSED);
        if let Some(disk) = self.disk {
            // The resolved path still leads to the log after the node has got another disk.
            let folder = fs::canonicalize(disk)?.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
            symlink(&folder, &unused)?;
            sync(&copy)?;
            copy_folder(&from, &folder, is_log)?;
            sync(disk)?;
        } else if self.loose.is_some() {
            copy_folder(&from, &copy, is_log)?;
            return fs::rename(link, unused);
        } else {
            copy_folder(&from, &unused, is_log)?;
            sync(&copy)?;
        }
        let flags = if exists { RenameFlags::EXCHANGE } else { RenameFlags::empty() };
        Ok(renameat_with(CWD, &unused, CWD, link, flags)?)
    }
}

/// Whether a copy of any engine fails [`CopyLog::check`].
#[must_use]
pub fn has_lost_log(copy: &Path, disk: Option<&Path>) -> bool {
    let is_lost = |link: &str| CopyLog { copy, disk, link, loose: None }.check().is_err();
    let mut names = fs::read_dir(copy).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.any(|name| name != UNUSED && is_lost(&name.to_string_lossy()))
}

/// The target of a link that [`CopyLog::settle`] has made.
fn own_target(link: &Path) -> Option<PathBuf> {
    let target = fs::read_link(link).ok()?;
    target.file_name()?.to_str()?.starts_with(PREFIX).then_some(target)
}

fn entries(folder: &Path, wanted: fn(&Path) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut all = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    all.retain(|path| wanted(path));
    Ok(all)
}

/// Copies durably. The owners stay, so nobody can read a file that they could not read before.
fn copy_folder(from: &Path, to: &Path, wanted: fn(&Path) -> bool) -> io::Result<()> {
    let owner = |of: rustix::fs::Stat| geteuid().is_root().then_some((of.st_uid, of.st_gid));
    safe_fs::make_folder(to, 0o700, owner(fstat(safe_fs::open_folder(from)?)?))?;
    for path in entries(from, wanted)? {
        let target = to.join(path.file_name().unwrap_or_default());
        if path.symlink_metadata()?.is_dir() {
            copy_folder(&path, &target, |_| true)?;
        } else {
            let mut source = safe_fs::open(&path)?;
            let mut file = safe_fs::create(&target, 0o600, owner(fstat(&source)?))?;
            io::copy(&mut source, &mut file)?;
            file.sync_all()?;
        }
    }
    Ok(rustix::fs::fsync(safe_fs::open_folder(to)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(folder: &Path) -> usize {
        fs::read_dir(folder).unwrap().count()
    }

    /// Runs a test with two disks on both kinds of copies. Their log is the file `log.1`.
    fn on_both_kinds(test: impl Fn(CopyLog<'_>, &Path, &Path)) {
        let is_log: fn(&Path) -> bool = |path| path.ends_with("log.1");
        for (loose, inside) in [(None, "wal"), (Some(is_log), "")] {
            let dir = tempfile::tempdir().unwrap();
            let [copy, a, b] = ["data", "a", "b"].map(|name| dir.path().join(name));
            for folder in [&copy.join(inside), &a, &b] {
                fs::create_dir_all(folder).unwrap();
            }
            fs::write(copy.join(inside).join("log.1"), "commit").unwrap();
            test(CopyLog { copy: &copy, disk: None, link: "wal", loose }, &a, &b);
        }
    }

    fn settle_on(log: CopyLog<'_>, disk: Option<&Path>) {
        CopyLog { disk, ..log }.settle().unwrap();
        let file = log.copy.join(if disk.is_none() && log.loose.is_some() { "log.1" } else { "wal/log.1" });
        assert_eq!(fs::read_to_string(&file).unwrap(), "commit");
        let place = disk.unwrap_or(log.copy).canonicalize().unwrap();
        assert!(file.canonicalize().unwrap().starts_with(&place));
        assert_eq!((count(log.copy), count(&place)), (1, 1));
    }

    #[test]
    fn a_log_moves_out_on_and_back_whatever_a_crash_has_left() {
        on_both_kinds(|log, a, b| {
            for disk in [Some(a), Some(b), None] {
                if let Some(half) = disk.map(|disk| disk.join("trine-log-half")) {
                    fs::create_dir(&half).unwrap();
                    symlink(half, log.copy.join(UNUSED)).unwrap();
                }
                settle_on(log, disk);
            }
            assert_eq!((count(a), count(b)), (1, 1), "a disk that was left is not touched");
        });
        on_both_kinds(|log, a, _| {
            let link = log.copy.join("wal");
            CopyLog { disk: Some(a), ..log }.copy_and_switch(&link, link.exists()).unwrap();
            settle_on(log, Some(a));
        });
    }

    #[test]
    fn a_log_is_found_at_another_path_and_never_made_anew() {
        on_both_kinds(|log, a, b| {
            settle_on(log, Some(a));
            fs::rename(a, b).unwrap();
            fs::create_dir(a).unwrap();
            for disk in [Some(a), None] {
                let lost = CopyLog { disk, ..log }.settle();
                assert!(matches!(lost, Err(EngineError::IncompleteCopy { .. })), "{lost:?}");
                assert!(has_lost_log(log.copy, disk) && !has_lost_log(log.copy, Some(b)));
            }
            settle_on(log, Some(b));
        });
    }

    #[test]
    fn a_copy_takes_only_its_own_log_along() {
        on_both_kinds(|log, a, _| {
            settle_on(log, Some(a));
            let (log, old) = (CopyLog { disk: Some(a), ..log }, log.copy.with_extension("old"));
            fs::create_dir(&old).unwrap();
            symlink(log.copy.join("wal").read_link().unwrap(), old.join("wal")).unwrap();
            log.remove_copy(&old).unwrap();
            settle_on(log, Some(a));
            fs::rename(log.copy, &old).unwrap();
            log.remove_copy(&old).unwrap();
            assert_eq!(count(a), 0);
        });
    }

    #[test]
    fn a_persons_link_stays_until_the_copy_is_adopted() {
        on_both_kinds(|log, a, b| {
            fs::write(a.join("log.1"), "commit").unwrap();
            fs::create_dir(a.join("lost+found")).unwrap();
            symlink("../a", b.join("wal")).unwrap();
            let foreign = CopyLog { copy: b, ..log };
            foreign.settle().unwrap();
            assert!(b.join("wal").is_symlink());
            log.bring_inside(b).unwrap();
            settle_on(foreign, None);
            assert_eq!(count(a), 2);
        });
    }
}

//! What a directory needs beyond the library's work: listings that hide no error, and the right owners.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, mkdirat, openat};

use super::ObjectInfo;

/// The directory of a store. All methods block.
#[derive(Debug)]
pub(super) struct Directory {
    root: PathBuf,
    /// Held while a new folder may still be root's.
    making_folders: Mutex<()>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, making_folders: Mutex::default() }
    }

    /// Lists the files below `folder` whose names are greater than `after`. A file that can't be examined is
    /// an error: without it, the log would seem to end earlier.
    pub(super) fn list(&self, folder: &str, after: &str) -> io::Result<Vec<ObjectInfo>> {
        let mut found = Vec::new();
        for entry in unless_gone(fs::read_dir(self.root.join(folder)))?.into_iter().flatten() {
            let entry = entry?;
            let name = format!("{folder}/{}", entry.file_name().display());
            let name = name.trim_start_matches('/');
            // An upload has the name `NAME#NUMBER` until it is complete.
            let is_upload = name.rsplit_once('#').is_some_and(|(_, end)| end.parse::<u64>().is_ok());
            if is_upload || (name < after && !after.starts_with(name)) {
                continue;
            }
            let Some(about) = unless_gone(fs::metadata(entry.path()))? else { continue };
            if about.is_dir() {
                found.extend(self.list(name, after)?);
            } else if about.is_file() && name > after {
                let created = about.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
                let created_ms = u64::try_from(created.as_millis()).unwrap_or(u64::MAX);
                found.push(ObjectInfo { name: name.to_owned(), size: about.len(), created_ms });
            }
        }
        Ok(found)
    }

    /// For root: makes the missing folders of the object `name`, each with the owner of the folder above it.
    /// The agent's user could not write to a folder of root. Returns the object's folder.
    pub(super) fn make_folders(&self, name: &str) -> io::Result<File> {
        let _one = self.making_folders.lock();
        let mut folder = File::open(&self.root)?;
        for part in name.split('/').take(name.matches('/').count()) {
            if folder.metadata()?.uid() != 0 && mkdirat(&folder, part, Mode::from_raw_mode(0o777)).is_ok() {
                let inherited = inherit_owner(&folder, part);
                folder.sync_all().and(inherited)?;
            }
            folder = openat(&folder, part, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into();
        }
        Ok(folder)
    }
}

/// For root: gives a new entry to the owner of its folder. This owner may have put a link in its place.
pub(super) fn inherit_owner(folder: &File, name: &str) -> io::Result<()> {
    let owner = folder.metadata()?;
    if owner.uid() == 0 {
        return Ok(());
    }
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let entry = File::from(openat(folder, name, flags, Mode::empty())?);
    let about = entry.metadata()?;
    if about.is_dir() || about.nlink() == 1 {
        fchown(entry, Some(owner.uid()), Some(owner.gid()))
    } else {
        Ok(())
    }
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

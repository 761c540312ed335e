//! Which files of a data directory belong in a base backup. The rules are those of `pg_basebackup`.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use trine_platform::if_found;

use crate::tablespaces::LINKS;

/// This file is read last: it says how far the log must be replayed for all files before it.
pub(super) const CONTROL_FILE: &str = "global/pg_control";

/// The folders whose content PostgreSQL creates anew at a start, or that belongs to one node.
const EMPTY_FOLDERS: &[&str] = &[
    "pg_dynshmem",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat_tmp",
    "pg_subtrans",
    "pg_wal",
];

/// The paths that a backup leaves out. The last two belong to the file system.
const LEFT_OUT: &[&str] = &[
    CONTROL_FILE,
    "backup_label",
    "backup_manifest",
    "current_logfiles.tmp",
    "postgresql.auto.conf.tmp",
    "postmaster.opts",
    "postmaster.pid",
    "recovery.signal",
    "standby.signal",
    "tablespace_map",
    ".snapshot",
    "lost+found",
];

/// The beginnings of the names of temporary files, in any folder.
const TEMPORARY: &[&str] = &["pgsql_tmp", "pg_internal.init"];

/// A file or folder of a data directory.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    /// The relative path.
    pub(super) path: String,
    pub(super) is_folder: bool,
}

/// Where the files of a backup are. In the backup, each tablespace is a folder in the place of its link.
pub(super) struct Roots {
    pub(super) data: PathBuf,
    /// The relative path of each link, and its target.
    tablespaces: Vec<(String, PathBuf)>,
}

impl Roots {
    pub(super) fn locate(&self, path: &str) -> PathBuf {
        let below = |(link, to): &(String, PathBuf)| Some(to.join(Path::new(path).strip_prefix(link).ok()?));
        self.tablespaces.iter().find_map(below).unwrap_or_else(|| self.data.join(path))
    }

    /// Follows a link of the database's user, but only to this user's folders for this version. Returns their
    /// relative paths.
    fn add_tablespace(&mut self, link: &str, major: u32) -> io::Result<Vec<String>> {
        let (target, owner) = (fs::canonicalize(self.data.join(link))?, fs::metadata(&self.data)?.uid());
        let mut folders = Vec::new();
        for child in fs::read_dir(&target)? {
            let child = child?;
            let name = child.file_name().to_string_lossy().into_owned();
            if name.starts_with(&format!("PG_{major}_")) {
                let found = child.metadata()?;
                if !found.is_dir() || found.uid() != owner {
                    let why = format!("{} is not a directory of the database's user", child.path().display());
                    return Err(io::Error::other(why));
                }
                folders.push(format!("{link}/{name}"));
            }
        }
        self.tablespaces.push((link.to_owned(), target));
        Ok(folders)
    }
}

/// Lists the files and folders of a backup, sorted by their paths. Follows only the links to tablespaces.
pub(super) fn list(data: &Path, major: u32) -> io::Result<(Roots, Vec<Entry>)> {
    let mut roots = Roots { data: data.to_owned(), tablespaces: Vec::new() };
    let mut entries: Vec<Entry> =
        EMPTY_FOLDERS.iter().map(|path| Entry { path: (*path).to_owned(), is_folder: true }).collect();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let children = match fs::read_dir(roots.locate(&folder)) {
            // A database was dropped meanwhile. The replay drops it, too.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !folder.is_empty() => continue,
            children => children?,
        };
        for child in children {
            let child = child?;
            // PostgreSQL's own names are ASCII.
            let Ok(name) = child.file_name().into_string() else { continue };
            let path = format!("{folder}{name}");
            let is_left_out = LEFT_OUT.iter().chain(EMPTY_FOLDERS).any(|other| *other == path);
            if is_left_out || TEMPORARY.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            let Some(kind) = if_found(child.file_type())? else { continue };
            if kind.is_symlink() && Path::new(&folder) == Path::new(LINKS) {
                let Some(below) = if_found(roots.add_tablespace(&path, major))? else { continue };
                folders.extend(below.iter().map(|path| format!("{path}/")));
                entries.extend(below.into_iter().chain([path]).map(|path| Entry { path, is_folder: true }));
                continue;
            }
            if kind.is_symlink() {
                return Err(io::Error::other(format!("{path} is a link: replace it with what it leads to")));
            }
            if kind.is_dir() {
                folders.push(format!("{path}/"));
            }
            if kind.is_dir() || kind.is_file() {
                entries.push(Entry { path, is_folder: kind.is_dir() });
            }
        }
    }
    entries.sort();
    Ok((roots, entries))
}

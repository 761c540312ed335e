//! Which files of a data directory belong in a base backup. The rules are those of `pg_basebackup`.

use std::fs;
use std::io;
use std::path::Path;

/// This file is read last: it says how far the log must be replayed for all files before it.
pub(super) const CONTROL_FILE: &str = "global/pg_control";

/// Why a database with tablespaces has no backups, and what to do.
pub(super) const TABLESPACES: &str = "the database has tablespaces, which the store does not support: \
    move their tables to pg_default, and drop the tablespaces";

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

/// Lists the files and folders of a backup, sorted by their paths. Follows no link.
pub(super) fn list(data: &Path) -> io::Result<Vec<Entry>> {
    let mut entries: Vec<Entry> =
        EMPTY_FOLDERS.iter().map(|path| Entry { path: (*path).to_owned(), is_folder: true }).collect();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let children = match fs::read_dir(data.join(&folder)) {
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
            let kind = match child.file_type() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                kind => kind?,
            };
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
    Ok(entries)
}

pub(super) fn has_tablespaces(data: &Path) -> bool {
    fs::read_dir(data.join("pg_tblspc")).is_ok_and(|mut links| links.next().is_some())
}

/// When a tablespace was last created or dropped, or this copy was made, in milliseconds since the Unix
/// epoch.
pub(super) fn tablespaces_changed_ms(data: &Path) -> Option<u64> {
    let changed = fs::symlink_metadata(data.join("pg_tblspc")).and_then(|folder| folder.modified()).ok()?;
    u64::try_from(changed.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis()).ok()
}

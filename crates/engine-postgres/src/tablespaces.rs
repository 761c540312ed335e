//! Tablespaces: folders outside the data directory, to which the links in `pg_tblspc` lead.
//!
//! A copy that is made on this node has its tablespaces in separate folders, below `spaces/` in the node's
//! folder. These folders are removed with the copy. A tablespace that the primary creates later has the same
//! path on a standby as on the primary, because the log says so. A standby without that folder needs a new
//! copy. A standby on the primary's own machine needs a new copy, too, because both databases would write to
//! the same files. The `pg_tblspc` of such a standby is locked, so that the replay can't create the link.
//!
//! A copy from the store has its tablespaces *in place*: as folders in `pg_tblspc`, so that it is one tree.
//! They move to `spaces/` at the first start.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use rustix::fs::{RenameFlags, fsync, renameat_with, symlinkat};
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::Tool;
use trine_engine_core::{EngineError, EpochHistory, Finding, Upstream};
use trine_platform::if_found;

use super::Postgres;
use super::binaries::{PgBinaries, data_major};
use super::config::{conninfo, slot_name};
use super::paths::{PgPaths, remove_file, remove_tree, sync_dir};

/// The folder with the links to tablespaces, in a data directory.
pub(super) const LINKS: &str = "pg_tblspc";

/// A file in the folder of a copy's tablespaces. It exists until the copy has its links.
const UNFINISHED: &str = "unfinished";

/// The names and targets of the primary's links. The targets are in hexadecimal digits.
const TABLESPACES: &str = "select name, encode(convert_to(pg_tablespace_location(name::oid), 'SQL_ASCII'), \
    'hex') from pg_ls_dir('pg_tblspc', true, false) name";

/// The tablespaces of a new copy.
pub(super) struct Tablespaces {
    /// The folder that contains the tablespaces. `None`: there are no tablespaces.
    folder: Option<PathBuf>,
    /// The arguments for pg_basebackup.
    pub(super) args: Vec<String>,
    /// The major version of the primary.
    pub(super) major: Option<u32>,
}

impl Tablespaces {
    /// Records that the copy has its links to this folder.
    pub(super) fn finish(&self) -> Result<(), EngineError> {
        self.folder.as_ref().map_or(Ok(()), |folder| remove_file(&folder.join(UNFINISHED)))
    }
}

impl Postgres {
    /// Prepares a folder for the tablespaces of `upstream`. `name` is the name under which `upstream` sees
    /// this connection.
    pub(super) async fn prepare_tablespaces(
        &self,
        binaries: &PgBinaries,
        upstream: &Upstream,
        name: &str,
    ) -> Result<Tablespaces, EngineError> {
        let dsn = conninfo(name, upstream, &self.paths.sockets, Some("postgres"));
        // With the node's own slot, the primary keeps the log from the end of the clone on, not from its
        // start.
        let slot = format!(
            "--command=select '--slot=' || slot_name from pg_replication_slots \
             where slot_name = '{}' and not active and wal_status in ('reserved', 'extended')",
            slot_name(self.config.me.as_str())
        );
        let args = [
            "--no-psqlrc",
            "--no-password",
            "--tuples-only",
            "--no-align",
            &format!("--dbname={dsn}"),
            &format!("--command={TABLESPACES}"),
            "--command=select current_setting('server_version_num')::int / 10000",
            &slot,
        ]
        .map(str::to_owned);
        let tool =
            Tool { program: binaries.program("psql"), account: &self.account, workdir: &self.paths.tools };
        let said = tool.run(&args, |_| {}).await?;
        self.check_tool("psql", &said)?;
        let theirs: Vec<(&str, String)> = said.text.lines().filter_map(parse_tablespace).collect();
        let major = said.text.lines().find_map(|line| line.parse().ok());
        let slot = said.text.lines().filter(|line| line.starts_with("--slot=")).map(str::to_owned);
        if theirs.is_empty() {
            return Ok(Tablespaces { folder: None, args: slot.collect(), major });
        }
        let folder = self.new_tablespace_folder()?;
        self.account.write(&folder.join(UNFINISHED), b"")?;
        let escaped = |path: &str| path.replace('=', "\\=");
        let option = |(number, there): (&str, String)| {
            let here = folder.join(number);
            format!("--tablespace-mapping={}={}", escaped(&there), escaped(&here.to_string_lossy()))
        };
        let args = theirs.into_iter().map(option).chain(slot).collect();
        Ok(Tablespaces { folder: Some(folder), args, major })
    }

    fn new_tablespace_folder(&self) -> Result<PathBuf, EngineError> {
        let spaces = &self.paths.tablespaces;
        fs::create_dir_all(spaces).map_err(EngineError::io("create the directory", spaces))?;
        self.account.allow_traversal(spaces)?;
        let folder = spaces.join(self.clock.wall().as_nanos().to_string());
        self.account.make_dir(&folder)?;
        sync_dir(spaces)?;
        sync_dir(&self.paths.dir)?;
        Ok(folder)
    }

    /// Moves the tablespaces that are in place to `spaces/`, because pg_rewind needs links. On another file
    /// system, as in a clone, they stay and work.
    pub(super) fn link_tablespaces(&self) {
        if has_in_place(&self.paths.data)
            && let Err(error) = self.move_tablespaces()
        {
            tracing::info!(error = error.chain(), "the tablespaces stay in the data directory");
        }
    }

    fn move_tablespaces(&self) -> Result<(), EngineError> {
        let (data, folder) = (&self.paths.data, self.new_tablespace_folder()?);
        let exchange = |name: OsString| -> io::Result<()> {
            let (links, outside) = (safe_fs::open_folder(&data.join(LINKS))?, safe_fs::open_folder(&folder)?);
            // The link leads to its own place, which the tablespace takes in one step.
            symlinkat(folder.join(&name), &outside, &name)?;
            if let Err(error) = renameat_with(&links, &name, &outside, &name, RenameFlags::EXCHANGE) {
                let _ = (safe_fs::remove(&folder.join(name)), fs::remove_dir(&folder));
                return Err(error.into());
            }
            Ok(fsync(outside).and_then(|()| fsync(links))?)
        };
        let was_locked = fs::metadata(data.join(LINKS)).is_ok_and(|links| links.permissions().readonly());
        self.lock_tablespaces(data, false)?;
        let moved = in_place(data).into_iter().try_for_each(exchange);
        self.lock_tablespaces(data, was_locked)?;
        moved.map_err(EngineError::io("move a tablespace to", &folder))
    }

    /// Lets the replay on this standby create links to tablespaces, unless the primary with this history is
    /// on the same machine.
    pub(super) fn lock_tablespaces_for(&self, history: &EpochHistory) -> Result<(), EngineError> {
        let here = machine_id();
        self.lock_tablespaces(&self.paths.data, here.is_some() && here == history.machine)
    }

    pub(super) fn lock_tablespaces(&self, copy: &Path, lock: bool) -> Result<(), EngineError> {
        let (links, mode) = (copy.join(LINKS), if lock { 0o500 } else { 0o700 });
        safe_fs::make_folder(&links, mode, self.account.owner())
            .map_err(EngineError::io("change the mode of", links))
    }

    /// Reports the tablespaces that would be at another path in a new copy of this node.
    pub(super) fn tablespace_findings(&self) -> Result<Option<Finding>, EngineError> {
        let outside = links(&self.paths.data)?.into_iter().filter(|to| !to.starts_with(&self.paths.dir));
        Ok(Finding::note(
            "tablespaces outside the node directory",
            outside.map(|to| to.display().to_string()).collect(),
            "A rebuilt node has them under spaces/ in its node directory, not at this path.",
            "make sure that each node's directory has space for them, or mount a disk at spaces/.",
        ))
    }
}

impl PgPaths {
    /// Removes a copy together with its log and its own tablespaces.
    pub(super) fn remove_copy(&self, copy: &Path) -> Result<(), EngineError> {
        let in_use = if copy == self.data { BTreeSet::new() } else { self.own_tablespaces(&self.data)? };
        for folder in self.own_tablespaces(copy)?.difference(&in_use) {
            remove_tree(folder)?;
        }
        if let Some((major, _)) =
            data_major(copy).zip(data_major(&self.data)).filter(|(own, used)| own != used)
        {
            remove_version(copy, major)?;
        }
        let links = copy.join(LINKS);
        if links.is_dir() {
            // Only root can remove something from a locked folder.
            safe_fs::make_folder(&links, 0o700, None)
                .map_err(EngineError::io("change the mode of", links))?;
        }
        self.copy_log().remove_copy(copy)
    }

    /// Removes an unfinished new copy, if there is one, and the rest of its tablespaces.
    pub(super) fn remove_unfinished(&self) -> Result<(), EngineError> {
        self.remove_copy(&self.fresh)?;
        let failed = || EngineError::io("read", &self.tablespaces);
        let Some(entries) = if_found(fs::read_dir(&self.tablespaces)).map_err(failed())? else {
            return Ok(());
        };
        for entry in entries {
            let folder = entry.map_err(failed())?.path();
            if folder.join(UNFINISHED).exists() {
                remove_tree(&folder)?;
            }
        }
        Ok(())
    }

    /// The folders below `spaces/` that a copy's links lead to.
    fn own_tablespaces(&self, copy: &Path) -> Result<BTreeSet<PathBuf>, EngineError> {
        let own = |to: &PathBuf| match to.strip_prefix(&self.tablespaces).ok()?.components().next()? {
            Component::Normal(name) => Some(self.tablespaces.join(name)),
            _ => None,
        };
        Ok(links(copy)?.iter().filter_map(own).collect())
    }
}

/// Removes a copy's part of the tablespaces that it shares with a copy of another version.
fn remove_version(copy: &Path, major: u32) -> Result<(), EngineError> {
    let owner = |path: &Path| path.symlink_metadata().ok().map(|found| found.uid());
    let entries = links(copy)?.into_iter().flat_map(fs::read_dir).flatten().flatten();
    let parts =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&format!("PG_{major}_")));
    parts
        .map(|entry| entry.path())
        .filter(|part| owner(part) == owner(copy))
        .try_for_each(|part| remove_tree(&part))
}

/// The numbers of the tablespaces that are in place.
fn in_place(copy: &Path) -> Vec<OsString> {
    let entries = fs::read_dir(copy.join(LINKS)).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.map(|entry| entry.file_name()).collect()
}

pub(super) fn has_in_place(copy: &Path) -> bool {
    !in_place(copy).is_empty()
}

/// The paths of a copy's tablespaces, except those in place.
pub(super) fn links(copy: &Path) -> Result<Vec<PathBuf>, EngineError> {
    let folder = copy.join(LINKS);
    let failed = || EngineError::io("read", &folder);
    let Some(entries) = if_found(fs::read_dir(&folder)).map_err(failed())? else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for entry in entries {
        found.extend(fs::read_link(entry.map_err(failed())?.path()).ok());
    }
    Ok(found)
}

/// Parses a line in the list of the primary's tablespaces, such as `16384|2f6d6e74`.
fn parse_tablespace(line: &str) -> Option<(&str, String)> {
    let (name, place) = line.trim().split_once('|')?;
    let path = String::from_utf8(hex::decode(place).ok()?).ok()?;
    let is_number = !name.is_empty() && name.bytes().all(|b| b.is_ascii_digit());
    (is_number && path.starts_with('/')).then_some((name, path))
}

/// Identifies this machine: the id of its last boot.
pub(super) fn machine_id() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok().map(|id| id.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_primarys_tablespaces() {
        assert_eq!(parse_tablespace("16384|2f6d6e742f61"), Some(("16384", "/mnt/a".into())));
        for other in ["", "16384|", "16384|2f6", "16384|zz", "a|2f61", "psql: error|2f61", "16384|6162"] {
            assert_eq!(parse_tablespace(other), None, "{other}");
        }
    }
}

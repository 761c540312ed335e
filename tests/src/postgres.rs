//! PostgreSQL's own programs, without trine: for servers that a cluster is compared with, or that a cluster
//! adopts.

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::namespace;

/// The directory of PostgreSQL's programs that trine chooses: the newest of Debian's and of those in `PATH`.
///
/// # Errors
/// PostgreSQL is not installed.
pub fn bin_dir() -> Result<PathBuf> {
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = debian.map(|e| e.path().join("bin")).chain(std::env::split_paths(&path));
    let complete = dirs.filter(|dir| dir.join("pg_rewind").is_file());
    complete.min_by_key(|dir| std::cmp::Reverse(major(dir))).context("PostgreSQL is not installed")
}

fn major(dir: &Path) -> Option<u32> {
    let said = namespace::run(Command::new(dir.join("postgres")).arg("--version")).ok()?;
    said.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok())
}

/// The setting, as `name=value`, that makes room for 20 replication origins: more than any default.
///
/// # Errors
/// PostgreSQL is not installed.
pub fn room_for_origins() -> Result<&'static str> {
    let has_own_setting = major(&bin_dir()?) >= Some(18);
    Ok(if has_own_setting { "max_active_replication_origins=20" } else { "max_replication_slots=20" })
}

/// Creates replication origins that need [`room_for_origins`].
pub const MANY_ORIGINS: &str = "select pg_replication_origin_create('o' || g), \
    pg_replication_origin_advance('o' || g, '0/1') from generate_series(1, 18) g";

/// The user and the group that run PostgreSQL, which refuses to run as root.
///
/// # Errors
/// There is no user `postgres`.
pub fn owner() -> Result<(u32, u32)> {
    let id = |flag: &str| -> Result<u32> {
        Ok(namespace::run(Command::new("id").args([flag, "postgres"]))?.trim().parse()?)
    };
    Ok((id("-u")?, id("-g")?))
}

/// Makes PostgreSQL's user the owner of a file or directory.
///
/// # Errors
/// The system refuses.
pub fn chown_to_postgres(path: &Path) -> Result<()> {
    let (user, group) = owner()?;
    chown(path, Some(user), Some(group)).with_context(|| format!("giving {} to PostgreSQL", path.display()))
}

/// A command for one of PostgreSQL's programs, as PostgreSQL's user.
///
/// # Errors
/// PostgreSQL or its user is missing.
pub fn program(name: &str) -> Result<Command> {
    let (user, group) = owner()?;
    let mut c = Command::new("setpriv");
    c.args([format!("--reuid={user}"), format!("--regid={group}"), "--clear-groups".to_owned()]);
    c.arg(bin_dir()?.join(name)).current_dir("/");
    Ok(c)
}

//! Checks that the database can access the cluster's folder, and can't replace the folder of a replica.
//!
//! The check happens before any file is created, because the database itself only reports "permission
//! denied".

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use trine_config::{Config, EngineKind, Secrets};

use crate::failure::{CliResult, Failure};

/// How many links are followed in one path, as in the kernel.
const MAX_LINKS: u32 = 40;
/// In a folder with this bit, only the owners of the folder and of an entry can replace the entry.
const STICKY: u32 = 0o1000;

/// A user of this machine.
struct User {
    name: String,
    uid: u32,
    groups: BTreeSet<u32>,
}

/// Checks the existing folders from `/` down to `dir`. For a volume, also checks that its database can run.
/// Also checks that the directory of a store exists.
pub(crate) fn check(config: &Config, dir: &Path) -> CliResult {
    if config.volume.is_some() {
        check_database(config)?;
    }
    if let Some(store) = config.store.as_ref().filter(|store| store.url.directory().is_some()) {
        store.url.bucket()?;
    }
    // Only root runs the database as another user.
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    // Without a user name, the database runs as the owner of the folder, who has access.
    let Some(name) = config.database_user() else { return Ok(()) };
    let Some(user) = User::find(name) else {
        let message = format!("the database runs as user {name}, who does not exist on this machine");
        let package = match config.engine.kind {
            EngineKind::MariaDb => "MariaDB, which creates the user mysql",
            EngineKind::MySql => "MySQL, which creates the user mysql",
            EngineKind::Postgres | EngineKind::Volume => "PostgreSQL, which creates the user postgres",
        };
        let hint = format!("install {package}, or name another user: --set engine.user=NAME");
        return Err(Failure::failed(message).hint(hint));
    };
    let mut above: Vec<&Path> = dir.ancestors().collect();
    above.reverse();
    for folder in above {
        let Ok(meta) = fs::metadata(folder) else { break };
        if !user.may_enter(meta.uid(), meta.gid(), meta.mode()) {
            let message = format!(
                "the database runs as user {}, who has no access to {} (mode {:04o})",
                user.name,
                folder.display(),
                meta.mode() & 0o7777
            );
            return Err(Failure::failed(message).hint(format!(
                "use another directory, such as /var/lib/trine, or allow the access: chmod o+x {}",
                folder.display()
            )));
        }
    }
    Ok(())
}

/// Checks that the database's user can't put another folder into the place of `dir`. Root would write to that
/// folder, and delete in it.
pub(crate) fn check_protected(config: &Config, dir: &Path) -> CliResult {
    let user = config.database_user().and_then(User::find).filter(|user| user.uid != 0);
    let Some(user) = user.filter(|_| rustix::process::geteuid().is_root()) else { return Ok(()) };
    let Some(open) = user.changeable_part(dir, MAX_LINKS) else { return Ok(()) };
    let (name, open) = (&user.name, open.display());
    Err(Failure::wrong_use(format!("the database runs as user {name}, who can change {open}"))
        .hint("use a --dir below directories that only root can change, such as /var/lib/trine"))
}

/// Checks that the programs and the user of the database exist, and that volumes can be mounted.
pub(crate) fn check_database(config: &Config) -> CliResult {
    // The node's own secrets do not exist yet. The check does not use their values.
    let any = || "looking".to_owned();
    let notify = std::collections::BTreeMap::new();
    let secrets = Secrets { api_token: any(), superuser_password: any(), app_password: any(), notify };
    trine_engine::database_spec(config, &secrets).map_err(|e| Failure::failed(e.chain()))?;
    if !Path::new("/dev/fuse").exists() {
        return Err(Failure::failed("a volume needs /dev/fuse, which does not exist here")
            .hint("load the kernel module fuse (modprobe fuse), or give this device to the container"));
    }
    Ok(())
}

impl User {
    fn find(name: &str) -> Option<Self> {
        let passwd = fs::read_to_string("/etc/passwd").ok()?;
        let line =
            passwd.lines().map(|l| l.split(':').collect::<Vec<_>>()).find(|f| f.first() == Some(&name))?;
        let (uid, gid) = (line.get(2)?.parse().ok()?, line.get(3)?.parse().ok()?);
        let mut groups = BTreeSet::from([gid]);
        for group in fs::read_to_string("/etc/group").unwrap_or_default().lines() {
            let fields: Vec<&str> = group.split(':').collect();
            if let (Some(gid), Some(members)) = (fields.get(2).and_then(|g| g.parse().ok()), fields.get(3))
                && members.split(',').any(|m| m == name)
            {
                groups.insert(gid);
            }
        }
        Some(Self { name: name.to_owned(), uid, groups })
    }

    /// An existing folder or link on the way to `path` that this user can change.
    fn changeable_part(&self, path: &Path, links_left: u32) -> Option<PathBuf> {
        path.ancestors().find_map(|part| {
            let meta = fs::symlink_metadata(part).ok()?;
            if meta.uid() == self.uid || (meta.is_symlink() && links_left == 0) {
                return Some(part.to_owned());
            }
            if meta.is_symlink() {
                return self.changeable_part(&part.parent()?.join(fs::read_link(part).ok()?), links_left - 1);
            }
            let bit = if self.groups.contains(&meta.gid()) { 0o020 } else { 0o002 };
            (meta.mode() & bit != 0 && meta.mode() & STICKY == 0).then(|| part.to_owned())
        })
    }

    fn may_enter(&self, owner: u32, group: u32, mode: u32) -> bool {
        let bit = if owner == self.uid {
            0o100
        } else if self.groups.contains(&group) {
            0o010
        } else {
            0o001
        };
        self.uid == 0 || mode & bit != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_the_user_can_change_is_found_also_behind_links() {
        use std::os::unix::fs::{PermissionsExt, symlink};
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        let set_mode = |mode| fs::set_permissions(at("open"), PermissionsExt::from_mode(mode)).unwrap();
        fs::create_dir_all(at("open/own")).unwrap();
        symlink("open/own", at("link")).unwrap();
        let stranger = User { name: "p".into(), uid: 54_321, groups: BTreeSet::new() };
        let found = |user: &User| user.changeable_part(&at("link/new/dir"), MAX_LINKS);
        for (mode, expected) in [(0o755, None), (0o777, Some(at("open"))), (0o1777, None)] {
            set_mode(mode);
            assert_eq!(found(&stranger), expected, "{mode:o}");
        }
        let owner = User { uid: rustix::process::geteuid().as_raw(), ..stranger };
        assert_eq!(found(&owner), Some(at("link")));
    }

    #[test]
    fn the_narrowest_class_decides() {
        let user = User { name: "p".into(), uid: 5, groups: BTreeSet::from([7]) };
        assert!(user.may_enter(0, 0, 0o711));
        assert!(!user.may_enter(0, 0, 0o710));
        assert!(user.may_enter(0, 7, 0o710));
        assert!(!user.may_enter(0, 7, 0o701));
        assert!(!user.may_enter(5, 0, 0o077));
    }
}

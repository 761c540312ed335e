//! Keeps the other users of the machine away from settings, which may be secret, and from data.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// How the entries of a node's folder begin that only the agent needs.
const PRIVATE: [&str; 6] = ["trine.toml", "trine.proven", "refused-settings", "state", "volume", "outvoted-"];
/// How the folders begin that are a node's folder of earlier times.
const FORMER: [&str; 2] = ["before-restore-", "kept-before-"];

/// Leaves a file or folder to its owner alone, if it is open to all users. Any other mode is the
/// operator's choice. Follows no link. A failure is only logged: a node must also start on a read-only disk.
pub fn make_private(path: &Path) {
    let close = || -> io::Result<()> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match rustix::fs::open(path, flags, Mode::empty()) {
            Err(Errno::NOENT | Errno::LOOP) => return Ok(()),
            file => File::from(file?),
        };
        let mode = file.metadata()?.mode();
        if mode & 0o007 == 0 { Ok(()) } else { file.set_permissions(Permissions::from_mode(mode & 0o7700)) }
    };
    if let Err(error) = close() {
        tracing::warn!(path = %path.display(), %error, "other users may read this: run chmod o= on it");
    }
}

/// Closes what a copy by hand, an editor or an earlier version has left open in a node's folder or on its
/// data disk. The engine closes `conf`, because its database needs this folder.
pub fn protect_node_folder(dir: &Path) {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    // A data disk that is mounted at `volume` also has folders that the database's user must reach.
    let disk = crate::data_home(dir);
    for entry in entries(dir).filter(|entry| entry.path() != disk) {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if PRIVATE.iter().any(|start| name.starts_with(start)) {
            make_private(&path);
        } else if is_folder && FORMER.iter().any(|start| name.starts_with(start)) {
            make_private(&path.join("conf"));
            protect_node_folder(&path);
        } else if is_folder && name == "log" {
            entries(&path).for_each(|log| make_private(&log.path()));
        }
    }
}

//! Unmounts volumes. The volume of a killed node stays mounted, but no longer works.

use std::path::{Path, PathBuf};
use std::process::Command;

use trine_platform::{MountEntry, mount_table};

use crate::failure::{CliResult, Failure};

/// Unmounts all volumes below `dir`. Their processes must have ended.
pub(crate) fn unmount_all(dir: &Path) -> CliResult {
    // Use the table of mounts. A path to a mount whose server has ended can't be resolved.
    for point in mounts_below(dir, mount_table()) {
        let (program, flag) =
            if rustix::process::geteuid().is_root() { ("umount", "-l") } else { ("fusermount3", "-uz") };
        let done = Command::new(program).arg(flag).arg("--").arg(&point).output();
        let why = match done {
            Ok(done) if done.status.success() => continue,
            Ok(done) => String::from_utf8_lossy(&done.stderr).trim().to_owned(),
            Err(e) => e.to_string(),
        };
        return Err(Failure::failed(format!("can't unmount {} with {program}: {why}", point.display())));
    }
    Ok(())
}

/// The FUSE mounts below a folder, the last one first.
fn mounts_below(dir: &Path, table: Vec<MountEntry>) -> Vec<PathBuf> {
    let points = table.into_iter().rev().filter(|mount| mount.kind.starts_with("fuse")).map(|mount| mount.at);
    points.filter(|point| point.starts_with(dir) && point != dir).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volumes_below_the_folder_are_found() {
        let table = [
            ("/c/n1/data", "fuse.trine"),
            ("/c/n1/a b", "fuse"),
            ("/c/n10/data", "fuse.trine"),
            ("/c/n1/disk", "ext4"),
            ("/c/n1", "fuse"),
        ];
        let table =
            table.map(|(at, kind)| MountEntry { at: at.into(), kind: kind.into(), ..Default::default() });
        let found = mounts_below(Path::new("/c/n1"), table.into());
        assert_eq!(found, [PathBuf::from("/c/n1/a b"), PathBuf::from("/c/n1/data")]);
        assert!(unmount_all(Path::new("/nowhere")).is_ok());
    }
}

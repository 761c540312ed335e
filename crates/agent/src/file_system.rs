//! Finds the file system of a directory, so that people know which disk is meant.

use std::fs;
use std::path::{Path, PathBuf};

use derive_more::Display;
use trine_platform::{MountEntry, mount_table};

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{} on {}, mounted at {}", _0.kind, _0.source, _0.at.display())]
pub(crate) struct FileSystem(MountEntry);

impl FileSystem {
    /// This blocks if the path leads through a disk that hangs.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        Self::find(mount_table(), &path.ancestors().find_map(|path| fs::canonicalize(path).ok())?)
    }

    /// Two mounts of one file system have the same number.
    pub(crate) fn number(&self) -> (u32, u32) {
        (self.0.major, self.0.minor)
    }

    /// The mount points below a directory. This touches none of them.
    pub(crate) fn mounts_below(path: &Path) -> Vec<PathBuf> {
        let Ok(real) = fs::canonicalize(path) else { return Vec::new() };
        mount_table()
            .into_iter()
            .map(|mount| mount.at)
            .filter(|at| *at != real && at.starts_with(&real))
            .collect()
    }

    /// The path with its file system, for people.
    pub(crate) fn describe(path: &Path) -> String {
        let found = Self::of(path).map(|found| format!(" ({found})"));
        format!("{}{}", path.display(), found.unwrap_or_default())
    }

    /// Of several mounts at one point, the last one hides the others.
    fn find(table: Vec<MountEntry>, path: &Path) -> Option<Self> {
        let above = table.into_iter().filter(|mount| path.starts_with(&mount.at));
        above.max_by_key(|mount| mount.at.as_os_str().len()).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deepest_and_latest_mount_counts() {
        let table = [("/", "sda"), ("/a", "sdb"), ("/a", "sdc")].map(|(at, source)| MountEntry {
            at: at.into(),
            kind: "xfs".into(),
            source: source.into(),
            ..Default::default()
        });
        let find = |path| FileSystem::find(table.to_vec(), Path::new(path)).unwrap().to_string();
        assert_eq!(find("/a/data"), "xfs on sdc, mounted at /a");
        assert_eq!(find("/ab"), "xfs on sda, mounted at /");
    }
}

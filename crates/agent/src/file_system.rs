//! Finds the file system of a directory, so that people know which disk is meant.

use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileSystem {
    /// The major and the minor number. Two mounts of one file system have the same.
    pub(crate) number: String,
    mount_point: PathBuf,
    kind: String,
    device: String,
}

impl FileSystem {
    /// This blocks if the path leads through a disk that hangs.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let real = path.ancestors().find_map(|path| fs::canonicalize(path).ok())?;
        Self::find(&mount_table()?, &real)
    }

    /// The mount points below a directory. This touches none of them.
    pub(crate) fn mounts_below(path: &Path) -> Vec<PathBuf> {
        let (Ok(real), Some(table)) = (fs::canonicalize(path), mount_table()) else { return Vec::new() };
        let points = table.lines().filter_map(Self::parse).map(|found| found.mount_point);
        points.filter(|point| *point != real && point.starts_with(&real)).collect()
    }

    /// The path with its file system, for people.
    pub(crate) fn describe(path: &Path) -> String {
        let found = Self::of(path).map(|found| format!(" ({found})"));
        format!("{}{}", path.display(), found.unwrap_or_default())
    }

    /// Of several mounts at one point, the last one hides the others.
    fn find(table: &str, path: &Path) -> Option<Self> {
        let above =
            table.lines().filter_map(Self::parse).filter(|found| path.starts_with(&found.mount_point));
        above.max_by_key(|found| found.mount_point.as_os_str().len())
    }

    fn parse(line: &str) -> Option<Self> {
        let (mount, source) = line.split_once(" - ")?;
        let (mut mount, mut source) = (mount.split(' '), source.split(' '));
        Some(Self {
            number: mount.nth(2)?.to_owned(),
            mount_point: mount.nth(1)?.replace(r"\040", " ").into(),
            kind: source.next()?.to_owned(),
            device: source.next()?.to_owned(),
        })
    }
}

fn mount_table() -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read("/proc/self/mountinfo").ok()?).into_owned())
}

impl fmt::Display for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}, mounted at {}", self.kind, self.device, self.mount_point.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deepest_and_latest_mount_counts() {
        let table = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
                     2 1 8:2 / /a\\040b rw - ext4 /dev/sdb rw\n\
                     3 2 8:3 / /a\\040b rw - xfs /dev/sdc rw\n";
        let find = |path| FileSystem::find(table, Path::new(path)).unwrap().to_string();
        assert_eq!(find("/a b/data"), "xfs on /dev/sdc, mounted at /a b");
        assert_eq!(find("/a bc"), "ext4 on /dev/sda1, mounted at /");
    }
}

//! Finds the programs of a database.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use trine_engine_core::common::account::Account;

/// Folders with system programs that the PATH of an ordinary user may not contain.
const SYSTEM_FOLDERS: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// The folders in which programs are looked for. First come the folders of `patterns`, where `*` stands for
/// any name and the highest number comes first. Then come the folders of PATH, then those in
/// [`SYSTEM_FOLDERS`]. Folders that the database's user can't reach, such as root's own, are left out.
pub(super) fn folders(patterns: &[String], account: &Account) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = patterns.iter().flat_map(|p| expand(p)).collect();
    all.extend(
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).filter(|p| p.is_absolute()),
    );
    all.extend(SYSTEM_FOLDERS.map(PathBuf::from));
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|p| seen.insert(p.clone()) && (!account.is_other() || account.check_traversal(p).is_ok()));
    all
}

fn expand(pattern: &str) -> Vec<PathBuf> {
    let Some((before, after)) = pattern.split_once('*') else { return vec![PathBuf::from(pattern)] };
    let (parent, prefix) = before.rsplit_once('/').unwrap_or(("", before));
    let entries = fs::read_dir(format!("{parent}/")).into_iter().flatten().flatten();
    let mut found: Vec<(u64, PathBuf)> = entries
        .filter_map(|e| {
            let name = e.file_name().into_string().ok()?;
            let rest = name.strip_prefix(prefix)?;
            let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
            let folder = PathBuf::from(format!("{parent}/{name}{after}"));
            folder.is_dir().then(|| (digits.parse().unwrap_or(0), folder))
        })
        .collect();
    found.sort_by(|a, b| b.cmp(a));
    found.into_iter().map(|(_, folder)| folder).collect()
}

/// Finds a program by its name or its absolute path. `None`: there is no such program, or it is not
/// executable.
pub(super) fn find(name: &str, folders: &[PathBuf]) -> Option<PathBuf> {
    if name.contains('/') {
        return Some(PathBuf::from(name)).filter(|p| p.is_absolute() && is_executable(p));
    }
    folders.iter().map(|f| f.join(name)).find(|p| is_executable(p))
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_comes_first_and_a_file_that_does_not_run_is_no_program() {
        let dir = tempfile::tempdir().unwrap();
        for version in ["9", "15", "x"] {
            let bin = dir.path().join(version).join("bin");
            fs::create_dir_all(&bin).unwrap();
            fs::write(bin.join("db"), "").unwrap();
            let mode = if version == "15" { 0o644 } else { 0o755 };
            fs::set_permissions(bin.join("db"), PermissionsExt::from_mode(mode)).unwrap();
        }
        fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        let account = Account::find(None, Some("nobody"), "user").unwrap();
        let folders =
            folders(&[format!("{}/*/bin", dir.path().display()), "/nowhere/*/bin".into()], &account);
        assert!(folders[0].ends_with("15/bin") && folders[1].ends_with("9/bin"), "{folders:?}");
        assert_eq!(find("db", &folders), Some(dir.path().join("9/bin/db")));
        assert!(find("sh", &folders).is_some());
        assert_eq!(find("no-such-program", &folders), None);
        assert_eq!(find("bin/sh", &folders), None);
        assert!(find("/bin/sh", &[]).is_some());
    }
}

//! systemd's RemoveIPC, which deletes the shared memory of a running database when its user logs out.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// logind spares the system's users, whose numbers end here on all common distributions.
const LAST_SYSTEM_UID: u32 = 999;
/// Later folders take precedence.
const FOLDERS: [&str; 4] = ["usr/lib/systemd", "usr/local/lib/systemd", "run/systemd", "etc/systemd"];

/// Whether the machine whose files are below `root` does this to a user.
pub(super) fn removes_ipc(root: &Path, uid: u32) -> bool {
    if uid <= LAST_SYSTEM_UID || !root.join("run/systemd/system").exists() {
        return false;
    }
    let folders = FOLDERS.map(|folder| root.join(folder));
    let main = folders.iter().map(|folder| folder.join("logind.conf")).rfind(|file| file.exists());
    let entries = folders.iter().flat_map(|f| fs::read_dir(f.join("logind.conf.d"))).flatten().flatten();
    let drop_ins: BTreeMap<_, _> = entries.map(|entry| (entry.file_name(), entry.path())).collect();
    let files = main.into_iter().chain(drop_ins.into_values());
    let texts: Vec<String> = files
        .filter(|file| file.extension().is_some_and(|e| e == "conf"))
        .flat_map(fs::read_to_string)
        .collect();
    let mut settings = texts.iter().flat_map(|text| text.lines()).filter_map(|line| line.split_once('='));
    // A comment in the main file shows the default of this build of systemd.
    let set = settings.clone().rfind(|(key, _)| key.trim() == "RemoveIPC");
    set.or_else(|| settings.find(|(key, _)| *key == "#RemoveIPC"))
        .is_none_or(|(_, value)| !["no", "false", "off", "0"].contains(&value.trim().to_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ordinary_users_under_systemd_lose_their_memory() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        assert!(!removes_ipc(root, 1000));
        fs::create_dir_all(root.join("run/systemd/system")).unwrap();
        fs::create_dir_all(root.join("etc/systemd/logind.conf.d")).unwrap();
        fs::write(root.join("etc/systemd/logind.conf"), "[Login]\n#RemoveIPC=yes\n").unwrap();
        assert!(removes_ipc(root, 1000) && !removes_ipc(root, 105));
        fs::write(root.join("etc/systemd/logind.conf.d/db.conf"), "[Login]\nRemoveIPC = no\n").unwrap();
        assert!(!removes_ipc(root, 1000));
    }
}

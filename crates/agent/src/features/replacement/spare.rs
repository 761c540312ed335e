//! Decides whether a directory can take the place of a volume.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trine_config::Config;
use trine_platform::{DiskRole, FreeSpace, strip_os_error_codes};
use trine_protocol::ReplacedPart;

use crate::disks::probe::check_writable;
use crate::file_system::FileSystem;

/// How long a disk may take to answer.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// The free space that a new volume has beyond the copy. With less, it would count as nearly full.
pub(super) const HEADROOM: u64 = 128 << 20;

/// Tries each of `replace.spares` that is not in use as a replacement of the data disk, and says what is
/// wrong.
pub async fn unusable_spares(config: &Config) -> Vec<String> {
    let mut refusals = Vec::new();
    if config.replace.spares.is_empty() {
        return refusals;
    }
    let bytes = used_bytes(config, ReplacedPart::Data).await.unwrap_or(0).saturating_add(HEADROOM);
    let (own, old) = (config.clone(), config.data_home());
    let look = move || {
        let real = |path: &Path| fs::canonicalize(path).ok();
        let disks = [Some(own.copy_dir()), own.disk(DiskRole::Log)];
        let used: Vec<PathBuf> = disks.iter().flatten().filter_map(|disk| real(disk)).collect();
        let is_used =
            |spare: &PathBuf| real(spare).is_some_and(|spare| used.iter().any(|d| d.starts_with(&spare)));
        let unused: Vec<PathBuf> =
            own.replace.spares.iter().filter(|spare| !is_used(spare)).cloned().collect();
        (unused, FileSystem::of(&own.data_home()))
    };
    let (unused, old_file_system) = on_thread(look).await.unwrap_or_default();
    let demands = Demands { bytes, old, old_file_system };
    for spare in unused {
        refusals.extend(demands.check(&spare).await.err());
    }
    refusals
}

/// What a new volume has to be.
#[derive(Clone)]
pub(super) struct Demands {
    /// The free space.
    pub(super) bytes: u64,
    /// The directory of the old volume.
    pub(super) old: PathBuf,
    /// The file system of the old volume, if it is still mounted.
    pub(super) old_file_system: Option<FileSystem>,
}

impl Demands {
    /// Returns the real path of a directory that will do, or says why it won't.
    pub(super) async fn check(&self, directory: &Path) -> Result<PathBuf, String> {
        let (demands, path) = (self.clone(), directory.to_owned());
        let checked = on_thread(move || demands.look_at(&path)).await;
        let checked = checked.unwrap_or_else(|| Err("hangs".to_owned()));
        checked.map_err(|why| format!("{} {why}", directory.display()))
    }

    fn look_at(&self, directory: &Path) -> Result<PathBuf, String> {
        let unusable = |e: std::io::Error| format!("can't be used: {}", strip_os_error_codes(&e.to_string()));
        let real = fs::canonicalize(directory).map_err(unusable)?;
        let mut both = FileSystem::of(&real).into_iter().zip(&self.old_file_system);
        if real == self.old || both.any(|(new, old)| new.number() == old.number()) {
            return Err("is on the volume that is to be replaced".to_owned());
        }
        for entry in fs::read_dir(&real).map_err(unusable)? {
            let name = entry.map_err(unusable)?.file_name();
            if name != "lost+found" && name != "probe" {
                return Err(format!("is not empty: it has {}", name.display()));
            }
        }
        let free = FreeSpace::at(&real).map_err(unusable)?.free;
        if free < self.bytes {
            return Err(format!(
                "is too small: {} MiB are free, and {} needed",
                free >> 20,
                self.bytes >> 20
            ));
        }
        check_writable(&real).map_err(unusable)?;
        Ok(real)
    }
}

/// The space that this node's data or log takes. A node whose volume has failed asks the primary.
pub(super) async fn used_bytes(config: &Config, part: ReplacedPart) -> Option<u64> {
    let folder = if part == ReplacedPart::Log { config.disk(DiskRole::Log) } else { Some(config.copy_dir()) };
    on_thread(move || folder.map_or(0, |folder| trine_store::disk_usage(&folder))).await
}

/// Runs a call on a new thread, which has no real-time priority. `None`: it hangs.
pub(super) async fn on_thread<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(call()))).ok()?;
    tokio::time::timeout(DISK_TIMEOUT, result).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spare_is_empty_large_enough_and_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let spare = folder.path();
        let modest = Demands { bytes: 1, old: PathBuf::from("/old"), old_file_system: None };
        fs::create_dir(spare.join("lost+found")).unwrap();
        assert!(modest.look_at(spare).is_ok());
        let refusal = |demands: Demands| demands.look_at(spare).unwrap_err();
        assert!(refusal(Demands { bytes: u64::MAX, ..modest.clone() }).contains("too small"));
        let beside = Demands { old_file_system: FileSystem::of(spare), ..modest.clone() };
        assert!(refusal(beside).contains("to be replaced"));
        assert!(modest.look_at(&spare.join("missing")).unwrap_err().contains("can't be used"));
        fs::write(spare.join("notes"), "").unwrap();
        assert_eq!(refusal(modest), "is not empty: it has notes");
    }
}

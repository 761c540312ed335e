//! The disk of an instance.
//!
//! | path | content |
//! |---|---|
//! | `node/` | the folder of the node, as in a cluster |
//! | `node/solo/disk.json` | the store and the epochs that this folder belongs to |
//! | `kept-before-epoch-N/` | an earlier `node/`, which may have commits that the store lacks |
//! | `lock`, `phase` | held by the running instance; what it does before its agent runs |

use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk, geteuid};
use serde::{Deserialize, Serialize};
use trine_agent::disks::{NodeDisk, settle_for_new_copy};
use trine_config::Config;
use trine_platform::{Disk, DiskRole, FileDisk, KnownDisk, if_found};
use trine_protocol::Epoch;

use crate::SoloError;

const LOCK: &str = "lock";
const PHASE: &str = "phase";
/// The folder and the name of the [`DiskRecord`], in the node's folder.
const RECORD: (&str, &str) = ("solo", "disk.json");
/// How many epochs a disk remembers. A disk that has failed more often before its log got into the store is
/// set aside.
const MAX_EPOCHS: usize = 1000;

/// What the data in the node's folder belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskRecord {
    /// The [instance](trine_store::Descriptor::instance) of the store.
    pub(crate) store: String,
    /// The epochs in which the data was promoted. Empty: no client has used the data.
    pub(crate) epochs: Vec<Epoch>,
    /// Whether the store is known to have more log than the data, or the data is damaged.
    pub(crate) is_outdated: bool,
}

/// The folder of an instance. No other process uses it while this value exists.
#[derive(Debug)]
pub struct SoloFolder {
    dir: PathBuf,
    _lock: File,
}

impl SoloFolder {
    /// The folder of the node, in the instance's folder `dir`.
    #[must_use]
    pub fn node_dir(dir: &Path) -> PathBuf {
        dir.join("node")
    }

    /// Whether an instance has ever run in `dir`.
    #[must_use]
    pub fn is_at(dir: &Path) -> bool {
        dir.join(LOCK).is_file() && dir.join(PHASE).is_file()
    }

    /// For another process: why no agent runs in `dir`, as a text for people. `None`: the agent runs.
    #[must_use]
    pub fn why_no_agent(dir: &Path) -> Option<String> {
        let lock = File::open(dir.join(LOCK)).ok()?;
        if fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)).ok()?.is_none() {
            return Some("it does not run".to_owned());
        }
        fs::read_to_string(dir.join(PHASE)).ok().filter(|phase| !phase.is_empty())
    }

    /// Creates the folder if it is missing, and locks it.
    ///
    /// # Errors
    /// [`SoloError::FolderInUse`], [`SoloError::ForeignFolder`], or the folder can't be written.
    pub fn lock(dir: &Path) -> Result<Self, SoloError> {
        create_folder(dir)?;
        // The instance may run as root, and follows the links in this folder.
        let found = fs::metadata(dir).map_err(SoloError::file("read", dir))?;
        if found.uid() != geteuid().as_raw() || found.mode() & 0o022 != 0 {
            return Err(SoloError::ForeignFolder(dir.to_owned()));
        }
        trine_platform::protect_node_folder(dir);
        let path = dir.join(LOCK);
        let lock = File::create(&path).map_err(SoloError::file("create", &path))?;
        match fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { dir: dir.to_owned(), _lock: lock }),
            Err(Errno::AGAIN | Errno::ACCESS) => Err(SoloError::FolderInUse(dir.to_owned())),
            Err(error) => Err(SoloError::file("lock", &path)(error.into())),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn node(&self) -> PathBuf {
        Self::node_dir(&self.dir)
    }

    /// Says what the instance does, in the log and to `trine status`. `None`: its agent answers.
    pub(crate) fn set_phase(&self, phase: Option<&str>) {
        let (path, text) = (self.dir.join(PHASE), phase.unwrap_or_default());
        if fs::read_to_string(&path).is_ok_and(|old| old == text) {
            return;
        }
        if let Some(phase) = phase {
            tracing::info!(phase, "this instance serves no clients");
        }
        if let Err(error) = fs::write(&path, text) {
            tracing::warn!(path = %path.display(), %error, "can't write the phase for `trine status`");
        }
    }

    /// `None`: there is no data, or nothing is known about it.
    pub(crate) fn record(&self) -> Result<Option<DiskRecord>, SoloError> {
        let path = self.node().join(RECORD.0).join(RECORD.1);
        let read = fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        if_found(read).map_err(SoloError::file("read", &path))
    }

    fn write_record(&self, record: &DiskRecord) -> Result<(), SoloError> {
        let disk = FileDisk::open(self.node().join(RECORD.0))?;
        disk.write(RECORD.1, serde_json::json!(record).to_string().as_bytes())?;
        // The names of the two folders above must be durable, too.
        [self.node(), self.dir.clone()].iter().try_for_each(|folder| sync_folder(folder))
    }

    /// Changes the record, durably.
    pub(crate) fn change_record(&self, change: impl FnOnce(&mut DiskRecord)) -> Result<(), SoloError> {
        let missing = || SoloError::file("read", &self.node().join(RECORD.0))(io::ErrorKind::NotFound.into());
        let mut record = self.record()?.ok_or_else(missing)?;
        change(&mut record);
        record.epochs.drain(..record.epochs.len().saturating_sub(MAX_EPOCHS));
        self.write_record(&record)
    }

    /// Like [`renew_node`](Self::renew_node), but disks of their own stay in place, and keep their old files.
    pub(crate) fn renew(
        &self,
        config: &Config,
        store: &str,
        epoch: Epoch,
    ) -> Result<Option<PathBuf>, SoloError> {
        settle_for_new_copy(config)?;
        let disks = DiskRole::ALL.map(|role| NodeDisk::of(config, role));
        let is_own = |disk: &&NodeDisk| {
            disk.known().is_some() || (disk.role == DiskRole::Temp && config.disk(disk.role).is_some())
        };
        let mut staying: Vec<PathBuf> = disks.iter().filter(is_own).map(NodeDisk::usual_path).collect();
        if staying.is_empty() {
            return self.renew_node(store, epoch);
        }
        let (node, name) = (self.node(), format!("kept-before-epoch-{epoch}"));
        let (aside, record) = (self.dir.join(&name), self.record()?);
        staying.extend([node.join(KnownDisk::FOLDER), node.join(RECORD.0)]);
        if record.is_some() {
            // After a crash, what is left must not count as data.
            self.change_record(|record| record.is_outdated = true)?;
        }
        disks.iter().try_for_each(|disk| disk.set_aside(&name))?;
        for entry in fs::read_dir(&node).map_err(SoloError::file("read", &node))? {
            let entry = entry.map_err(SoloError::file("read", &node))?;
            if !staying.contains(&entry.path()) {
                create_folder(&aside)?;
                let to = aside.join(entry.file_name());
                fs::rename(entry.path(), &to).map_err(SoloError::file("move the old data to", &to))?;
            }
        }
        sync_folder(&node)?;
        let mut kept: Vec<PathBuf> = disks.iter().filter_map(|disk| disk.aside(&name)).collect();
        // The folder with the copy comes first.
        kept.insert(usize::from(config.data_home() != config.dir), aside);
        kept.retain(|folder| folder.exists());
        if record.is_some_and(|record| record.epochs.is_empty()) {
            for folder in kept.drain(..) {
                fs::remove_dir_all(&folder).map_err(SoloError::file("remove", &folder))?;
            }
        }
        self.write_record(&DiskRecord { store: store.to_owned(), epochs: Vec::new(), is_outdated: false })?;
        Ok(kept.into_iter().next())
    }

    /// Replaces the node's folder by an empty one for the store `store`. No process may use the old folder.
    /// It is kept unless it is known that no client has used it. Returns where it is kept.
    fn renew_node(&self, store: &str, epoch: Epoch) -> Result<Option<PathBuf>, SoloError> {
        let node = self.node();
        let is_unused = self.record()?.is_some_and(|record| record.epochs.is_empty());
        let mut kept = None;
        if is_unused {
            fs::remove_dir_all(&node).map_err(SoloError::file("remove", &node))?;
        } else if node.exists() {
            let to = kept.insert(self.dir.join(format!("kept-before-epoch-{epoch}")));
            fs::rename(&node, &*to).map_err(SoloError::file("move the old data to", to))?;
            tracing::warn!(folder = %to.display(), "this disk's data is outdated, and was moved aside");
        }
        create_folder(&node)?;
        self.write_record(&DiskRecord { store: store.to_owned(), epochs: Vec::new(), is_outdated: false })?;
        Ok(kept)
    }
}

/// Creates a folder that the database's user can enter, whatever the umask is.
fn create_folder(path: &Path) -> Result<(), SoloError> {
    if path.is_dir() {
        return Ok(());
    }
    let made =
        fs::create_dir_all(path).and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)));
    made.map_err(SoloError::file("create", path))
}

fn sync_folder(path: &Path) -> Result<(), SoloError> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(SoloError::file("sync", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_that_no_client_has_used_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let folder = SoloFolder::lock(&dir.path().join("solo")).unwrap();
        fs::create_dir_all(folder.node().join("unknown")).unwrap();
        assert!(folder.renew_node("s", Epoch(2)).unwrap().unwrap().join("unknown").exists());
        fs::create_dir(folder.node().join("half-restored")).unwrap();
        assert_eq!(folder.renew_node("s", Epoch(4)).unwrap(), None);
        assert!(!folder.node().join("half-restored").exists());
        folder.change_record(|record| record.epochs.push(Epoch(4))).unwrap();
        let kept = folder.renew_node("s", Epoch(8)).unwrap().unwrap();
        assert!(kept.ends_with("kept-before-epoch-8") && kept.join("solo/disk.json").exists());
    }

    #[test]
    fn a_folder_that_others_can_write_to_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        for mode in [0o775, 0o1757] {
            fs::set_permissions(dir.path(), Permissions::from_mode(mode)).unwrap();
            assert!(matches!(SoloFolder::lock(dir.path()), Err(SoloError::ForeignFolder(_))));
        }
        assert!(!dir.path().join(LOCK).exists());
    }
}

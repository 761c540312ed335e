//! The disk of a read replica. Everything is in the folder `replica`, below the folder that the user names.
//!
//! | path | content |
//! |---|---|
//! | `replica.lock` | held by the running replica; marks the folder as a replica's |
//! | `state/copy.json` | the [`CopyRecord`]. Without it, the folder has no copy |
//! | `status.json` | the state, for `trine status` |
//! | `restore/` | a base backup while it is fetched |
//! | the rest | the engine's files, as in the folder of a node |

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk, geteuid};
use serde::{Deserialize, Serialize};
use trine_platform::{Disk, FileDisk};
use trine_protocol::Position;

use crate::ReplicaError;

/// No other folder has a file of this name. A group of one, for example, has a file `lock`.
const LOCK: &str = "replica.lock";
const RECORD: &str = "copy.json";
const STATUS: &str = "status.json";

/// What the copy consists of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyRecord {
    /// The series that the copy is from.
    pub(crate) series: String,
    /// The [instance](trine_store::Descriptor::instance) of this series.
    pub(crate) instance: String,
    /// The range of the log that the base backup needs. `None`: the folder has no usable copy.
    pub(crate) backup: Option<std::ops::Range<u64>>,
    /// The copy contains no log after this position.
    pub(crate) limit: Position,
}

/// A disk may be mounted or linked there before the first start.
fn is_empty_folder(path: &Path) -> bool {
    fs::read_dir(path)
        .is_ok_and(|mut all| all.all(|entry| entry.is_ok_and(|e| e.file_name() == "lost+found")))
}

/// The folder of a read replica. No other replica uses it while this value exists.
#[derive(Debug)]
pub struct ReplicaFolder {
    path: PathBuf,
    state: FileDisk,
    _lock: File,
}

impl ReplicaFolder {
    /// The replica's own folder, in the folder `dir` that the user names.
    #[must_use]
    pub fn path_in(dir: &Path) -> PathBuf {
        dir.join("replica")
    }

    /// Whether a replica has ever run in `dir`.
    #[must_use]
    pub fn is_at(dir: &Path) -> bool {
        Self::path_in(dir).join(LOCK).is_file()
    }

    /// For another process: the last status of the replica in `dir`, as JSON. `None`: no replica runs there.
    #[must_use]
    pub fn read_status(dir: &Path) -> Option<String> {
        let path = Self::path_in(dir);
        let lock = File::open(path.join(LOCK)).ok()?;
        fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)).ok()??;
        fs::read_to_string(path.join(STATUS)).ok()
    }

    /// For another process: when the replica in `dir` has last written its status. `None`: unknown.
    #[must_use]
    pub fn status_time(dir: &Path) -> Option<SystemTime> {
        fs::metadata(Self::path_in(dir).join(STATUS)).ok()?.modified().ok()
    }

    /// Creates the folder in `dir` if it is missing, and locks it.
    ///
    /// # Errors
    /// [`ReplicaError::FolderInUse`], [`ReplicaError::ForeignFolder`], or the folder can't be written.
    pub fn lock(dir: &Path) -> Result<Self, ReplicaError> {
        let path = Self::path_in(dir);
        create_own_folder(dir)?;
        create_own_folder(&path)?;
        let is_foreign =
            |entry: std::io::Result<fs::DirEntry>| !entry.is_ok_and(|entry| is_empty_folder(&entry.path()));
        // The replica removes its copy without asking.
        if !Self::is_at(dir) && fs::read_dir(&path).is_ok_and(|mut entries| entries.any(is_foreign)) {
            return Err(ReplicaError::ForeignFolder { path, why: "it has other files. Use another --dir" });
        }
        if path.join("trine.toml").exists() {
            let why = "it has the trine.toml of a node. Use another --dir";
            return Err(ReplicaError::ForeignFolder { path, why });
        }
        let lock = File::create(path.join(LOCK)).map_err(ReplicaError::file("create a file in", &path))?;
        match fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::AGAIN | Errno::ACCESS) => return Err(ReplicaError::FolderInUse(dir.to_owned())),
            Err(error) => return Err(ReplicaError::file("lock", &path)(error.into())),
        }
        trine_platform::protect_node_folder(&path);
        // The status is that of an earlier process.
        let _ = fs::remove_file(path.join(STATUS));
        Ok(Self { state: FileDisk::open(path.join("state"))?, path, _lock: lock })
    }

    /// The replica's own folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces what [`read_status`](Self::read_status) returns.
    pub(crate) fn write_status(&self, status: &str) -> std::io::Result<()> {
        let fresh = self.path.join("status.new");
        fs::write(&fresh, status).and_then(|()| fs::rename(&fresh, self.path.join(STATUS)))
    }

    /// `None`: there is no copy, or nothing is known about it.
    pub(crate) fn record(&self) -> Result<Option<CopyRecord>, ReplicaError> {
        Ok(self.state.read(RECORD)?.and_then(|text| serde_json::from_slice(&text).ok()))
    }

    /// Replaces the record, durably.
    pub(crate) fn write_record(&self, record: &CopyRecord) -> Result<(), ReplicaError> {
        Ok(self.state.write(RECORD, serde_json::json!(record).to_string().as_bytes())?)
    }
}

/// Creates a folder that the database's user can enter, whatever the umask is. Refuses a folder that others
/// can change: the replica may run as root, and follows the links in it.
fn create_own_folder(path: &Path) -> Result<(), ReplicaError> {
    if !path.is_dir() {
        let made =
            fs::create_dir_all(path).and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)));
        made.map_err(ReplicaError::file("create", path))?;
    }
    let found = fs::metadata(path).map_err(ReplicaError::file("read", path))?;
    if found.uid() != geteuid().as_raw() || found.mode() & 0o022 != 0 {
        let why = "another user can write to it. Use a directory that only this user can change";
        return Err(ReplicaError::ForeignFolder { path: path.to_owned(), why });
    }
    Ok(())
}

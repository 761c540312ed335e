//! The folder `clone` in a node's folder. Only the agent's user has access to it.
//!
//! | entry | content |
//! |---|---|
//! | `source.json` | the [`CloneSource`] |
//! | `store.key` | the parent's key, until the clone is hydrated |
//! | `layout` | the index of the base backup |
//! | `journal` | the ranges that are no longer missing |
//! | `links/N` | a hard link to the file number N. The link finds the file whatever its name is |
//! | `scratch` | the files, while an engine turns them into a copy |
//! | `copy` | the files afterwards |
//! | `new` | a new file or folder, until it has its owner |
//! | `progress.json` | the [`HydrationProgress`] |
//! | `hydrated` | exists when nothing is missing |

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trine_platform::error_chain;
use trine_store::{BackupLayout, Keyring, Store, StoreError, StoreUrl};
use xxhash_rust::xxh3::xxh3_64;

use crate::CloneError;

const SOURCE: &str = "source.json";
const KEY: &str = "store.key";
const LAYOUT: &str = "layout";
const PROGRESS: &str = "progress.json";
const HYDRATED: &str = "hydrated";

/// How long the removal of the hold may take.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the missing data of a clone comes from. A person may change `url` and `hydrate_mb_s`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CloneSource {
    /// The address of the parent's store.
    pub url: String,
    /// The parent's folder in this store.
    pub series: String,
    /// The name of the hold that keeps the base backup.
    pub hold: Option<String>,
    /// How fast the data is fetched in the background, in MiB/s. 0: only what is read is fetched.
    pub hydrate_mb_s: u32,
}

/// How far a clone is hydrated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HydrationProgress {
    /// The size of the base backup's files, in bytes.
    pub total_bytes: u64,
    /// How many of these bytes only the store has.
    pub missing_bytes: u64,
    /// Why a fetch has failed.
    pub problem: Option<String>,
}

/// The folder with the files of a clone that is not an ordinary node yet.
#[derive(Clone, Debug)]
pub struct CloneFolder {
    path: PathBuf,
}

impl CloneFolder {
    /// The folder of the node in `node_dir`. It need not exist.
    #[must_use]
    pub fn of_node(node_dir: &Path) -> Self {
        Self { path: trine_platform::data_home(node_dir).join("clone") }
    }

    /// Whether the node's data is in this folder.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// The path of the folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The folder that is mounted while an engine turns the files into a copy.
    #[must_use]
    pub fn scratch(&self) -> PathBuf {
        self.path.join("scratch")
    }

    /// The folder that is mounted as the node's copy.
    #[must_use]
    pub fn copy(&self) -> PathBuf {
        self.path.join("copy")
    }

    pub(crate) fn journal(&self) -> PathBuf {
        self.path.join("journal")
    }

    pub(crate) fn new_entry(&self) -> PathBuf {
        self.path.join("new")
    }

    pub(crate) fn links(&self) -> PathBuf {
        self.path.join("links")
    }

    pub(crate) fn link(&self, number: usize) -> PathBuf {
        self.links().join(number.to_string())
    }

    /// Creates the folder. Call this before the hold is added, so that no hold is ever forgotten.
    ///
    /// # Errors
    /// The folder exists, or a file can't be written.
    pub fn create(&self, source: &CloneSource, keys: &Keyring) -> Result<(), CloneError> {
        create_folder(&self.path)?;
        self.write(KEY, keys.to_file().as_bytes())?;
        self.write_json(SOURCE, source)
    }

    /// Creates the files of a backup without their content, in the folder `name` of
    /// [`scratch`](Self::scratch). Nothing is durable before a server has stopped.
    ///
    /// # Errors
    /// A file can't be created.
    pub fn lay_out(&self, layout: &BackupLayout, name: &str) -> Result<(), CloneError> {
        let root = self.scratch().join(name);
        [&self.links(), &self.scratch(), &root].into_iter().try_for_each(|path| create_folder(path))?;
        for (number, entry) in layout.entries.iter().enumerate() {
            let path = root.join(&entry.path);
            if entry.is_folder {
                create_folder(&path)?;
                continue;
            }
            let create = || {
                File::options().write(true).create_new(true).mode(0o600).open(&path)?.set_len(entry.size)?;
                if entry.size > 0 { fs::hard_link(&path, self.link(number)) } else { Ok(()) }
            };
            create().map_err(CloneError::file("create", &path))?;
        }
        File::create(self.journal()).map_err(CloneError::file("create", &self.journal()))?;
        let encoded = postcard::to_vec(&(self.links_inode()?, layout));
        let mut bytes = encoded.map_err(|e| CloneError::damaged(&self.path.join(LAYOUT), e))?;
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        self.write(LAYOUT, &bytes)
    }

    pub(crate) fn read_layout(&self) -> Result<BackupLayout, CloneError> {
        let (path, bytes) = self.read(LAYOUT)?;
        let intact = bytes.split_last_chunk::<8>().filter(|(body, sum)| xxh3_64(body).to_le_bytes() == **sum);
        let (body, _) = intact.ok_or_else(|| CloneError::damaged(&path, "wrong checksum"))?;
        let (inode, layout): (u64, _) =
            postcard::from_bytes(body).map_err(|e| CloneError::damaged(&path, e))?;
        if inode == self.links_inode()? { Ok(layout) } else { Err(CloneError::Copied(self.path.clone())) }
    }

    fn links_inode(&self) -> Result<u64, CloneError> {
        Ok(fs::metadata(self.links()).map_err(CloneError::file("find", &self.links()))?.ino())
    }

    /// Reads where the data comes from.
    ///
    /// # Errors
    /// The file can't be read, or is damaged.
    pub fn source(&self) -> Result<CloneSource, CloneError> {
        self.read_json(SOURCE)
    }

    /// Reads what the server has reported last.
    ///
    /// # Errors
    /// The file can't be read, or is damaged.
    pub fn progress(&self) -> Result<HydrationProgress, CloneError> {
        self.read_json(PROGRESS)
    }

    pub(crate) fn write_progress(&self, progress: &HydrationProgress) -> Result<(), CloneError> {
        self.write_json(PROGRESS, progress)
    }

    /// Whether the disk has all data, durably.
    #[must_use]
    pub fn is_hydrated(&self) -> bool {
        self.path.join(HYDRATED).exists()
    }

    pub(crate) fn mark_hydrated(&self) -> Result<(), CloneError> {
        self.write(HYDRATED, b"")?;
        sync_folder(&self.path)
    }

    pub(crate) async fn open_store(&self) -> Result<Store, CloneError> {
        let source = self.source()?;
        let url =
            source.url.parse::<StoreUrl>().map_err(|e| CloneError::damaged(&self.path.join(SOURCE), e))?;
        let (path, key) = self.read(KEY)?;
        let keys =
            String::from_utf8_lossy(&key).parse::<Keyring>().map_err(|e| CloneError::damaged(&path, e))?;
        Ok(Store::open(url.bucket()?, &source.series, keys).await?)
    }

    /// Removes the clone's hold from the parent's store, and then the parent's key. Call this only if the
    /// clone is hydrated, or is given up. Does nothing if the folder has no key.
    ///
    /// # Errors
    /// [`CloneError::HoldStays`], [`CloneError::HoldOfOriginal`], or a file can't be read or removed.
    pub async fn release(&self) -> Result<(), CloneError> {
        let key = self.path.join(KEY);
        if !key.exists() || !self.path.join(SOURCE).exists() {
            return Ok(());
        }
        if let Some(name) = self.source()?.hold {
            if !self.is_hydrated() && matches!(self.read_layout(), Err(CloneError::Copied(_))) {
                return Err(CloneError::HoldOfOriginal(name));
            }
            let remove = async {
                match self.open_store().await?.remove_hold(&name).await {
                    Err(StoreError::NoSuchHold(_)) => Ok(()),
                    removed => removed.map_err(CloneError::from),
                }
            };
            let removed = tokio::time::timeout(HOLD_TIMEOUT, remove).await;
            let removed = removed.map_or(Err("no answer".to_owned()), |r| r.map_err(|e| error_chain(&e)));
            removed.map_err(|why| CloneError::HoldStays { name, why })?;
        }
        fs::remove_file(&key).map_err(CloneError::file("remove", &key))
    }

    /// Puts the hydrated files in the place of the empty mount point, and removes this folder. Another call
    /// goes on after a crash.
    pub(crate) fn dissolve(&self, mount_point: &Path) -> Result<(), CloneError> {
        if self.copy().exists() {
            let moved = fs::rename(self.copy(), mount_point);
            moved.map_err(CloneError::file("move the hydrated files to", mount_point))?;
        }
        mount_point.parent().map_or(Ok(()), sync_folder)?;
        // A folder that is half removed must not count as a clone's.
        let rest = self.path.with_extension("old");
        fs::rename(&self.path, &rest).map_err(CloneError::file("move", &self.path))?;
        rest.parent().map_or(Ok(()), sync_folder)?;
        fs::remove_dir_all(&rest).map_err(CloneError::file("remove", &rest))
    }

    fn read(&self, name: &str) -> Result<(PathBuf, Vec<u8>), CloneError> {
        let path = self.path.join(name);
        let bytes = fs::read(&path).map_err(CloneError::file("read", &path))?;
        Ok((path, bytes))
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T, CloneError> {
        let (path, bytes) = self.read(name)?;
        serde_json::from_slice(&bytes).map_err(|e| CloneError::damaged(&path, e))
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), CloneError> {
        let text = serde_json::to_string_pretty(value).map_err(|e| CloneError::damaged(&self.path, e))?;
        self.write(name, (text + "\n").as_bytes())
    }

    /// Replaces a file in one step. Does not flush it.
    fn write(&self, name: &str, content: &[u8]) -> Result<(), CloneError> {
        let (path, fresh) = (self.path.join(name), self.path.join(format!("{name}.new")));
        let write = || -> io::Result<()> {
            File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&fresh)?
                .write_all(content)?;
            fs::rename(&fresh, &path)
        };
        write().map_err(CloneError::file("write", &path))
    }
}

fn create_folder(path: &Path) -> Result<(), CloneError> {
    DirBuilder::new().mode(0o700).create(path).map_err(CloneError::file("create", path))
}

fn sync_folder(path: &Path) -> Result<(), CloneError> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(CloneError::file("flush", path))
}

//! Fetches a base backup for a new copy of this node.
//!
//! The reconciler calls these functions. Its threads have real-time priority, so the work runs on the threads
//! for the store.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use trine_engine_core::Progress;
use trine_platform::{Blocking, LostWork, RelayThreads};
use trine_store::{Catalog, Manifest, RestorePlan, RestoreTarget, Store, StoreError};

use crate::node::Node;

/// The beginning of the name of a [`BackupFolder`], in the node's folder.
const PREFIX: &str = "data.fetch-";

/// A fetch leaves this many bytes of the disk free. The agent needs space for its promise and for consensus.
const RESERVE_BYTES: u64 = 256 << 20;

/// Why a base backup was not fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the store is not open")]
    NotOpen,
    #[error("{} has {} MiB free, but the copy needs {} MiB", dir.display(), free >> 20, needed >> 20)]
    NoSpace { dir: PathBuf, free: u64, needed: u64 },
    #[error("can't create {}", .0.display())]
    Create(PathBuf, #[source] io::Error),
    #[error("internal error")]
    Lost(#[from] LostWork),
}

fn store_threads(node: &Node) -> Result<&RelayThreads, FetchError> {
    node.store.threads.get().ok_or(FetchError::NotOpen)
}

/// Plans a restore of the end of the store's log, from the newest base backup that `is_usable` accepts.
pub(crate) async fn plan_latest(
    node: &Node,
    store: &Store,
    is_usable: impl Fn(&Manifest) -> bool + Send + 'static,
) -> Result<RestorePlan, FetchError> {
    let store = store.clone();
    let plan = async move {
        let mut catalog = Catalog::read(&store).await?;
        catalog.backups.retain(is_usable);
        catalog.plan(&RestoreTarget::Latest).await
    };
    Ok(store_threads(node)?.run(plan).await??)
}

/// The files of a base backup, in a folder whose name is never used again. So a write that ends late can't
/// change a later copy. Dropping the value removes the folder.
#[derive(Debug)]
pub(crate) struct BackupFolder {
    pub(crate) path: PathBuf,
    threads: RelayThreads,
}

impl BackupFolder {
    /// Fetches `backup`, and shows the progress in the node's status. `log_bytes` is the space that the
    /// replay needs besides.
    pub(crate) async fn fetch(
        node: &Node,
        store: &Store,
        backup: &Manifest,
        log_bytes: u64,
    ) -> Result<Self, FetchError> {
        let (threads, dir) = (store_threads(node)?, node.config.dir.clone());
        let path = dir.join(format!("{PREFIX}{}", uuid::Uuid::new_v4().simple()));
        let folder = Self { path: path.clone(), threads: threads.clone() };
        let (store, backup, progress) = (store.clone(), backup.clone(), node.progress.clone());
        let needed = backup.size.saturating_add(log_bytes).saturating_add(RESERVE_BYTES);
        let phase = "fetching a base backup from the store".to_owned();
        progress.send_replace(Progress { phase, done: 0, total: Some(backup.size) });
        let work = async move {
            let new = path.clone();
            Blocking::Threads.run(move || create_folder(dir, new, needed)).await?;
            let fetched = |bytes: u64| progress.send_modify(|progress| progress.done += bytes);
            store.read_backup(&backup, Some(&path), &fetched).await.map_err(FetchError::from)
        };
        threads.run(work).await??;
        Ok(folder)
    }

    /// Removes the folders that an earlier agent has left in the node's folder `dir`. Blocks the thread.
    pub(super) fn remove_abandoned(dir: &Path) {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
            remove_folder(&entry.path());
        }
    }
}

impl Drop for BackupFolder {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        // A new thread gets the priority of the thread that starts it.
        let remove = async move { Blocking::Threads.run(move || remove_folder(&path)).await };
        self.threads.reserve().handle().spawn(remove);
    }
}

fn create_folder(dir: PathBuf, path: PathBuf, needed: u64) -> Result<(), FetchError> {
    // If the file system does not say how much is free, a write finds out.
    let free = rustix::fs::statvfs(&dir).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    if free < needed {
        return Err(FetchError::NoSpace { dir, free, needed });
    }
    fs::DirBuilder::new().mode(0o700).create(&path).map_err(|error| FetchError::Create(path, error))
}

fn remove_folder(path: &Path) {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(folder = %path.display(), %error, "can't remove an incomplete copy");
        }
        _ => {}
    }
}

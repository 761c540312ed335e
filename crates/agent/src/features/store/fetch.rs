//! Fetches a base backup for a new copy of this node.
//!
//! The reconciler calls these functions. Its threads have real-time priority, so the work runs on the threads
//! for the store.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use trine_engine_core::Progress;
use trine_platform::{Blocking, LostWork, RelayThreads, if_found};
use trine_store::{
    BackupFetch, BackupFetchError, Catalog, FetchEvent, Manifest, RestorePlan, RestoreTarget, Store,
    StoreError,
};

use crate::shared::Core;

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
    #[error(transparent)]
    Backup(#[from] BackupFetchError),
    #[error("can't create {}", .0.display())]
    Create(PathBuf, #[source] io::Error),
    #[error("internal error")]
    Lost(#[from] LostWork),
}

pub(crate) fn store_threads(node: &Core) -> Result<&RelayThreads, FetchError> {
    node.store.threads.get().ok_or(FetchError::NotOpen)
}

/// Plans a restore of the end of the store's log, from the newest base backup that `is_usable` accepts.
pub(crate) async fn plan_latest(
    node: &Core,
    store: &Store,
    is_usable: impl Fn(&Manifest) -> bool + Send + Sync + 'static,
) -> Result<(Catalog, RestorePlan), FetchError> {
    let store = store.clone();
    let plan = async move {
        let mut catalog = Catalog::read_for(&store, &RestoreTarget::Latest, is_usable).await?;
        catalog.keep_exact_backups().await?;
        catalog.plan(&RestoreTarget::Latest).await.map(|plan| (catalog, plan))
    };
    Ok(store_threads(node)?.run(plan).await??)
}

/// The files of a base backup, in a folder whose name is never used again. So a write that ends late can't
/// change a later copy. Dropping the value removes the folder.
#[derive(Debug)]
pub(crate) struct BackupFolder {
    pub(crate) path: PathBuf,
    threads: RelayThreads,
    blocking: Blocking,
}

impl BackupFolder {
    /// Fetches `backup`, and shows the progress in the node's status. `log_bytes` is the space that the
    /// replay needs besides.
    pub(crate) async fn fetch(
        node: &Core,
        store: &Store,
        backup: &Manifest,
        log_bytes: u64,
    ) -> Result<Self, FetchError> {
        let (folder, fetch) = Self::create(node).await?;
        let (store, backup, spare) = (store.clone(), backup.clone(), log_bytes.saturating_add(RESERVE_BYTES));
        folder.threads.run(async move { fetch.exactly(&store, &backup, spare).await }).await??;
        Ok(folder)
    }

    /// Like [`fetch`](Self::fetch), but takes an older backup for a damaged one, and returns its plan.
    pub(crate) async fn fetch_with_fallback(
        node: &Core,
        catalog: Catalog,
        plan: RestorePlan,
    ) -> Result<(Self, RestorePlan), FetchError> {
        let (folder, fetch) = Self::create(node).await?;
        let spare = |plan: &RestorePlan| plan.log_bytes().unwrap_or(0).saturating_add(RESERVE_BYTES);
        let plan =
            folder.threads.run(async move { fetch.with_fallback(catalog, plan, spare).await }).await??;
        Ok((folder, plan))
    }

    async fn create(node: &Core) -> Result<(Self, BackupFetch<'static>), FetchError> {
        let path = node.config().data_home().join(format!("{PREFIX}{}", uuid::Uuid::new_v4().simple()));
        let (threads, blocking) = (store_threads(node)?.clone(), node.host.blocking());
        let folder = Self { path: path.clone(), threads, blocking: blocking.clone() };
        let progress = node.progress.clone();
        let report = move |event: FetchEvent<'_>| match event {
            FetchEvent::Begun(backup) => {
                let phase = "fetching a base backup from the store".to_owned();
                progress.send_replace(Progress { phase, done: 0, total: Some(backup.size) });
            }
            FetchEvent::Bytes(bytes) => progress.send_modify(|progress| progress.done += bytes),
            FetchEvent::FellBack(..) | FetchEvent::Complete(..) => {}
        };
        let fetch = BackupFetch { report: Box::new(report), ..BackupFetch::new(&path) };
        folder.threads.run(async move { blocking.run(move || create_folder(path)).await }).await??;
        Ok((folder, fetch))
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
        let (path, blocking) = (std::mem::take(&mut self.path), self.blocking.clone());
        // A new thread gets the priority of the thread that starts it.
        let remove = async move { blocking.run(move || remove_folder(&path)).await };
        self.threads.reserve().handle().spawn(remove);
    }
}

fn create_folder(path: PathBuf) -> Result<(), FetchError> {
    fs::DirBuilder::new().mode(0o700).create(&path).map_err(|error| FetchError::Create(path, error))
}

fn remove_folder(path: &Path) {
    if let Err(error) = if_found(fs::remove_dir_all(path)) {
        tracing::warn!(folder = %path.display(), %error, "can't remove an incomplete copy");
    }
}

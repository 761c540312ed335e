//! Fetches a base backup into a folder, or an older one if it is damaged.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use trine_platform::error_chain;

use crate::{BackupId, Catalog, Manifest, RestorePlan, RestoreTarget, Store, StoreError};

/// Why a base backup was not fetched.
#[derive(Debug, thiserror::Error)]
pub enum BackupFetchError {
    /// The storage fails, or a file can't be written.
    #[error(transparent)]
    Store(StoreError),
    /// An object of this backup is missing or unreadable.
    #[error("the base backup {0}")]
    Damaged(BackupId, #[source] StoreError),
    /// The copy can't fit on the disk.
    #[error("{} has {} MiB free, but the copy needs {} MiB", dir.display(), free >> 20, needed >> 20)]
    NoSpace {
        /// A folder on the disk.
        dir: PathBuf,
        /// The free bytes.
        free: u64,
        /// The bytes that the copy still needs.
        needed: u64,
    },
}

impl From<BackupFetchError> for StoreError {
    fn from(error: BackupFetchError) -> Self {
        match error {
            BackupFetchError::Store(error) | BackupFetchError::Damaged(_, error) => error,
            BackupFetchError::NoSpace { ref dir, .. } => {
                Self::Write { path: dir.clone(), source: io::Error::new(io::ErrorKind::StorageFull, error) }
            }
        }
    }
}

/// What a [`BackupFetch`] reports.
#[derive(Clone, Copy, Debug)]
pub enum FetchEvent<'a> {
    /// The fetch of this backup begins.
    Begun(&'a Manifest),
    /// So many more bytes are in the folder.
    Bytes(u64),
    /// Because of this damage, the fetch goes on with this older backup.
    FellBack(&'a BackupFetchError, &'a Manifest),
    /// The backup is complete. So many of its bytes came from the disk.
    Complete(&'a Manifest, u64),
}

/// Where a base backup is fetched to. [`Store::restore_files`] says which blocks come from the disk.
pub struct BackupFetch<'a> {
    /// An existing folder to which nobody else has access.
    pub folder: PathBuf,
    /// Other folders that may have blocks of the backup.
    pub old: Vec<PathBuf>,
    /// Gets the progress.
    pub report: Box<dyn Fn(FetchEvent<'_>) + Send + Sync + 'a>,
}

impl BackupFetch<'_> {
    /// A fetch that reports only to the log.
    #[must_use]
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), old: Vec::new(), report: Box::new(|_| {}) }
    }

    /// Fetches `backup`, if the disk has room for it and for `spare` bytes more.
    ///
    /// # Errors
    /// [`BackupFetchError`]. The folder keeps what is fetched.
    pub async fn exactly(
        &self,
        store: &Store,
        backup: &Manifest,
        spare: u64,
    ) -> Result<(), BackupFetchError> {
        let (folder, needed) = (self.folder.clone(), backup.size.saturating_add(spare));
        store.blocking.run(move || check_space(&folder, needed.saturating_sub(disk_usage(&folder)))).await?;
        tracing::info!(backup = %backup.id, bytes = backup.size, "fetching a base backup");
        if let Some(flaw) = backup.flaw() {
            tracing::warn!(backup = %backup.id, flaw, "this base backup is not sound");
        }
        (self.report)(FetchEvent::Begun(backup));
        let progress = |bytes| (self.report)(FetchEvent::Bytes(bytes));
        let reused = match store.restore_files(backup, &self.folder, &self.old, &progress).await {
            Err(error) if error.is_damage() => {
                return Err(BackupFetchError::Damaged(backup.id.clone(), error));
            }
            fetched => fetched.map_err(BackupFetchError::Store)?,
        };
        (self.report)(FetchEvent::Complete(backup, reused));
        Ok(())
    }

    /// Fetches the backup of `plan`. If it is damaged, an older one leads to the same state, with more log.
    /// Returns the plan of the backup that the folder has. `spare` gives the bytes that a plan needs besides.
    ///
    /// # Errors
    /// [`BackupFetchError`]. If no backup is left, this is the damage of the last one.
    pub async fn with_fallback(
        &self,
        mut catalog: Catalog,
        mut plan: RestorePlan,
        spare: fn(&RestorePlan) -> u64,
    ) -> Result<RestorePlan, BackupFetchError> {
        let position = plan.point.position;
        loop {
            let damage = match self.exactly(&catalog.store, &plan.backup, spare(&plan)).await {
                // Outside the newest history, the same offset is another state.
                Err(damage @ BackupFetchError::Damaged(..)) if catalog.contains(position) => damage,
                fetched => return fetched.map(|()| plan),
            };
            catalog.backups.retain(|backup| backup.id != plan.backup.id);
            catalog.list_whole_log().await.map_err(BackupFetchError::Store)?;
            let Ok(older) = catalog.plan(&RestoreTarget::Offset(position.offset)).await else {
                return Err(damage);
            };
            let why = error_chain(&damage);
            tracing::warn!(backup = %plan.backup.id, error = why, "trying an older base backup");
            (self.report)(FetchEvent::FellBack(&damage, &older.backup));
            plan = RestorePlan { point: plan.point, ..older };
        }
    }
}

/// The free space of a folder's disk, in bytes. If the file system does not say it, a write finds out.
#[must_use]
pub fn free_space(dir: &Path) -> u64 {
    rustix::fs::statvfs(dir).map_or(u64::MAX, |fs| fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Refuses a restore that can't fit, before it takes hours. `needed` is in bytes.
///
/// # Errors
/// [`BackupFetchError::NoSpace`].
pub fn check_space(dir: &Path, needed: u64) -> Result<(), BackupFetchError> {
    let free = free_space(dir);
    if free >= needed { Ok(()) } else { Err(BackupFetchError::NoSpace { dir: dir.to_owned(), free, needed }) }
}

/// The space that the files below a folder take, in bytes.
#[must_use]
pub fn disk_usage(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_usage(&entry.path()),
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

#[cfg(test)]
mod tests;

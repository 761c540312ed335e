//! Serves the files of a clone, from the mount to the last flush.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{CWD, FlockOperation, flock};
use rustix::io::Errno;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use trine_platform::error_chain;
use trine_volume::{Mount, MountOptions, detach_stale_mounts};

use crate::disk_file::DiskFile;
use crate::fetcher::Fetcher;
use crate::filesystem::CloneFilesystem;
use crate::sparse_files::SparseFiles;
use crate::{CloneError, CloneFolder, hydration};

/// How long a killed server may take to end.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);
/// How often a fetch is repeated while a person waits for the clone.
const PREPARING_RETRIES: u32 = 5;

/// What the files of a clone are served for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloneStage {
    /// An engine replays the log in [`CloneFolder::scratch`]. Nothing is durable before the server has
    /// stopped, and an outage of the store is an error.
    Preparing,
    /// A node runs on [`CloneFolder::copy`], while the hydration fetches the rest.
    Running,
}

/// The mount of a clone's files. The process that serves it must not use it: such a process could not end
/// while it waits for itself.
#[derive(Debug)]
pub struct CloneServer {
    folder: CloneFolder,
    stage: CloneStage,
    mount_point: PathBuf,
    mount: Mount,
    fetcher: Arc<Fetcher>,
    tasks: JoinSet<()>,
    _lock: File,
}

impl CloneServer {
    /// Mounts the files at an empty folder. Blocks, so the runtime needs other threads. `None`: the clone is
    /// hydrated, and its files have taken the place of this folder.
    ///
    /// # Errors
    /// The clone's folder is in use, incomplete or damaged, or the mount fails.
    pub async fn start(
        folder: CloneFolder,
        stage: CloneStage,
        at: &Path,
    ) -> Result<Option<Self>, CloneError> {
        let lock = lock_folder(folder.path()).await?;
        if folder.is_hydrated() {
            detach_stale_mounts(at)?;
            return dissolve(&folder, at).await.map(|()| None);
        }
        let is_running = stage == CloneStage::Running;
        let root = if is_running { folder.copy() } else { folder.scratch() };
        if !root.exists() {
            return Err(CloneError::Incomplete(folder.path().to_owned()));
        }
        let root = DiskFile::open(CWD, root.as_os_str()).map_err(CloneError::file("open", &root))?;
        let files = SparseFiles::open(&folder)?;
        let files = Arc::new(if is_running { files } else { files.without_noted_changes() });
        let max_retries = (!is_running).then_some(PREPARING_RETRIES);
        let fetcher = Arc::new(Fetcher::new(files.clone(), folder.clone(), max_retries));
        let mut tasks = JoinSet::new();
        if is_running {
            // The database reads what a killed server has written, and may take it for durable.
            files.flush_disk()?;
            folder.write_progress(&fetcher.progress())?;
            tasks.spawn(hydration::report(fetcher.clone(), folder.clone()));
            match folder.source()?.hydrate_mb_s {
                0 => tasks.spawn(hydration::repeat_failed(fetcher.clone())),
                mb_s => tasks.spawn(hydration::hydrate(fetcher.clone(), folder.clone(), mb_s)),
            };
        }
        let filesystem = CloneFilesystem::new(fetcher.clone(), root, Handle::current(), is_running);
        let options = MountOptions { source: "trine-clone".to_owned(), ..MountOptions::default() };
        let mount = Mount::open_filesystem(|_| Ok(filesystem), at, &options)?;
        Ok(Some(Self { folder, stage, mount_point: at.to_owned(), mount, fetcher, tasks, _lock: lock }))
    }

    /// Ends the mount, and makes all changes durable. The files of a hydrated clone take the place of the
    /// mount point. Blocks.
    ///
    /// # Errors
    /// The mount can't be ended, or the disk fails. [`CloneError::Unreadable`]: a read has failed in the
    /// stage [`CloneStage::Preparing`], and the engine may not have noticed.
    pub async fn stop(mut self) -> Result<(), CloneError> {
        self.tasks.shutdown().await;
        self.mount.abort()?;
        if let Some(failure) = self.fetcher.failure().filter(|_| self.stage == CloneStage::Preparing) {
            return Err(CloneError::Unreadable(failure));
        }
        self.fetcher.files.flush_disk()?;
        if self.folder.is_hydrated() { dissolve(&self.folder, &self.mount_point).await } else { Ok(()) }
    }
}

/// A hold that can't be removed only keeps more, so it does not stop the node.
async fn dissolve(folder: &CloneFolder, mount_point: &Path) -> Result<(), CloneError> {
    if let Err(error) = folder.release().await {
        tracing::warn!(error = error_chain(&error), "the clone's hold stays");
    }
    folder.dissolve(mount_point)?;
    tracing::info!(data = %mount_point.display(), "the clone's data is an ordinary directory now");
    Ok(())
}

async fn lock_folder(path: &Path) -> Result<File, CloneError> {
    let folder = File::open(path).map_err(CloneError::file("open", path))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(folder),
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => sleep(LOCK_INTERVAL).await,
            Err(Errno::WOULDBLOCK) => return Err(CloneError::InUse(path.to_owned())),
            Err(error) => return Err(CloneError::file("lock", path)(error.into())),
        }
    }
}

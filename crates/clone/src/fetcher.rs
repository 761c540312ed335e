//! Fetches frames from the store into the sparse files.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::OnceCell;
use trine_platform::{Blocking, error_chain};
use trine_store::{Store, StoreError};

use crate::sparse_files::SparseFiles;
use crate::{CloneError, CloneFolder, HydrationProgress, lock};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Fetcher {
    pub(crate) files: Arc<SparseFiles>,
    folder: CloneFolder,
    /// Opened by the first fetch, so that a clone also starts during an outage.
    store: OnceCell<Store>,
    /// One for each frame, held while the frame is fetched.
    fetching: Vec<tokio::sync::Mutex<()>>,
    /// How often a fetch is repeated during an outage. `None`: until the store is back.
    max_retries: Option<u32>,
    /// Why fetches wait at present.
    outage: Mutex<Option<String>>,
    /// Why the last failed fetch has failed.
    failure: Mutex<Option<String>>,
}

impl Fetcher {
    pub(crate) fn new(files: Arc<SparseFiles>, folder: CloneFolder, max_retries: Option<u32>) -> Self {
        Self {
            fetching: files.layout.frames.iter().map(|_| tokio::sync::Mutex::default()).collect(),
            files,
            folder,
            store: OnceCell::new(),
            max_retries,
            outage: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// Returns when no byte of the frame is missing. Waits while the store is down: a database takes a failed
    /// read for a broken disk.
    pub(crate) async fn fetch(&self, frame: usize) -> Result<(), CloneError> {
        let Some(fetching) = self.fetching.get(frame) else { return Ok(()) };
        let _one = fetching.lock().await;
        let mut retries = 0;
        while self.files.missing_in(frame) > 0 {
            let Err(error) = self.try_fetch(frame).await else {
                if lock(&self.outage).take().is_some() {
                    tracing::info!("the parent's store answers again");
                }
                break;
            };
            let is_outage = matches!(&error, CloneError::Store(error) if !error.is_damage());
            if !is_outage || self.max_retries == Some(retries) {
                if lock(&self.failure).replace(error_chain(&error)).is_none() {
                    tracing::error!(error = error_chain(&error), "can't fetch data of the clone");
                }
                return Err(error);
            }
            if lock(&self.outage).replace(error_chain(&error)).is_none() {
                tracing::warn!(error = error_chain(&error), "reads of the clone wait for the parent's store");
            }
            retries = retries.saturating_add(1);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    async fn try_fetch(&self, frame: usize) -> Result<(), CloneError> {
        let layout = &self.files.layout;
        let Some(stored) = layout.frames.get(frame) else { return Ok(()) };
        let store = self.store.get_or_try_init(|| self.folder.open_store()).await?;
        let fetched = store.fetch_frame(layout, stored.clone()).await;
        if fetched.as_ref().is_err_and(StoreError::is_damage) {
            // A directory that is not mounted lacks all objects. This is an outage.
            store.check_present().await?;
        }
        let (files, content) = (self.files.clone(), fetched?);
        Blocking::Threads.run(move || files.fill(frame, &content)).await
    }

    /// Why a fetch has failed, if one has.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.failure).clone()
    }

    pub(crate) fn progress(&self) -> HydrationProgress {
        let missing_bytes = self.files.missing_bytes();
        let outage = lock(&self.outage).clone();
        HydrationProgress {
            total_bytes: self.files.layout.entries.iter().map(|entry| entry.size).sum(),
            missing_bytes,
            problem: outage.or_else(|| self.failure()).filter(|_| missing_bytes > 0),
        }
    }
}

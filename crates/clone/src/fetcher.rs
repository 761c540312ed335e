//! Fetches frames from the store into the sparse files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use trine_platform::{Blocking, error_chain};
use trine_store::{Store, StoreError};

use crate::sparse_files::SparseFiles;
use crate::{CloneError, CloneFolder, HydrationProgress};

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
    /// For each frame whose last fetch has failed: whether the cause is an outage, and the error.
    problems: Mutex<BTreeMap<usize, (bool, String)>>,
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
            problems: Mutex::default(),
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
            let Err(error) = self.try_fetch(frame).await else { break };
            let is_outage = matches!(&error, CloneError::Store(error) if !error.is_damage());
            let is_first = {
                let mut problems = self.problems.lock();
                let is_first = problems.is_empty();
                problems.insert(frame, (is_outage, error_chain(&error)));
                is_first
            };
            if !is_outage || self.max_retries == Some(retries) {
                if self.failure.lock().replace(error_chain(&error)).is_none() || is_first {
                    tracing::error!(error = error_chain(&error), "can't fetch data of the clone");
                }
                return Err(error);
            }
            if is_first {
                tracing::warn!(error = error_chain(&error), "reads of the clone wait for the parent's store");
            }
            retries = retries.saturating_add(1);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let mut problems = self.problems.lock();
        if problems.remove(&frame).is_some() && problems.is_empty() {
            tracing::info!("the clone gets its data again");
        }
        Ok(())
    }

    /// The frames whose last fetch has failed.
    pub(crate) fn failed_frames(&self) -> Vec<usize> {
        self.problems.lock().keys().copied().collect()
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
        self.failure.lock().clone()
    }

    pub(crate) fn progress(&self) -> HydrationProgress {
        let missing_bytes = self.files.missing_bytes();
        let mut problems = self.problems.lock().clone();
        // A write may have replaced a frame that can't be fetched.
        problems.retain(|frame, _| self.files.missing_in(*frame) > 0);
        HydrationProgress {
            total_bytes: self.files.layout.entries.iter().map(|entry| entry.size).sum(),
            missing_bytes,
            // An outage comes first: it concerns all frames.
            problem: problems.into_values().max().map(|(_, why)| why),
        }
    }
}

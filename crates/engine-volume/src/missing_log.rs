//! Gives a standby the log that its primary no longer has, from the store.
//!
//! The copy takes this log as it takes the primary's, so each entry is checked against the one before it.
//!
//! # Invariants
//! - The store has only acknowledged log, so the copy may apply all of it.
//! - Each write holds the lock of the operations, even if the future is dropped. So no log arrives after a
//!   seal.

use std::sync::Arc;

use tokio::sync::{OwnedMutexGuard, watch};
use trine_engine_core::fetched_backup::{missing_log, report_replay};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, EpochHistory, Progress};
use trine_store::{LogReader, Store};
use trine_volume::VolumeError;

use super::log_receiver::{LogReceiver, ReplicationState};
use super::state::EngineState;

/// How far the log may be ahead of the files, in bytes. The store may be faster than the disk.
const MAX_AHEAD: u64 = 64 << 20;

impl EngineState {
    pub(super) async fn fetch_log(
        &self,
        store: &Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        let lock = Arc::new(Arc::clone(&self.operation_lock).lock_owned().await);
        let volume = self.standby_volume("fetch its log")?;
        // Only then has `follow` found that this copy's log is a prefix of this primary's.
        let lacks_log = |receiver: &LogReceiver| {
            receiver.epoch == history.epoch && matches!(*receiver.flow.borrow(), ReplicationState::TooFar(_))
        };
        if !self.log_receiver.lock().await.as_ref().is_some_and(lacks_log) {
            return Ok(false);
        }
        let from = volume.log_end().lsn;
        let Some(log) = missing_log(store, history, from).await? else { return Ok(false) };
        self.stop_replication().await;
        let fetched = report_replay(&log, progress);
        Ok(self.receive_log(log, lock, &fetched).await? > from)
    }

    pub(super) async fn append_log(&self, log: LogReader) -> Result<u64, EngineError> {
        let lock = Arc::new(Arc::clone(&self.operation_lock).lock_owned().await);
        self.receive_log(log, lock, &drop).await
    }

    /// Returns the end of the last whole entry.
    async fn receive_log(
        &self,
        mut log: LogReader,
        lock: Arc<OwnedMutexGuard<()>>,
        fetched: &(dyn Fn(u64) + Sync),
    ) -> Result<u64, EngineError> {
        let volume = self.standby_volume("fetch its log")?;
        let (mut rest, mut applied) = (Vec::new(), volume.progress());
        while let Some(bytes) = log.next_bytes().await?
            && !volume.is_disk_full()
        {
            rest.extend_from_slice(&bytes);
            let (copy, lock) = (volume.clone(), Arc::clone(&lock));
            let receive = move || -> Result<_, VolumeError> {
                let _lock = lock;
                rest.drain(..copy.receive(&rest)?);
                copy.flush()?;
                copy.set_commit(copy.log_end().lsn);
                Ok(rest)
            };
            rest = blocking(receive).await.map_err(EngineError::volume("take the log from the store"))?;
            fetched(bytes.len() as u64);
            drop(
                applied.wait_for(|now| now.closed || now.end.saturating_sub(now.applied) <= MAX_AHEAD).await,
            );
        }
        Ok(volume.log_end().lsn)
    }
}

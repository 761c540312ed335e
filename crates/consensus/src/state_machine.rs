//! The replicated state machine: applies commands to the state and makes snapshots of it.

use std::io::{self, Cursor};
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, RaftSnapshotBuilder, Snapshot, StorageIOError};
use parking_lot::Mutex;
use tokio::sync::watch;
use trine_protocol::ApplyOutcome;

use crate::levels;
use crate::store::{RaftStore, StoredSnapshot};
use crate::types::{Entry, LogId, SnapshotMeta, State, StorageError, StoredMembership, Types, next_index};

/// The state machine. The state is in memory; the disk has the last snapshot and the log entries after it.
#[derive(Debug)]
pub(crate) struct StateMachine {
    store: Arc<RaftStore>,
    state: Arc<State>,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<Mutex<Option<StoredSnapshot>>>,
    published: watch::Sender<Arc<State>>,
    progress: watch::Sender<u64>,
}

/// Read access to the state machine for other tasks.
#[derive(Clone, Debug)]
pub(crate) struct StateView {
    /// The state after the last entry that this node has applied.
    pub(crate) state: watch::Receiver<Arc<State>>,
    /// The number of entries that this node has ever applied. Updated after `state`.
    pub(crate) progress: watch::Receiver<u64>,
    /// Keeps the channel of `state` open after openraft has dropped the state machine. A closed channel is
    /// always ready, so the tasks that wait for a change would spin on their real-time threads. They would
    /// keep the agent from stopping its database.
    _keep_open: watch::Sender<Arc<State>>,
}

impl StateMachine {
    /// Creates the state machine from the snapshot, if there is one. openraft then replays the log entries
    /// after the snapshot.
    pub(crate) fn new(
        store: Arc<RaftStore>,
        saved: Option<StoredSnapshot>,
    ) -> Result<(Self, StateView), serde_json::Error> {
        let state = match &saved {
            Some(saved) => Arc::new(serde_json::from_slice(&saved.data)?),
            None => Arc::new(State::default()),
        };
        let applied = saved.as_ref().and_then(|s| s.meta.last_log_id);
        let membership = saved.as_ref().map(|s| s.meta.last_membership.clone()).unwrap_or_default();
        let (published, state_seen) = watch::channel(state.clone());
        let (progress, progress_seen) = watch::channel(next_index(applied.as_ref()));
        let snapshot = Arc::new(Mutex::new(saved));
        let view = StateView { state: state_seen, progress: progress_seen, _keep_open: published.clone() };
        let machine = Self { store, state, applied, membership, snapshot, published, progress };
        Ok((machine, view))
    }

    fn publish(&self) {
        self.published.send_replace(self.state.clone());
        self.progress.send_replace(next_index(self.applied.as_ref()));
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Option<ApplyOutcome>>, StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut outcomes = Vec::new();
        for entry in entries {
            self.applied = Some(entry.log_id);
            outcomes.push(match entry.payload {
                EntryPayload::Blank => None,
                // `make_mut` copies the state only if a reader still holds the previous one: at most once for
                // each batch.
                EntryPayload::Normal(command) => {
                    let outcome = Arc::make_mut(&mut self.state).apply(&command);
                    if !self.state.level.is_known() {
                        // No reader on this node may see a state that this version does not understand.
                        let why = AnyError::error(levels::explain(self.state.level));
                        return Err(StorageIOError::apply(entry.log_id, why).into());
                    }
                    Some(outcome)
                }
                EntryPayload::Membership(m) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), m);
                    None
                }
            });
        }
        self.publish();
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            store: self.store.clone(),
            state: self.state.clone(),
            applied: self.applied,
            membership: self.membership.clone(),
            slot: self.snapshot.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let saved = StoredSnapshot { meta: meta.clone(), data: snapshot.into_inner() };
        let state = serde_json::from_slice(&saved.data)
            .map_err(|e| StorageIOError::read_snapshot(Some(meta.signature()), AnyError::new(&e)))?;
        save_snapshot(&self.store, &self.snapshot, saved).await?;
        self.state = Arc::new(state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        let saved = self.snapshot.lock().clone();
        Ok(saved.map(as_snapshot))
    }
}

/// Makes a snapshot of the state as it was when openraft asked for the snapshot.
pub(crate) struct SnapshotBuilder {
    store: Arc<RaftStore>,
    state: Arc<State>,
    applied: Option<LogId>,
    membership: StoredMembership,
    slot: Arc<Mutex<Option<StoredSnapshot>>>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        let data = serde_json::to_vec(&*self.state)
            .map_err(|e| StorageIOError::write_snapshot(None, AnyError::new(&e)))?;
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            // The same entries give the same state, so the id of the last entry identifies the snapshot.
            snapshot_id: self.applied.map(|id| id.to_string()).unwrap_or_default(),
        };
        let saved = StoredSnapshot { meta, data };
        save_snapshot(&self.store, &self.slot, saved.clone()).await?;
        Ok(as_snapshot(saved))
    }
}

/// Saves a snapshot, first on disk and then in memory. An older snapshot never replaces a newer one.
async fn save_snapshot(
    store: &Arc<RaftStore>,
    slot: &Arc<Mutex<Option<StoredSnapshot>>>,
    saved: StoredSnapshot,
) -> Result<(), StorageError> {
    let signature = saved.meta.signature();
    let slot = slot.clone();
    let done = store.run(move |store| {
        let mut slot = slot.lock();
        if slot.as_ref().is_none_or(|current| current.meta.last_log_id <= saved.meta.last_log_id) {
            store.save_snapshot(&saved)?;
            *slot = Some(saved);
        }
        io::Result::Ok(())
    });
    done.await.map_err(|e| StorageIOError::write_snapshot(Some(signature), AnyError::new(&e)).into())
}

fn as_snapshot(saved: StoredSnapshot) -> Snapshot<Types> {
    Snapshot { meta: saved.meta, snapshot: Box::new(Cursor::new(saved.data)) }
}

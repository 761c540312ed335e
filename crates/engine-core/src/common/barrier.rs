//! The barrier's commit while it is under way.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use trine_protocol::Epoch;

use crate::EngineError;

/// The barrier that is under way, and the number of changes of the sync rule.
#[derive(Debug, Default)]
pub struct Barriers {
    pending: Mutex<Option<Pending>>,
    changes: AtomicU64,
}

#[derive(Debug)]
struct Pending {
    epoch: Epoch,
    database: u32,
    /// The number of changes of the sync rule when this barrier began. A barrier that began before the latest
    /// change proves nothing about the commits acknowledged since, even if the latest change has restored the
    /// same rule.
    changes: u64,
    outcome: watch::Receiver<Option<Outcome>>,
}

#[derive(Clone, Debug)]
enum Outcome {
    Passed,
    Cancelled,
    Failed(String),
}

impl Barriers {
    /// Records a change of the sync rule: a barrier under way proves nothing about the new rule.
    pub fn rule_changed(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits for the barrier that is under way for this epoch, database process and sync rule, or begins a
    /// new one. The barrier continues when nobody waits for it: its commit can't be undone, and a second
    /// commit would only queue behind it.
    pub async fn pass<F>(
        &self,
        epoch: Epoch,
        database: u32,
        commit: impl FnOnce() -> F,
    ) -> Result<(), EngineError>
    where
        F: Future<Output = Result<(), EngineError>> + Send + 'static,
    {
        let mut outcome = self.join(epoch, database, commit);
        let found = match outcome.wait_for(Option::is_some).await {
            Ok(found) => found.clone(),
            Err(_) => None,
        };
        match found {
            Some(Outcome::Passed) => Ok(()),
            Some(Outcome::Cancelled) => Err(EngineError::BarrierCancelled(epoch)),
            Some(Outcome::Failed(why)) => Err(EngineError::BarrierFailed { epoch, why }),
            None => Err(EngineError::BarrierFailed { epoch, why: "the agent is ending".into() }),
        }
    }

    fn join<F>(
        &self,
        epoch: Epoch,
        database: u32,
        commit: impl FnOnce() -> F,
    ) -> watch::Receiver<Option<Outcome>>
    where
        F: Future<Output = Result<(), EngineError>> + Send + 'static,
    {
        let changes = self.changes.load(Ordering::SeqCst);
        let mut slot = self.pending.lock();
        if let Some(p) = slot.as_ref()
            && (p.epoch, p.database, p.changes) == (epoch, database, changes)
            && p.outcome.borrow().is_none()
            && p.outcome.has_changed().is_ok()
        {
            return p.outcome.clone();
        }
        let (tell, outcome) = watch::channel(None);
        *slot = Some(Pending { epoch, database, changes, outcome: outcome.clone() });
        drop(slot);
        let commit = commit();
        tokio::spawn(async move {
            let found = match commit.await {
                Ok(()) => Outcome::Passed,
                Err(EngineError::BarrierCancelled(_)) => Outcome::Cancelled,
                Err(e) => Outcome::Failed(e.chain()),
            };
            let _ = tell.send(Some(found));
        });
        outcome
    }
}

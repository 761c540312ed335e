//! When this node last heard from the leader.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time at which this node last heard from the leader.
#[derive(Clone, Debug)]
pub(crate) struct LeaderContact(Arc<Mutex<Instant>>);

impl LeaderContact {
    /// Starts as if the leader had just been heard. So a node that starts gives the leader time to send a
    /// message.
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(crate) fn record(&self) {
        *self.0.lock() = Instant::now();
    }

    pub(crate) fn last(&self) -> Instant {
        *self.0.lock()
    }
}

//! Stretches the time limits of this process while a machine of the cluster is overloaded.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use trine_protocol::Patience;

static FACTOR: AtomicU32 = AtomicU32::new(1);

/// Sets the patience of the whole process. Simulated nodes share a process, and do not call this.
pub fn set_patience(patience: Patience) {
    FACTOR.store(patience.factor(), Ordering::Relaxed);
}

/// Returns the time limit that is `usual` without load. For each limit whose end kills something, or makes it
/// begin anew.
#[must_use]
pub fn patient(usual: Duration) -> Duration {
    usual.saturating_mul(FACTOR.load(Ordering::Relaxed))
}

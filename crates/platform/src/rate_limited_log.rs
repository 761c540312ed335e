//! Limits the log messages that unknown clients can cause, so that they can't fill the disk.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Allows one message in each period, and counts the others.
#[derive(Debug)]
pub struct RateLimitedLog {
    period: Duration,
    state: Mutex<(Option<Instant>, u64)>,
}

impl RateLimitedLog {
    /// Allows one message in each `period`.
    #[must_use]
    pub const fn new(period: Duration) -> Self {
        Self { period, state: Mutex::new((None, 0)) }
    }

    /// Returns `Some` if a message may be logged now. The value is the number of messages that were
    /// suppressed since the last one.
    pub fn allow(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.0.is_some_and(|last| now.duration_since(last) < self.period) {
            state.1 += 1;
            return None;
        }
        let left_out = state.1;
        *state = (Some(now), 0);
        Some(left_out)
    }
}

//! Slows the autoscaling down while each new replica is lost soon after its first report.

use std::time::Duration;

use trine_protocol::Moment;

/// The pause after the second loss in a row. Each further pause is twice as long, up to the second time.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));

/// The replicas that were lost early, one after the other. A single loss may be chance, and causes no pause.
#[derive(Debug, Default)]
pub(crate) struct EarlyLosses {
    count: u32,
    last: Moment,
}

impl EarlyLosses {
    /// Counts the loss of a replica that was known since `since`. The replicas of one scale-out count once.
    pub(crate) fn add(&mut self, now: Moment, since: Moment) {
        if self.count == 0 || since >= self.last {
            (self.count, self.last) = (self.count.saturating_add(1), now);
        }
    }

    /// Whether the next replica has to wait.
    pub(crate) fn is_pausing(&self, now: Moment) -> bool {
        self.count.checked_sub(2).is_some_and(|doublings| {
            now.since(self.last) < BACKOFF.0.saturating_mul(2_u32.saturating_pow(doublings)).min(BACKOFF.1)
        })
    }

    /// Describes losses that repeat.
    pub(crate) fn problem(&self) -> Option<String> {
        (self.count >= 2).then(|| {
            format!(
                "new read replicas have stopped reporting soon after their start, {} times in a row: read \
                 the log of the next one",
                self.count
            )
        })
    }
}

//! A common beginning for the periods of a node's tasks.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Lets periodic tasks wake up together. On an idle node, a wake-up costs more than the work of most tasks.
///
/// The ticks begin at a full second of the wall clock. So the reports of other nodes arrive while this node
/// is awake for its own tasks. The wall clock is read only once, and a wrong clock costs only processor time.
#[derive(Debug)]
pub(crate) struct Ticks {
    origin: Instant,
}

impl Ticks {
    /// `wall` is the time since the Unix epoch.
    pub(crate) fn start(wall: Duration) -> Self {
        let now = Instant::now();
        Self { origin: now.checked_sub(Duration::from_nanos(wall.subsec_nanos().into())).unwrap_or(now) }
    }

    /// The next multiple of `period` since the start. It is in the future, and at most `period` away.
    pub(crate) fn next(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let past = now.duration_since(self.origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
        now + period.saturating_sub(Duration::from_nanos(u64::try_from(past).unwrap_or(0)))
    }

    /// Waits until the [`next`](Self::next) tick.
    pub(crate) fn wait(&self, period: Duration) -> Sleep {
        sleep_until(self.next(period))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn periods_end_together_whenever_they_begin() {
        let (ticks, ms) = (Ticks::start(Duration::ZERO), Duration::from_millis);
        sleep(ms(870)).await;
        for period in [200, 500, 1000] {
            assert_eq!(ticks.next(ms(period)), ticks.origin + ms(1000));
        }
        ticks.wait(ms(200)).await;
        assert_eq!(ticks.next(ms(200)), ticks.origin + ms(1200));
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_that_start_at_different_times_tick_together() {
        let ms = Duration::from_millis;
        let first = Ticks::start(ms(5_130));
        sleep(ms(1_245)).await;
        assert_eq!(Ticks::start(ms(6_375)).next(ms(200)), first.next(ms(200)));
    }
}

//! The age of the data up to an offset.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::Moment;
use trine_store::Mark;

/// How many offsets are remembered beyond the visible one. A replica that is further behind than this only
/// overestimates its staleness.
const MAX_OFFSETS: usize = 10_000;

/// For some offsets: the last time at which the primary's log is known to have been no longer.
///
/// The times are milliseconds on this machine's boot clock, and negative before its boot. So a later step of
/// a wall clock does not make old data look new.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    times: BTreeMap<u64, i128>,
    /// The offset of the last mark. A mark counts only when it is first seen.
    marked: Option<u64>,
}

impl Freshness {
    /// Adds marks, oldest first. `newest` is the newest mark in the store. `now` and `wall_ms` are this
    /// machine's clocks.
    pub(crate) fn add_marks(
        &mut self,
        marks: impl Iterator<Item = Mark>,
        newest: Option<Mark>,
        (now, wall_ms): (Moment, u64),
    ) {
        // No mark is from the future. If one seems to be, this machine's clock is behind the primary's.
        let primary_ms = newest.map_or(wall_ms, |newest| newest.time_ms.max(wall_ms));
        for mark in marks {
            if self.marked < Some(mark.offset) {
                self.marked = Some(mark.offset);
                self.add(mark.offset, millis(now) - i128::from(primary_ms.saturating_sub(mark.time_ms)));
            }
        }
    }

    /// Notes that the primary's log ended at `offset` at some time after `asked`.
    pub(crate) fn confirm(&mut self, offset: u64, asked: Moment) {
        self.add(offset, millis(asked));
    }

    fn add(&mut self, offset: u64, time: i128) {
        if self.times.len() > MAX_OFFSETS {
            self.times.pop_last();
        }
        let known = self.times.entry(offset).or_insert(time);
        *known = time.max(*known);
    }

    /// The age of the data up to `visible`. `None`: unknown. Forgets what a later call does not need.
    pub(crate) fn staleness(&mut self, visible: u64, now: Moment) -> Option<Duration> {
        let (offset, time) = self.times.range(..=visible).max_by_key(|(_, time)| **time)?;
        let (offset, age) = (*offset, (millis(now) - time).max(0));
        self.times = self.times.split_off(&offset);
        Some(Duration::from_millis(u64::try_from(age).unwrap_or(u64::MAX)))
    }
}

fn millis(moment: Moment) -> i128 {
    i128::from(moment.as_nanos() / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    /// The marks are pairs of a time in seconds and an offset. They are seen 10 s after the boot.
    fn seen(marks: &[(u64, u64)], wall: u64) -> Freshness {
        let marks = marks.iter().map(|&(seconds, offset)| Mark { time_ms: seconds * 1000, offset });
        let mut freshness = Freshness::default();
        freshness.add_marks(marks.clone(), marks.clone().next_back(), (at(10), wall * 1000));
        freshness
    }

    fn age(freshness: &mut Freshness, visible: u64, now: u64) -> Option<u64> {
        freshness.staleness(visible, at(now)).map(|age| age.as_secs())
    }

    #[test]
    fn only_what_is_visible_counts() {
        let mut freshness = seen(&[(HOUR, 100), (2 * HOUR, 200)], 2 * HOUR + 1);
        assert_eq!(age(&mut freshness, 99, 10), None);
        assert_eq!(age(&mut freshness, 199, 10), Some(HOUR + 1));
        assert_eq!(age(&mut freshness, 200, 15), Some(6));
    }

    #[test]
    fn a_clock_that_is_behind_hides_neither_a_backlog_nor_silence() {
        let mut freshness = seen(&[(4 * HOUR, 100), (5 * HOUR, 200)], HOUR);
        assert_eq!(age(&mut freshness, 100, 10), Some(HOUR));
        let again = Mark { time_ms: 5 * HOUR * 1000, offset: 200 };
        freshness.add_marks([again].into_iter(), Some(again), (at(70), (HOUR + 60) * 1000));
        assert_eq!(age(&mut freshness, 200, 70), Some(60));
    }

    #[test]
    fn an_idle_log_is_fresh_only_if_the_primary_confirms_its_end() {
        let mut freshness = seen(&[(HOUR, 100)], 2 * HOUR);
        freshness.confirm(101, at(12));
        assert_eq!(age(&mut freshness, 100, 12), Some(HOUR + 2));
        freshness.confirm(100, at(11));
        assert_eq!(age(&mut freshness, 100, 12), Some(1));
    }
}

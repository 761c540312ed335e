//! Says how many values of the final list a position of the log must have.
//!
//! No rule assumes that anything is fast. A value without an answer has no time of acknowledgement, but it
//! has a place in the final list: it is owed as soon as a later value is.
//!
//! - **Times**, for all databases. The marks around a position say that each value acknowledged before one
//!   time is there, and none that was sent after another time.
//! - **Stamps**, for PostgreSQL and MariaDB. Appends take turns at a lock. An append that has the lock writes
//!   the end of the log into its row. So its commit is after its own stamp, and not after the next stamp or
//!   the end of its epoch. This rule uses nothing that the agents have measured.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use trine_history::OperationOutcome;

use super::FinishedRun;

/// The precision of the conversion between the two clocks, in milliseconds.
const CLOCK_ERROR_MS: u64 = 5;

/// What the marks say about a position. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct PositionTimes {
    /// Each commit that was acknowledged before this time is at or before the position.
    pub(super) complete_ms: u64,
    /// The log had reached the position at this time.
    pub(super) reached_ms: u64,
}

/// What is known about each value of the final list, in the order of the list.
#[derive(Debug)]
pub(super) struct ExpectedList {
    sent_ms: Vec<u64>,
    /// `None`: the client got no answer.
    acknowledged_ms: Vec<Option<u64>>,
    /// Empty: the database has no stamps.
    stamps: Vec<u64>,
    epoch_ends: Vec<u64>,
}

impl ExpectedList {
    /// `boot_ms` is the time of the machine's boot. `stamps` and `epoch_ends` are offsets of the log.
    pub(super) fn new(
        run: &FinishedRun<'_>,
        boot_ms: u64,
        stamps: Vec<u64>,
        epoch_ends: Vec<u64>,
    ) -> Result<Self> {
        ensure!(stamps.is_empty() || stamps.len() == run.list.len(), "a row has no stamp");
        ensure!(stamps.is_sorted_by(|before, after| before < after), "the stamps do not rise");
        let spans: HashMap<_, _> = run.appends.iter().map(|append| (append.value, append.span)).collect();
        let spans: Vec<_> = run.list.iter().filter_map(|value| spans.get(value)).collect();
        ensure!(spans.len() == run.list.len(), "the list has a value that nobody has sent");
        let wall_ms = |ns: u64| boot_ms + ns / 1_000_000;
        let acknowledged = |outcome| match outcome {
            OperationOutcome::Answered(at) => Some(wall_ms(at)),
            _ => None,
        };
        Ok(Self {
            sent_ms: spans.iter().map(|span| wall_ms(span.asked)).collect(),
            acknowledged_ms: spans.iter().map(|span| acknowledged(span.outcome)).collect(),
            stamps,
            epoch_ends,
        })
    }

    pub(super) fn stamps(&self) -> &[u64] {
        &self.stamps
    }

    /// The lengths that the list can have at `offset`.
    pub(super) fn lengths(&self, offset: u64, times: PositionTimes) -> RangeInclusive<usize> {
        let is_owed = |at: &Option<u64>| at.is_some_and(|at| at + CLOCK_ERROR_MS < times.complete_ms);
        let owed = self.acknowledged_ms.iter().rposition(is_owed).map_or(0, |last| last + 1);
        let sent = self.sent_by(times.reached_ms);
        if self.stamps.is_empty() {
            return owed..=sent;
        }
        let begun_before = |offset: u64| self.stamps.partition_point(|stamp| *stamp < offset);
        let of_ended_epochs =
            self.epoch_ends.iter().rfind(|end| **end <= offset).map(|end| begun_before(*end));
        let committed = begun_before(offset + 1).saturating_sub(1).max(of_ended_epochs.unwrap_or(0));
        owed.max(committed)..=sent.min(begun_before(offset))
    }

    /// The length of the longest beginning of the list whose values were all sent by this time.
    pub(super) fn sent_by(&self, time_ms: u64) -> usize {
        self.sent_ms.iter().take_while(|sent| **sent <= time_ms + CLOCK_ERROR_MS).count()
    }

    /// How long before `time_ms` the first value was acknowledged that a list of this length lacks.
    pub(super) fn lack_ms(&self, length: usize, time_ms: u64) -> u64 {
        let first = self.acknowledged_ms.iter().skip(length).flatten().min();
        first.map_or(0, |first| time_ms.saturating_sub(*first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second value has no answer. The first epoch ends between the third and the fourth value.
    fn expected(stamps: &[u64]) -> ExpectedList {
        ExpectedList {
            sent_ms: vec![100, 200, 300, 400],
            acknowledged_ms: vec![Some(110), None, Some(310), Some(410)],
            stamps: stamps.to_vec(),
            epoch_ends: vec![35],
        }
    }

    #[test]
    fn a_value_without_an_answer_is_owed_when_a_later_one_is() {
        let at = |ms| expected(&[]).lengths(0, PositionTimes { complete_ms: ms, reached_ms: ms });
        assert_eq!([50, 150, 250, 305, 350].map(at), [0..=0, 1..=1, 1..=2, 1..=3, 3..=3]);
        assert_eq!([1, 3, 4].map(|length| expected(&[]).lack_ms(length, 400)), [90, 0, 0]);
    }

    #[test]
    fn a_stamp_and_the_end_of_an_epoch_allow_one_length() {
        let no_marks = PositionTimes { complete_ms: 0, reached_ms: 1000 };
        let at = |offset| expected(&[10, 20, 30, 40]).lengths(offset, no_marks);
        assert_eq!([10, 11, 20, 34, 35, 36, 41].map(at), [0..=0, 0..=1, 1..=1, 2..=3, 3..=3, 3..=3, 3..=4]);
    }
}

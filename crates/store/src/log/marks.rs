//! The relation between times and offsets of the log.

use serde::{Deserialize, Serialize};

/// The maximum number of marks that wait for the store. At ten marks a second, these are 100 s.
const MAX_MARKS: usize = 1000;

/// A clock that goes back by at most this many milliseconds counts as standing still. The clocks of two nodes
/// differ by less. A larger step stays visible, because a clock that was far ahead would otherwise stop the
/// time.
const MAX_CLOCK_STEP_MS: u64 = 2000;

/// The primary had written its log up to `offset` at the time `time_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The primary's wall clock, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The end of the log.
    pub offset: u64,
}

/// The marks of the part of the log that is not in the store yet, and the last mark before this part.
///
/// # Invariants
/// Offsets rise from mark to mark. Times fall only where a clock was set back by more than
/// `MAX_CLOCK_STEP_MS`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks(Vec<Mark>);

impl Marks {
    /// Adds a mark, unless the log has not grown.
    pub fn add(&mut self, mark: Mark) {
        let last = self.0.last();
        if last.is_some_and(|last| last.offset >= mark.offset) {
            return;
        }
        let recent = last
            .map(|last| last.time_ms)
            .filter(|time_ms| time_ms.abs_diff(mark.time_ms) <= MAX_CLOCK_STEP_MS);
        self.0.push(Mark { time_ms: mark.time_ms.max(recent.unwrap_or(0)), ..mark });
        if self.0.len() > MAX_MARKS {
            self.thin_out();
        }
    }

    /// Removes the mark whose neighbours are closest in time, so that the marks stay evenly spread. The first
    /// two marks stay, because they say what the store has and since when it lacks something.
    fn thin_out(&mut self) {
        let distance =
            |(_, (before, after)): &(usize, (&Mark, &Mark))| after.time_ms.abs_diff(before.time_ms);
        let neighbours = self.0.iter().skip(1).zip(self.0.iter().skip(3));
        if let Some((at, _)) = neighbours.enumerate().min_by_key(distance) {
            self.0.remove(at + 2);
        }
    }

    /// Removes the marks up to `offset`, except the last one.
    pub fn forget_before(&mut self, offset: u64) {
        self.0.drain(..self.count_up_to(offset).saturating_sub(1));
    }

    /// Adds those of the `other` marks that reach further.
    pub fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|mark| self.add(*mark));
    }

    /// Ends the log at `offset`. The first mark after `offset` moves there: a log that was longer at this
    /// time had reached `offset`, too.
    pub fn end_at(&mut self, offset: u64) {
        let beyond = self.first_after(offset);
        self.0.truncate(self.count_up_to(offset));
        if let Some(mark) = beyond {
            self.add(Mark { offset, ..mark });
        }
    }

    /// The last mark at or before `offset`.
    #[must_use]
    pub fn last_up_to(&self, offset: u64) -> Option<Mark> {
        self.0.get(self.count_up_to(offset).checked_sub(1)?).copied()
    }

    /// The first mark after `offset`.
    #[must_use]
    pub fn first_after(&self, offset: u64) -> Option<Mark> {
        self.0.get(self.count_up_to(offset)).copied()
    }

    /// The marks of a piece: the last one at or before `from`, and all later ones up to `to`.
    pub(super) fn between(&self, from: u64, to: u64) -> &[Mark] {
        self.0.get(self.count_up_to(from).saturating_sub(1)..self.count_up_to(to)).unwrap_or_default()
    }

    fn count_up_to(&self, offset: u64) -> usize {
        self.0.partition_point(|mark| mark.offset <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks(all: impl IntoIterator<Item = (u64, u64)>) -> Marks {
        let mut marks = Marks::default();
        all.into_iter().for_each(|(time_ms, offset)| marks.add(Mark { time_ms, offset }));
        marks
    }

    #[test]
    fn only_a_small_step_back_of_the_clock_is_hidden() {
        assert_eq!(marks([(9000, 1), (100, 2)]).last_up_to(2).unwrap().time_ms, 100);
        assert_eq!(marks([(50, 1), (60, 1), (10, 2), (70, 3)]), marks([(50, 1), (50, 2), (70, 3)]));
    }

    #[test]
    fn a_piece_has_the_mark_before_it() {
        let mut all = marks([(1, 10), (2, 20), (3, 30), (4, 40)]);
        assert_eq!(all.between(25, 35), marks([(2, 20), (3, 30)]).0);
        assert_eq!(all.between(0, 5), []);
        all.forget_before(25);
        all.end_at(39);
        assert_eq!(all, marks([(2, 20), (3, 30), (4, 39)]));
        all.end_at(30);
        assert_eq!(all, marks([(2, 20), (3, 30)]));
    }

    #[test]
    fn a_long_outage_leaves_evenly_spread_marks() {
        let all = marks((0..20_000).map(|n| (n * 100, n)));
        assert_eq!((all.0.len(), all.first_after(0).unwrap().time_ms), (MAX_MARKS, 100));
        let widest = all.0.windows(2).map(|pair| pair[1].time_ms - pair[0].time_ms).max().unwrap();
        assert!(widest <= 4000, "{widest} ms without a mark");
    }
}

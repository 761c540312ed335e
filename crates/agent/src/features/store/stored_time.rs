//! Up to which moment the store has all commits that clients were told of.

use std::collections::VecDeque;

use trine_protocol::{Moment, Position};

/// The maximum number of samples that wait for the store. At ten samples a second, these are 100 s.
const MAX_SAMPLES: usize = 1000;

/// Turns the end of the log in the store into a moment of this machine's clock.
///
/// # Invariants
/// A sample has the moment *before* the database was asked for the end of its log. So each commit that a
/// client was told of before this moment is within the sample. A sample that is left out only makes the
/// result earlier.
#[derive(Debug, Default)]
pub(super) struct StoredTime {
    /// The samples that the store may lack, oldest first.
    samples: VecDeque<(Position, Moment)>,
}

impl StoredTime {
    /// Notes that the log ended at `end`, at some time after `asked`.
    pub(super) fn add_sample(&mut self, end: Position, asked: Moment) {
        let is_same = self.samples.back().is_some_and(|(last, _)| *last == end);
        if is_same || self.samples.len() >= MAX_SAMPLES {
            self.samples.pop_back();
        }
        self.samples.push_back((end, asked));
    }

    /// Notes that the store can restore the log up to `stored`. Returns the moment before which it has all
    /// commits. `None`: this moment has not moved since the last call.
    pub(super) fn advance(&mut self, stored: Position) -> Option<Moment> {
        let count = self.samples.iter().take_while(|(end, _)| *end <= stored).count();
        self.samples.drain(..count).next_back().map(|(_, asked)| asked)
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;

    const fn position(epoch: u64, offset: u64) -> Position {
        Position { epoch: Epoch(epoch), offset }
    }

    #[test]
    fn the_moment_is_that_of_the_last_sample_that_the_store_has_whole() {
        let mut time = StoredTime::default();
        for (offset, nanos) in [(10, 1), (20, 2), (20, 3), (30, 4)] {
            time.add_sample(position(2, offset), Moment::from_nanos(nanos));
        }
        assert_eq!(time.advance(position(2, 9)), None);
        assert_eq!(time.advance(position(2, 29)), Some(Moment::from_nanos(3)));
        assert_eq!(time.advance(position(2, 29)), None);
        assert_eq!(time.advance(position(4, 30)), Some(Moment::from_nanos(4)));
        // An idle database is stored up to its newest sample.
        time.add_sample(position(4, 30), Moment::from_nanos(9));
        assert_eq!(time.advance(position(4, 30)), Some(Moment::from_nanos(9)));
    }

    #[test]
    fn a_long_outage_needs_little_memory_and_makes_no_moment_too_late() {
        let mut time = StoredTime::default();
        (0..5000).for_each(|n| time.add_sample(position(2, n), Moment::from_nanos(n)));
        assert_eq!(time.samples.len(), MAX_SAMPLES);
        assert!(time.advance(position(2, 3000)) <= Some(Moment::from_nanos(3000)));
        assert_eq!(time.advance(position(2, 4999)), Some(Moment::from_nanos(4999)));
    }
}

//! A set of offsets in a file.

use std::collections::BTreeMap;
use std::ops::Range;

/// Ranges that are not empty, and that neither overlap nor touch.
#[derive(Debug, Default)]
pub(crate) struct RangeSet {
    /// The end of each range, by its start.
    ends: BTreeMap<u64, u64>,
}

impl RangeSet {
    pub(crate) fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        self.remove(&range);
        let before = self.ends.range(..range.start).next_back().filter(|(_, end)| **end == range.start);
        let start = before.map_or(range.start, |(start, _)| *start);
        let end = self.ends.remove(&range.end).unwrap_or(range.end);
        self.ends.insert(start, end);
    }

    /// Returns the parts of `range` that were in the set.
    pub(crate) fn remove(&mut self, range: &Range<u64>) -> Vec<Range<u64>> {
        let parts = self.within(range);
        for part in &parts {
            let Some((&start, &end)) = self.ends.range(..=part.start).next_back() else { continue };
            self.ends.remove(&start);
            self.ends.extend([(start, part.start), (part.end, end)].into_iter().filter(|(a, b)| a < b));
        }
        parts
    }

    /// The parts of `range` that are in the set, in their order.
    pub(crate) fn within(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        if range.is_empty() {
            return Vec::new();
        }
        let before = self.ends.range(..range.start).next_back();
        let candidates = before.into_iter().chain(self.ends.range(range.clone()));
        let parts = candidates.map(|(start, end)| range.start.max(*start)..range.end.min(*end));
        parts.filter(|part| !part.is_empty()).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.ends.iter().map(|(start, end)| *start..*end)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn the_ranges_equal_a_set_of_numbers() {
        let (mut random, mut ranges, mut numbers) =
            (StdRng::seed_from_u64(1), RangeSet::default(), BTreeSet::new());
        for _ in 0..5000 {
            let start = random.random_range(0..60);
            let range = start..start + random.random_range(0..12);
            if random.random() {
                numbers.extend(range.clone());
                ranges.insert(range);
            } else {
                let removed: Vec<u64> = range.clone().filter(|number| numbers.remove(number)).collect();
                assert_eq!(ranges.remove(&range).into_iter().flatten().collect::<Vec<_>>(), removed);
            }
            assert!(ranges.iter().flatten().eq(numbers.iter().copied()));
            assert!(ranges.iter().zip(ranges.iter().skip(1)).all(|(a, b)| a.end < b.start));
        }
    }
}

//! Tells the rows that differ from those that are only on their way.
//!
//! The two servers are never read at the same place of the log. So a row that looks different is read again,
//! each time after the copy has caught up. Once it is equal, the log keeps it so.

use std::collections::BTreeMap;

/// The values of a row's key, as literals.
pub(crate) type Key = Vec<String>;
/// The hashes of rows.
pub(crate) type Hashes = BTreeMap<Key, String>;

/// A row that switches between two values is unequal in the same way this often by a chance of 4^-10 at most.
pub(super) const LOOKS: u32 = 10;

#[derive(Default)]
struct Suspect {
    is_on_source: bool,
    /// Its hash in the copy, and in how many looks in a row it was this one.
    copy: Option<String>,
    unchanged: u32,
    looks: u32,
}

#[derive(Default)]
pub(super) struct Suspects(BTreeMap<Key, Suspect>);

impl Suspects {
    pub(super) fn add(&mut self, keys: impl IntoIterator<Item = Key>) {
        self.0.extend(keys.into_iter().map(|key| (key, Suspect::default())));
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Takes one more look at `keys`. `weight`: for how many looks it counts.
    pub(super) fn see(&mut self, keys: &[Key], (source, copy): &(Hashes, Hashes), weight: u32) {
        for key in keys {
            let (theirs, ours) = (source.get(key), copy.get(key));
            if theirs == ours {
                self.0.remove(key);
            } else if let Some(row) = self.0.get_mut(key) {
                let unchanged = weight + if row.copy.as_ref() == ours { row.unchanged } else { 0 };
                *row = Suspect {
                    is_on_source: theirs.is_some(),
                    copy: ours.cloned(),
                    unchanged,
                    looks: row.looks + weight,
                };
            }
        }
    }

    /// Whether each row differs, or changes so often that only the pause can compare it.
    pub(super) fn are_judged(&self) -> bool {
        self.0.values().all(|row| row.looks >= LOOKS)
    }

    /// The keys of the rows that differ.
    pub(super) fn differing(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(|(_, row)| row.unchanged >= LOOKS).map(|(key, _)| key)
    }

    /// The key of a row that both servers have, with other values.
    pub(super) fn first_changed(&self) -> Option<&Key> {
        let mut rows = self.0.iter();
        rows.find(|(_, row)| row.unchanged >= LOOKS && row.is_on_source && row.copy.is_some())
            .map(|(key, _)| key)
    }

    /// The numbers of the rows that are missing, are only in the copy, and have other values.
    pub(super) fn counts(&self) -> [usize; 3] {
        [(true, false), (false, true), (true, true)].map(|kind| {
            self.0
                .values()
                .filter(|row| row.unchanged >= LOOKS && (row.is_on_source, row.copy.is_some()) == kind)
                .count()
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The counts after each look at one row.
    fn look(pairs: impl IntoIterator<Item = (Option<u32>, Option<u32>, u32)>) -> Vec<[usize; 3]> {
        let mut all = Suspects::default();
        all.add([Key::new()]);
        let hashes =
            |value: Option<u32>| value.map(|value| (Key::new(), value.to_string())).into_iter().collect();
        let mut counts = Vec::new();
        for (source, copy, weight) in pairs {
            all.see(&all.keys(), &(hashes(source), hashes(copy)), weight);
            counts.push(all.counts());
        }
        counts
    }

    proptest! {
        #[test]
        fn a_copy_that_lags_never_differs(steps in prop::collection::vec((0..4u32, 0..4u32), 1..40)) {
            let mut source = 0;
            let counts = look(steps.iter().map(|(arrived, on_the_way)| {
                source += arrived + on_the_way;
                (Some(source), Some(source - on_the_way), 1)
            }));
            prop_assert!(counts.iter().all(|counts| *counts == [0; 3]));
        }
    }

    #[test]
    fn a_busy_row_does_not_hide_its_damage() {
        assert_eq!(look((0..LOOKS).map(|n| (Some(n), None, 1))).pop(), Some([1, 0, 0]));
        let counts = look((0..21).map(|n| (Some(n), Some(n + 100), if n == 20 { LOOKS } else { 1 })));
        assert_eq!(counts[19..], [[0; 3], [0, 0, 1]]);
    }
}

//! The results of comparisons, and the conclusions from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

use crate::Op;
use crate::op::{Region, changed_file};

/// The largest number of differing regions that are remembered until they are repaired.
const MAX_DIFFERING: usize = 64;

/// The result of a comparison on one copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum CopyDigest {
    /// A hash of the region.
    Hash(u64),
    /// The copy's disk can't read the region, or a checksum is wrong.
    Unreadable,
    /// The result does not count. For example, the copy may have applied later operations before it was
    /// opened.
    Unsure,
}

/// The results of a comparison on all copies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionComparison {
    /// The result of this copy.
    pub own: CopyDigest,
    /// The results of the standbys that took the log when the comparison began, and still take it.
    pub others: BTreeMap<NodeName, CopyDigest>,
}

/// The conclusion from the results.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegionVerdict {
    /// All copies with a valid result are equal.
    Equal,
    /// A minority of the copies differs from the others.
    Minority {
        /// Whether this copy differs.
        own: bool,
        /// The standbys whose copies differ.
        others: BTreeSet<NodeName>,
    },
    /// The copies differ, and there is no majority that shows which copies are right.
    Undecided,
}

impl RegionComparison {
    /// The hash that more than half of the copies have, not counting copies without a hash.
    #[must_use]
    pub fn majority_hash(&self) -> Option<u64> {
        let mut by: BTreeMap<u64, usize> = BTreeMap::new();
        for found in self.others.values().chain([&self.own]) {
            if let CopyDigest::Hash(hash) = found {
                *by.entry(*hash).or_default() += 1;
            }
        }
        let known: usize = by.values().sum();
        by.iter().find(|(_, count)| **count * 2 > known).map(|(hash, _)| *hash)
    }

    /// Decides by majority which copies are right. If there is a majority, a copy that can't read the region
    /// is wrong.
    #[must_use]
    pub fn verdict(&self) -> RegionVerdict {
        let majority_hash = self.majority_hash();
        let Some(majority_hash) = majority_hash else {
            let known = |found: &CopyDigest| *found != CopyDigest::Unsure;
            let any = known(&self.own) || self.others.values().any(known);
            return if any { RegionVerdict::Undecided } else { RegionVerdict::Equal };
        };
        let wrong = |found: &CopyDigest| match found {
            CopyDigest::Hash(hash) => *hash != majority_hash,
            CopyDigest::Unreadable => true,
            CopyDigest::Unsure => false,
        };
        let others: BTreeSet<NodeName> =
            self.others.iter().filter(|(_, found)| wrong(found)).map(|(node, _)| node.clone()).collect();
        match wrong(&self.own) {
            false if others.is_empty() => RegionVerdict::Equal,
            own => RegionVerdict::Minority { own, others },
        }
    }

    /// The number of copies with a valid result.
    #[must_use]
    pub fn compared_copies(&self) -> usize {
        self.others.values().chain([&self.own]).filter(|found| **found != CopyDigest::Unsure).count()
    }
}

/// Called with the end of the entry that asked for the comparison, and with the results.
pub(crate) type ComparisonCallback = Box<dyn FnOnce(u64, RegionComparison) + Send>;

/// A comparison that some copies have not answered yet.
pub(crate) struct PendingComparison {
    watch: TrackedRegion,
    own: Option<CopyDigest>,
    others: BTreeMap<NodeName, Option<CopyDigest>>,
    callback: ComparisonCallback,
}

/// A region, and whether it has changed since the comparison began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackedRegion {
    pub(crate) region: Region,
    pub(crate) changed: bool,
}

/// The primary's current comparisons, by the end of their entries in the log.
#[derive(Default, derive_more::Debug)]
#[debug("Comparisons({differing:?})")]
pub(crate) struct Comparisons {
    pending: BTreeMap<u64, PendingComparison>,
    /// Comparisons that every copy has answered, and that found a difference.
    pub(crate) differing: BTreeMap<u64, TrackedRegion>,
}

impl Comparisons {
    pub(crate) fn begin(
        &mut self,
        lsn: u64,
        region: Region,
        others: impl Iterator<Item = NodeName>,
        callback: ComparisonCallback,
    ) {
        let watch = TrackedRegion { region, changed: false };
        self.pending.insert(
            lsn,
            PendingComparison {
                watch,
                own: None,
                others: others.map(|node| (node, None)).collect(),
                callback,
            },
        );
    }

    pub(crate) fn add_own(&mut self, lsn: u64, found: CopyDigest) {
        if let Some(pending) = self.pending.get_mut(&lsn) {
            pending.own = Some(found);
        }
    }

    pub(crate) fn add_standby(&mut self, node: &NodeName, lsn: u64, found: CopyDigest) {
        if let Some(answer) = self.pending.get_mut(&lsn).and_then(|pending| pending.others.get_mut(node)) {
            *answer = Some(found);
        }
    }

    /// Stops waiting for a standby that no longer takes the log.
    pub(crate) fn remove_standby(&mut self, node: &NodeName) {
        for pending in self.pending.values_mut() {
            pending.others.remove(node);
        }
    }

    /// Notes which regions an operation is about to change.
    pub(crate) fn mark_changed(&mut self, op: &Op<'_>) {
        for watch in
            self.pending.values_mut().map(|pending| &mut pending.watch).chain(self.differing.values_mut())
        {
            watch.changed |= watch.region.is_changed_by(op);
        }
    }

    /// Removes and returns the comparisons that every copy has answered.
    pub(crate) fn take_finished(&mut self) -> Vec<FinishedComparison> {
        let all = |pending: &PendingComparison| {
            pending.own.is_some() && pending.others.values().all(Option::is_some)
        };
        let done: Vec<u64> =
            self.pending.iter().filter(|(_, pending)| all(pending)).map(|(lsn, _)| *lsn).collect();
        let mut answers = Vec::new();
        for lsn in done {
            let Some(pending) = self.pending.remove(&lsn) else { continue };
            let others =
                pending.others.into_iter().filter_map(|(node, found)| Some((node, found?))).collect();
            let findings = RegionComparison { own: pending.own.unwrap_or(CopyDigest::Unsure), others };
            if findings.verdict() != RegionVerdict::Equal {
                self.differing.insert(lsn, pending.watch);
                if self.differing.len() > MAX_DIFFERING {
                    self.differing.pop_first();
                }
            }
            answers.push((pending.callback, lsn, findings));
        }
        answers
    }
}

/// The callback of a finished comparison, with its arguments.
type FinishedComparison = (ComparisonCallback, u64, RegionComparison);

pub(crate) fn report_comparisons(answers: Vec<FinishedComparison>) {
    for (callback, lsn, findings) in answers {
        callback(lsn, findings);
    }
}

impl Region {
    /// Whether an operation can change the data in the region.
    fn is_changed_by(self, op: &Op<'_>) -> bool {
        let Self::Content { ino, offset, len } = self else { return true };
        match op {
            Op::Write { ino: other, offset: at, data, .. } => {
                *other == ino
                    && *at < offset.saturating_add(len)
                    && offset < at.saturating_add(data.len() as u64)
            }
            other => changed_file(other) == Some(ino),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(node: &str) -> NodeName {
        node.parse().unwrap()
    }

    fn verdict(own: CopyDigest, others: &[(&str, CopyDigest)]) -> RegionVerdict {
        RegionComparison { own, others: others.iter().map(|(node, found)| (name(node), *found)).collect() }
            .verdict()
    }

    #[test]
    fn the_majority_of_those_who_know_is_right() {
        let (a, b, c) = (CopyDigest::Hash(1), CopyDigest::Hash(2), CopyDigest::Hash(3));
        let odd = |own, others: &[&str]| RegionVerdict::Minority {
            own,
            others: others.iter().map(|n| name(n)).collect(),
        };
        assert_eq!(verdict(a, &[("b", a), ("c", a)]), RegionVerdict::Equal);
        assert_eq!(verdict(a, &[("b", a), ("c", b)]), odd(false, &["c"]));
        assert_eq!(verdict(b, &[("b", a), ("c", a)]), odd(true, &[]));
        assert_eq!(verdict(a, &[("b", b), ("c", c)]), RegionVerdict::Undecided);
        assert_eq!(verdict(a, &[("b", b)]), RegionVerdict::Undecided);
        assert_eq!(verdict(a, &[]), RegionVerdict::Equal, "nobody to compare with");
        assert_eq!(verdict(a, &[("b", a), ("c", CopyDigest::Unsure)]), RegionVerdict::Equal);
        assert_eq!(verdict(a, &[("b", b), ("c", CopyDigest::Unsure)]), RegionVerdict::Undecided);
        assert_eq!(verdict(a, &[("b", CopyDigest::Unsure), ("c", CopyDigest::Unsure)]), RegionVerdict::Equal);
        assert_eq!(verdict(CopyDigest::Unsure, &[("b", a), ("c", b)]), RegionVerdict::Undecided);
    }

    #[test]
    fn what_can_not_be_read_is_wrong() {
        let (a, b, lost) = (CopyDigest::Hash(1), CopyDigest::Hash(2), CopyDigest::Unreadable);
        let others = |nodes: &[&str]| nodes.iter().map(|n| name(n)).collect();
        assert_eq!(
            verdict(lost, &[("b", a), ("c", a)]),
            RegionVerdict::Minority { own: true, others: others(&[]) }
        );
        assert_eq!(
            verdict(a, &[("b", lost)]),
            RegionVerdict::Minority { own: false, others: others(&["b"]) },
        );
        assert_eq!(verdict(lost, &[("b", a), ("c", b)]), RegionVerdict::Undecided);
        assert_eq!(verdict(lost, &[("b", lost)]), RegionVerdict::Undecided, "nobody has it");
        assert_eq!(verdict(lost, &[]), RegionVerdict::Undecided);
    }
}

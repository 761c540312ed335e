//! Notices a voter that has gone back in time, for example to a snapshot of its machine.
//!
//! Raft assumes that a voter keeps what it has acknowledged. So the leader counts the committed entries that
//! each voter has acknowledged, and sends the counts to all voters, which store them for the next leader. A
//! committed entry is never removed, so a voter whose log is shorter than its count has forgotten something.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// For each voter's id, a number of committed entries that were on its disk.
pub(crate) type EntryCounts = BTreeMap<u64, u64>;

/// What this node knows about the logs of all voters.
#[derive(Debug, Default)]
pub(crate) struct HeldEntries(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    counts: EntryCounts,
    /// The greatest length of this node's log since its start.
    own_length: u64,
    has_gone_back: bool,
}

impl HeldEntries {
    pub(crate) fn counts(&self) -> EntryCounts {
        self.0.lock().counts.clone()
    }

    /// Records counts. No count ever falls.
    pub(crate) fn record(&self, counts: impl IntoIterator<Item = (u64, u64)>) {
        let mut known = self.0.lock();
        for (id, count) in counts {
            known.counts.entry(id).and_modify(|old| *old = count.max(*old)).or_insert(count);
        }
    }

    /// Forgets the voters that have left the group.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().counts.retain(|id, _| is_member(*id));
    }

    /// Records the length of this node's log. Must be called before the entries are acknowledged.
    pub(crate) fn record_own_length(&self, length: u64) {
        let mut known = self.0.lock();
        known.own_length = known.own_length.max(length);
    }

    /// Takes over the counts of a leader, and compares that of `me` with this node's log.
    pub(crate) fn compare(&self, me: u64, counts: EntryCounts) {
        let expected = counts.get(&me).copied().unwrap_or_default();
        self.record(counts);
        let mut known = self.0.lock();
        known.has_gone_back |= known.own_length < expected;
    }

    pub(crate) fn has_gone_back(&self) -> bool {
        self.0.lock().has_gone_back
    }
}

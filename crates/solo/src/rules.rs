//! The rules of the claim. No input, no output, and no clock: the caller passes the time in.
//!
//! The store has a chain of numbered records. Each is created only if its number is free. The newest record
//! names the holder. The holder renews its lease with the next number, and a waiting instance takes over with
//! the same number. So only one of the two succeeds.
//!
//! # Invariants
//! - A holder counts its lease from before it has sent a record. A waiting instance counts from after it has
//!   seen this record. Each uses only its own clock.
//! - Only a holder deletes, and only its own old renewals. So the record of its successor stays for ever, and
//!   ends the holder after a pause of any length.
//! - A deleted number can be created again. So a claim counts only if no higher number exists afterwards.

#[cfg(test)]
mod model;

use std::time::Duration;

use trine_protocol::{Epoch, Moment, lease_for_holder, lease_for_voter};

/// The first epoch of a new holder. `used` is the highest epoch that an earlier holder may have led. The
/// number between the two is for the replay of the log.
pub(crate) const fn first_epoch_after(used: Epoch) -> Epoch {
    used.next().next()
}

/// An instance that waits for the claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ClaimWatcher {
    /// The newest record, and the moment at which its lease is certainly over.
    newest: Option<(u64, Moment)>,
}

impl ClaimWatcher {
    /// Notes that the record `number` was the newest one at some time before `now`. `lease` is the record's
    /// lease, and zero for a release. An empty chain has the number 0, and no lease.
    pub(crate) fn observe(&mut self, number: u64, lease: Duration, now: Moment) {
        if self.newest.is_none_or(|(known, _)| known != number) {
            self.newest = Some((number, now + lease_for_voter(lease)));
        }
    }

    /// The time until a claim is allowed, unless the holder renews.
    pub(crate) fn time_left(&self, now: Moment) -> Option<Duration> {
        self.newest.map(|(_, over)| now.until(over))
    }

    /// The number with which this instance may claim now. `None`: it has to wait.
    pub(crate) fn number_to_claim(&self, now: Moment) -> Option<u64> {
        self.newest.filter(|(_, over)| *over <= now).and_then(|(number, _)| number.checked_add(1))
    }
}

/// The instance that has the claim.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClaimHolder {
    lease: Duration,
    /// The number of the claim.
    first: u64,
    /// The number of the last record that is known to be this holder's.
    last: u64,
    deadline: Moment,
    /// When the record after `last` was first sent.
    sent: Option<Moment>,
}

impl ClaimHolder {
    /// Concludes a claim. This instance has created the record `number`, and has sent it no earlier than
    /// `sent`. `highest` is the highest number in a listing that began after the creation. `None`: another
    /// instance has the claim.
    pub(crate) fn conclude(number: u64, sent: Moment, lease: Duration, highest: u64) -> Option<Self> {
        let deadline = sent + lease_for_holder(lease);
        (highest == number).then_some(Self { lease, first: number, last: number, deadline, sent: None })
    }

    /// The moment from which this instance must not serve. A late renewal lets it serve again: its success
    /// proves that nobody has taken over.
    pub(crate) const fn deadline(&self) -> Moment {
        self.deadline
    }

    /// Returns the number of the next record. Call this before each attempt to create it. An attempt without
    /// an answer may have succeeded, so the lease counts from the first one.
    pub(crate) fn begin_renewal(&mut self, now: Moment) -> u64 {
        self.sent.get_or_insert(now);
        self.last.saturating_add(1)
    }

    /// Notes that the store has the record of [`begin_renewal`](Self::begin_renewal).
    pub(crate) fn confirm_renewal(&mut self) {
        if let Some(sent) = self.sent.take() {
            (self.last, self.deadline) = (self.last.saturating_add(1), sent + lease_for_holder(self.lease));
        }
    }

    /// The renewal that may be deleted now, so that the newest `kept` records stay.
    pub(crate) fn obsolete(&self, kept: u64) -> Option<u64> {
        self.last.checked_sub(kept.max(1)).filter(|number| *number > self.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The model has one clock for all instances.
    #[test]
    fn the_lease_ends_first_on_a_clock_that_is_almost_two_per_cent_slower() {
        let lease = Duration::from_secs(100);
        let holder = ClaimHolder::conclude(1, Moment::ZERO, lease, 1).unwrap();
        let mut watcher = ClaimWatcher::default();
        watcher.observe(1, lease, Moment::ZERO);
        let slow = Moment::ZERO + watcher.time_left(Moment::ZERO).unwrap().mul_f64(0.981);
        assert!(holder.deadline() <= slow);
    }

    #[test]
    fn a_release_and_an_empty_chain_are_claimed_at_once() {
        for number in [0, 7] {
            let mut watcher = ClaimWatcher::default();
            assert_eq!(watcher.number_to_claim(Moment::ZERO), None);
            watcher.observe(number, Duration::ZERO, Moment::ZERO);
            assert_eq!(watcher.number_to_claim(Moment::ZERO), Some(number + 1));
        }
    }
}

//! A voter: the epoch that it has promised, and the leases that it may have granted.
//!
//! # Invariants
//!
//! - The promised epoch never decreases.
//! - A voter grants no lease of an epoch before its promise, and none while it does not know its promise.
//! - A voter counts a lease for at least as long as the holder does, if the clocks keep their bound.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Epoch, Moment};

/// The assumed difference between the clock rates of two machines, as a fraction: 1 in 100.
///
/// Quartz drifts by about 1 in 10,000. A clock that NTP slews is off by at most 1 in 2,000 (ntpd's 500 ppm).
/// The holder counts its lease shorter by this fraction, and the voter counts it longer.
const DRIFT: u32 = 100;

/// Returns how long the holder of a lease counts it as valid. This time is never longer than the time that
/// the voters count.
#[must_use]
pub fn lease_for_holder(lease: Duration) -> Duration {
    lease - lease / DRIFT
}

/// Returns how long a voter that granted a lease counts it as valid.
#[must_use]
pub fn lease_for_voter(lease: Duration) -> Duration {
    lease.saturating_add(lease / DRIFT)
}

/// A voter's answer to a request to renew a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grant {
    /// The lease is renewed.
    Granted,
    /// The voter has promised a newer epoch, so the epoch of the request is over.
    Refused {
        /// The newest epoch that the voter has promised.
        promised: Epoch,
    },
    /// The primary of the epoch has released its lease.
    Released,
    /// The voter does not know what it has promised, and has not read that from consensus yet.
    Forgotten,
}

/// The promises and leases that one voter remembers.
///
/// A promise is on disk before the voter reports it. The leases are not on disk, so a voter that starts
/// assumes that it has just granted the longest possible lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    promised: Epoch,
    /// Whether the voter knows what it has promised, from its disk or from consensus.
    knows_promise: bool,
    /// The latest epoch for which the voter has granted a lease since it started.
    granted: Epoch,
    /// The latest epoch whose primary has released its lease since the voter started.
    released: Epoch,
    /// When the leases run out that the voter has granted since it started.
    lease_until: Moment,
    /// When the leases run out that the voter may have granted before it started.
    unknown_until: Moment,
    /// The latest epoch that the voter knows to have a primary.
    known_epoch: Epoch,
    /// When the voter last renewed a lease, or learned that the epoch `known_epoch` has a primary.
    renewed_at: Moment,
}

impl Voter {
    /// Returns a voter that starts at `now`. `promised` is the promise on its disk. The voter may have
    /// granted a lease of length `longest` just before, for any epoch.
    ///
    /// `None`: there is no promise on the disk, because the voter is new or its disk was wiped. Then only
    /// consensus knows what the voter may have promised (see [`Voter::restore_promise`]).
    #[must_use]
    pub fn restored(promised: Option<Epoch>, now: Moment, longest: Duration) -> Self {
        Self {
            promised: promised.unwrap_or(Epoch::ZERO),
            knows_promise: promised.is_some(),
            granted: Epoch::ZERO,
            released: Epoch::ZERO,
            lease_until: now,
            unknown_until: now + lease_for_voter(longest),
            known_epoch: Epoch::ZERO,
            renewed_at: now,
        }
    }

    /// Returns the newest epoch that the voter has promised.
    #[must_use]
    pub fn promised(&self) -> Epoch {
        self.promised
    }

    /// Returns `true` if the voter knows what it has promised. Until then the voter grants no lease, and its
    /// node neither seals nor follows.
    #[must_use]
    pub fn knows_promise(&self) -> bool {
        self.knows_promise
    }

    /// Restores the promise from consensus. `epoch` is the result of a linearizable read that began after the
    /// voter started. The voter can't have promised a newer epoch, because an epoch begins in consensus
    /// before any voter promises it. The caller writes the promise to disk first.
    pub fn restore_promise(&mut self, epoch: Epoch) {
        self.promise(epoch);
        self.knows_promise = true;
    }

    /// Assumes that the voter has granted a lease of this length just before it `started`. For a voter that
    /// has lost its disk, and learns from consensus that the lease is longer than its file says.
    pub fn assume_lease(&mut self, started: Moment, lease: Duration) {
        self.unknown_until = self.unknown_until.max(started + lease_for_voter(lease));
    }

    /// Answers the request of the primary of `epoch` to renew its lease.
    pub fn renew(&mut self, epoch: Epoch, now: Moment, lease: Duration) -> Grant {
        if !self.knows_promise {
            return Grant::Forgotten;
        }
        if self.promised > epoch {
            return Grant::Refused { promised: self.promised };
        }
        if self.released >= epoch {
            // The request was sent before the release and arrives after it. To grant it would make the next
            // election wait for a lease that nobody holds.
            return Grant::Released;
        }
        self.granted = self.granted.max(epoch);
        self.lease_until = self.lease_until.max(now + lease_for_voter(lease));
        self.renewed_at = now;
        Grant::Granted
    }

    /// Records that `epoch` has a primary. The silence of this primary counts from `now`.
    pub fn record_primary(&mut self, epoch: Epoch, now: Moment) {
        if self.known_epoch < epoch {
            self.known_epoch = epoch;
            self.renewed_at = now;
        }
    }

    /// Promises to accept nothing more from epochs before `epoch`. The caller writes the promise to disk
    /// first.
    pub fn promise(&mut self, epoch: Epoch) {
        self.promised = self.promised.max(epoch);
    }

    /// Records that the primary of `epoch` has stopped serving for ever: each start of a primary is a new
    /// epoch. An election need not wait until the lease of this primary runs out. The lease is not granted
    /// again.
    ///
    /// The same is true for the leases of earlier epochs, because a majority sealed `epoch` after them. A
    /// voter that has just started does not know which leases it granted before, so it still waits for those.
    pub fn release(&mut self, epoch: Epoch, now: Moment) {
        self.released = self.released.max(epoch);
        if self.granted <= epoch {
            self.lease_until = self.lease_until.min(now);
        }
    }

    /// Returns the time until every lease that the voter may have granted has run out.
    #[must_use]
    pub fn lease_left(&self, now: Moment) -> Duration {
        now.until(self.lease_until.max(self.unknown_until))
    }

    /// Returns the time for which the voter has not heard the primary.
    #[must_use]
    pub fn silence(&self, now: Moment) -> Duration {
        now.since(self.renewed_at)
    }

    /// Like [`silence`](Self::silence), without the time by which the lease is longer than `usual`. So a
    /// primary is suspected equally long before the end of any lease.
    #[must_use]
    pub fn silence_beyond(&self, now: Moment, usual: Duration) -> Duration {
        let extra = (self.renewed_at + lease_for_voter(usual)).until(self.lease_until);
        self.silence(now).saturating_sub(extra)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn a_promise_ends_older_leases_and_outlives_them() {
        let mut v = Voter::restored(Some(Epoch(2)), at(0), LEASE);
        assert_eq!(v.renew(Epoch(2), at(2000), LEASE), Grant::Granted);
        v.promise(Epoch(3));
        assert_eq!(v.renew(Epoch(2), at(2100), LEASE), Grant::Refused { promised: Epoch(3) });
        assert!(v.lease_left(at(2900)) > Duration::ZERO);
        assert_eq!(v.lease_left(at(3010)), Duration::ZERO);
    }

    #[test]
    fn a_voter_that_starts_assumes_the_longest_lease_and_no_release_shortens_it() {
        let mut v = Voter::restored(Some(Epoch(2)), at(500), LEASE);
        v.release(Epoch(9), at(600));
        assert!(v.lease_left(at(1500)) > Duration::ZERO);
        assert_eq!(v.lease_left(at(1510)), Duration::ZERO);
    }

    #[test]
    fn a_release_frees_only_the_lease_of_its_own_epoch() {
        let mut v = Voter::restored(Some(Epoch(2)), at(0), LEASE);
        let _ = v.renew(Epoch(5), at(5000), LEASE);
        v.release(Epoch(4), at(5001));
        assert!(v.lease_left(at(5002)) > Duration::ZERO);
        v.release(Epoch(5), at(5003));
        assert_eq!(v.lease_left(at(5003)), Duration::ZERO);
    }

    #[test]
    fn a_released_lease_is_not_granted_again() {
        let mut v = Voter::restored(Some(Epoch(2)), at(0), LEASE);
        assert_eq!(v.renew(Epoch(5), at(5000), LEASE), Grant::Granted);
        v.release(Epoch(5), at(5001));
        // A renewal that was sent before the release.
        assert_eq!(v.renew(Epoch(5), at(5002), LEASE), Grant::Released);
        assert_eq!(v.lease_left(at(5002)), Duration::ZERO);
        assert_eq!(v.renew(Epoch(6), at(5003), LEASE), Grant::Granted);
    }

    #[test]
    fn a_voter_without_a_promise_grants_nothing_before_it_has_asked() {
        let mut v = Voter::restored(None, at(0), LEASE);
        v.promise(Epoch(4));
        assert_eq!(v.renew(Epoch(4), at(2000), LEASE), Grant::Forgotten);
        v.restore_promise(Epoch(5));
        assert_eq!(v.renew(Epoch(4), at(2100), LEASE), Grant::Refused { promised: Epoch(5) });
        assert_eq!(v.renew(Epoch(5), at(2200), LEASE), Grant::Granted);
    }

    #[test]
    fn a_longer_lease_delays_the_suspicion() {
        let mut v = Voter::restored(Some(Epoch(2)), at(0), LEASE);
        let _ = v.renew(Epoch(2), at(5000), 4 * LEASE);
        assert_eq!([8000, 8630].map(|ms| v.silence_beyond(at(ms), LEASE).as_millis()), [0, 600]);
        let _ = v.renew(Epoch(2), at(9000), LEASE);
        assert_eq!(v.silence_beyond(at(9600), LEASE), Duration::from_millis(600));
    }

    #[test]
    fn the_voter_counts_longer_than_the_holder() {
        assert!(lease_for_voter(LEASE) > LEASE && LEASE > lease_for_holder(LEASE));
    }
}

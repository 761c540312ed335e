//! The lease as its holder, the primary, counts it.
//!
//! # Invariants
//!
//! - The lease ends before a majority of the voters counts it as over: its time begins when a request is
//!   sent, and a voter's time begins when the request arrives.
//! - The end of the lease never moves back.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::voter::lease_for_holder;
use crate::{Epoch, Moment, NodeName};

/// The lease of one epoch's primary. The lease is valid while a majority of the voters grants it, and its
/// time counts from the moment at which each request was *sent*.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    epoch: Epoch,
    majority: usize,
    /// For each voter: when the leases that this voter has granted run out.
    granted: BTreeMap<NodeName, Moment>,
}

impl Lease {
    /// Returns a lease that no voter has granted yet.
    #[must_use]
    pub fn new(epoch: Epoch, majority: usize) -> Self {
        Self { epoch, majority, granted: BTreeMap::new() }
    }

    /// Returns the epoch whose primary holds the lease.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Records that `voter` granted a lease of `length`, whose request was sent at `sent`.
    pub fn granted(&mut self, voter: &NodeName, sent: Moment, length: Duration) {
        let until = self.granted.entry(voter.clone()).or_default();
        *until = (sent + lease_for_holder(length)).max(*until);
    }

    /// Returns the moment at which the lease runs out. `None`: no majority has granted it yet.
    #[must_use]
    pub fn until(&self) -> Option<Moment> {
        let mut ends: Vec<Moment> = self.granted.values().copied().collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(self.majority.checked_sub(1)?).copied()
    }

    /// Returns `true` if the primary may serve at `now`.
    #[must_use]
    pub fn is_valid(&self, now: Moment) -> bool {
        self.until().is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_runs_from_the_send_time_of_the_majoritys_oldest_grant() {
        let (a, b, c): (NodeName, NodeName, NodeName) =
            ("a".parse().unwrap(), "b".parse().unwrap(), "c".parse().unwrap());
        let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
        let mut lease = Lease::new(Epoch(1), 2);
        let length = Duration::from_secs(1);
        assert!(!lease.is_valid(at(0)));
        lease.granted(&a, at(100), length);
        assert_eq!(lease.until(), None);
        lease.granted(&b, at(200), length);
        assert_eq!(lease.until(), Some(at(1090)));
        lease.granted(&c, at(300), length);
        lease.granted(&a, at(50), length);
        assert_eq!(lease.until(), Some(at(1190)));
        lease.granted(&a, at(300), Duration::from_secs(4));
        assert_eq!(lease.until(), Some(at(1290)), "one long grant is no majority");
    }
}

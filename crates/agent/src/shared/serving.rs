//! Whether this node serves as a primary. The relay checks this before every write to a client, so it only
//! reads a few atomics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use tokio::sync::watch;
use trine_endpoint::Permit;
use trine_platform::Clock;
use trine_protocol::{Epoch, Moment};

/// The states of the clients' admission. They follow each other in this order. The node of a cluster is
/// always in the second one.
const AWAITED: u8 = 0;
const ADMITTED: u8 = 1;
const DISMISSED: u8 = 2;

/// The answers never wait for the store.
const FOR_EVER: u64 = u64::MAX;

/// The epoch that this node serves, if any, and its lease. The lease, the fence, the reconciler and the
/// endpoints share it.
#[derive(Debug)]
pub(crate) struct Serving {
    clock: Arc<dyn Clock>,
    /// When the lease of `epoch` runs out, in nanoseconds. 0: there is no lease.
    lease_until: AtomicU64,
    /// The epoch for which the database is a primary, or may be one. 0: none.
    epoch: watch::Sender<Epoch>,
    admission: AtomicU8,
    /// From when the answers to clients wait for the store, in nanoseconds.
    answer_until: AtomicU64,
}

impl Serving {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let (epoch, admission) = (watch::channel(Epoch::ZERO).0, AtomicU8::new(ADMITTED));
        Self {
            clock,
            lease_until: AtomicU64::new(0),
            epoch,
            admission,
            answer_until: AtomicU64::new(FOR_EVER),
        }
    }

    /// Like [`new`](Self::new), but no client is served before [`admit`](Self::admit).
    ///
    /// With `waits_for_store`, no answer leaves before [`answer_until`](Self::answer_until) either.
    pub(crate) fn without_clients(clock: Arc<dyn Clock>, waits_for_store: bool) -> Self {
        let answer_until = AtomicU64::new(if waits_for_store { 0 } else { FOR_EVER });
        Self { admission: AtomicU8::new(AWAITED), answer_until, ..Self::new(clock) }
    }

    /// Lets answers leave until `until`. Later ones wait for the next call.
    pub(crate) fn answer_until(&self, until: Moment) {
        self.answer_until.fetch_max(until.as_nanos(), Ordering::SeqCst);
    }

    /// Whether clients would be served, but their answers wait for the store.
    pub(crate) fn waits_for_store(&self) -> bool {
        self.is_paused() && self.valid()
    }

    /// Whether clients have not been admitted yet.
    pub(crate) fn awaits_admission(&self) -> bool {
        self.admission.load(Ordering::SeqCst) == AWAITED
    }

    /// Whether clients are served while there is a lease.
    pub(crate) fn admits_clients(&self) -> bool {
        self.admission.load(Ordering::SeqCst) == ADMITTED
    }

    /// Admits the clients, unless they were dismissed.
    pub(crate) fn admit(&self) {
        self.epoch.send_modify(|_| {
            self.admission.fetch_max(ADMITTED, Ordering::SeqCst);
        });
    }

    /// From this moment, no byte from the database reaches a client, although the database goes on. Returns
    /// whether clients were admitted until now.
    pub(crate) fn dismiss(&self) -> bool {
        let before = self.admission.swap(DISMISSED, Ordering::SeqCst);
        self.epoch.send_modify(|_| {});
        before == ADMITTED
    }

    /// The epoch for which the database is a primary, or may be one.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        Some(*self.epoch.borrow()).filter(|e| *e != Epoch::ZERO)
    }

    /// Notifies the receiver when the served epoch or the admission changes.
    pub(crate) fn changes(&self) -> watch::Receiver<Epoch> {
        self.epoch.subscribe()
    }

    /// Begins to serve `epoch`, with a lease until `until`. Called just before the database is promoted.
    pub(crate) fn begin(&self, epoch: Epoch, until: Moment) {
        self.lease_until.store(until.as_nanos(), Ordering::SeqCst);
        self.epoch.send_replace(epoch);
    }

    /// Stops serving. From this moment, no byte from the database reaches a client.
    pub(crate) fn end(&self) {
        self.lease_until.store(0, Ordering::SeqCst);
        self.epoch.send_replace(Epoch::ZERO);
    }

    /// Extends the lease of `epoch` to `until`. Does nothing if another epoch is served.
    pub(crate) fn extend(&self, epoch: Epoch, until: Moment) {
        self.epoch.send_if_modified(|serving| {
            if *serving == epoch {
                self.lease_until.fetch_max(until.as_nanos(), Ordering::SeqCst);
            }
            false
        });
    }

    /// The time until which the node may serve.
    pub(crate) fn lease_until(&self) -> Option<Moment> {
        let until = self.lease_until.load(Ordering::SeqCst);
        (until != 0).then(|| Moment::from_nanos(until))
    }
}

impl Permit for Serving {
    fn valid(&self) -> bool {
        self.admits_clients() && self.clock.now().as_nanos() < self.lease_until.load(Ordering::SeqCst)
    }

    fn is_paused(&self) -> bool {
        let until = self.answer_until.load(Ordering::SeqCst);
        until != FOR_EVER && self.clock.now().as_nanos() >= until
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[derive(Debug, Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now(&self) -> Moment {
            Moment::from_nanos(self.0.load(Ordering::SeqCst))
        }

        fn wall(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[test]
    fn clients_are_served_only_between_their_admission_and_their_dismissal() {
        let serving = Serving::without_clients(Arc::new(ManualClock::default()), false);
        serving.begin(Epoch(3), Moment::from_nanos(40));
        assert!(!serving.valid());
        serving.admit();
        assert!(serving.valid() && serving.dismiss());
        serving.admit();
        assert!(!serving.valid() && !serving.dismiss());
    }

    #[test]
    fn answers_wait_for_the_store_only_where_this_is_asked_for() {
        let clock = Arc::new(ManualClock::default());
        let (bounded, free) =
            (Serving::without_clients(clock.clone(), true), Serving::without_clients(clock.clone(), false));
        assert!(bounded.is_paused());
        bounded.answer_until(Moment::from_nanos(40));
        assert!(!bounded.is_paused());
        clock.0.store(40, Ordering::SeqCst);
        assert!(bounded.is_paused() && !free.is_paused() && !Serving::new(clock).is_paused());
    }

    #[test]
    fn a_permit_ends_with_the_lease_and_at_once_with_the_epoch() {
        let clock = Arc::new(ManualClock::default());
        let serving = Serving::new(clock.clone());
        assert!(!serving.valid());
        serving.begin(Epoch(3), Moment::from_nanos(40));
        assert!(serving.valid());
        clock.0.store(40, Ordering::SeqCst);
        serving.extend(Epoch(2), Moment::from_nanos(50));
        assert!(!serving.valid(), "another epoch's lease is not a permit");
        serving.extend(Epoch(3), Moment::from_nanos(50));
        assert!(serving.valid());
        clock.0.store(50, Ordering::SeqCst);
        assert!(!serving.valid());
        serving.extend(Epoch(3), Moment::from_nanos(90));
        assert!(serving.valid());
        serving.end();
        assert!(!serving.valid());
    }
}

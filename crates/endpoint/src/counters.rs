//! The counters of an endpoint, for the status page and the metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::watch;
use trine_metrics::Histogram;
use trine_platform::Clock;
use trine_protocol::Moment;

/// Counters of one endpoint. Read them with [`Counters::snapshot`].
#[derive(Debug, Default)]
pub struct Counters {
    /// Current sessions, including those that wait for a database.
    pub(crate) open: AtomicU64,
    /// Connections that are in their startup phase now.
    pub(crate) starting: AtomicU64,
    /// Sessions that are waiting for a database now.
    pub(crate) held: AtomicU64,
    /// All connections accepted so far.
    pub(crate) accepted: AtomicU64,
    /// Connections refused because of a limit on connections, the account, missing encryption or a late
    /// login.
    pub(crate) refused: AtomicU64,
    /// Connections that waited longer than the hold limit.
    pub(crate) hold_expired: AtomicU64,
    /// Connections closed because their startup failed: the first bytes were invalid or late, or TLS failed.
    pub(crate) bad_startups: AtomicU64,
    /// Sessions ended by a change of the route.
    pub(crate) ended_by_route: AtomicU64,
    /// Sessions ended because the lease had run out.
    pub(crate) ended_by_permit: AtomicU64,
    /// Sessions ended because a wait for the standbys was cancelled.
    pub(crate) ended_by_sync_cancel: AtomicU64,
    /// Failed attempts to reach a database.
    pub(crate) failed_dials: AtomicU64,
    /// Cancel requests forwarded, counted once for each database.
    pub(crate) cancels: AtomicU64,
    /// Bytes from clients.
    pub(crate) bytes_in: AtomicU64,
    /// Bytes to clients.
    pub(crate) bytes_out: AtomicU64,
    /// How long clients have waited for a database.
    pub hold_times: Histogram,
}

macro_rules! snapshot {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The counters at one moment.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct CounterValues { $($(#[$doc])* pub $name: u64,)* }

        impl Counters {
            /// Reads all counters. They are read one after the other, so the values may not fit together
            /// exactly.
            #[must_use]
            pub fn snapshot(&self) -> CounterValues {
                CounterValues { $($name: self.$name.load(Relaxed),)* }
            }
        }
    };
}

snapshot! {
    /// Current sessions, including those that wait for a database.
    open,
    /// Connections that are in their startup phase now.
    starting,
    /// Sessions that are waiting for a database now.
    held,
    /// All connections accepted so far.
    accepted,
    /// Connections refused because of a limit on connections, the account, missing encryption or a late
    /// login.
    refused,
    /// Connections that waited longer than the hold limit.
    hold_expired,
    /// Connections closed because their startup failed: the first bytes were invalid or late, or TLS failed.
    bad_startups,
    /// Sessions ended by a change of the route.
    ended_by_route,
    /// Sessions ended because the lease had run out.
    ended_by_permit,
    /// Sessions ended because a wait for the standbys was cancelled.
    ended_by_sync_cancel,
    /// Failed attempts to reach a database.
    failed_dials,
    /// Cancel requests forwarded, counted once for each database.
    cancels,
    /// Bytes from clients.
    bytes_in,
    /// Bytes to clients.
    bytes_out,
}

/// Keeps a counter raised by one until this value is dropped.
pub(crate) struct CountGuard<'a>(&'a AtomicU64);

impl<'a> CountGuard<'a> {
    pub(crate) fn increment(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }

    /// Raises the counter by one. `None`: the counter has already reached `limit`.
    pub(crate) fn increment_below(count: &'a AtomicU64, limit: usize) -> Option<Self> {
        let limit = u64::try_from(limit).unwrap_or(u64::MAX);
        count.try_update(Relaxed, Relaxed, |n| (n < limit).then_some(n + 1)).ok().map(|_| Self(count))
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Counts a session as waiting until this value is dropped, and then records how long it has waited.
pub(crate) struct HeldSession<'a> {
    counters: &'a Counters,
    clock: &'a dyn Clock,
    began: Moment,
    _counted: CountGuard<'a>,
}

impl<'a> HeldSession<'a> {
    pub(crate) fn begin(counters: &'a Counters, clock: &'a dyn Clock) -> Self {
        Self { counters, clock, began: clock.now(), _counted: CountGuard::increment(&counters.held) }
    }
}

impl Drop for HeldSession<'_> {
    fn drop(&mut self) {
        self.counters.hold_times.observe(self.clock.now().since(self.began));
    }
}

/// The number of sessions that can still change data: all except those that a pause has stopped between two
/// transactions.
///
/// Clones share one number. So a caller can wait for the endpoint's own sessions together with those that
/// other nodes' endpoints forwarded to this node ([`ForwardedSession`](crate::ForwardedSession)).
#[derive(Clone, Debug)]
pub struct BusySessions(Arc<watch::Sender<usize>>);

impl Default for BusySessions {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl BusySessions {
    /// Returns a receiver of the number, to read it or to wait for a value (`wait_for(|n| *n == 0)`).
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<usize> {
        self.0.subscribe()
    }

    pub(crate) fn increment(&self) -> BusySession {
        self.0.send_modify(|n| *n += 1);
        BusySession { busy: self.clone(), counted: true }
    }
}

/// One session's share of a [`BusySessions`].
pub(crate) struct BusySession {
    busy: BusySessions,
    counted: bool,
}

impl BusySession {
    pub(crate) fn set(&mut self, busy: bool) {
        if busy == self.counted {
            return;
        }
        self.counted = busy;
        self.busy.0.send_modify(|n| *n = if busy { *n + 1 } else { n.saturating_sub(1) });
    }
}

impl Drop for BusySession {
    fn drop(&mut self) {
        self.set(false);
    }
}

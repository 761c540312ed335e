//! Measures how long the database's syncs take on a primary.

use std::time::Duration;

use trine_protocol::Moment;

/// How long a sync takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncTimes {
    /// The time until the log is on this node's disk.
    pub local: Duration,
    /// The time from then on until the log is acknowledged.
    pub replication: Duration,
}

/// Measures one sync after the other. Syncs that begin while another one is measured do not count: an average
/// needs no more.
#[derive(Debug, Default)]
pub(crate) struct SyncTimer {
    current: Option<TimedSync>,
    /// The number of measured syncs, and their times together.
    count: u32,
    total: SyncTimes,
}

#[derive(Clone, Copy, Debug)]
struct TimedSync {
    /// The sync ends when the log is acknowledged up to here.
    lsn: u64,
    began: Moment,
    /// When the log was on this node's disk.
    durable: Option<Moment>,
}

impl TimedSync {
    /// How long the sync has taken until `now`.
    fn times(&self, now: Moment) -> SyncTimes {
        let durable = self.durable.unwrap_or(now);
        SyncTimes { local: durable.since(self.began), replication: now.since(durable) }
    }
}

impl SyncTimer {
    /// Records the beginning of a sync that waits for the log up to `lsn`.
    pub(crate) fn begin(&mut self, lsn: u64, now: Moment) {
        self.current.get_or_insert(TimedSync { lsn, began: now, durable: None });
    }

    /// Records that the log is on this node's disk up to `durable`, and acknowledged up to `commit`.
    pub(crate) fn update(&mut self, durable: u64, commit: u64, now: Moment) {
        let Some(sync) = &mut self.current else { return };
        if durable >= sync.lsn {
            sync.durable.get_or_insert(now);
        }
        if commit >= sync.lsn {
            let times = sync.times(now);
            self.count = self.count.saturating_add(1);
            self.total.local += times.local;
            self.total.replication += times.replication;
            self.current = None;
        }
    }

    /// Returns the average times since the last call. If no sync has ended since, the result has the times so
    /// far of the sync that is under way. `None`: there was no sync.
    pub(crate) fn take(&mut self, now: Moment) -> Option<SyncTimes> {
        let (count, total) = (std::mem::take(&mut self.count), std::mem::take(&mut self.total));
        if count == 0 {
            return self.current.map(|sync| sync.times(now));
        }
        Some(SyncTimes { local: total.local / count, replication: total.replication / count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(ms)
    }

    fn update(timer: &mut SyncTimer, durable: u64, commit: u64, ms: u64) {
        timer.update(durable, commit, at(ms));
    }

    fn times(local: u64, replication: u64) -> Option<SyncTimes> {
        let (local, replication) = (Duration::from_millis(local), Duration::from_millis(replication));
        Some(SyncTimes { local, replication })
    }

    #[test]
    fn a_sync_is_local_until_its_log_is_on_the_own_disk() {
        let mut timer = SyncTimer::default();
        update(&mut timer, 10, 10, 0);
        assert_eq!(timer.take(at(0)), None);
        timer.begin(20, at(100));
        // This one is not measured.
        timer.begin(30, at(101));
        update(&mut timer, 15, 10, 102);
        assert_eq!(timer.take(at(103)), times(3, 0));
        update(&mut timer, 30, 10, 104);
        update(&mut timer, 30, 15, 107);
        assert_eq!(timer.take(at(110)), times(4, 6));
        update(&mut timer, 30, 30, 124);
        // The standbys were faster than the own disk.
        timer.begin(40, at(200));
        update(&mut timer, 40, 40, 202);
        assert_eq!(timer.take(at(300)), times(3, 10));
        assert_eq!(timer.take(at(300)), None);
    }
}

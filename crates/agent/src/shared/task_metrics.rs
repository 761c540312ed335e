//! The metrics that the tasks with real-time priority update. No update waits for a lock: a task that
//! renews a lease must not wait for a scrape.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::RwLock;
use trine_config::Config;
use trine_metrics::{Counter, Histogram, Metrics};
use trine_protocol::NodeName;

/// The reason why a node was fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FenceReason {
    /// The lease has run out.
    Lease,
    /// A newer epoch has begun, or another node leads.
    Epoch,
    /// The database has ended, hangs, or can't be promoted.
    Database,
    /// The disk of the agent's own state hangs or fails.
    Disk,
}

impl FenceReason {
    const ALL: [Self; 4] = [Self::Lease, Self::Epoch, Self::Database, Self::Disk];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Epoch => "epoch",
            Self::Database => "database",
            Self::Disk => "disk",
        }
    }
}

/// How long a voter takes to answer requests to renew the lease.
#[derive(Debug)]
struct Renewals {
    durations: Histogram,
    /// The moving average, in nanoseconds. 0: there was no answer yet. Only one task changes it.
    average: AtomicU64,
}

/// The metrics that the tasks with real-time priority update.
#[derive(Debug)]
pub(crate) struct TaskMetrics {
    /// The times from proposals to their outcomes.
    pub(crate) commits: Histogram,
    /// What was left of the lease at each renewal.
    pub(crate) lease_left: Histogram,
    /// The heartbeats that came late.
    pub(crate) late_heartbeats: Counter,
    /// The times of the small writes to the disk of the agent's own state.
    pub(crate) disk_probes: Histogram,
    renewals: RwLock<BTreeMap<NodeName, Renewals>>,
    fences: BTreeMap<FenceReason, Counter>,
}

impl TaskMetrics {
    pub(crate) fn new(metrics: &Metrics, config: &Config) -> Self {
        let fences = FenceReason::ALL.map(|reason| (reason, metrics.fences.with([reason.as_str()])));
        let new = Self {
            commits: metrics.consensus_commit_seconds.with([]),
            lease_left: metrics.lease_left_seconds.with([]),
            late_heartbeats: metrics.heartbeats_late.with([]),
            disk_probes: metrics.probe_disk_seconds.with(["state"]),
            renewals: RwLock::default(),
            fences: fences.into(),
        };
        new.set_voters(metrics, config.voters().map(|voter| &voter.name));
        new
    }

    /// Sets the nodes that may be asked to renew the lease.
    pub(crate) fn set_voters<'a>(&self, metrics: &Metrics, voters: impl Iterator<Item = &'a NodeName>) {
        let renewals = voters.map(|voter| {
            let durations = metrics.lease_renewal_seconds.with([voter.as_str()]);
            (voter.clone(), Renewals { durations, average: AtomicU64::new(0) })
        });
        *self.renewals.write() = renewals.collect();
    }

    /// Records how long a voter has taken to answer a request to renew the lease.
    pub(crate) fn record_renewal(&self, voter: &NodeName, duration: Duration) {
        let Some(renewals) = self.renewals.try_read() else { return };
        let Some(Renewals { durations, average }) = renewals.get(voter) else { return };
        durations.observe(duration);
        let latest = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let before = average.load(Relaxed);
        average.store(if before == 0 { latest } else { before - before / 8 + latest / 8 }, Relaxed);
    }

    /// How long the other voters take to answer, in milliseconds, with one decimal. The average of about the
    /// last ten answers.
    pub(crate) fn round_trips_ms(&self, me: &NodeName) -> BTreeMap<NodeName, f64> {
        let renewals = self.renewals.read();
        let others = renewals.iter().filter(|(voter, _)| *voter != me);
        let known = others.filter_map(|(voter, renewals)| {
            let nanos = renewals.average.load(Relaxed);
            (nanos > 0).then(|| (voter.clone(), (nanos as f64 / 1e5).round() / 10.0))
        });
        known.collect()
    }

    /// Counts that this node was fenced.
    pub(crate) fn count_fence(&self, reason: FenceReason) {
        if let Some(fences) = self.fences.get(&reason) {
            fences.increment();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestNode, name};

    #[tokio::test]
    async fn round_trips_are_averages_and_leave_out_the_node_itself() {
        let t = TestNode::new("n1").await;
        let (metrics, me) = (&t.node.task_metrics, name("n1"));
        assert!(metrics.round_trips_ms(&me).is_empty());
        for (voter, ms) in [("n1", 1), ("n2", 8), ("n2", 16)] {
            metrics.record_renewal(&name(voter), Duration::from_millis(ms));
        }
        assert_eq!(metrics.round_trips_ms(&me), BTreeMap::from([(name("n2"), 9.0)]));
    }
}

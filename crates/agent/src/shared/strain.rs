//! How hard this node has to work, and how patient it therefore is. The rules are those of [`Patience`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use trine_platform::Clock;
use trine_protocol::{ClusterState, Moment, NodeName, NodeWork, Patience, ServiceReport};

use super::cluster_view::FullReport;
use super::core::Core;

/// The usual limits leave room for work that takes this many times as long as on an idle machine.
const PROCESSOR_SLACK: f64 = 8.0;

/// An idle node needs fewer processors, and moves fewer bytes a second.
const IDLE_CORES: f64 = 0.5;
const IDLE_DISK_BYTES: f64 = 1e6;

/// A disk is slow from this time for a small write.
const SLOW_WRITE: Duration = Duration::from_secs(2);

/// How long a measurement counts.
const MEMORY: Duration = Duration::from_secs(15);

/// A starved node measures late, so strain that shows this long after a failover still explains it.
const MEASUREMENT_DELAY: Duration = Duration::from_secs(5);

/// How long a failover under strain keeps the cluster patient.
const FAILOVER_MEMORY: Duration = Duration::from_secs(300);

/// How long a primary that is about to give up waits for the reports of the other nodes.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// What this node has measured of its own load.
#[derive(Debug)]
pub(crate) struct Strain {
    clock: Arc<dyn Clock>,
    measured: Mutex<Measured>,
}

#[derive(Debug, Default)]
struct Measured {
    /// Only work that ends gives a factor. So a frozen process or disk earns no patience.
    factors: VecDeque<(Moment, u32)>,
    /// When a write had last taken long, whether it has ended or not.
    slow_write: Option<Moment>,
    /// When such a write last ended.
    slow_end: Option<Moment>,
    worked: Moment,
    /// When this node was fenced, and whether strain explains it.
    fences: Vec<(Moment, bool)>,
    /// The strain that came with the latest renewal of a lease, if there was any.
    of_primary: Option<(NodeName, Moment, u32)>,
    /// The CPU limit of the control group, in millicores.
    cpu_limit: Option<u32>,
}

impl Strain {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, measured: Mutex::default() }
    }

    /// Records by which factor waits for a processor have stretched the node's work.
    pub(crate) fn record_work(&self, now: Moment, work: NodeWork, stretch: f64) {
        if work.cores * stretch >= IDLE_CORES || work.disk_bytes >= IDLE_DISK_BYTES {
            self.measured.lock().worked = now;
        }
        self.record(now, (stretch / PROCESSOR_SLACK) as u32);
    }

    pub(crate) fn record_cpu_limit(&self, millicores: Option<u32>) {
        self.measured.lock().cpu_limit = millicores;
    }

    pub(crate) fn cpu_limit(&self) -> Option<u32> {
        self.measured.lock().cpu_limit
    }

    /// When the node last did more than an idle one.
    pub(crate) fn last_work(&self) -> Moment {
        self.measured.lock().worked
    }

    /// Records how long a small write has taken, or has taken so far.
    pub(crate) fn record_write(&self, now: Moment, took: Duration, has_ended: bool) {
        if took < SLOW_WRITE {
            return;
        }
        let mut measured = self.measured.lock();
        measured.slow_write = Some(now);
        let before = if has_ended { measured.slow_end.replace(now) } else { None };
        drop(measured);
        // A disk that is slow once has only paused.
        if before.is_some_and(|at| now.since(at) < took + MEMORY) {
            self.record(now, u32::try_from(took.as_secs()).unwrap_or(u32::MAX));
        }
    }

    /// Records a measured factor, or the one that the clock puts in its place.
    pub(crate) fn record(&self, now: Moment, factor: u32) {
        let (factor, mut measured) = (self.clock.strain(factor), self.measured.lock());
        measured.factors.retain(|(at, _)| now.since(*at) < MEMORY);
        if factor > 1 {
            measured.factors.push_back((now, factor));
            for (at, is_explained) in &mut measured.fences {
                *is_explained |= now.since(*at) < MEASUREMENT_DELAY;
            }
        }
    }

    pub(crate) fn record_renewal(&self, from: &NodeName, strain: u32) {
        self.measured.lock().of_primary = (strain > 1).then(|| (from.clone(), self.clock.now(), strain));
    }

    /// Adds what the primary's renewals say to the reports, among which its own may be old or missing.
    pub(crate) fn complete(
        &self,
        mut services: BTreeMap<NodeName, ServiceReport>,
    ) -> BTreeMap<NodeName, ServiceReport> {
        let told = self.measured.lock().of_primary.clone();
        if let Some((primary, _, strain)) = told.filter(|(_, at, _)| self.clock.now().since(*at) < MEMORY) {
            services.entry(primary).or_default().strain = strain;
        }
        services
    }

    pub(crate) fn record_fence(&self, now: Moment) {
        let mut measured = self.measured.lock();
        let is_strained = measured.factor(now) > 1;
        measured.fences.retain(|(at, _)| now.since(*at) < FAILOVER_MEMORY);
        measured.fences.push((now, is_strained));
    }

    /// Returns a report with the fields about strain.
    pub(crate) fn report(&self, now: Moment) -> ServiceReport {
        let (measured, mut report) = (self.measured.lock(), ServiceReport::default());
        let counts = |(at, is_explained): &&(Moment, bool)| *is_explained && now.since(*at) < FAILOVER_MEMORY;
        report.strain = measured.factor(now);
        report.strained_failovers = measured.fences.iter().filter(counts).fold(0, |count, _| count + 1);
        report.has_slow_disk = measured.slow_write.is_some_and(|at| now.since(at) < SLOW_WRITE * 2);
        report
    }
}

impl Measured {
    fn factor(&self, now: Moment) -> u32 {
        let recent = self.factors.iter().filter(|(at, _)| now.since(*at) < MEMORY);
        recent.map(|(_, factor)| *factor).max().unwrap_or(1)
    }
}

impl Core {
    /// What the nodes last said about their service.
    pub(crate) fn services(&self) -> BTreeMap<NodeName, ServiceReport> {
        let own = (self.me().clone(), self.strain.report(self.clock.now()));
        let view = self.cluster_view.borrow();
        let others = view.reports.iter().map(|(name, r)| (name.clone(), r.service.clone()));
        self.strain.complete(others.chain([own]).collect())
    }

    pub(crate) fn patience(&self) -> Patience {
        Patience::of(&self.state(), self.me(), &self.services())
    }

    /// Whether this primary has `waited` long enough for its database or disk to leave the epoch to another.
    pub(crate) async fn gives_up(&self, waited: Duration, usual: Duration) -> bool {
        let (patience, state) = (self.patience(), self.state());
        if waited < patience.limit(usual) {
            return false;
        }
        let known = self.reports_of_others(&state).await;
        let others =
            known.as_ref().map(|all| all.iter().map(|(name, r)| (name, &r.report, Some(&r.service))));
        patience.gives_up(&state, self.me(), (waited, usual), others)
    }

    /// Consensus waits for the disks, so there may be no controller just when they hang. A primary then asks
    /// the nodes themselves. `None`: no node has answered.
    async fn reports_of_others(&self, state: &ClusterState) -> Option<BTreeMap<NodeName, FullReport>> {
        let view = self.cluster_view.borrow().clone();
        if view.is_recent(&*self.clock) {
            return Some(view.reports);
        }
        let ask = |name: NodeName| async move {
            let report = self.peers.call(&name, "node/report", &(), REPORT_TIMEOUT).await;
            Some((name, report.ok()?))
        };
        state.primary().filter(|primary| *primary == self.me())?;
        let others: Vec<_> = state.members.keys().filter(|name| *name != self.me()).cloned().collect();
        let reports: BTreeMap<_, _> =
            join_all(others.into_iter().map(ask)).await.into_iter().flatten().collect();
        (!reports.is_empty()).then_some(reports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestClock;

    fn at(second: u64) -> Moment {
        Moment::ZERO + Duration::from_secs(second)
    }

    #[test]
    fn only_a_disk_that_is_slow_again_and_again_earns_patience() {
        let (strain, three) = (Strain::new(Arc::new(TestClock::start())), Duration::from_secs(3));
        strain.record_write(at(10), three, false);
        assert!(strain.report(at(10)).has_slow_disk);
        strain.record_write(at(11), three, true);
        assert_eq!(strain.report(at(11)).strain, 1);
        strain.record_write(at(15), three, true);
        assert_eq!([15, 31].map(|second| strain.report(at(second)).strain), [3, 1]);
    }

    #[test]
    fn load_does_not_move_a_strain_that_the_clock_pins() {
        let strain = Strain::new(Arc::new(TestClock::with_strain(1)));
        strain.record_work(at(10), NodeWork::default(), 100.0);
        for second in [11, 15] {
            strain.record_write(at(second), Duration::from_secs(3), true);
        }
        strain.record_fence(at(15));
        let report = strain.report(at(15));
        assert_eq!((report.strain, report.strained_failovers), (1, 0));
    }

    #[test]
    fn only_a_failover_under_strain_is_remembered() {
        let strain = Strain::new(Arc::new(TestClock::start()));
        strain.record_fence(at(10));
        strain.record_fence(at(20));
        strain.record_work(at(22), NodeWork::default(), 100.0);
        strain.record_fence(at(30));
        assert_eq!(strain.report(at(30)).strain, 12);
        assert_eq!([30, 325, 335].map(|second| strain.report(at(second)).strained_failovers), [2, 1, 0]);
    }
}

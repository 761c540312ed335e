//! The latest report of each node, while this node runs the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use trine_platform::Clock;
use trine_protocol::{Moment, NodeName, NodeReport, Problem, ReceivedReport, ServiceReport};

use super::cluster_view::{ClusterView, FullReport, MAX_REPORT_AGE};

/// The longest time between two reports of a node that counts as regular. It is one and a half pauses between
/// the reports of an idle node, and less than the age at which the controller ignores a report (500 ms).
pub(crate) const MAX_REPORT_GAP: Duration = Duration::from_millis(300);

/// The latest report of each node. It is empty on a node that does not run the controller.
#[derive(Debug)]
pub(crate) struct ReportStore {
    me: NodeName,
    clock: Arc<dyn Clock>,
    reports: Mutex<BTreeMap<NodeName, (FullReport, Moment)>>,
    /// Notified when a report arrives, unless it comes from another node and only repeats the last one.
    pub(crate) updated: Notify,
}

impl ReportStore {
    pub(crate) fn new(me: NodeName, clock: Arc<dyn Clock>) -> Self {
        Self { me, clock, reports: Mutex::default(), updated: Notify::new() }
    }

    /// Stores a node's report, and returns the reports of all nodes. `suspect` is the silence from which a
    /// voter suspects the primary. The report of a `blocked` node gets no patience: its agent may have ended.
    pub(crate) fn record(
        &self,
        from: NodeName,
        full_report: FullReport,
        suspect: Duration,
        blocked: &BTreeSet<NodeName>,
    ) -> ClusterView {
        let now = self.clock.now();
        let mut reports = self.reports.lock();
        let is_repeated = from != self.me
            && reports.get(&from).is_some_and(|(last, at)| {
                now.since(*at) < MAX_REPORT_GAP && says_the_same(&last.report, &full_report.report, suspect)
            });
        reports.insert(from, (full_report, now));
        let max_age = |n: &NodeName| {
            if blocked.contains(n) { MAX_REPORT_AGE } else { self.clock.patient(MAX_REPORT_AGE) }
        };
        let recent = reports.iter().filter(|(n, (_, at))| now.since(*at) < max_age(n));
        let cluster_view = ClusterView {
            from: Some(self.me.clone()),
            reports: recent.map(|(n, (a, _))| (n.clone(), a.clone())).collect(),
            at: None,
        };
        drop(reports);
        if !is_repeated {
            self.updated.notify_one();
        }
        cluster_view
    }

    /// The reports in the form that the controller takes.
    pub(crate) fn received(&self) -> BTreeMap<NodeName, ReceivedReport> {
        let reports = self.reports.lock();
        let to_received = |(n, (a, at)): (&NodeName, &(FullReport, Moment))| {
            (n.clone(), ReceivedReport { report: a.report.clone(), at: *at })
        };
        reports.iter().map(to_received).collect()
    }

    /// The reports of the nodes that have missed none.
    pub(crate) fn fresh(&self) -> ClusterView {
        let (now, reports) = (self.clock.now(), self.reports.lock());
        let fresh = reports.iter().filter(|(_, (_, at))| now.since(*at) < 2 * MAX_REPORT_GAP);
        ClusterView {
            reports: fresh.map(|(n, (r, _))| (n.clone(), r.clone())).collect(),
            ..Default::default()
        }
    }

    /// The nodes that still apply their log.
    pub(crate) fn applying(&self) -> BTreeSet<NodeName> {
        let reports = self.reports.lock();
        reports.iter().filter(|(_, (a, _))| a.is_applying).map(|(n, _)| n.clone()).collect()
    }

    pub(crate) fn services(&self) -> BTreeMap<NodeName, ServiceReport> {
        let reports = self.reports.lock();
        reports.iter().map(|(n, (a, _))| (n.clone(), a.service.clone())).collect()
    }

    pub(crate) fn problems(&self) -> BTreeMap<NodeName, Vec<Problem>> {
        let reports = self.reports.lock();
        reports.iter().map(|(n, (a, _))| (n.clone(), a.known_problems())).collect()
    }

    /// Removes all reports. Called when this node no longer runs the controller.
    pub(crate) fn clear(&self) {
        self.reports.lock().clear();
    }
}

/// Whether the controller learns nothing from `new`. The silence differs in every report, but it matters only
/// from `suspect` on.
fn says_the_same(last: &NodeReport, new: &NodeReport, suspect: Duration) -> bool {
    new.silence < suspect && *last == NodeReport { silence: last.silence, ..new.clone() }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::time::sleep;

    use super::*;
    use crate::runtime::report::own_report;
    use crate::testing::{TestNode, name};

    #[tokio::test(start_paused = true)]
    async fn only_a_report_that_repeats_the_last_one_lets_the_controller_sleep() {
        let t = TestNode::new("n1").await;
        let suspect = t.node.state().settings.suspect_ms;
        let first = own_report(&t.node);
        let wakes = |from, silence, short_of_room| {
            let mut new = first.clone();
            (new.report.silence, new.report.short_of_room) = (Duration::from_millis(silence), short_of_room);
            t.node.failover.record_report(name(from), new);
            t.node.failover.reports.updated.notified().now_or_never().is_some()
        };
        assert!(wakes("n2", 0, false), "the first report");
        assert!(!wakes("n2", suspect - 1, false));
        assert!(wakes("n2", suspect, false), "the voter suspects the primary");
        assert!(wakes("n2", 0, true), "a change");
        assert!(!wakes("n2", 0, true));
        sleep(MAX_REPORT_GAP).await;
        assert!(wakes("n2", 0, true), "the last report may no longer count");
        assert!(wakes("n1", 0, false) && wakes("n1", 0, false), "the node's own reports");
    }
}

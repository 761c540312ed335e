//! Bridges a change of the controller.

use trine_platform::Clock;

use crate::shared::ClusterView;

/// The last views of the present controller and of the former one.
///
/// A new controller has no reports until each node has sent one. Without the former view, the status would
/// show these nodes as unreachable, and the reader endpoints would end their sessions. The controller itself
/// never decides by a former view.
#[derive(Debug, Default)]
pub(super) struct ViewHistory {
    latest: ClusterView,
    former: ClusterView,
}

impl ViewHistory {
    /// Adds the reports that `view` lacks and that the former controller had. They are added only while
    /// the former view is recent.
    pub(super) fn complete(&mut self, mut view: ClusterView, clock: &dyn Clock) -> ClusterView {
        let replaced = std::mem::replace(&mut self.latest, view.clone());
        // A controller that has led only for a moment may have fewer reports than the one before.
        if replaced.from != view.from && !self.former.is_recent(clock) {
            self.former = replaced;
        }
        if self.former.is_recent(clock) {
            for (name, report) in &self.former.reports {
                view.reports.entry(name.clone()).or_insert_with(|| report.clone());
            }
        }
        view
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::runtime::report::reporter::own_report;
    use crate::testing::{TestNode, name};

    #[tokio::test(start_paused = true)]
    async fn a_new_controller_makes_no_node_unreachable_and_hides_no_silent_one() {
        let t = TestNode::new("n1").await;
        let mut views = ViewHistory::default();
        let mut count = |controller, heard: &[&str]| {
            let reports = heard.iter().map(|node| (name(node), own_report(&t.node))).collect();
            let now = t.node.clock.now();
            let view = ClusterView { from: Some(name(controller)), reports, at: Some(now) };
            views.complete(view, &*t.node.clock).reports.len()
        };
        assert_eq!(count("n3", &["n1", "n2", "n3"]), 3);
        assert_eq!(count("n1", &["n1"]), 3);
        assert_eq!(count("n2", &["n1"]), 3, "a second change follows at once");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(count("n2", &["n1", "n2"]), 3);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(count("n2", &["n1", "n2"]), 2, "n3 is silent");
        assert_eq!(count("n1", &["n1"]), 2, "another change does not bring n3 back");
    }
}

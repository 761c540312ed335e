//! Runs the controller while this node leads consensus: collects the nodes' reports, decides, and proposes
//! changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{ApplyOutcome, Controller, DatabaseState, NodeName, ObservedCluster, ReceivedReport};

use crate::failover::Failover;
use crate::features::upgrade;
use crate::shared::{MAX_REPORT_GAP, is_steady};

/// How often the controller runs when neither a report has news nor the cluster's state changes.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the controller whenever this node leads consensus.
pub(crate) async fn run_controller(node: Arc<Failover>) {
    let mut leader = node.consensus.leader();
    let mut state = node.consensus.state();
    loop {
        if leader.borrow_and_update().as_ref() != Some(node.me()) {
            node.reports.clear();
            if leader.changed().await.is_err() {
                return;
            }
            continue;
        }
        tracing::info!("this node leads consensus: it controls the cluster");
        node.report_now.notify_one();
        let mut controller = Controller::default();
        let mut pause = STEP_INTERVAL;
        while leader.borrow().as_ref() == Some(node.me()) {
            tokio::select! {
                () = sleep(pause) => {}
                () = node.reports.updated.notified() => {}
                _ = state.changed() => {}
                _ = leader.changed() => {}
            }
            let now_state = state.borrow_and_update().clone();
            let cluster = ObservedCluster {
                applying: node.reports.applying(),
                services: node.strain.complete(node.reports.services()),
                reports: node.reports.received(),
                ..ObservedCluster::default()
            };
            // While all is well, the node's own reports are the only timer that the controller needs.
            pause = if is_all_well(&node, &cluster.reports) { MAX_REPORT_GAP } else { STEP_INTERVAL };
            for change in controller.step(&now_state, &cluster, node.clock.now()) {
                if upgrade::is_alarm_of_upgrade(&now_state, &change) {
                    continue;
                }
                tracing::info!(?change, "proposing");
                if let Some(ApplyOutcome::Refused(why)) = node.propose(change).await {
                    tracing::debug!(why, "refused: the cluster's state has changed");
                }
            }
        }
    }
}

/// Whether the cluster is steady, has no request, and each member reports regularly that it leads or streams.
fn is_all_well(node: &Failover, reports: &BTreeMap<NodeName, ReceivedReport>) -> bool {
    let (state, now) = (node.state(), node.clock.now());
    let is_well = |r: &ReceivedReport| {
        let works = matches!(
            r.report.database,
            DatabaseState::Primary { .. } | DatabaseState::Following { streaming: true, .. }
        );
        works && now.since(r.at) < MAX_REPORT_GAP
    };
    is_steady(node)
        && state.request.is_none()
        && state.members.keys().all(|name| reports.get(name).is_some_and(is_well))
}

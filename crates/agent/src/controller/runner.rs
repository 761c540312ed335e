//! Runs the controller while this node leads consensus: collects the nodes' reports, decides, and proposes
//! changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{ApplyOutcome, Controller, FeatureLevel};

use crate::node::Node;

/// How often the controller runs when neither a report arrives nor the cluster's state changes.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the controller whenever this node leads consensus.
pub(crate) async fn run_controller(node: Arc<Node>) {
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
        while leader.borrow().as_ref() == Some(node.me()) {
            tokio::select! {
                () = sleep(STEP_INTERVAL) => {}
                () = node.reports.updated.notified() => {}
                _ = state.changed() => {}
                _ = leader.changed() => {}
            }
            let now_state = state.borrow_and_update().clone();
            if now_state.level < FeatureLevel::NEWEST {
                let consensus = node.consensus.status();
                controller.set_group(consensus.voters.into_iter().chain(consensus.learners).collect());
            }
            for change in controller.step(&now_state, &node.reports.received(), node.clock.now()) {
                tracing::info!(?change, "proposing");
                if let Some(ApplyOutcome::Refused(why)) = node.propose(change).await {
                    tracing::debug!(why, "refused: the cluster's state has changed");
                }
            }
        }
    }
}

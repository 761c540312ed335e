//! Tells consensus what it can't see of caution, pauses and avoided zones: the time, and its own absence.

use std::sync::Arc;
use std::time::Duration;

use trine_api::UpgradeStage::{Abandoning, Converting, Opening};
use trine_protocol::{Change, RestraintChange, RestraintMonitor, upgrade_order};

use super::Context;

const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// Within this many steps, a majority would have recorded that this node is missing.
const STEPS_WITHOUT_LEADER: u32 = 15;

/// Never returns.
pub(crate) async fn run_restraints(node: Arc<Context>) {
    tokio::join!(monitor(&node), report_lost_majorities(&node));
}

async fn monitor(node: &Context) {
    let (mut monitor, mut states) = (RestraintMonitor::default(), node.consensus.state());
    let mut was_cautious = false;
    loop {
        tokio::select! {
            () = node.ticks.wait(STEP_INTERVAL) => {}
            Ok(()) = states.changed() => {}
        }
        let state = node.state();
        match (&state.restraints.caution, was_cautious) {
            (Some(why), false) => tracing::warn!(%why, "caution begins"),
            (None, true) => tracing::info!("caution ends"),
            _ => {}
        }
        was_cautious = state.restraints.caution.is_some();
        if !node.consensus.is_leader() {
            monitor = RestraintMonitor::default();
            continue;
        }
        let change =
            if upgrade_order(&state).is_some_and(|o| matches!(o.stage, Converting | Opening | Abandoning)) {
                // A major upgrade stops all databases.
                (!state.restraints.watched.is_empty())
                    .then_some(RestraintChange::Excuse { node: None, for_ms: 0 })
            } else {
                let view = node.reports.fresh();
                let fresh = view.reports.iter().map(|(name, full)| (name, &full.report));
                monitor.step(
                    &state,
                    fresh,
                    node.config().caution_ends_after,
                    node.clock.now(),
                    node.clock.wall_ms(),
                )
            };
        if let Some(change) = change {
            let _ = node.propose(Change::Restrain(change)).await;
        }
    }
}

/// While two nodes of three are away, nobody can record their troubles.
async fn report_lost_majorities(node: &Context) {
    let mut leader = node.consensus.leader();
    // The nodes of a cluster that was stopped start one after the other.
    let _ = leader.wait_for(Option::is_some).await;
    // Steps are counted, because a machine that was suspended has seen nothing.
    let mut steps = 0_u32;
    loop {
        node.ticks.wait(STEP_INTERVAL).await;
        if leader.borrow().is_none() {
            steps = steps.saturating_add(1);
        } else if steps < STEPS_WITHOUT_LEADER
            || node.state().restraints.watched.is_empty()
            || node.propose(Change::Restrain(RestraintChange::MajorityWasLost)).await.is_some()
        {
            steps = 0;
        }
    }
}

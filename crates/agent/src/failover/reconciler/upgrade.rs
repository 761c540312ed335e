//! The steps of an upgrade that stop the database, or keep it from its goal.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_api::{UpgradeOrder, UpgradeStage};
use trine_engine_core::EngineError;
use trine_protocol::{Epoch, Goal, Repair, upgrade_order};

use super::lead::step_down_cleanly;
use super::{Outcome, ReconcileError};
use crate::failover::Failover;
use crate::features::upgrade;
use crate::features::upgrade::{advance, next_stage};
use crate::shared::Work;

/// How long the primary may make no progress with its changed pages, while it still serves.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an upgraded node keeps out of the election. The others may be unable to elect without it.
const ABSTENTION: Duration = Duration::from_secs(30);

/// The order for which this node has to give up the epoch that it leads.
pub(super) fn present_task(node: &Failover) -> Option<(UpgradeOrder, Epoch)> {
    let (epoch, state) = (node.serving.epoch()?, node.state());
    let order = upgrade_order(&state).filter(|order| order.nodes.contains(node.me()))?;
    let is_due = match order.stage {
        UpgradeStage::Converting => epoch == order.epoch,
        UpgradeStage::Abandoning => !state.is_open(),
        _ => false,
    };
    is_due.then_some((order, epoch))
}

/// The node seals nothing meanwhile, so no election counts a copy that is about to be replaced.
pub(super) async fn run_task(node: &Arc<Failover>, order: &UpgradeOrder, epoch: Epoch) {
    let _ = node.while_working(CHECKPOINT_TIMEOUT, node.fencing.prepare_stop()).await;
    step_down_cleanly(node, epoch).await;
    if order.stage == UpgradeStage::Abandoning {
        let mut states = node.consensus.state();
        drop(timeout(ABSTENTION, states.wait_for(|s| s.epoch > epoch && s.is_open())).await);
        return advance(node, order, UpgradeStage::Opening, None).await;
    }
    node.update_reconciler(|r| r.work = Some(Work::Other("upgrading its copy")));
    tokio::select! {
        converted = upgrade::convert(&node.upgrade, order) => if let Err(why) = converted {
            advance(node, order, UpgradeStage::Opening, Some(format!("on {}, {why}", node.me()))).await;
        },
        () = next_stage(node, Some(order)) => {}
    }
}

/// What the node waits for instead of working towards `goal`.
pub(super) fn hold(node: &Failover, goal: &Goal) -> Option<&'static str> {
    match goal {
        Goal::Seal { .. } => upgrade_order(&node.state())
            .filter(|order| order.stage == UpgradeStage::Converting && !order.nodes.contains(node.me()))
            .map(|_| "waiting until the primary has upgraded its copy"),
        Goal::Follow { .. } if upgrade::is_too_old_to_follow(&node.upgrade) => {
            Some("waiting for its upgrade, because the primary has a newer version")
        }
        _ => None,
    }
}

/// A copy of the other major version looks like that of another cluster, but may be replaced.
pub(super) fn replace_other_version(
    node: &Arc<Failover>,
    error: ReconcileError,
) -> Result<Outcome, ReconcileError> {
    let (ReconcileError::Engine { source, .. } | ReconcileError::CostlyStep { source, .. }) = &error else {
        return Err(error);
    };
    let EngineError::OtherCluster { found, expected, .. } = source else { return Err(error) };
    if ![found, expected].iter().all(|identity| upgrade::is_own_identity(&node.state(), **identity)) {
        return Err(error);
    }
    // No event announces a whole copy, because the tables are linked if they can be.
    node.update_reconciler(|r| (r.needs, r.rebuilds_for) = (Some(Repair::Rebuild), None));
    Ok(Outcome::RetrySoon)
}

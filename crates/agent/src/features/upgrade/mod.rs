//! Carries out upgrades. The order is a record in consensus, and each node does its part of the present
//! stage, so the work goes on after any crash, and without the command that has asked for it.

mod context;
mod major;
mod plan;
mod requests;
mod rolling;
mod state;
mod versions;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_api::{UpgradeOrder, UpgradeStage};
use trine_platform::{Disk, shorten};
use trine_protocol::{ApplyOutcome, Change, ClusterState, Record, SpecificationEdit, upgrade_order};

use crate::shared::Core;

pub(crate) use context::{Checkpoint, Context};
pub(crate) use major::{convert, is_own_identity};
pub(crate) use requests::{request, status};
pub(crate) use rolling::{due_order, is_too_old_to_follow, unusable_turn};
pub(crate) use state::{Upgrades, is_alarm_of_upgrade};
pub(crate) use versions::{installed_series, own_versions};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const WINDOW_INTERVAL: Duration = Duration::from_secs(2);

/// The pause before an upgrade is tried again within its window.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The longest failure or note in an order.
const MAX_TEXT: usize = 1500;

/// Never returns.
pub(crate) async fn run_upgrades(node: Arc<Context>, disk: Arc<dyn Disk>) {
    if node.config().volume.is_some()
        && let Some(program) = node.engine.versions().await.database
    {
        let _ = node.upgrades.volume_program.set(program);
    }
    loop {
        let order = upgrade_order(&node.state());
        let work = async {
            match &order {
                Some(order) if order.stage == UpgradeStage::Scheduled => begin_in_window(&node, order).await,
                Some(order) if order.stage == UpgradeStage::Rolling => {
                    rolling::work(&node, &disk, order).await
                }
                Some(order) => major::work(&node, order).await,
                None => {}
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = work => {}
            () = next_stage(&node, order.as_ref()) => {}
        }
    }
}

/// Waits until the cluster has left the stage of `order`.
pub(crate) async fn next_stage(node: &Core, order: Option<&UpgradeOrder>) {
    let mut states = node.consensus.state();
    if states.wait_for(|s| upgrade_order(s).as_ref().map(stage_of) != order.map(stage_of)).await.is_err() {
        // Consensus has ended, and so does the agent.
        std::future::pending::<()>().await;
    }
}

fn stage_of(order: &UpgradeOrder) -> (u64, UpgradeStage) {
    (order.number, order.stage)
}

/// The edit that stores an order.
pub(crate) fn edit_for(order: &UpgradeOrder) -> SpecificationEdit {
    let records = [order.entry()].into();
    SpecificationEdit { summary: order.to_string(), records, ..SpecificationEdit::default() }
}

/// Proposes an edit until it is applied. False: the cluster has left the stage of `order` before.
async fn revise(
    node: &Core,
    order: &UpgradeOrder,
    edit: impl Fn(&ClusterState, UpgradeOrder) -> SpecificationEdit,
) -> bool {
    loop {
        let state = node.state();
        let Some(now) = upgrade_order(&state).filter(|now| stage_of(now) == stage_of(order)) else {
            return false;
        };
        let edit = SpecificationEdit { after: state.specification.revision, ..edit(&state, now) };
        if let Some(ApplyOutcome::Applied(_)) = node.propose(Change::Revise(edit)).await {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Moves an order on, unless another node has. It keeps its first failure.
pub(crate) async fn advance(node: &Core, order: &UpgradeOrder, stage: UpgradeStage, failure: Option<String>) {
    let failure = failure.map(|why| shorten(&why, MAX_TEXT));
    revise(node, order, |_, now| {
        edit_for(&UpgradeOrder { stage, failure: now.failure.or(failure.clone()), ..now })
    })
    .await;
}

async fn until(mut is_reached: impl FnMut() -> bool) {
    while !is_reached() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether this node is the primary of an open epoch.
fn serves(node: &Context, state: &ClusterState) -> bool {
    state.is_open() && node.serving.epoch() == Some(state.epoch)
}

/// Days may have passed since the order, so the primary checks everything again.
async fn begin_in_window(node: &Context, order: &UpgradeOrder) {
    loop {
        sleep(WINDOW_INTERVAL).await;
        let is_open =
            node.config().maintenance_window.is_some_and(|window| window.contains(node.clock.wall_ms()));
        let state = node.state();
        if !is_open || !serves(node, &state) || !state.specification.ahead.is_empty() {
            continue;
        }
        let Ok(plan) = plan::survey(node, &state, order.major.is_some(), order.major).await else { continue };
        let Some(why) = plan.refusal.as_ref().map(|why| shorten(why, MAX_TEXT)) else {
            revise(node, order, |_, now| edit_for(&plan::begun(now, &plan, &state, node.clock.wall_ms())))
                .await;
            return;
        };
        if upgrade_order(&state).is_some_and(|now| now.failure.is_none()) {
            let edit = |_: &ClusterState, now| SpecificationEdit {
                summary: format!("the upgrade can't begin in its window yet: {why}"),
                ..edit_for(&UpgradeOrder { failure: Some(why.clone()), ..now })
            };
            revise(node, order, edit).await;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

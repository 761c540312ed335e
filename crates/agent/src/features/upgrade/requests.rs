//! Accepts the requests for upgrades.

use trine_api::{ApiError, UpgradePlan, UpgradeRequest, UpgradeStatus};
use trine_protocol::{Actor, upgrade_order};

use super::edit_for;
use super::plan::decide;
use crate::shared::{Core, read_state, revise};

pub(crate) async fn status(node: &Core) -> Result<UpgradeStatus, ApiError> {
    Ok(UpgradeStatus { order: upgrade_order(&*read_state(node).await?) })
}

pub(crate) async fn request(
    node: &Core,
    request: UpgradeRequest,
    actor: Actor,
) -> Result<UpgradePlan, ApiError> {
    let state = read_state(node).await?;
    let plan = decide(node, &state, &request).await?;
    if let Some(order) = plan.order.as_ref().filter(|_| plan.order != upgrade_order(&state)) {
        revise(node, Some(actor), &state, edit_for(order)).await?;
    }
    Ok(plan)
}

//! Upgrades.

use std::sync::Arc;

use axum::extract::State;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::{Admin, Reader};
use crate::server_state::ServerState;
use crate::{UpgradePlan, UpgradeRequest, UpgradeStatus};

pub(super) async fn status(_: Reader, State(s): State<Arc<ServerState>>) -> Reply<UpgradeStatus> {
    respond(s.control.upgrade_status()).await
}

pub(super) async fn request(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<UpgradeRequest>,
) -> Reply<UpgradePlan> {
    respond(s.control.upgrade(request, actor)).await
}

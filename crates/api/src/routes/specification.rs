//! The settings of the cluster.

use std::sync::Arc;

use axum::extract::State;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::{Admin, Viewer};
use crate::server_state::ServerState;
use crate::{SettingsPlan, SettingsRequest, SpecificationView};

pub(super) async fn show(_: Viewer, State(s): State<Arc<ServerState>>) -> Reply<SpecificationView> {
    respond(s.control.specification()).await
}

pub(super) async fn change(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<SettingsRequest>,
) -> Reply<SettingsPlan> {
    respond(s.control.change_settings(request, actor)).await
}

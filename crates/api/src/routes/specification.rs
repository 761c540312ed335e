//! The settings of the cluster.

use std::sync::Arc;

use axum::extract::State;
use trine_config::is_custom_parameter;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::{Admin, Operator, ViewerOrAdmin};
use crate::server_state::ServerState;
use crate::{RestartRequest, RolloutStatus, SettingsPlan, SettingsRequest, SpecificationView};

pub(super) async fn show(
    ViewerOrAdmin { is_admin }: ViewerOrAdmin,
    State(s): State<Arc<ServerState>>,
) -> Reply<SpecificationView> {
    respond(async {
        let mut view = s.control.specification().await?;
        for setting in view.settings.iter_mut().filter(|_| !is_admin) {
            if setting.key.strip_prefix("engine.parameters.").is_some_and(is_custom_parameter) {
                setting.value.iter_mut().for_each(|value| "\"…\"".clone_into(value));
                setting.drift.values_mut().for_each(|text| "another value".clone_into(text));
            }
        }
        Ok(view)
    })
    .await
}

pub(super) async fn change(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<SettingsRequest>,
) -> Reply<SettingsPlan> {
    respond(s.control.change_settings(request, actor)).await
}

pub(super) async fn restart(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<RestartRequest>,
) -> Reply<RolloutStatus> {
    respond(s.control.restart(request, actor)).await
}

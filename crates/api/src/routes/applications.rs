//! The users and databases of applications.

use std::sync::Arc;

use axum::extract::State;
use trine_protocol::Applications;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::{Admin, Viewer};
use crate::server_state::ServerState;
use crate::{ApplicationAnswer, ApplicationRequest};

pub(super) async fn list(_: Viewer, State(s): State<Arc<ServerState>>) -> Reply<Applications> {
    respond(s.control.applications()).await
}

pub(super) async fn change(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<ApplicationRequest>,
) -> Reply<ApplicationAnswer> {
    respond(async { Ok(s.control.change_applications(request, actor).await?.into()) }).await
}

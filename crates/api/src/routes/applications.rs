//! The users, databases and sessions of applications.

use std::sync::Arc;

use axum::extract::State;
use trine_protocol::Applications;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::{Admin, Operator, Viewer, ViewerOrAdmin};
use crate::server_state::ServerState;
use crate::{Activity, ApplicationAnswer, ApplicationRequest, EndSessionRequest, GrantRequest};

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

pub(super) async fn grant(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<GrantRequest>,
) -> Reply<ApplicationAnswer> {
    respond(async { Ok(s.control.grant(request, actor).await?.into()) }).await
}

pub(super) async fn activity(caller: ViewerOrAdmin, State(s): State<Arc<ServerState>>) -> Reply<Activity> {
    let shown = async {
        let mut activity = s.control.activity().await?;
        if !caller.is_admin {
            activity.hide_statements();
        }
        Ok(activity)
    };
    respond(shown).await
}

/// Answers with the request that was carried out.
pub(super) async fn end_session(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<EndSessionRequest>,
) -> Reply<EndSessionRequest> {
    respond(async { s.control.end_session(request.clone(), actor).await.map(|()| request) }).await
}

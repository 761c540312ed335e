//! Operator requests, and what they would do.

use std::sync::Arc;

use axum::extract::State;
use tracing::info;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::Operator;
use crate::server_state::ServerState;
use crate::{Accepted, Preview, Request};

pub(super) async fn request(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<Request>,
) -> Reply<Accepted> {
    info!(?request, actor = actor.name, from = %actor.from, "a request through the API");
    respond(s.control.request(request, actor)).await
}

pub(super) async fn cancel(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
) -> Reply<Accepted> {
    respond(s.control.cancel(actor)).await
}

pub(super) async fn write_alone(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
) -> Reply<Accepted> {
    respond(s.control.write_alone(actor)).await
}

pub(super) async fn preview(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    JsonBody(request): JsonBody<Request>,
) -> Reply<Preview> {
    respond(s.control.preview(request)).await
}

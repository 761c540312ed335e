//! Promotion, demotion, and following.

use std::sync::Arc;

use axum::extract::State;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::Admin;
use crate::server_state::ServerState;
use crate::{SiteAnswer, SiteRequest};

pub(super) async fn change(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<SiteRequest>,
) -> Reply<SiteAnswer> {
    respond(s.control.change_site(request, actor)).await
}

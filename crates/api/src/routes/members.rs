//! Changes of the members.

use std::sync::Arc;

use axum::extract::State;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::Admin;
use crate::server_state::ServerState;
use crate::{MembersAnswer, MembersRequest};

pub(super) async fn change(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<MembersRequest>,
) -> Reply<MembersAnswer> {
    respond(s.control.change_members(request, actor)).await
}

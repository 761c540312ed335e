//! Named tokens.

use std::sync::Arc;

use axum::extract::State;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::Admin;
use crate::server_state::ServerState;
use crate::{ChangedToken, TokenList, TokenRequest};

pub(super) async fn list(_: Admin, State(s): State<Arc<ServerState>>) -> Reply<TokenList> {
    Reply::ok(&TokenList { tokens: s.control.named_tokens().into_iter().map(|record| record.view).collect() })
}

pub(super) async fn change(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<TokenRequest>,
) -> Reply<ChangedToken> {
    respond(s.control.change_token(request, actor)).await
}

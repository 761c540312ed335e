//! Base backups that people ask for.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;

use crate::answers::{error_response, read_json, respond};
use crate::permission::Operator;
use crate::server_state::ServerState;

pub(super) async fn start(_: Operator, State(s): State<Arc<ServerState>>, request: Request) -> Response {
    match read_json(request).await {
        Ok(backup) => respond(s.control.start_backup(backup)).await,
        Err((refusal, status)) => error_response(&refusal, status),
    }
}

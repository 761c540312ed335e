//! The drills that are under way, or over.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, Request, State};
use axum::response::Response;
use http::StatusCode;

use super::requests::actor;
use crate::ApiError;
use crate::answers::{error_response, read_json, respond};
use crate::http_server::Caller;
use crate::permission::{Operator, Reader};
use crate::server_state::ServerState;

pub(super) async fn drills(_: Reader, State(s): State<Arc<ServerState>>) -> Response {
    respond(s.control.drills()).await
}

pub(super) async fn record(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    let actor = actor(&caller, request.headers());
    match read_json(request).await {
        Ok(drill) => respond(s.control.record_drill(drill, actor)).await,
        Err((refusal, status)) => error_response(&refusal, status),
    }
}

pub(super) async fn drill(
    _: Reader,
    State(s): State<Arc<ServerState>>,
    id: Result<Path<String>, PathRejection>,
) -> Response {
    let id = id.map(|Path(id)| id).unwrap_or_default();
    let found = s.control.drills().await.map(|all| all.into_iter().find(|drill| drill.id == id));
    if let Ok(None) = found {
        let missing = ApiError::wrong_use("there is no drill of this name: see /v1/drills");
        return error_response(&missing, StatusCode::NOT_FOUND);
    }
    respond(std::future::ready(found)).await
}

//! Operator requests, and what they would do.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::response::Response;
use http::{HeaderMap, HeaderValue};
use tracing::info;
use trine_protocol::{Actor, ActorRole};

use crate::Request;
use crate::answers::{error_response, read_json, respond};
use crate::http_server::Caller;
use crate::permission::Operator;
use crate::server_state::ServerState;

/// The header with the name of the client's user.
pub(crate) const ACTOR_HEADER: &str = "trine-user";
/// The maximum length of that name, in characters.
const MAX_USER_NAME_LENGTH: usize = 64;

pub(super) async fn request(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    request: axum::extract::Request,
) -> Response {
    let actor = actor(&caller, request.headers());
    match read_json::<Request>(request).await {
        Ok(request) => {
            info!(?request, actor = actor.name, from = %actor.from, "a request through the API");
            respond(s.control.request(request, actor)).await
        }
        Err((refusal, status)) => error_response(&refusal, status),
    }
}

pub(super) async fn cancel(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Response {
    respond(s.control.cancel(actor(&caller, &headers))).await
}

pub(super) async fn write_alone(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Response {
    respond(s.control.write_alone(actor(&caller, &headers))).await
}

pub(super) async fn preview(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    request: axum::extract::Request,
) -> Response {
    match read_json::<Request>(request).await {
        Ok(request) => respond(s.control.preview(request)).await,
        Err((refusal, status)) => error_response(&refusal, status),
    }
}

/// The person behind a request that may change the cluster. The name comes from the client; control
/// characters are removed.
pub(super) fn actor(caller: &Caller, headers: &HeaderMap) -> Actor {
    let said = headers.get(ACTOR_HEADER).map_or(&b""[..], HeaderValue::as_bytes);
    let text = String::from_utf8_lossy(said);
    let name: String = text.chars().filter(|c| !c.is_control()).take(MAX_USER_NAME_LENGTH).collect();
    let name = if name.trim().is_empty() { "an operator".to_owned() } else { name };
    Actor { name, role: ActorRole::Operator, from: caller.address.to_canonical() }
}

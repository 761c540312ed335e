//! Logs refused changes. They leave no event, or strangers could write to consensus.

use std::sync::Arc;

use axum::extract::{Extension, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{Method, StatusCode};
use tracing::warn;

use crate::http_server::Caller;
use crate::server_state::ServerState;

/// Also logs a read that the caller's role forbids. Never logs a body, which may contain secrets.
pub(super) async fn log_refusal(
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let (method, uri, headers) = (request.method().clone(), request.uri().clone(), request.headers().clone());
    let response = next.run(request).await;
    let status = response.status();
    if status == StatusCode::FORBIDDEN || (method == Method::POST && status.is_client_error()) {
        let holder = s.access.holder(&headers);
        // Strangers can neither fill the log, nor hide what a token's holder has tried.
        if let Some(suppressed) = if holder.is_some() { Some(0) } else { s.stranger_log.allow() } {
            let token = holder.as_ref().map(|holder| holder.name().unwrap_or("api_token"));
            let (from, path, status) = (caller.address.to_canonical(), uri.path(), status.as_u16());
            warn!(token, %from, %method, path, status, suppressed, "a request was refused");
        }
    }
    response
}

//! Reads the bodies of requests, and writes the answers.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::{ApiError, ErrorCode};

/// How long the server may take to answer. A request waits for consensus, which elects a leader in much less
/// time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a client may take to send its request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the JSON in a request's body. An empty body counts as `{}`.
///
/// # Errors
/// The refusal for the client.
pub(crate) async fn read_json<T: DeserializeOwned>(request: Request) -> Result<T, (ApiError, StatusCode)> {
    let body = match timeout(BODY_TIMEOUT, Bytes::from_request(request, &())).await {
        Ok(Ok(body)) => body,
        Ok(Err(e)) => return Err((ApiError::wrong_use(e.body_text()), e.status())),
        Err(_) => {
            let message = format!("the request's body did not arrive within {} s", BODY_TIMEOUT.as_secs());
            return Err((ApiError::wrong_use(message), StatusCode::REQUEST_TIMEOUT));
        }
    };
    let text: &[u8] = if body.is_empty() { b"{}" } else { &body };
    serde_json::from_slice(text)
        .map_err(|e| (ApiError::wrong_use(format!("invalid request: {e}")), StatusCode::BAD_REQUEST))
}

/// Waits for the result of a request, and answers with its JSON.
pub(crate) async fn respond<T: Serialize>(work: impl Future<Output = Result<T, ApiError>>) -> Response {
    match timeout(RESPONSE_TIMEOUT, work).await {
        Ok(Ok(value)) => json_response(&value, StatusCode::OK),
        Ok(Err(refusal)) => refusal_response(&refusal),
        Err(_) => {
            let seconds = RESPONSE_TIMEOUT.as_secs();
            let message = format!("no answer within {seconds} s: see the result in `trine status`");
            error_response(&ApiError::unknown(message), StatusCode::GATEWAY_TIMEOUT)
        }
    }
}

/// The answer to a request that the agent has refused.
pub(crate) fn refusal_response(refusal: &ApiError) -> Response {
    let status = match refusal.code {
        ErrorCode::Failed | ErrorCode::NoMajority | ErrorCode::NotYet => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::Unknown => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::WrongUse => StatusCode::BAD_REQUEST,
        ErrorCode::Unsafe => StatusCode::CONFLICT,
        ErrorCode::Unauthorized => StatusCode::UNAUTHORIZED,
    };
    error_response(refusal, status)
}

pub(crate) fn error_response(refusal: &ApiError, status: StatusCode) -> Response {
    json_response(refusal, status)
}

pub(crate) fn json_response<T: Serialize>(value: &T, status: StatusCode) -> Response {
    match serde_json::to_vec(value) {
        Ok(mut body) => {
            body.push(b'\n');
            let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
            (status, headers, Body::from(body)).into_response()
        }
        Err(e) => (StatusCode::INTERNAL_SERVER_ERROR, e.to_string()).into_response(),
    }
}

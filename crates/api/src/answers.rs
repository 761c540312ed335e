//! Writes the answers.

use std::marker::PhantomData;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::{HeaderName, HeaderValue, StatusCode, header};
use serde::Serialize;
use tokio::time::timeout;

use crate::{ApiError, ErrorCode};

/// How long the server may take to answer. A request waits for consensus, which elects a leader in much less
/// time.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The JSON of a `T`, or a refusal. No other answer can be made, so a handler keeps to its description.
pub(crate) struct Reply<T>(Response, PhantomData<fn() -> T>);

impl<T: Serialize> Reply<T> {
    pub(crate) fn ok(value: &T) -> Self {
        Self(json_response(value, StatusCode::OK), PhantomData)
    }

    pub(crate) fn refused(refusal: &ApiError) -> Self {
        Self(refusal_response(refusal), PhantomData)
    }

    /// A refusal with a more exact status than its code has.
    pub(crate) fn refused_as(refusal: &ApiError, status: StatusCode) -> Self {
        Self(error_response(refusal, status), PhantomData)
    }

    /// With `is_final`, a failure is a conflict with the cluster's state, which no repetition resolves.
    pub(crate) fn conflict_if(mut self, is_final: bool) -> Self {
        if is_final && self.0.extensions().get() == Some(&ErrorCode::Failed) {
            *self.0.status_mut() = StatusCode::CONFLICT;
        }
        self
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: Option<HeaderValue>) -> Self {
        self.0.headers_mut().extend(value.map(|value| (name, value)));
        self
    }
}

impl<T> IntoResponse for Reply<T> {
    fn into_response(self) -> Response {
        self.0
    }
}

/// Waits for the result of a request, and answers with its JSON.
pub(crate) async fn respond<T: Serialize>(work: impl Future<Output = Result<T, ApiError>>) -> Reply<T> {
    match timeout(RESPONSE_TIMEOUT, work).await {
        Ok(Ok(value)) => Reply::ok(&value),
        Ok(Err(refusal)) => Reply::refused(&refusal),
        Err(_) => {
            let seconds = RESPONSE_TIMEOUT.as_secs();
            let message = format!("no answer within {seconds} s: see the result in `trine status`");
            Reply::refused(&ApiError::unknown(message))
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
    let mut response = error_response(refusal, status);
    response.extensions_mut().insert(refusal.code);
    response
}

pub(crate) fn error_response(refusal: &ApiError, status: StatusCode) -> Response {
    json_response(refusal, status)
}

fn json_response<T: Serialize>(value: &T, status: StatusCode) -> Response {
    match serde_json::to_vec(value) {
        Ok(mut body) => {
            body.push(b'\n');
            let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
            (status, headers, Body::from(body)).into_response()
        }
        Err(e) => (StatusCode::INTERNAL_SERVER_ERROR, e.to_string()).into_response(),
    }
}

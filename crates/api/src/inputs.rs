//! What a handler reads from a request. If that is malformed, the handler does not run.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Extension, FromRequest, FromRequestParts, Query, Request};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use schemars::{JsonSchema, schema_for};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use trine_protocol::{Actor, ActorRole};

use crate::ApiError;
use crate::access::Holder;
use crate::answers::error_response;
use crate::http_server::Caller;

/// How long a client may take to send its request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The header with the name of the client's user.
pub(crate) const ACTOR_HEADER: &str = "trine-user";
/// The maximum length of that name, in characters.
const MAX_USER_NAME_LENGTH: usize = 64;

/// The parameters of the query.
pub(crate) struct Params<T>(pub(crate) T);

/// The JSON in the body. An empty body counts as `{}`.
pub(crate) struct JsonBody<T>(pub(crate) T);

/// The body of a request that needs none.
pub(crate) struct NoBody;

/// The person behind a request that may change the cluster. See [`Actor::name`].
pub(crate) struct Acting(pub(crate) Actor);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let Query(query) =
            Query::try_from_uri(&parts.uri).map_err(|e| malformed(e.body_text(), e.status()))?;
        Ok(Self(query))
    }
}

impl<S: Sync, T: DeserializeOwned + JsonSchema> FromRequest<S> for JsonBody<T> {
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        let body = read_body::<T>(request).await?;
        let text: &[u8] = if body.is_empty() { b"{}" } else { &body };
        serde_json::from_slice(text)
            .map(Self)
            .map_err(|e| malformed(format!("invalid request: {e}"), StatusCode::BAD_REQUEST))
    }
}

impl<S: Sync> FromRequest<S> for NoBody {
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        read_body::<()>(request).await.map(|_| Self)
    }
}

/// Refuses a request for a dry run unless `T` has one. Some types ignore what they do not know, and the
/// request would be carried out.
async fn read_body<T: JsonSchema>(request: Request) -> Result<Bytes, Response> {
    const DRY_RUN: &str = "dry_run";
    let mut query = request.uri().query().unwrap_or_default().split('&');
    let is_in_query = query.any(|pair| pair.starts_with(DRY_RUN) && !pair.ends_with("=false"));
    let Ok(body) = timeout(BODY_TIMEOUT, Bytes::from_request(request, &())).await else {
        let message = format!("the request's body did not arrive within {} s", BODY_TIMEOUT.as_secs());
        return Err(malformed(message, StatusCode::REQUEST_TIMEOUT));
    };
    let body = body.map_err(|e| malformed(e.body_text(), e.status()))?;
    let fields: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_in_body = fields.get(DRY_RUN).is_some_and(|value| *value != false && !value.is_null());
    if is_in_query || (is_in_body && !schema_for!(T).as_value().to_string().contains("\"dry_run\":")) {
        let message = "this request takes no dry_run here, so nothing was done: see /v1/preview and \
                       /v1/openapi.json";
        return Err(malformed(message.to_owned(), StatusCode::BAD_REQUEST));
    }
    Ok(body)
}

impl<S: Sync> FromRequestParts<S> for Acting {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let caller = Extension::<Caller>::from_request_parts(parts, &()).await;
        let from = caller.map_err(IntoResponse::into_response)?.address.to_canonical();
        let said = parts.headers.get(ACTOR_HEADER).map_or(&b""[..], HeaderValue::as_bytes);
        let text = String::from_utf8_lossy(said);
        let name: String = text.chars().filter(|c| !c.is_control()).take(MAX_USER_NAME_LENGTH).collect();
        let name = match (parts.extensions.get::<Holder>().and_then(Holder::name), name.trim()) {
            (Some(token), "") => format!("token {token}"),
            (Some(token), said) => format!("token {token} ({said})"),
            (None, "") => "an operator".to_owned(),
            // What a client says must not pass for a verified name.
            (None, said) if said.starts_with("token ") => format!("user {said}"),
            (None, _) => name,
        };
        Ok(Self(Actor { name, role: ActorRole::Operator, from }))
    }
}

fn malformed(message: String, status: StatusCode) -> Response {
    error_response(&ApiError::wrong_use(message), status)
}

//! The paths of the API.

mod backups;
mod cluster;
mod drills;
mod files;
mod login;
mod metrics;
mod notifications;
mod replicas;
mod requests;

use std::future::ready;
use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{get, post};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use trine_console::FILES;

use crate::ApiError;
use crate::answers::error_response;
use crate::http_server::Caller;
use crate::server_state::ServerState;
use crate::stream::{self, Streams};

pub(crate) use login::LoginLink;
pub(crate) use requests::ACTOR_HEADER;

/// The maximum size of a request's body, in bytes. A request has a few hundred bytes.
const MAX_BODY_BYTES: usize = 64 * 1024;
/// The maximum size of a login, in bytes. Strangers may send logins, so they must not hold much memory.
const MAX_LOGIN_BYTES: usize = 1024;
/// What the console's page may do in a browser: load its own files and talk to its own server. No text of a
/// cluster can become code there.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self'; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
     require-trusted-types-for 'script'";

/// Creates the router of the API's port.
pub(crate) fn router(state: Arc<ServerState>) -> Router {
    let mut router: Router<Arc<ServerState>> = Router::new()
        .route("/metrics", get(metrics::metrics))
        .route("/v1/history", get(metrics::history))
        .route("/v1/history/series", get(metrics::history_series))
        .route("/v1/status", get(cluster::status))
        .route("/v1/events", get(cluster::events))
        .route("/v1/availability", get(cluster::availability))
        .route("/v1/stream", get(stream::stream))
        .route("/v1/cancel", post(requests::cancel))
        .route("/v1/write-alone", post(requests::write_alone))
        .route("/v1/drills", get(drills::drills).post(drills::record))
        .route("/v1/drills/{id}", get(drills::drill))
        .route("/v1/endpoints", get(cluster::endpoints))
        .route("/v1/doctor", get(cluster::doctor))
        .route("/v1/notify/test", post(notifications::test))
        .route("/v1/backup", post(backups::start))
        .route("/v1/backups", get(backups::catalog))
        .route("/v1/backups/plan", get(backups::plan))
        .route(
            "/v1/replicas",
            post(replicas::report).layer(DefaultBodyLimit::max(replicas::MAX_REPORT_BYTES)),
        )
        .route("/v1/replicas/token", get(replicas::token))
        .route("/v1/request", post(requests::request))
        .route("/v1/preview", post(requests::preview))
        .route("/v1/login", post(login::log_in).layer(DefaultBodyLimit::max(MAX_LOGIN_BYTES)))
        .route("/v1/login-link", post(login::login_link))
        .route("/v1/logout", post(login::log_out))
        .route("/v1/session", get(login::session));
    for file in FILES {
        router = router.route(file.path, get(move |headers: HeaderMap| ready(files::file(file, &headers))));
    }
    router
        .fallback(no_such_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(Extension(Arc::new(Streams::default())))
        .layer(from_fn_with_state(Arc::clone(&state), metrics::count_request))
        .layer(from_fn_with_state(Arc::clone(&state), complete_response))
        .with_state(state)
}

/// Answers a health check, for example `/primary`. Refuses all other paths that no route has.
async fn no_such_path(
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    s.health(&caller, &method, &uri, &headers).unwrap_or_else(|| {
        let refusal = ApiError::wrong_use("there is no such path: see /v1/status");
        error_response(&refusal, StatusCode::NOT_FOUND)
    })
}

/// Answers a health check on a path that also has a route: `OPTIONS /`, where `GET` leads to the console.
/// Refuses all other methods that the route does not have.
async fn wrong_method(
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    s.health(&caller, &method, &uri, &headers).unwrap_or_else(|| {
        let refusal = ApiError::wrong_use("this path does not allow this method");
        error_response(&refusal, StatusCode::METHOD_NOT_ALLOWED)
    })
}

/// Adds the headers that every answer has, and a newer cookie if the session needs one.
async fn complete_response(State(s): State<Arc<ServerState>>, request: Request, next: Next) -> Response {
    let cookie = s.access.renewed_cookie(request.headers());
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    // A login and a logout set a cookie of their own.
    if let Some(cookie) = cookie.filter(|_| !headers.contains_key(header::SET_COOKIE)) {
        headers.insert(header::SET_COOKIE, cookie);
    }
    response
}

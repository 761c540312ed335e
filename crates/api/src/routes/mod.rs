//! The paths of the API.

mod applications;
mod backups;
mod cluster;
mod drills;
mod files;
mod login;
mod members;
mod metrics;
mod notifications;
mod refusals;
mod replicas;
mod requests;
mod rotation;
mod site;
mod specification;
mod switchover;
mod table;
mod tokens;
mod upgrade;

use std::future::ready;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use serde_json::Value;
use trine_console::FILES;

use crate::ApiError;
use crate::access::SESSION_HEADER;
use crate::answers::{Reply, error_response};
use crate::http_server::Caller;
use crate::permission::Reader;
use crate::server_state::ServerState;
use crate::stream::{self, Streams};

pub(crate) use login::LoginLink;
use table::{Routes, get, post};

/// The maximum size of a request's body, in bytes. A request has a few hundred bytes.
const MAX_BODY_BYTES: usize = 64 * 1024;
/// The maximum size of a login, in bytes. Strangers may send logins, so they must not hold much memory.
const MAX_LOGIN_BYTES: usize = 1024;
/// What the console's page may do in a browser: load its own files and talk to its own server. No text of a
/// cluster can become code there.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self'; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
     require-trusted-types-for 'script'";

fn routes() -> Routes {
    Routes::default()
        .route("/metrics", get(metrics::metrics, "getMetrics", "The metrics of this node"))
        .route("/v1/openapi.json", get(description, "getDescription", "This description"))
        .route("/v1/history", get(metrics::history, "getHistory", "Earlier values of this node's metrics"))
        .route("/v1/history/series", get(metrics::history_series, "listSeries", "The series with a history"))
        .route("/v1/status", get(cluster::status, "getStatus", "The cluster, its nodes and its alarms"))
        .route("/v1/rollout", get(cluster::rollout, "getRollout", "How far a change has come"))
        .route("/v1/specification", get(specification::show, "getSpecification", "Settings and history"))
        .route("/v1/specification", post(specification::change, "changeSettings", "Change settings"))
        .route("/v1/restart", post(specification::restart, "restart", "Restart databases in turn"))
        .route("/v1/logs", get(cluster::logs, "getLogs", "Lines of a node's log"))
        .route("/v1/events", get(cluster::events, "listEvents", "The cluster's decisions, oldest first"))
        .route("/v1/availability", get(cluster::availability, "getAvailability", "A month's availability"))
        .route("/v1/stream", get(stream::stream, "stream", "The status and the events as they happen"))
        .route("/v1/settings", get(cluster::settings, "getSettings", "The settings of this node's database"))
        .route("/v1/endpoints", get(cluster::endpoints, "getEndpoints", "URIs for clients, with passwords"))
        .route("/v1/doctor", get(cluster::doctor, "examine", "Look for what would hurt in a failover"))
        .route("/v1/request", post(requests::request, "request", "Ask for a switchover or another change"))
        .route("/v1/preview", post(requests::preview, "preview", "What a request would do"))
        .route("/v1/switchover", post(switchover::request, "switchover", "Switch over, by force if asked"))
        .route("/v1/switchover/plan", post(switchover::plan, "planSwitchover", "Which sessions would end"))
        .route("/v1/switchover/moves", get(switchover::moves, "getMoves", "A switchover's sessions"))
        .route("/v1/moves", get(switchover::totals, "getMoveTotals", "All sessions that moved and ended"))
        .route("/v1/rebuild", post(requests::rebuild, "rebuild", "Make a new copy, by force if asked"))
        .route("/v1/members", post(members::change, "changeMembers", "Add, remove or replace nodes"))
        .route("/v1/restraints", post(requests::restrain, "restrain", "Pause for a time, or avoid a zone"))
        .route("/v1/cancel", post(requests::cancel, "cancel", "End the request under way"))
        .route("/v1/write-alone", post(requests::write_alone, "writeAlone", "Let a survivor commit alone"))
        .route("/v1/upgrade", get(upgrade::status, "getUpgrade", "How far the latest upgrade has come"))
        .route("/v1/upgrade", post(upgrade::request, "upgrade", "Check, start or cancel an upgrade"))
        .route("/v1/drills", get(drills::drills, "listDrills", "The latest drills of all nodes"))
        .route("/v1/drills", post(drills::record, "recordDrill", "Store a finished drill; returns its id"))
        .route("/v1/drill-rows", post(drills::rows, "drillRows", "Write or read a drill's rows in a volume"))
        .route("/v1/drills/{id}", get(drills::drill, "getDrill", "One drill"))
        .route("/v1/secrets", post(rotation::secret, "rotateSecret", "Replace a password or the token"))
        .route("/v1/certificates", get(rotation::list, "listCertificates", "The nodes' certificates"))
        .route("/v1/certificates", post(rotation::install, "rotateCertificates", "Replace certificates"))
        .route("/v1/notify/test", post(notifications::test, "testNotifications", "Send a test alarm"))
        .route("/v1/applications", get(applications::list, "listApplications", "The users and databases"))
        .route(
            "/v1/applications",
            post(applications::change, "changeApplications", "Change a user or database"),
        )
        .route("/v1/applications/grant", post(applications::grant, "grantRight", "Give a user a right"))
        .route("/v1/activity", get(applications::activity, "getActivity", "The sessions and statements"))
        .route(
            "/v1/activity/end",
            post(applications::end_session, "endSession", "End a session or statement"),
        )
        .route("/v1/site", post(site::change, "changeSite", "Promote, demote, or follow"))
        .route("/v1/backup", post(backups::start, "startBackup", "Begin a base backup on this node"))
        .route("/v1/backups", get(backups::catalog, "listBackups", "What the store can restore"))
        .route("/v1/backups/plan", get(backups::plan, "planRestore", "What a restore would read"))
        .route("/v1/backups/hold", post(backups::hold, "addHold", "Keep backups from being deleted"))
        .route("/v1/backups/release", post(backups::release, "removeHold", "Remove a hold"))
        .route("/v1/backups/delete", post(backups::delete, "deleteBackup", "Delete a named backup"))
        .route(
            "/v1/replicas",
            post(replicas::report, "reportReplica", "Report as a read replica")
                .max_body(replicas::MAX_REPORT_BYTES),
        )
        .route("/v1/replicas/token", get(replicas::token, "getReplicaToken", "The token for read replicas"))
        .route("/v1/login", post(login::log_in, "logIn", "Begin a console session").max_body(MAX_LOGIN_BYTES))
        .route("/v1/login-link", post(login::login_link, "makeLoginLink", "Make a link that logs in once"))
        .route("/v1/logout", post(login::log_out, "logOut", "End the console session"))
        .route("/v1/session", get(login::session, "getSession", "Whether the caller is logged in"))
        .route("/v1/tokens", get(tokens::list, "listTokens", "The named tokens, without their secrets"))
        .route("/v1/tokens", post(tokens::change, "changeToken", "Create or revoke a named token"))
}

async fn description(_: Reader) -> Reply<Value> {
    static DESCRIPTION: LazyLock<Value> = LazyLock::new(|| routes().describe());
    Reply::ok(&*DESCRIPTION)
}

/// Creates the router of the API's port.
pub(crate) fn router(state: Arc<ServerState>) -> Router {
    let mut router =
        routes().into_router().route_layer(from_fn_with_state(Arc::clone(&state), refusals::log_refusal));
    for file in FILES {
        let send = move |headers: HeaderMap| ready(files::file(file, &headers));
        router = router.route(file.path, axum::routing::get(send));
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

/// Adds the headers that every answer has, and a renewed session if one is due.
async fn complete_response(State(s): State<Arc<ServerState>>, request: Request, next: Next) -> Response {
    s.access.learn_missed_logouts(request.headers()).await;
    let renewed = s.access.renewed(request.headers());
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    // A login sets a session of its own.
    if let Some(renewed) = renewed {
        headers.entry(SESSION_HEADER).or_insert(renewed);
    }
    response
}

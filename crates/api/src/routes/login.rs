//! Login to the web console, and logout.

use std::sync::Arc;

use axum::extract::{Extension, FromRequestParts, State};
use axum::response::Response;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::info;
use trine_protocol::NodeName;

use crate::access::{Credential, Holder, Login, LoginError, SESSION_HEADER, is_cross_site};
use crate::answers::{Reply, error_response, respond};
use crate::http_server::Caller;
use crate::inputs::{JsonBody, NoBody};
use crate::openapi::Described;
use crate::permission::Viewer;
use crate::server_state::ServerState;
use crate::{ApiError, ErrorCode, TokenRole};

/// A link that logs a person in.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct LoginLink {
    /// The console's address with a code. The code is behind `#`, so browsers send it to no server by
    /// themselves.
    pub(crate) url: String,
}

/// Whom a login link is for.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LinkRequest {
    /// The node whose console the link opens. `None`: this node.
    #[serde(default, rename = "for")]
    node: Option<NodeName>,
}

/// A session that has begun. The answer has it in the header `Trine-Session`.
#[derive(Serialize, JsonSchema)]
pub(super) struct NewSession {
    /// When the session ends, in milliseconds since the Unix epoch.
    expires_ms: u64,
}

/// Whether the caller is logged in, and to which cluster.
#[derive(Serialize, JsonSchema)]
pub(super) struct SessionView {
    /// Whether the request has a token, or belongs to a session.
    logged_in: bool,
    /// When the session ends, in milliseconds since the Unix epoch. `None`: there is no session.
    expires_ms: Option<u64>,
    /// The cluster's name.
    cluster: String,
    /// The cluster's identity.
    cluster_id: String,
    /// What the caller may do. `None`: not logged in.
    role: Option<TokenRole>,
    /// The name of the caller's token. `None`: the cluster's own token, or not logged in.
    name: Option<String>,
}

/// A caller who may try to log in: no page of another site.
pub(super) struct Visitor;

impl Described for Visitor {}

impl FromRequestParts<Arc<ServerState>> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, s: &Arc<ServerState>) -> Result<Self, Response> {
        if is_cross_site(&parts.headers) {
            return Err(forbidden("only the console's own page can log in"));
        }
        if !s.access.is_known_host(&parts.headers) {
            return Err(forbidden(
                "nobody can log in under this host name: use the node's address, or add the name to \
                 api.names with `trine set`",
            ));
        }
        Ok(Self)
    }
}

/// Starts a session.
pub(super) async fn log_in(
    _: Visitor,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(credential): JsonBody<Credential>,
) -> Reply<NewSession> {
    match s.access.log_in(caller.address, &headers, &credential) {
        Ok(session) => {
            caller.pending.mark_authenticated();
            Reply::ok(&NewSession { expires_ms: session.expires_ms() })
                .with_header(SESSION_HEADER, s.access.sealed(&session))
        }
        Err(error @ LoginError::Delayed { seconds }) => {
            let refusal = ApiError::failed(error.to_string());
            Reply::refused_as(&refusal, StatusCode::TOO_MANY_REQUESTS)
                .with_header(header::RETRY_AFTER, Some(HeaderValue::from(seconds)))
        }
        Err(error) => {
            let refusal = ApiError { code: ErrorCode::Unauthorized, message: error.to_string() };
            Reply::refused(&refusal)
        }
    }
}

/// Makes a link that logs one person in, once, with the caller's token. If the serving node dies, the
/// console's page goes on with such a link at another node, because a page's storage belongs to one origin.
pub(super) async fn login_link(
    _: Viewer,
    Extension(holder): Extension<Holder>,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    JsonBody(LinkRequest { node }): JsonBody<LinkRequest>,
) -> Reply<LoginLink> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let address = match (&node, host) {
        (Some(node), _) => match s.control.status().await {
            Ok(status) => status.api_url(node).map(str::to_owned),
            Err(refusal) => return Reply::refused(&refusal),
        },
        // The caller has reached this node at this address, so a browser beside the caller can, too.
        (None, host) => host.map(|host| format!("{}://{host}", s.scheme)),
    };
    let Some(address) = address else {
        let refusal = ApiError::wrong_use(match node {
            Some(node) => format!("there is no node {node}"),
            None => "the request does not name its host".to_owned(),
        });
        return Reply::refused(&refusal);
    };
    info!(from = %caller.address.to_canonical(), address, "a login link for the console was made");
    let url = format!("{address}/#login={}", s.access.login_code(&holder, &headers, node.as_ref()));
    Reply::ok(&LoginLink { url })
}

/// Ends the login on all nodes.
pub(super) async fn log_out(
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    _: NoBody,
) -> Reply<SessionView> {
    respond(async { s.access.log_out(caller.address, &headers).await.map(|()| view(&s, &headers)) }).await
}

/// Says whether the caller is logged in. Everybody may ask.
pub(super) async fn session(State(s): State<Arc<ServerState>>, headers: HeaderMap) -> Reply<SessionView> {
    Reply::ok(&view(&s, &headers))
}

fn view(s: &ServerState, headers: &HeaderMap) -> SessionView {
    let holder = s.access.holder(headers);
    SessionView {
        logged_in: holder.is_some(),
        role: holder.as_ref().map(Holder::role),
        name: holder.as_ref().and_then(Holder::name).map(str::to_owned),
        expires_ms: s.access.session(headers).as_ref().map(Login::expires_ms),
        cluster: s.cluster.clone(),
        cluster_id: s.cluster_id.clone(),
    }
}

fn forbidden(message: &str) -> Response {
    let refusal = ApiError { code: ErrorCode::Unauthorized, message: message.to_owned() };
    error_response(&refusal, StatusCode::FORBIDDEN)
}

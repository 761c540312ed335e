//! What the routes of the API share.
//!
//! Callers on this machine may read the status and the events. Everything else needs the token or a session
//! of the console, except health checks.

use std::sync::Arc;

use axum::response::Response;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};

use crate::access::Access;
use crate::answers::error_response;
use crate::health::respond as respond_to_check;
use crate::http_server::{Caller, is_local_host};
use crate::{ApiError, Control, ErrorCode, ServerConfig};

/// What the routes share: the agent, and who may ask it.
pub(crate) struct ServerState {
    pub(crate) control: Arc<dyn Control>,
    pub(crate) access: Access,
    pub(crate) cluster: String,
    pub(crate) cluster_id: String,
    /// `http` or `https`.
    pub(crate) scheme: &'static str,
}

impl ServerState {
    pub(crate) fn new(control: Arc<dyn Control>, config: &ServerConfig) -> Self {
        Self {
            control,
            access: Access::new(config),
            cluster: config.cluster.clone(),
            cluster_id: config.cluster_id.clone(),
            scheme: if config.tls.is_some() { "https" } else { "http" },
        }
    }

    /// The refusal for a caller who may not change the cluster. `None`: the request contains the token, or
    /// comes from the console's own page in a session.
    pub(crate) fn require_token(&self, caller: &Caller, headers: &HeaderMap) -> Option<Response> {
        if self.access.may_change(headers) {
            caller.pending.mark_authenticated();
            return None;
        }
        let message = if headers.contains_key(header::AUTHORIZATION) {
            "the token is wrong: use the api_token of a node's secrets.toml"
        } else {
            "this request needs the token: send the header 'Authorization: Bearer TOKEN' with the api_token \
             of a node's secrets.toml"
        };
        Some(unauthorized(message))
    }

    /// The refusal for a caller who may not report as a read replica. `None`: the request contains the
    /// replica token, or the cluster's token.
    pub(crate) fn require_replica_token(&self, caller: &Caller, headers: &HeaderMap) -> Option<Response> {
        if self.access.may_report(headers) {
            caller.pending.mark_authenticated();
            return None;
        }
        Some(unauthorized(
            "the token is wrong: use the one that `trine replica-token` shows for this cluster",
        ))
    }

    /// Checks that the caller may read. Callers on this machine may read without the token, but not a web
    /// page in a browser: see [`is_local_host`].
    pub(crate) fn require_read_access(&self, caller: &Caller, headers: &HeaderMap) -> Option<Response> {
        if caller.address.to_canonical().is_loopback() && is_local_host(headers) {
            return None;
        }
        if self.access.session(headers).is_some() {
            caller.pending.mark_authenticated();
            return None;
        }
        self.require_token(caller, headers)
    }

    /// Answers a health check. `None`: the request is not a health check.
    pub(crate) fn health(
        &self,
        caller: &Caller,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Option<Response> {
        respond_to_check(&*self.control, method, uri, || self.require_read_access(caller, headers))
    }
}

fn unauthorized(message: &str) -> Response {
    let refusal = ApiError { code: ErrorCode::Unauthorized, message: message.to_owned() };
    let mut response = error_response(&refusal, StatusCode::UNAUTHORIZED);
    response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response
}

//! What the routes of the API share.
//!
//! Callers on this machine may read the status and the events. Everything else needs a token or a session
//! of the console, except health checks.

use std::sync::Arc;

use axum::response::Response;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use trine_platform::RateLimitedLog;

use crate::access::{Access, Holder, LOG_INTERVAL, LoginError, bearer, is_same_origin};
use crate::answers::error_response;
use crate::health::respond as respond_to_check;
use crate::http_server::{Caller, is_local_host};
use crate::{ApiError, Control, ErrorCode, ServerConfig, TOKEN_PREFIX, TokenRole};

/// What the routes share: the agent, and who may ask it.
pub(crate) struct ServerState {
    pub(crate) control: Arc<dyn Control>,
    pub(crate) access: Access,
    /// Limits the messages about refused callers without a token.
    pub(crate) stranger_log: RateLimitedLog,
    pub(crate) cluster: String,
    pub(crate) cluster_id: String,
    /// `http` or `https`.
    pub(crate) scheme: &'static str,
}

impl ServerState {
    pub(crate) fn new(control: Arc<dyn Control>, config: &ServerConfig) -> Self {
        Self {
            access: Access::new(Arc::clone(&control), config),
            control,
            stranger_log: RateLimitedLog::new(LOG_INTERVAL),
            cluster: config.cluster.clone(),
            cluster_id: config.cluster_id.clone(),
            scheme: if config.tls.is_some() { "https" } else { "http" },
        }
    }

    /// Who asks, with a token or from the console's own page in a session.
    pub(crate) fn authenticate(&self, caller: &Caller, headers: &HeaderMap) -> Option<Holder> {
        let access = &self.access;
        let holder =
            if is_same_origin(headers) { access.holder(headers) } else { access.token_holder(headers) };
        holder.inspect(|_| caller.pending.mark_authenticated())
    }

    /// The refusal for a caller without a valid token.
    pub(crate) fn refuse_stranger(&self, headers: &HeaderMap) -> Response {
        match bearer(headers).and_then(|shown| self.access.tokens.expired_name(shown)) {
            Some(name) => unauthorized(&format!("the token {name} has expired: ask an admin for a new one")),
            None if headers.contains_key(header::AUTHORIZATION) => {
                unauthorized(&LoginError::Token.to_string())
            }
            None => unauthorized(
                "this request needs a token: send the header 'Authorization: Bearer TOKEN' with one of \
                 `trine token create`, or with the api_token of a node's secrets.toml",
            ),
        }
    }

    /// The refusal for a caller who may not report as a read replica. `None`: the request contains the
    /// replica token, or that of an admin.
    pub(crate) fn require_replica_token(&self, caller: &Caller, headers: &HeaderMap) -> Option<Response> {
        if bearer(headers).is_some_and(|shown| self.access.tokens.is_replica_token(shown)) {
            caller.pending.mark_authenticated();
            return None;
        }
        match self.authenticate(caller, headers) {
            Some(holder) => require_role(&holder, TokenRole::Admin),
            None => Some(unauthorized(
                "the token is wrong: use the one that `trine replica-token` shows for this cluster",
            )),
        }
    }

    /// Checks that the caller may read. Callers on this machine may read without a token, but not a web
    /// page in a browser: see [`is_local_host`].
    pub(crate) fn require_read_access(&self, caller: &Caller, headers: &HeaderMap) -> Option<Response> {
        if self.access.holder(headers).is_some() {
            caller.pending.mark_authenticated();
            return None;
        }
        // A revoked token must not seem to work for somebody who tries it on a node.
        let is_named = bearer(headers).is_some_and(|shown| shown.starts_with(TOKEN_PREFIX.as_bytes()));
        let is_local = caller.address.to_canonical().is_loopback() && is_local_host(headers);
        (is_named || !is_local).then(|| self.refuse_stranger(headers))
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

/// The refusal for a role below `needed`. Its code is one that released clients know.
pub(crate) fn lacking_role(holder: &Holder, needed: TokenRole) -> Option<ApiError> {
    let token = holder.view().filter(|token| token.role < needed)?;
    let message =
        format!("this needs the role {needed}, but the token {} has the role {}", token.name, token.role);
    Some(ApiError { code: ErrorCode::Unauthorized, message })
}

pub(crate) fn require_role(holder: &Holder, needed: TokenRole) -> Option<Response> {
    lacking_role(holder, needed).map(|refusal| error_response(&refusal, StatusCode::FORBIDDEN))
}

fn unauthorized(message: &str) -> Response {
    let refusal = ApiError { code: ErrorCode::Unauthorized, message: message.to_owned() };
    let mut response = error_response(&refusal, StatusCode::UNAUTHORIZED);
    response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response
}

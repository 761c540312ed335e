//! Who may use a route. A handler takes one of these types as its first argument.
//! For any other caller, the handler does not run, and the request's body is not read.

use std::sync::Arc;

use axum::extract::{Extension, FromRequestParts};
use axum::response::{IntoResponse, Response};
use http::request::Parts;

use crate::TokenRole;
use crate::access::Holder;
use crate::answers::refusal_response;
use crate::http_server::Caller;
use crate::server_state::{ServerState, require_role};

/// A caller who may read the state of the cluster: see [`ServerState::require_read_access`].
pub(crate) struct Reader;

/// A caller with any token. Unlike a [`Reader`], a caller on this machine needs one, too.
pub(crate) struct Viewer;

/// A [`Viewer`], who gets more as an admin.
pub(crate) struct ViewerOrAdmin {
    pub(crate) is_admin: bool,
}

/// A caller with at least [`TokenRole::Operator`].
pub(crate) struct Operator;

/// A caller with [`TokenRole::Admin`].
pub(crate) struct Admin;

/// A caller who may report as a read replica: see [`ServerState::require_replica_token`].
pub(crate) struct ReplicaCaller;

impl FromRequestParts<Arc<ServerState>> for Reader {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        let caller = caller(parts, state).await?;
        state.require_read_access(&caller, &parts.headers).map_or(Ok(Self), Err)
    }
}

impl FromRequestParts<Arc<ServerState>> for Viewer {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        admit(parts, state, TokenRole::Viewer).await.map(|()| Self)
    }
}

impl FromRequestParts<Arc<ServerState>> for ViewerOrAdmin {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        let is_sure = state.access.learn_logouts(&parts.headers).await.is_ok();
        admit(parts, state, TokenRole::Viewer).await?;
        Ok(Self { is_admin: is_sure && parts.extensions.get().map(Holder::role) == Some(TokenRole::Admin) })
    }
}

impl FromRequestParts<Arc<ServerState>> for Operator {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        admit(parts, state, TokenRole::Operator).await.map(|()| Self)
    }
}

impl FromRequestParts<Arc<ServerState>> for Admin {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        admit(parts, state, TokenRole::Admin).await.map(|()| Self)
    }
}

impl FromRequestParts<Arc<ServerState>> for ReplicaCaller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        let caller = caller(parts, state).await?;
        learn_logouts(parts, state).await?;
        state.require_replica_token(&caller, &parts.headers).map_or(Ok(Self), Err)
    }
}

/// Leaves the token's holder in the request, for the handler's later arguments.
async fn admit(parts: &mut Parts, state: &Arc<ServerState>, needed: TokenRole) -> Result<(), Response> {
    let caller = caller(parts, state).await?;
    if needed > TokenRole::Viewer {
        learn_logouts(parts, state).await?;
    }
    let Some(holder) = state.authenticate(&caller, &parts.headers) else {
        return Err(state.refuse_stranger(&parts.headers));
    };
    let refusal = require_role(&holder, needed);
    parts.extensions.insert(holder);
    refusal.map_or(Ok(()), Err)
}

/// A node without a majority may have missed a logout. So a session is only a viewer there.
async fn learn_logouts(parts: &Parts, state: &ServerState) -> Result<(), Response> {
    state.access.learn_logouts(&parts.headers).await.map_err(|refusal| refusal_response(&refusal))
}

async fn caller(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Caller, Response> {
    let caller = Extension::<Caller>::from_request_parts(parts, state).await;
    caller.map(|Extension(caller)| caller).map_err(IntoResponse::into_response)
}

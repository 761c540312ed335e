//! Who may use a route. A handler takes a [`Reader`], an [`Operator`] or a [`ReplicaCaller`] as its first
//! argument.
//! For any other caller, the handler does not run, and the request's body is not read.

use std::sync::Arc;

use axum::extract::{Extension, FromRequestParts};
use axum::response::{IntoResponse, Response};
use http::request::Parts;

use crate::http_server::Caller;
use crate::server_state::ServerState;

/// A caller who may read the state of the cluster: see [`ServerState::require_read_access`].
pub(crate) struct Reader;

/// A caller who may see secrets and change the cluster: see [`ServerState::require_token`].
pub(crate) struct Operator;

/// A caller who may change settings, members, secrets and versions.
pub(crate) type Admin = Operator;

/// A caller who may report as a read replica: see [`ServerState::require_replica_token`].
pub(crate) struct ReplicaCaller;

impl FromRequestParts<Arc<ServerState>> for Reader {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        let caller = caller(parts, state).await?;
        state.require_read_access(&caller, &parts.headers).map_or(Ok(Self), Err)
    }
}

impl FromRequestParts<Arc<ServerState>> for Operator {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        let caller = caller(parts, state).await?;
        state.require_token(&caller, &parts.headers).map_or(Ok(Self), Err)
    }
}

impl FromRequestParts<Arc<ServerState>> for ReplicaCaller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Self, Response> {
        let caller = caller(parts, state).await?;
        state.require_replica_token(&caller, &parts.headers).map_or(Ok(Self), Err)
    }
}

async fn caller(parts: &mut Parts, state: &Arc<ServerState>) -> Result<Caller, Response> {
    let caller = Extension::<Caller>::from_request_parts(parts, state).await;
    caller.map(|Extension(caller)| caller).map_err(IntoResponse::into_response)
}

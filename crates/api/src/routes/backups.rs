//! What the store can restore, and base backups that people ask for.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, Request, State};
use axum::response::Response;
use serde::Deserialize;

use crate::answers::{error_response, read_json, respond};
use crate::permission::Operator;
use crate::server_state::ServerState;
use crate::{ApiError, RestoreQuery};

pub(super) async fn start(_: Operator, State(s): State<Arc<ServerState>>, request: Request) -> Response {
    match read_json(request).await {
        Ok(backup) => respond(s.control.start_backup(backup)).await,
        Err((refusal, status)) => error_response(&refusal, status),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CatalogQuery {
    /// In milliseconds since the Unix epoch.
    #[serde(default)]
    since: u64,
}

pub(super) async fn catalog(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    query: Result<Query<CatalogQuery>, QueryRejection>,
) -> Response {
    respond(async {
        let Query(query) = query.map_err(|e| ApiError::wrong_use(e.body_text()))?;
        s.control.backups(query.since).await
    })
    .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanQuery {
    /// In milliseconds since the Unix epoch.
    time: Option<u64>,
    position: Option<String>,
    backup: Option<String>,
}

pub(super) async fn plan(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    query: Result<Query<PlanQuery>, QueryRejection>,
) -> Response {
    respond(async {
        let Query(query) = query.map_err(|e| ApiError::wrong_use(e.body_text()))?;
        let target = match (query.time, query.position, query.backup) {
            (None, None, None) => RestoreQuery::Latest,
            (Some(time_ms), None, None) => RestoreQuery::Time(time_ms),
            (None, Some(position), None) => RestoreQuery::Position(position),
            (None, None, Some(name)) => RestoreQuery::Backup(name),
            _ => return Err(ApiError::wrong_use("name only one of time, position and backup")),
        };
        s.control.preview_restore(target).await
    })
    .await
}

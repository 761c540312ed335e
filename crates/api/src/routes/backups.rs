//! What the store can restore, and the base backups and holds that people ask for.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody, Params};
use crate::permission::{Admin, Operator, Viewer};
use crate::server_state::ServerState;
use crate::{
    ApiError, BackupCatalog, BackupRequest, BackupStatus, HoldRequest, HoldView, NamedObject, RestorePreview,
    RestoreQuery,
};

pub(super) async fn start(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(backup): JsonBody<BackupRequest>,
) -> Reply<BackupStatus> {
    let record = |_: &BackupStatus| s.control.record_deed(actor, "a backup was requested".to_owned());
    respond(async { s.control.start_backup(backup).await.inspect(record) }).await
}

pub(super) async fn hold(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(hold): JsonBody<HoldRequest>,
) -> Reply<HoldView> {
    let record = |hold: &HoldView| s.control.record_deed(actor, format!("the hold {} is added", hold.name));
    respond(async { s.control.add_hold(hold).await.inspect(record) }).await
}

pub(super) async fn release(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(hold): JsonBody<NamedObject>,
) -> Reply<NamedObject> {
    respond(async {
        s.control.remove_hold(hold.name.clone()).await?;
        s.control.record_deed(actor, format!("the hold {} is removed", hold.name));
        Ok(hold)
    })
    .await
}

pub(super) async fn delete(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(backup): JsonBody<NamedObject>,
) -> Reply<NamedObject> {
    respond(async {
        s.control.delete_backup(backup.name.clone()).await?;
        s.control.record_deed(actor, format!("the backup {} is deleted", backup.name));
        Ok(backup)
    })
    .await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CatalogQuery {
    /// Asks for a reading of the store that began no earlier, in milliseconds since the Unix epoch.
    #[serde(default)]
    since: u64,
}

pub(super) async fn catalog(
    _: Viewer,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<CatalogQuery>,
) -> Reply<BackupCatalog> {
    respond(s.control.backups(query.since)).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanQuery {
    /// The time to restore, in milliseconds since the Unix epoch. Without a target: the latest state.
    time: Option<u64>,
    /// A position in the log, instead of a time.
    position: Option<String>,
    /// The name of a backup, instead of a time.
    backup: Option<String>,
}

pub(super) async fn plan(
    _: Viewer,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<PlanQuery>,
) -> Reply<RestorePreview> {
    let target = match (query.time, query.position, query.backup) {
        (None, None, None) => RestoreQuery::Latest,
        (Some(time_ms), None, None) => RestoreQuery::Time(time_ms),
        (None, Some(position), None) => RestoreQuery::Position(position),
        (None, None, Some(name)) => RestoreQuery::Backup(name),
        _ => return Reply::refused(&ApiError::wrong_use("name only one of time, position and backup")),
    };
    respond(s.control.preview_restore(target)).await
}

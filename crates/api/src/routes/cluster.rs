//! What the cluster looks like.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::timeout;
use trine_config::is_custom_parameter;

use crate::answers::{Reply, respond};
use crate::inputs::Params;
use crate::permission::{Admin, Reader, Viewer, ViewerOrAdmin};
use crate::server_state::ServerState;
use crate::{
    ApiError, AvailabilityReport, ClientAccess, DatabaseSettingsView, Events, Findings, Month, RolloutStatus,
    Status,
};

/// How long a request with `wait=1` waits for an event. Then the answer is empty.
const MAX_EVENT_WAIT: Duration = Duration::from_secs(15);
/// The maximum number of events in one answer.
const PAGE_SIZE: usize = 500;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    /// Only events with a greater number.
    #[serde(default)]
    after: u64,
    /// Only events from this time on, in milliseconds since the Unix epoch.
    #[serde(default)]
    since: u64,
    /// 1: waits up to 15 s for a new event.
    #[serde(default)]
    wait: u8,
    /// The maximum number of events, up to 500.
    limit: Option<usize>,
}

pub(super) async fn status(_: Reader, State(s): State<Arc<ServerState>>) -> Reply<Status> {
    respond(s.control.status()).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RolloutQuery {
    /// The revision that the caller waits for.
    #[serde(default)]
    revision: u64,
}

pub(super) async fn rollout(
    _: Reader,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<RolloutQuery>,
) -> Reply<RolloutStatus> {
    respond(s.control.rollout(query.revision)).await
}

/// A log can quote statements, with their data and passwords.
pub(super) async fn logs(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<crate::LogQuery>,
) -> Reply<crate::LogLines> {
    respond(s.control.logs(query)).await
}

pub(super) async fn events(
    _: Reader,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<EventsQuery>,
) -> Reply<Events> {
    if query.wait != 0 {
        // A timeout is not an error: the answer is an empty page.
        let _ = timeout(MAX_EVENT_WAIT, s.control.new_events(query.after)).await;
    }
    let limit = query.limit.unwrap_or(PAGE_SIZE).clamp(1, PAGE_SIZE);
    respond(async { Ok(Events { events: s.control.events(query.after, query.since, limit).await? }) }).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AvailabilityQuery {
    /// The month in UTC, such as `2026-12`. By default the present one.
    month: Option<String>,
}

pub(super) async fn availability(
    _: Reader,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<AvailabilityQuery>,
) -> Reply<AvailabilityReport> {
    match query.month.map(|text| text.parse::<Month>()).transpose() {
        Ok(month) => respond(s.control.availability(month)).await,
        Err(e) => Reply::refused(&ApiError::wrong_use(e.to_string())),
    }
}

pub(super) async fn endpoints(_: Admin, State(s): State<Arc<ServerState>>) -> Reply<ClientAccess> {
    respond(async { Ok(ClientAccess::new(s.control.uris().await?, s.control.health_port())) }).await
}

pub(super) async fn doctor(_: Viewer, State(s): State<Arc<ServerState>>) -> Reply<Findings> {
    respond(s.control.examine()).await
}

pub(super) async fn settings(
    ViewerOrAdmin { is_admin }: ViewerOrAdmin,
    State(s): State<Arc<ServerState>>,
) -> Reply<DatabaseSettingsView> {
    let mut view = s.control.database_settings();
    let hidden = view.parameters.iter_mut().filter(|(name, _)| !is_admin && is_custom_parameter(name));
    hidden.for_each(|(_, value)| "…".clone_into(value));
    Reply::ok(&view)
}

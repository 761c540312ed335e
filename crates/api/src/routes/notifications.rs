//! Tests of the targets of notifications.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::NotificationTest;
use crate::answers::{Reply, respond};
use crate::inputs::{NoBody, Params};
use crate::permission::Operator;
use crate::server_state::ServerState;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TestQuery {
    /// The name of a target. By default all targets.
    target: Option<String>,
}

pub(super) async fn test(
    _: Operator,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<TestQuery>,
    _: NoBody,
) -> Reply<NotificationTest> {
    respond(s.control.test_notifications(query.target)).await
}

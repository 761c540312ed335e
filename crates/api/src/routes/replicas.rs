//! The reports of read replicas, and their token.

use std::sync::Arc;

use axum::extract::{Extension, State};

use crate::answers::{Reply, respond};
use crate::http_server::Caller;
use crate::inputs::JsonBody;
use crate::permission::{Admin, ReplicaCaller};
use crate::server_state::ServerState;
use crate::{ReplicaInstructions, ReplicaReport, ReplicaToken};

/// The maximum size of a report, in bytes. A report has about 1000 bytes, and the node keeps it in memory.
pub(super) const MAX_REPORT_BYTES: usize = 8 * 1024;

pub(super) async fn report(
    _: ReplicaCaller,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    JsonBody(mut report): JsonBody<ReplicaReport>,
) -> Reply<ReplicaInstructions> {
    if report.address.ip().is_unspecified() {
        report.address.set_ip(caller.address.to_canonical());
    }
    respond(s.control.report_replica(report)).await
}

pub(super) async fn token(_: Admin, State(s): State<Arc<ServerState>>) -> Reply<ReplicaToken> {
    Reply::ok(&ReplicaToken { token: s.access.tokens.replica_token() })
}

//! The reports of read replicas, and their token.

use std::sync::Arc;

use axum::extract::{Extension, Request, State};
use axum::response::Response;
use http::StatusCode;

use crate::answers::{error_response, json_response, read_json, respond};
use crate::http_server::Caller;
use crate::permission::{Operator, ReplicaCaller};
use crate::server_state::ServerState;
use crate::{ReplicaReport, ReplicaToken};

/// The maximum size of a report, in bytes. A report has about 1000 bytes, and the node keeps it in memory.
pub(super) const MAX_REPORT_BYTES: usize = 8 * 1024;

pub(super) async fn report(
    _: ReplicaCaller,
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    match read_json::<ReplicaReport>(request).await {
        Ok(mut report) => {
            if report.address.ip().is_unspecified() {
                report.address.set_ip(caller.address.to_canonical());
            }
            respond(s.control.report_replica(report)).await
        }
        Err((refusal, status)) => error_response(&refusal, status),
    }
}

pub(super) async fn token(_: Operator, State(s): State<Arc<ServerState>>) -> Response {
    json_response(&ReplicaToken { token: s.access.replica_token.clone() }, StatusCode::OK)
}

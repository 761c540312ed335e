//! New passwords, tokens and certificates.

use std::sync::Arc;

use axum::extract::State;

use crate::answers::{Reply, respond};
use crate::inputs::{Acting, JsonBody};
use crate::permission::Admin;
use crate::server_state::ServerState;
use crate::{CertificateRotation, ClusterCertificates, Rotated, SecretRotation};

pub(super) async fn secret(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<SecretRotation>,
) -> Reply<Rotated> {
    respond(s.control.rotate_secret(request, actor)).await
}

pub(super) async fn list(_: Admin, State(s): State<Arc<ServerState>>) -> Reply<ClusterCertificates> {
    respond(s.control.certificates()).await
}

pub(super) async fn install(
    _: Admin,
    State(s): State<Arc<ServerState>>,
    Acting(actor): Acting,
    JsonBody(request): JsonBody<CertificateRotation>,
) -> Reply<Rotated> {
    respond(s.control.rotate_certificates(request, actor)).await
}

//! Requests for new passwords, tokens and certificates.

use super::{Client, ClientError, RESPONSE_TIMEOUT, json_body};
use crate::{CertificateRotation, ClusterCertificates, Rotated, SecretRotation};

impl Client {
    /// Replaces a password or the token.
    pub async fn rotate_secret(&self, request: &SecretRotation) -> Result<Rotated, ClientError> {
        self.post_once("/v1/secrets", json_body(request)?).await
    }

    /// Returns the nodes' certificates.
    pub async fn certificates(&self) -> Result<ClusterCertificates, ClientError> {
        self.get_any("/v1/certificates", RESPONSE_TIMEOUT, |_| true).await
    }

    /// Replaces certificates. Returns when the nodes use them.
    pub async fn rotate_certificates(&self, request: &CertificateRotation) -> Result<Rotated, ClientError> {
        self.post_once("/v1/certificates", json_body(request)?).await
    }

    /// Makes the client use another token.
    #[must_use]
    pub fn with_token(mut self, token: String) -> Self {
        self.sender.token = Some(token);
        self
    }
}

//! The rotation of secrets and certificates, as JSON. Types with secrets have no `Debug`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// A key of `secrets.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SecretKind {
    /// The password of `app`.
    AppPassword,
    /// The password of the cluster's own accounts.
    SuperuserPassword,
    /// The cluster's own token.
    ApiToken,
}

/// Asks for a new password or token.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretRotation {
    /// Which one.
    pub secret: SecretKind,
    /// The new value. `None`: a random one.
    pub value: Option<String>,
    /// For how many seconds the old value stays valid. `None`: an hour, where that is possible.
    pub grace_s: Option<u64>,
    /// Only check, and say what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// What a rotation does.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Rotated {
    /// The revision to follow. `None`: a dry run.
    pub revision: Option<u64>,
    /// What people should know, in sentences.
    pub effects: Vec<String>,
    /// When the old value ends, in milliseconds since the Unix epoch. `None`: at once.
    pub old_until_ms: Option<u64>,
    /// The new token, or the new password of `app`.
    pub value: Option<String>,
}

/// The files of a node's `tls/`, in PEM.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeTlsFiles {
    /// `ca.pem`.
    pub ca: String,
    /// `node.pem`.
    pub certificate: String,
    /// `node.key`.
    pub key: String,
    /// `database.pem`.
    pub database_certificate: String,
    /// `database.key`.
    pub database_key: String,
}

/// Gives nodes new certificates. An authority that the nodes trust must have issued them.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateRotation {
    /// The new files.
    pub nodes: BTreeMap<NodeName, NodeTlsFiles>,
    /// Only check.
    #[serde(default)]
    pub dry_run: bool,
}

/// The certificates that a node uses.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CertificateView {
    /// The authorities that it trusts, in PEM.
    pub ca: String,
    /// Its own certificate, in PEM.
    pub certificate: String,
    /// The addresses and names that its next certificate should have.
    pub addresses: Vec<String>,
}

/// The certificates of all members.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterCertificates {
    /// `None`: the member does not answer.
    pub nodes: BTreeMap<NodeName, Option<CertificateView>>,
}

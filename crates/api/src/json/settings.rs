//! The settings in the status of the cluster.

use serde::{Deserialize, Serialize};

/// The settings that people ask for most. Everybody who may read the status sees them, so they contain no
/// secret, and no URL or command that may contain one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsView {
    /// The length of the lease in force, in milliseconds.
    pub lease_ms: u64,
    /// What happens when there are too few standbys: `strict` or `available`.
    pub durability: String,
    /// The DNS zone of the answering node. `None`: the cluster has no names.
    pub dns_zone: Option<String>,
    /// The names of the answering node's notification targets.
    pub notification_targets: Vec<String>,
}

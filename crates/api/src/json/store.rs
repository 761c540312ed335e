//! The store and its backups, as JSON.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// How far the store has the cluster's data, as the primary sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StoreStatus {
    /// The address of the store.
    pub url: String,
    /// The name of the cluster's folder in the store.
    pub series: String,
    /// The node that ships the log.
    pub shipper: NodeName,
    /// The age of the oldest log that the store lacks, in seconds. 0: the store has all of the log.
    pub behind_seconds: f64,
    /// How much log the store lacks, in bytes. `None`: no node has read the store yet, or the log counts
    /// transactions.
    pub behind_bytes: Option<u64>,
    /// The latest time that can be restored, in milliseconds since the Unix epoch. `None`: the newest log has
    /// no base backup yet.
    pub restorable_to_ms: Option<u64>,
    /// When the newest base backup without a name began, in milliseconds since the Unix epoch.
    pub last_backup_ms: Option<u64>,
    /// When a backup was last restored and checked, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub last_verified_ms: Option<u64>,
    /// The node that makes a base backup now.
    pub backup_on: Option<NodeName>,
}

/// Asks a node for a base backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupRequest {
    /// The name of the backup. A backup with a name is a full one, and does not expire.
    #[serde(default)]
    pub name: Option<String>,
    /// Whether all blocks are stored, even those that an earlier backup has.
    #[serde(default)]
    pub full: bool,
}

impl BackupRequest {
    /// What is wrong with the request, and what is allowed.
    #[must_use]
    pub fn flaw(&self) -> Option<&'static str> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_name = |name: &str| {
            name.len() <= 63
                && name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(is_allowed)
        };
        self.name.as_deref().filter(|name| !is_name(name)).map(|_| {
            "the name of a backup begins with a letter, and has at most 63 of a-z, A-Z, 0-9, '-', '_' and '.'"
        })
    }
}

/// A base backup that a person has asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// When the node accepted the request, in milliseconds since the Unix epoch. This identifies the request.
    pub requested_ms: u64,
    /// How many bytes of files were read.
    pub read_bytes: u64,
    /// How many bytes the backup has added to the store. 0 until the backup is complete.
    pub stored_bytes: u64,
    /// The id of the backup. Set once the store has the backup and the log that it needs.
    pub id: Option<String>,
    /// Why the backup has failed.
    pub problem: Option<String>,
    /// Which pages of a complete backup are damaged, by the database's own checksums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

impl BackupStatus {
    /// Whether the backup is complete or has failed.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.id.is_some() || self.problem.is_some()
    }
}

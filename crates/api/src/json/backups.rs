//! What the store can restore, as JSON. The API and the command line use the same types.
//!
//! All times are in milliseconds since the Unix epoch.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::Epoch;

/// The content of the store as a node has read it, and what a command needs to read the same store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupCatalog {
    /// When the node began to read the store. The store may have got more since then.
    pub read_ms: u64,
    /// The address of the store. An address has no credentials.
    pub url: String,
    /// The path of the key file on this node.
    pub key_file: String,
    /// The path of this node's `trine.toml`.
    pub config_file: String,
    /// The content of the store.
    #[serde(flatten)]
    pub list: BackupList,
}

/// The content of the store. `trine backup list --json` prints this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The cluster's name.
    pub cluster: String,
    /// The kind of database.
    #[serde(default)]
    pub engine: String,
    /// The name of the cluster's folder in the store.
    pub series: String,
    /// The recovery windows, oldest first. There is a gap between any two of them.
    pub restorable: Vec<RecoveryWindowView>,
    /// Whether a gap follows the last window, so that the newest state can't be restored.
    #[serde(default)]
    pub ends_with_gap: bool,
    /// The ends of the logs that the present log does not continue, one for each epoch. A tail is log
    /// that was never acknowledged, or that a failover with data loss has given up.
    #[serde(default)]
    pub dead_tails: Vec<RestorePointView>,
    /// The base backups, oldest first.
    pub backups: Vec<BackupView>,
    /// The holds, sorted by name. A hold that has ended is here until the next expiry.
    pub holds: Vec<HoldView>,
    /// The id of the newest backup that was verified and can be restored.
    pub last_verified: Option<String>,
    /// The size of the log in the store, in bytes.
    pub log_stored_bytes: u64,
    /// The size of all blocks and indexes in the store, in bytes. Those of expired backups count, too.
    #[serde(default)]
    pub data_stored_bytes: u64,
    /// Why objects can't be read: one text for each object.
    pub damaged: Vec<String>,
}

/// A range within which each position can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryWindowView {
    /// The end of the oldest base backup.
    pub from: RestorePointView,
    /// The end of the log, or the beginning of a gap.
    pub to: RestorePointView,
}

/// A state of the database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePointView {
    /// When the log had this end. `None`: the time is unknown.
    pub time_ms: Option<u64>,
    /// The end of the log, as `trine status` writes it.
    pub position: String,
    /// The epoch that has written the end of the log.
    pub epoch: Epoch,
}

/// A complete base backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupView {
    /// The id of the backup.
    pub id: String,
    /// The name that a person has given to the backup.
    pub name: Option<String>,
    /// `full`, `incremental` or `named`.
    pub kind: String,
    /// The node whose files were read.
    pub node: String,
    /// When the last attempt of the backup began.
    pub started_ms: u64,
    /// When the log had reached `position`.
    pub finished_ms: u64,
    /// The earliest position to which the backup can be restored.
    pub position: String,
    /// The size of all files, in bytes.
    pub size_bytes: u64,
    /// The bytes that the backup has added to the store.
    pub stored_bytes: u64,
    /// Whether the backup is a part of the newest history, and the store has the log that the backup needs.
    pub has_log: bool,
    /// Whether an object of the backup is known to be lost or damaged.
    #[serde(default)]
    pub is_broken: bool,
    /// The latest test restore. `None`: the backup was never verified.
    pub verified: Option<TestRestoreView>,
    /// Which pages are damaged, by the database's own checksums, or why the node's copy is suspect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

/// A test restore that has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TestRestoreView {
    /// When the checks ended.
    pub time_ms: u64,
    /// The version of the programs that have restored and checked the backup.
    pub version: String,
}

/// A hold: what it keeps does not expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HoldView {
    /// The name of the hold.
    pub name: String,
    /// The id of the base backup that the hold keeps, with a part of the log. `None`: everything.
    pub backup: Option<String>,
    /// When the hold was added.
    pub created_ms: u64,
    /// When the hold ends by itself. `None`: never.
    pub expires_ms: Option<u64>,
}

/// A request to add a hold. Without `backup` and `time_ms`, it keeps everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// The name of the hold.
    pub name: String,
    /// Keeps only the base backup with this name or id.
    pub backup: Option<String>,
    /// Keeps only what a restore to this time needs.
    pub time_ms: Option<u64>,
    /// When the hold ends by itself. `None`: never.
    pub expires_ms: Option<u64>,
}

/// A hold or a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedObject {
    /// Its name.
    pub name: String,
}

/// The state whose restore is to be planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreQuery {
    /// The end of the log in the store.
    Latest,
    /// The last state at or before this time.
    Time(u64),
    /// This position, as `trine status` writes it.
    Position(String),
    /// The end of the backup with this name or id.
    Backup(String),
}

/// What a restore would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePreview {
    /// When the node began to read the store.
    pub read_ms: u64,
    /// What the restore reads. `None`: the state can't be restored.
    pub plan: Option<RestoreSummary>,
    /// Why the state can't be restored.
    pub problem: Option<String>,
    /// Without a plan: the nearest earlier state that can be restored. For a time with two possible states,
    /// the first of the two states.
    pub before: Option<RestorePointView>,
    /// Without a plan: the nearest later state that can be restored, or the last of the two states.
    pub after: Option<RestorePointView>,
}

/// What a restore reads. `trine restore --dry-run --json` prints this, too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreSummary {
    /// The name of the cluster's folder in the store.
    pub series: String,
    /// The state after the restore.
    pub point: RestorePointView,
    /// The id of the base backup.
    pub backup: String,
    /// The size of the base backup's files, in bytes.
    pub backup_bytes: u64,
    /// The size of the log that is replayed, in bytes. `None`: the log counts transactions.
    pub log_bytes: Option<u64>,
    /// The number of transactions that are replayed. `None`: the log counts bytes.
    pub log_transactions: Option<u64>,
    /// What is known against the base backup. Set only if no sound one leads to this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

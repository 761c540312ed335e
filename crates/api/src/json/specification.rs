//! The keys of `trine.toml` as the cluster has them, and changes to them. Values are in the syntax of TOML.
//! What looks like a credential is replaced by `…`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_config::SettingEffect;
use trine_protocol::NodeName;

use crate::{Preview, RolloutStatus};

/// The settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpecificationView {
    /// The newest revision, and how far it has come.
    pub rollout: RolloutStatus,
    /// Each key that can be set in this cluster. Of `engine.parameters`, those that have a value.
    pub settings: Vec<SettingView>,
    /// The latest changes of values, oldest first.
    pub history: Vec<RevisionView>,
}

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingView {
    /// The key, such as `sync.acks`, `engine.parameters.work_mem` or `members.n2.priority`.
    pub key: String,
    /// The wanted value. `None`: the key has none.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: SettingSource,
    /// The nodes on which the value is not in force yet.
    pub pending: Vec<NodeName>,
    /// The nodes that have another value, and where they have it from.
    pub drift: BTreeMap<NodeName, String>,
    /// The default, or its formula if it is derived from the machine. `None`: there is none, or it depends on
    /// other keys.
    pub default: Option<String>,
    /// The type and the range, in words.
    pub allowed: String,
    /// All allowed values, without quotes, if they are few.
    pub choices: Vec<String>,
    /// What the key means.
    pub help: String,
    /// What a change takes.
    pub effect: SettingEffect,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SettingSource {
    /// Somebody has set it for the cluster.
    Specification,
    /// It is in the `trine.toml` of the answering node.
    File,
    /// Nobody has chosen it.
    Default,
    /// The cluster has kept it, although the file says something else.
    Cluster,
}

/// A change in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionView {
    /// The revision that the change has made.
    pub revision: u64,
    /// Its time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Who has asked for it. `None`: the cluster itself.
    pub actor: Option<String>,
    /// What has changed.
    pub summary: String,
}

/// A change of settings. `file` and `revert_to` each stand alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SettingsRequest {
    /// New values, as people type them: `30s` and `8MB` need no quotes.
    pub set: BTreeMap<String, String>,
    /// The keys that come from the nodes' files again.
    pub unset: Vec<String>,
    /// The text of a TOML file. Its keys are set, and all others are unset.
    pub file: Option<String>,
    /// Go back to the values of this revision.
    pub revert_to: Option<u64>,
    /// Refuse the change unless this is the newest revision.
    pub expected_revision: Option<u64>,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// What a change of settings does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingsPlan {
    /// The revision that was made. After a dry run, or if nothing changes: the newest one.
    pub revision: u64,
    /// The keys that change. Empty: there is nothing to do.
    pub changes: Vec<SettingChange>,
    /// The steps in their order, the warnings, and whether the cluster accepts the change.
    pub preview: Preview,
}

/// The change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingChange {
    /// The key.
    pub key: String,
    /// The value before.
    pub from: Option<String>,
    /// If nobody has set this parameter: the value that the database has for it.
    #[serde(default)]
    pub present: Option<String>,
    /// The value afterwards. It equals `from` if only the source changes, or if both are hidden.
    pub to: Option<String>,
    /// What the change takes.
    pub effect: SettingEffect,
}

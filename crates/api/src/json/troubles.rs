//! The JSON of the cluster's troubles.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{NodeName, TroubleCheck, TroubleSeverity};

/// Something that is wrong with the cluster. It is being investigated, and becomes an alarm if it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TroubleView {
    /// The stable id, for example `standby-lost/n2`.
    pub id: String,
    /// How much the trouble matters.
    pub severity: TroubleSeverity,
    /// The node that the trouble is about. `None`: the cluster, or two nodes, which the id names.
    pub about: Option<NodeName>,
    /// A few words for a heading.
    #[serde(default)]
    pub title: String,
    /// What is wrong, in one sentence. The text may change while the trouble lasts.
    pub text: String,
    /// When the trouble began, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// When the trouble became an alarm, in milliseconds since the Unix epoch. `None`: it is not an alarm
    /// yet.
    #[serde(default)]
    pub alarm_since_ms: Option<u64>,
    /// The person who takes care of the trouble.
    #[serde(default)]
    pub acknowledged_by: Option<String>,
    /// Whether the cause is gone. The trouble ends unless the cause comes back within 10 s.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ending: bool,
    /// What was known when the trouble began.
    #[serde(default)]
    pub evidence: BTreeMap<String, String>,
    /// What the nodes have found when they investigated the trouble. Failed checks come first.
    #[serde(default)]
    pub checks: Vec<TroubleCheck>,
}

/// Whether the cluster is well, and what a person should do. Every interface shows this one verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterVerdict {
    /// How urgent it is.
    pub tone: Tone,
    /// One or two short sentences.
    pub headline: String,
    /// What to do. Commands stand between backticks.
    pub todo: String,
    /// Since when the probes can't write, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
}

/// How urgent a verdict is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Tone {
    /// There is nothing to do.
    Good,
    /// The cluster is at work, and needs nobody yet.
    Busy,
    /// A person is needed.
    Warn,
    /// A person is needed at once.
    Bad,
    /// The cluster can't tell.
    #[serde(other)]
    Unknown,
}

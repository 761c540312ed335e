//! The JSON of `trine doctor --json`. As in [`crate::Status`], fields may be added, but never renamed or
//! removed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// The findings of all nodes: things that an operator should know or change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Findings {
    /// The findings, the most important first.
    pub findings: Vec<ClusterFinding>,
    /// The nodes whose databases were examined. For each other node, a finding says why it was not.
    pub examined: Vec<NodeName>,
    /// The verdict of the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<crate::ClusterVerdict>,
}

/// A finding, with all places where it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterFinding {
    /// The importance of the finding.
    pub severity: FindingSeverity,
    /// A short description.
    pub what: String,
    /// The nodes that report the finding. Findings that are the same on all nodes come only from the primary.
    pub nodes: Vec<NodeName>,
    /// The tables, settings, accounts and so on that the finding is about. The list may be cut off.
    #[serde(default)]
    pub places: Vec<String>,
    /// The number of places that are missing from `places`.
    #[serde(default)]
    pub more: u64,
    /// The consequences.
    pub why: String,
    /// What to do.
    pub remedy: String,
}

/// The importance of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FindingSeverity {
    /// A critical alarm: clients fail, or will soon.
    Critical,
    /// Data can be lost, or a failover takes long, when a node fails.
    Warning,
    /// The state may be intended, but the operator should know it. Also stands for severities that this
    /// version does not know.
    #[serde(other)]
    Note,
}

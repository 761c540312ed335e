//! The JSON that says what a request would do.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a request would do, and whether the cluster would accept the request now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The request in words.
    pub title: String,
    /// What will happen, one sentence for each step.
    pub steps: Vec<String>,
    /// The conditions that the cluster has checked.
    pub checks: Vec<PreviewCheck>,
    /// What a person should know before the request is made, one sentence each.
    pub warnings: Vec<String>,
    /// Whether all conditions are met.
    pub allowed: bool,
    /// The text that a person must type first: the cluster's name. `None`: no confirmation is needed.
    pub confirm: Option<String>,
}

/// A condition for a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewCheck {
    /// The condition, or the reason why the condition is not met.
    pub text: String,
    /// Whether the condition is met.
    pub ok: bool,
}

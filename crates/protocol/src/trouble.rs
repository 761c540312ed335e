//! The parts of a trouble that reports, commands and events name. [`Trouble`](crate::Trouble) is the whole.

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NodeName;

/// How much a trouble matters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, Display,
)]
#[serde(rename_all = "snake_case")]
#[display(rename_all = "lowercase")]
pub enum TroubleSeverity {
    /// Good to know. Nobody has to do anything.
    Info,
    /// Clients notice nothing, but the next failure may affect them.
    Warning,
    /// Clients are affected, or will be soon.
    Critical,
}

/// The result of one check that a node has made because of a trouble.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct TroubleCheck {
    /// The node that has made the check.
    pub node: NodeName,
    /// What was checked, for example `agent n2`.
    pub check: String,
    /// Whether all is well.
    pub ok: bool,
    /// What the node has found, in a few words.
    pub text: String,
}

impl TroubleCheck {
    /// The maximum number of checks of one trouble.
    pub const MAX_COUNT: usize = 40;

    /// The maximum length of `check` and of `text`, in bytes.
    pub const MAX_BYTES: usize = 200;
}

/// What an event says about a trouble.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TroubleEvent {
    /// The stable id of the trouble.
    pub id: String,
    /// How much the trouble matters.
    pub severity: TroubleSeverity,
    /// What has happened to the trouble.
    pub step: TroubleStep,
    /// When the trouble began, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub since_ms: u64,
    /// Whether the trouble was an alarm at this step. A person may acknowledge a trouble earlier.
    #[serde(default)]
    pub is_alarm: bool,
}

/// A step in the life of a trouble that leaves an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleStep {
    /// The trouble has become an alarm.
    Raised,
    /// A person takes care of the trouble.
    Acknowledged,
    /// The trouble is over. It was an alarm.
    Over,
    /// The trouble is over, and never was an alarm.
    Passed,
}

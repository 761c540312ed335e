//! The JSON of the drills that agents run, and of those that `trine drill` has run.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::Actor;

/// A drill that is under way, or over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DrillStatus {
    /// The drill's name: the node that runs or stores the drill, and a number.
    pub id: String,
    /// When the drill began, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The state of the drill.
    pub state: DrillState,
    /// The steps that have begun, in this order.
    pub steps: Vec<DrillStepStatus>,
    /// The results: the same object as that of `trine drill --json`. `None` until the drill has ended, and
    /// for a drill that was interrupted.
    #[schemars(with = "Option<crate::DrillReport>")]
    pub report: Option<serde_json::Value>,
    /// The reason why the drill has failed, in one sentence.
    #[serde(default)]
    pub problem: Option<String>,
    /// The person who has started the drill.
    #[serde(default)]
    pub actor: Option<Actor>,
}

/// A drill that a client has run by itself, and hands to a node for the list of drills.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FinishedDrill {
    /// How long the drill took, in milliseconds. The node computes the start from its own clock.
    pub ms: u64,
    /// The steps that have begun, in this order.
    pub steps: Vec<DrillStepStatus>,
    /// The results: the same object as that of `trine drill --json`.
    #[schemars(with = "crate::DrillReport")]
    pub report: serde_json::Value,
    /// The reason why the drill has failed, in one sentence. `None`: the drill has passed.
    pub problem: Option<String>,
}

/// The state of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillState {
    /// The drill is under way.
    Running,
    /// The drill is over, and everything was as it should be.
    Done,
    /// The drill could not finish, or something was not as it should be: a row was lost, a pause was too
    /// long, or the cluster did not become healthy.
    Failed,
}

/// A step of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillStepStatus {
    /// What the drill does in this step.
    pub text: String,
    /// Whether everything was as it should be. `None`: the step has not ended.
    pub ok: Option<bool>,
    /// How long the step took, in milliseconds. `None`: the step has not ended.
    pub ms: Option<u64>,
}

impl DrillStepStatus {
    /// Records the end of the step.
    pub fn end(&mut self, is_good: bool, took: Duration) {
        (self.ok, self.ms) = (Some(is_good), u64::try_from(took.as_millis()).ok());
    }
}

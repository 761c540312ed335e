//! The JSON of `trine notify test --json`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// What the targets of notifications have answered to a test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotificationTest {
    /// The node that has sent the test.
    pub node: NodeName,
    /// The answers, in the order of the configuration.
    pub targets: Vec<TargetAnswer>,
}

/// The answer of one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TargetAnswer {
    /// The target's name in the configuration.
    pub name: String,
    /// Why the target did not accept the test. `None`: it has accepted the test.
    #[serde(default)]
    pub error: Option<String>,
}

//! The metrics of a node: their text, and the JSON of their history.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The text of a node's metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsText {
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The text.
    pub text: String,
}

/// The latest values of some series.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MetricsHistory {
    /// The length of an interval, in milliseconds.
    pub step_ms: u64,
    /// The beginning of the first interval, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// The values of each series, oldest first. `None`: there is no value for the interval. A counter is
    /// shown as its increase per second, and a histogram as the average of what was observed in the interval.
    pub series: BTreeMap<String, Vec<Option<f32>>>,
}

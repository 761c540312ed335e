//! The report on a month, as JSON: in the API, and in `trine availability --json`. Fields may be added, but
//! never renamed or removed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The availability of the cluster in one month.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AvailabilitySummary {
    /// The month in UTC, for example `2026-12`.
    pub month: String,
    /// The minutes in which a connection was accepted.
    pub up_minutes: u64,
    /// The minutes in which all connections failed.
    pub down_minutes: u64,
    /// The minutes in which no node probed.
    pub unknown_minutes: u64,
    /// The share of the known minutes that is not in `down_minutes` or `seconds_without_writes`, in percent.
    /// `None`: no minute is known.
    pub percent: Option<f64>,
    /// The seconds in which writes waited or failed, and none was acknowledged. Without `planned_seconds`.
    pub seconds_without_writes: u64,
    /// The seconds without writes in which a person had asked for another primary.
    pub planned_seconds: u64,
}

/// What is known about one day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AvailabilityDay {
    /// The day in UTC, for example `2026-12-31`.
    pub date: String,
    /// The minutes in which all connections failed.
    pub down_minutes: u64,
    /// The minutes in which no node probed.
    pub unknown_minutes: u64,
    /// The seconds without writes, except planned ones.
    pub seconds_without_writes: u64,
}

/// A time in which no write was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AvailabilityOutage {
    /// The beginning, in milliseconds since the Unix epoch. Exact to a second.
    pub from_ms: u64,
    /// The end, in milliseconds since the Unix epoch.
    pub to_ms: u64,
    /// Whether a person had asked for another primary.
    pub planned: bool,
    /// The numbers of the events around this time.
    #[serde(default)]
    pub events: Vec<u64>,
}

/// The availability of the cluster in one month, in detail.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AvailabilityReport {
    /// The totals.
    pub summary: AvailabilitySummary,
    /// The days so far, oldest first.
    pub days: Vec<AvailabilityDay>,
    /// The outages, oldest first.
    pub outages: Vec<AvailabilityOutage>,
}

//! What a node measures about itself.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NodeName;

/// A part of a node that can be slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SlowPart {
    /// The disk with the data.
    DataDisk,
    /// The disk with the database's log.
    LogDisk,
    /// The disk with the agent's state.
    StateDisk,
    /// The database's own way to the disk, without the wait for standbys.
    Commits,
    /// The links to all other nodes.
    Network,
    /// The processors.
    Processor,
}

impl SlowPart {
    /// All parts, causes before their effects.
    pub const ALL: [Self; 6] =
        [Self::Processor, Self::DataDisk, Self::LogDisk, Self::StateDisk, Self::Commits, Self::Network];

    /// Returns the name in JSON and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DataDisk => "data_disk",
            Self::LogDisk => "log_disk",
            Self::StateDisk => "state_disk",
            Self::Commits => "commits",
            Self::Network => "network",
            Self::Processor => "processor",
        }
    }

    /// Returns the words by which the trouble `slow/NODE` names the part. Nodes that run a release read
    /// the part from them.
    #[must_use]
    pub const fn headline(self) -> &'static str {
        match self {
            Self::DataDisk => "its data disk is slow",
            Self::LogDisk => "its log disk is slow",
            Self::StateDisk => "its state disk is slow",
            Self::Commits => "its commits are slow",
            Self::Network => "its network is slow",
            Self::Processor => "its processor is slow",
        }
    }
}

/// How fast a node is. The figures are medians of the last 10 s.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeSpeed {
    /// In milliseconds: a flush on each disk and by the database, and the time in which the node gets 1 ms
    /// of a processor. A part that is not measured is left out.
    pub parts_ms: BTreeMap<SlowPart, f64>,
    /// The links to the nodes that answer.
    pub links: BTreeMap<NodeName, LinkSpeed>,
    /// What the node gets done meanwhile.
    pub work: NodeWork,
}

/// How fast a link between two nodes is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LinkSpeed {
    /// The time of a call, in milliseconds.
    pub round_trip_ms: f64,
    /// The share of the calls of the last 20 s that packet loss has held up, from 0 to 1.
    pub loss: f64,
}

/// What the agent and the database of a node do in a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeWork {
    /// The seconds of processor time.
    pub cores: f64,
    /// The bytes that are read from disks and written to them.
    pub disk_bytes: f64,
    /// The database's write calls.
    pub writes: f64,
}

/// Returns the value that `percent` of the values are below. `None`: there are no values.
#[must_use]
pub fn percentile(values: impl IntoIterator<Item = f64>, percent: usize) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    let place = (values.len() * percent / 100).min(values.len().checked_sub(1)?);
    Some(*values.select_nth_unstable_by(place, f64::total_cmp).1)
}

//! The replacement of volumes and machines: what the state keeps, and what nodes report. `rule.rs` decides.
//!
//! A replacement begins, the node leaves the sync rule, a new part is provided, the old one is given up, and
//! the replacement ends when the node streams again. Until the old part is given up, it can be called off.

mod rule;

use std::collections::BTreeMap;
use std::fmt;

use derive_more::Display;
use serde::{Deserialize, Serialize};

pub use rule::{NextReplacement, ReplacementPolicy, ReplacementReports, ReplacementRule, check_other_copies};

use crate::{NodeName, SpecificationEdit};

/// What can be replaced. Of several failed parts, the first is replaced first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(rename_all = "snake_case")]
#[display(rename_all = "lowercase")]
pub enum ReplacedPart {
    /// The whole machine. The disk with the agent's state counts as the machine, because it holds the vote.
    Machine,
    /// The volume with the data.
    Data,
    /// The volume with the database's log.
    Log,
}

/// The replacements in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Replacements {
    /// The one replacement that is permitted now.
    pub current: Option<Replacement>,
    /// What has happened to each node.
    pub nodes: BTreeMap<NodeName, ReplacementHistory>,
}

/// A replacement that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Replacement {
    /// The same in each attempt, so that a program provides one new part however often it runs.
    pub id: String,
    /// The node.
    pub node: NodeName,
    /// What is replaced.
    pub part: ReplacedPart,
    /// Why.
    pub reason: ReplacementReason,
    /// The directory or the address of the new part, once the old one is given up.
    pub new: Option<String>,
    /// Whether a new machine has got its file.
    pub is_delivered: bool,
}

/// Why a part is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Display)]
#[serde(rename_all = "snake_case")]
#[display(rename_all = "lowercase")]
pub enum ReplacementReason {
    /// A disk gives errors, is read-only, hangs or has vanished.
    Failed,
    /// It is much slower than its peers.
    Slow,
    /// The agent does not report.
    Lost,
}

/// The earlier replacements of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplacementHistory {
    /// How many parts were ever given up.
    pub count: u64,
    /// The parts that were given up since the node was last well for long.
    pub in_a_row: Vec<ReplacedPart>,
    /// How many attempts have failed since the last progress.
    pub failures: u32,
    /// Why the last of them has failed.
    pub failure: Option<String>,
}

/// A change of the [`Replacements`]. Steps with an `id` are refused for any other than the current one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementStep {
    /// Gives the permission.
    Begin(Replacement),
    /// Gives up the old part. A node repeats this right before it leaves a volume, with its database stopped.
    GiveUp {
        /// The replacement.
        id: String,
        /// The old part, for people.
        old: String,
        /// The directory or the address of the new part.
        new: String,
        /// For a machine: the edit that `trine node replace` would make.
        edit: Option<Box<SpecificationEdit>>,
    },
    /// The new machine has got its file.
    Delivered {
        /// The replacement.
        id: String,
    },
    /// An attempt has failed. If nothing is given up yet, the permission is free for other work.
    Fail {
        /// The replacement.
        id: String,
        /// The cause.
        why: String,
    },
    /// Ends the permission.
    End {
        /// The replacement.
        id: String,
        /// `Ok`, or why it is called off.
        outcome: Result<(), String>,
    },
    /// The node has been well for long, so its earlier replacements have helped.
    Forget(NodeName),
}

/// What a node reports about its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbedDisks {
    /// The disks that this process of the agent uses.
    pub parts: BTreeMap<ReplacedPart, ProbedDisk>,
    /// Whether the node has a spare or a program for a new volume.
    pub has_source: bool,
}

/// One disk of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbedDisk {
    /// The directory.
    pub path: String,
    /// The directory with its device and mount point, for people.
    pub name: String,
    /// What is wrong with it, and what to do.
    pub failure: Option<String>,
}

impl Replacements {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// Text for people: `the failed data volume of n2`.
impl fmt::Display for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let volume = if self.part == ReplacedPart::Machine { "" } else { " volume" };
        write!(f, "the {} {}{volume} of {}", self.reason, self.part, self.node)
    }
}

//! The result of comparing the contents of the copies.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// The progress of a comparison, and the differences found so far.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Verification {
    /// The bytes of content compared so far.
    pub done: u64,
    /// The total bytes of content when the comparison began.
    pub total: u64,
    /// The number of copies that were compared. If this number differs between parts of the data, the lowest
    /// number counts. `None`: no part was compared yet.
    pub copies: Option<usize>,
    /// The differences, including those that were repaired: at most the first
    /// [`Verification::MAX_DIFFERENCES`].
    pub differences: Vec<Difference>,
    /// The number of differences that are not in `differences`.
    pub more: u64,
    /// The nodes that have taken part until the end. Empty before the end.
    pub compared: BTreeSet<NodeName>,
    /// The tables that were not compared, and why.
    pub left_out: Vec<String>,
    /// Set by the caller before the comparison: descriptions of known differences. Then only the rows of
    /// their tables are compared. Empty: the rows of all tables.
    #[serde(default)]
    pub only: Vec<String>,
    /// Everything before this place has been compared. Set by the caller to resume a comparison.
    #[serde(default)]
    pub cursor: Cursor,
    /// The nodes that have taken part without a gap, from the cursor at the start to the present one.
    #[serde(default)]
    pub comparing: BTreeSet<NodeName>,
    /// Set by the caller: the fresh clones, each with the node whose copy it was made from.
    #[serde(default)]
    pub clones: BTreeMap<NodeName, NodeName>,
}

/// A place in the order in which a comparison reads. It means the same on each node, and after a restart.
/// The default is the beginning.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Cursor {
    /// The table or file.
    pub item: String,
    /// How much of it has been compared.
    pub offset: u64,
    /// What else the engine needs to go on from here.
    pub part: String,
}

impl Verification {
    /// The maximum number of differences that are listed. A disk that has lost all its data differs
    /// everywhere.
    pub const MAX_DIFFERENCES: usize = 20;

    /// Whether these equal copies may overrule another one. That takes two witnesses, and a fresh clone only
    /// repeats what its source has.
    #[must_use]
    pub fn outvotes(&self, equal: &BTreeSet<NodeName>) -> bool {
        let repeats = |node: &NodeName| self.clones.get(node).is_some_and(|source| equal.contains(source));
        equal.iter().filter(|node| !repeats(node)).count() >= 2
    }
}

/// A part of the log of which a replay does not make what the primary has made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplayFault {
    /// The offsets before and after the part.
    pub log: Range<u64>,
    /// The nodes that have replayed it, each with its error or with what differs.
    pub nodes: BTreeMap<NodeName, String>,
    /// Whether the replay met other rows than the primary had: a key exists already, or a row is missing.
    pub rows_differ: bool,
}

impl ReplayFault {
    /// A fault of these nodes.
    #[must_use]
    pub fn new(log: Range<u64>, nodes: BTreeMap<NodeName, String>) -> Self {
        Self { log, nodes, rows_differ: false }
    }
}

/// A part of the data that is not the same in all copies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Difference {
    /// The part of the data, described for people.
    pub what: String,
    /// The nodes whose copies differ from the others.
    pub nodes: BTreeSet<NodeName>,
    /// What was done about the difference, or has to be done.
    pub outcome: Remedy,
}

/// What was done about a difference, or has to be done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// The part was overwritten with the content that most copies have.
    Repaired,
    /// The difference is in the primary's own copy. The other copies have the right content, and one of their
    /// nodes has to become the primary.
    Primary,
    /// Names or attributes differ: the copy has to be rebuilt.
    Rebuild,
    /// No majority of the copies agrees on the content, so it is not known which copy is right.
    Undecided,
    /// The part changed again and again. The next comparison checks it again.
    Busy,
    /// Nothing was changed: the database replicates by itself, and a person has to decide which copy is
    /// right.
    Person,
}

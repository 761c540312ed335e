//! What is known about the nodes' `trine.toml`.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use tokio::sync::watch;
use trine_protocol::{NodeName, Problem, Values};

/// The values of the nodes' files, and the result of their last comparison.
#[derive(Default)]
pub(crate) struct FileComparison {
    /// This node's file at the agent's start.
    pub(crate) started_with: OnceLock<Values>,
    /// Why the node has not taken the newer file of a platform.
    pub(crate) refusal: OnceLock<String>,
    /// Whether that is a file on this machine. In a simulation it is not.
    pub(crate) is_on_disk: OnceLock<bool>,
    /// The members' addresses according to each other node. A node that this one
    /// looks for at a wrong address still tells them in its own calls.
    pub(crate) addresses: watch::Sender<BTreeMap<NodeName, Values>>,
    pub(crate) found: watch::Sender<Vec<FileFinding>>,
}

/// One difference.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct FileFinding {
    pub(crate) from: Mismatch,
    pub(crate) problem: Problem,
    pub(crate) cure: String,
}

/// What this node's file differs from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// Another node's list of members.
    Members,
    /// The settings of most nodes.
    Nodes,
    /// What the cluster has kept since its creation.
    Cluster,
    /// The same file at the agent's start.
    Start,
    /// The same, in a key that the specification owns. This does no harm.
    Overridden,
    /// The settings that a platform has given to this node.
    Refused,
}

impl FileComparison {
    /// The first problem of each kind. All reports carry them, and `trine doctor` has the rest.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut first: Vec<Problem> = Vec::new();
        let found = self.found.borrow();
        for FileFinding { problem, cure, .. } in found.iter().filter(|f| f.from != Mismatch::Overridden) {
            if !first.iter().any(|known| (known.kind, &known.other) == (problem.kind, &problem.other)) {
                let mut problem = problem.clone();
                problem.text = format!("{}: {cure}", problem.text);
                first.push(problem);
            }
        }
        first
    }
}

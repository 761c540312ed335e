//! The forms in which releases store and send problems.
//!
//! Releases have put some meanings into sentences. These words are therefore stored forms: this version
//! writes them for older nodes, and reads them where the data is missing. No other file may read them.

use serde::{Deserialize, Serialize};

use super::{AlarmKind, Problem};
use crate::{NodeName, SlowPart};

/// How the text of the alarm `no-primary` begins while nodes are missing.
pub const NO_SAFE_ELECTION: &str = "no primary can be elected safely";

/// The text of the alarm `no-primary` while the election lacks nothing but time.
pub const WAITS_FOR_APPLY: &str = "the election waits for nodes that still apply their log. Every \
    acknowledged commit is safe: wait, and the cluster goes on by itself. `trine status` shows the progress";

/// How the reason for an epoch ends when a person has stopped the primary.
pub(crate) const STEPPED_DOWN: &str = "has stepped down";

/// What the alarm `no-primary` waits for. It only chooses the answer to a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionWait {
    /// Nodes that are missing.
    Nodes,
    /// Nodes that still apply their log.
    Replay,
}

impl ElectionWait {
    /// Reads an alarm. Consensus keeps only the text of those that the controller holds.
    #[must_use]
    pub fn of(alarm: &str) -> Option<Self> {
        let lacks_nodes = alarm.contains(NO_SAFE_ELECTION).then_some(Self::Nodes);
        lacks_nodes.or((alarm == WAITS_FOR_APPLY).then_some(Self::Replay))
    }
}

pub(crate) fn has_stepped_down(because: &str) -> bool {
    because.ends_with(STEPPED_DOWN)
}

/// Leaves out the node with which the text of its trouble begins.
pub(crate) fn without_node(text: &str) -> &str {
    text.split_once(": ").map_or(text, |(_, rest)| rest)
}

pub(crate) fn slow_part(text: &str) -> Option<SlowPart> {
    SlowPart::ALL.into_iter().find(|part| without_node(text).starts_with(part.headline()))
}

/// A problem in a report.
#[derive(Serialize, Deserialize)]
pub(super) struct SentProblem {
    /// 0.3.0 requires this key, but reads the id.
    #[serde(default)]
    kind: String,
    #[serde(default)]
    id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    other: Option<NodeName>,
    text: String,
}

impl From<Problem> for SentProblem {
    fn from(Problem { kind, other, text }: Problem) -> Self {
        Self { kind: "other".to_owned(), id: kind.facts().id.to_owned(), other, text }
    }
}

impl From<SentProblem> for Problem {
    fn from(SentProblem { id, other, text, .. }: SentProblem) -> Self {
        Self { kind: AlarmKind::of(&id), other, text }
    }
}

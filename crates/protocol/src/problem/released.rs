//! Converts problems for the released types, and for nodes that run a release.
//!
//! Releases have put some meanings into sentences. These words are therefore stored forms: this version
//! writes them for older nodes, and reads them where the data is missing. No other file may read them.

use serde::{Deserialize, Serialize};

use super::{AlarmKind, Problem};
use crate::{NodeProblem, ProblemKind, SlowPart};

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

macro_rules! same_names {
    ($($kind:ident)*) => { &[$((ProblemKind::$kind, AlarmKind::$kind)),*] };
}

/// To a release, each further kind is [`ProblemKind::Other`].
const KINDS: &[(ProblemKind, AlarmKind)] = same_names! {
    GoalFails CannotLead Database ReplayStuck NotReady Unwell DiskMissing DiskSpace Lag Link MemberLists
    Settings CopiesDiffer Notifications Rollout Replacement DnsUpdate WriterEndpoint Disk Store Replicas
    Autoscaling CertificateExpiry CertificateExpiryClose CertificateFiles
};

/// A problem in a report. A release ignores the id, and sends none.
#[derive(Serialize, Deserialize)]
pub(super) struct SentProblem {
    #[serde(flatten)]
    released: NodeProblem,
    id: Option<String>,
}

impl From<Problem> for SentProblem {
    fn from(Problem { kind: new, other, text }: Problem) -> Self {
        let kind = KINDS.iter().find(|(_, kind)| *kind == new).map_or(ProblemKind::Other, |(old, _)| *old);
        Self { released: NodeProblem { kind, other, text }, id: Some(new.facts().id.to_owned()) }
    }
}

impl From<SentProblem> for Problem {
    fn from(SentProblem { released, id }: SentProblem) -> Self {
        let problem = Self::from(released);
        Self { kind: id.as_deref().map_or(problem.kind, AlarmKind::of), ..problem }
    }
}

impl From<NodeProblem> for Problem {
    fn from(NodeProblem { kind, other, text }: NodeProblem) -> Self {
        let kind = match KINDS.iter().find(|(old, _)| *old == kind) {
            Some((_, kind)) => *kind,
            None if text.starts_with(NodeProblem::EXPOSED_ACCOUNTS) => AlarmKind::ExposedAccounts,
            None if text.starts_with(NodeProblem::TWO_WRITERS) => AlarmKind::TwoWriters,
            None => AlarmKind::Other,
        };
        Self { kind, other, text }
    }
}

//! A trouble, as the replicated state records it.

use serde::{Deserialize, Serialize};

use crate::NodeName;
use crate::command::Evidence;
use crate::trouble::{TroubleCheck, TroubleSeverity};

/// Something that is wrong with the cluster. A trouble that lasts long enough becomes an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Trouble {
    /// The node that the trouble is about. `None`: the trouble is about the cluster, or about two nodes.
    pub about: Option<NodeName>,
    /// How much the trouble matters.
    pub severity: TroubleSeverity,
    /// What is wrong, in one sentence. The text may change while the trouble lasts.
    pub text: String,
    /// When the trouble began, in milliseconds since the Unix epoch, by the clock of the consensus leader.
    /// Distinguishes this trouble from an earlier one with the same id.
    pub since_ms: u64,
    /// When the trouble became an alarm, by the same clock. `None`: not an alarm yet.
    pub alarm_since_ms: Option<u64>,
    /// The person who takes care of the trouble.
    pub acknowledged_by: Option<String>,
    /// What was known when the trouble began.
    pub evidence: Evidence,
    /// What the nodes have found when they investigated the trouble.
    pub checks: Vec<TroubleCheck>,
    /// Whether the controller has found the trouble, and has not cleared it. Only then do the rules act on
    /// it. The trouble itself ends a little later, so that one that comes and goes is told once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
}

impl Trouble {
    /// The name under which the evidence has the part concerned. The evidence is fixed, so a check of this
    /// name has a later one.
    pub(crate) const PART: &str = "part";

    pub(crate) fn part(&self) -> Option<&str> {
        let later = self.checks.iter().find(|found| found.check == Self::PART).map(|found| &found.text);
        later.or(self.evidence.get(Self::PART)).map(String::as_str)
    }

    pub(super) fn new(severity: TroubleSeverity, text: &str, since_ms: u64) -> Self {
        Self {
            about: None,
            severity,
            text: text.to_owned(),
            since_ms,
            alarm_since_ms: None,
            acknowledged_by: None,
            evidence: Evidence::new(),
            checks: Vec::new(),
            is_held: false,
        }
    }
}

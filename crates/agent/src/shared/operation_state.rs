//! How the planned operations get on.

use trine_protocol::{AlarmKind, Problem};

/// What the driver tells people. Empty on a node that does not lead consensus.
#[derive(Clone, Debug, Default)]
pub(crate) struct OperationProgress {
    /// Why the rollout does not get on.
    pub(crate) rollout_problem: Option<String>,
    /// How a replacement stands, and whether a person has to act.
    pub(crate) replacement: Option<(String, bool)>,
    /// Why the last attempt to leave a slow primary has failed.
    pub(crate) slow_refusal: Option<String>,
}

impl OperationProgress {
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let rollout = self.rollout_problem.iter().map(|text| Problem::new(AlarmKind::Rollout, text));
        let replacement = self.replacement.iter().filter(|(_, needs_person)| *needs_person);
        rollout.chain(replacement.map(|(text, _)| Problem::new(AlarmKind::Replacement, text))).collect()
    }
}

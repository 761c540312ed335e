//! The results of a drill.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use trine_api::Status;

use crate::error::DrillError;
use crate::workload::VerifiedRows;

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DrillStepResult {
    /// A description of the step.
    pub what: String,
    /// The longest time without an acknowledged row: the recovery time as clients see it.
    pub pause_s: f64,
    /// The longest acceptable time without an acknowledged row.
    pub aim_s: f64,
    /// The time from the beginning of the step until the cluster was healthy again. `None`: it did not become
    /// healthy.
    pub repaired_s: Option<f64>,
}

impl DrillStepResult {
    /// Whether the cluster became healthy, and writes did not pause for longer than the aim.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.repaired_s.is_some() && self.pause_s <= self.aim_s
    }
}

/// The results of a drill.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DrillReport {
    /// The cluster's name.
    pub cluster: String,
    /// When the drill began.
    pub began: String,
    /// The number of clients.
    pub clients: usize,
    /// The finished steps.
    pub steps: Vec<DrillStepResult>,
    /// The step that was begun and not finished.
    pub under_way: Option<String>,
    /// The result of the check for lost rows. `None`: the check was not possible.
    pub verified: Option<VerifiedRows>,
    /// Other problems.
    pub problems: Vec<String>,
}

impl DrillReport {
    /// Creates an empty report for a cluster.
    pub(crate) fn new(status: &Status, clients: usize, began: Timestamp) -> Self {
        Self {
            cluster: status.cluster.clone(),
            began: began.strftime("%Y-%m-%d %H:%M UTC").to_string(),
            clients,
            steps: Vec::new(),
            under_way: None,
            verified: None,
            problems: Vec::new(),
        }
    }

    /// Returns an error if rows were lost, or if anything else is not as it should be.
    pub(crate) fn verdict(&self) -> Result<(), DrillError> {
        if let Some(lost) = self.verified.map(|v| v.lost).filter(|n| *n > 0) {
            return Err(DrillError::RowsLost(lost));
        }
        if let Some(problem) = self.problems.first() {
            return Err(DrillError::Problem(problem.clone()));
        }
        match self.steps.iter().find(|s| !s.is_good()) {
            Some(s) => {
                Err(DrillError::AimMissed { step: s.what.clone(), pause_s: s.pause_s, aim_s: s.aim_s })
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::tests::status;

    #[test]
    fn what_is_not_as_it_should_be_fails() {
        let step =
            |pause_s, repaired_s| DrillStepResult { what: "x".into(), pause_s, aim_s: 2.0, repaired_s };
        let rows = |lost| Some(VerifiedRows { acknowledged: 4711, lost, unknown: 0 });
        let mut report = DrillReport::new(&status(), 4, Timestamp::UNIX_EPOCH);
        assert_eq!(report.began, "1970-01-01 00:00 UTC");
        (report.steps, report.verified) = (vec![step(0.03, Some(3.21))], rows(0));
        assert!(report.verdict().is_ok());
        for missed in [step(2.5, Some(3.21)), step(0.03, None)] {
            let report = DrillReport { steps: vec![missed], ..report.clone() };
            assert!(matches!(report.verdict(), Err(DrillError::AimMissed { .. })));
        }
        let left = DrillReport { problems: vec!["the table is left".into()], ..report.clone() };
        assert!(matches!(left.verdict(), Err(DrillError::Problem(_))));
        let lost = DrillReport { verified: rows(1), ..left };
        assert!(lost.verdict().unwrap_err().to_string().contains("LOST"));
    }
}

//! Shows a drill in the terminal, and hands its results to the cluster.

use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use trine_api::{DrillStepStatus, FinishedDrill};
use trine_drill::{DrillObserver, DrillReport, DrillStage};

use crate::print;

/// What the cluster stores in the place of the command of `--run`. The command may contain a password, and
/// every user of a node's machine can read the drills.
const HIDDEN_COMMAND: &str = "a command of the operator";

/// Shows on stderr what the drill does, and remembers the steps. Ctrl-C interrupts the drill.
#[derive(Default)]
pub(super) struct Terminal {
    steps: Mutex<Vec<DrillStepStatus>>,
}

impl Terminal {
    /// The drill as the cluster stores it. `command` is the name of the step of `--run`.
    pub(super) fn finish(
        self,
        mut report: DrillReport,
        mut problem: Option<String>,
        took: Duration,
        command: Option<&str>,
    ) -> FinishedDrill {
        let mut steps = self.steps.into_inner();
        if let Some(command) = command {
            let texts = (steps.iter_mut().map(|step| &mut step.text))
                .chain(report.steps.iter_mut().map(|step| &mut step.what))
                .chain(&mut report.under_way)
                .chain(&mut report.problems)
                .chain(&mut problem);
            texts.for_each(|text| *text = text.replace(command, HIDDEN_COMMAND));
        }
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        FinishedDrill { ms, steps, report: serde_json::to_value(report).unwrap_or_default(), problem }
    }
}

#[async_trait]
impl DrillObserver for Terminal {
    fn begun(&self, stage: &DrillStage) {
        match stage {
            DrillStage::WarmUp(_) => print::note(stage),
            DrillStage::Step(_) => print::note(format!("{stage} …")),
            DrillStage::Verification | DrillStage::CleanUp => {}
        }
        let step = DrillStepStatus { text: stage.to_string(), ok: None, ms: None };
        self.steps.lock().push(step);
    }

    fn ended(&self, _: &DrillStage, is_good: bool, took: Duration) {
        if let Some(step) = self.steps.lock().last_mut() {
            step.end(is_good, took);
        }
    }

    async fn interrupted(&self) {
        let _ = tokio::signal::ctrl_c().await;
    }
}

//! A drill, from the first row of its clients to the removal of its table.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::sleep;
use trine_api::{DrillReport, Status};
use trine_platform::error_chain;

use crate::cluster::DrillCluster;
use crate::error::DrillError;
use crate::observer::{DrillObserver, DrillStage, RunningStage};
use crate::plan::DrillPlan;
use crate::report::{empty_report, verdict};
use crate::session::DrillDatabase;
use crate::steps::StepRunner;
use crate::workload::Workload;

/// How long the clients write before the first step, to show that they can.
const WARM_UP: Duration = Duration::from_secs(2);

/// A drill whose clients write. If this value is dropped, the clients end, and the table stays.
pub struct Drill {
    plan: DrillPlan,
    workload: Workload,
    report: DrillReport,
}

impl Drill {
    /// Creates the drill's table, and starts the clients. `label` says whose table this is: see
    /// [`remove_table`](crate::remove_table). The report contains the time `began`.
    ///
    /// # Errors
    /// No session can be opened, the user may not create a table, or the table of another drill exists. After
    /// [`DrillError::CreateTable`], the table may exist.
    pub async fn open(
        plan: DrillPlan,
        database: Arc<dyn DrillDatabase>,
        label: &str,
        status: &Status,
        began: Timestamp,
    ) -> Result<Self, DrillError> {
        let workload = Workload::open(database, label).await?;
        let report = empty_report(status, workload.clients(), began);
        Ok(Self { plan, workload, report })
    }

    /// Does the steps. Whatever their result is, the drill then checks the acknowledged rows, and removes
    /// everything that it has created.
    ///
    /// The second value is an error if anything is not as it should be. The report is complete in any case.
    pub async fn run(
        self,
        cluster: &dyn DrillCluster,
        observer: &dyn DrillObserver,
    ) -> (DrillReport, Result<(), DrillError>) {
        let Self { plan, workload, mut report } = self;
        let steps = async {
            let stage = RunningStage::begin(observer, DrillStage::WarmUp(WARM_UP));
            sleep(WARM_UP).await;
            let writing = workload.wait_writing().await;
            stage.end(writing.is_ok());
            writing?;
            StepRunner { plan: &plan, cluster, observer, workload: &workload, report: &mut report }
                .run()
                .await
        };
        let done = or_interrupted(observer, steps).await;

        let stage = RunningStage::begin(observer, DrillStage::Verification);
        let verified = or_interrupted(observer, workload.verify()).await;
        stage.end(verified.as_ref().is_ok_and(|rows| rows.lost == 0));
        match verified {
            Ok(found) => report.verified = Some(found),
            Err(e) => {
                let why = error_chain(&e);
                report.problems.push(format!("the acknowledged rows could not be verified: {why}"));
            }
        }

        let stage = RunningStage::begin(observer, DrillStage::CleanUp);
        let removed = or_interrupted(observer, workload.clean_up()).await;
        stage.end(removed.is_ok());
        if let Err(e) = removed {
            report.problems.push(format!(
                "the drill's table could not be removed ({}); remove it by hand: {}",
                error_chain(&e),
                workload.location().1
            ));
        }
        let verdict = done.and_then(|()| verdict(&report));
        (report, verdict)
    }
}

/// Runs `work` until it is done or the caller interrupts it.
async fn or_interrupted<T>(
    observer: &dyn DrillObserver,
    work: impl Future<Output = Result<T, DrillError>>,
) -> Result<T, DrillError> {
    tokio::select! {
        done = work => done,
        () = observer.interrupted() => Err(DrillError::Interrupted),
    }
}

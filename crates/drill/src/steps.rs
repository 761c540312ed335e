//! Does the steps of a drill, and measures how long the worst client could not write.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{
    Accepted, ClientError, DrillReport, DrillStepResult, ErrorCode, Health, Request, RequestMonitor,
    RequestProgress, Status,
};
use trine_protocol::NodeName;

use crate::cluster::DrillCluster;
use crate::error::DrillError;
use crate::moves::count_sessions;
use crate::observer::{DrillObserver, DrillStage, RunningStage};
use crate::plan::{CustomFault, DrillPlan, PlannedSteps, check_allowed};
use crate::workload::Workload;

/// The longest acceptable times without writes, in seconds, with the default timing. They cover half a second
/// without a heartbeat, an election, the reconnecting clients, and a reserve for a busy machine.
const AIM_STANDBY_S: f64 = 2.0;
const AIM_SWITCHOVER_S: f64 = 2.0;
const AIM_FAILOVER_S: f64 = 5.0;

/// How long the cluster must be healthy after a fault of the caller's own. The status may show a lost node as
/// running for up to 3 s.
const STABLE_AFTER_FAULT: Duration = Duration::from_secs(3);

/// How long a node may still refuse a step after another node has called the cluster healthy. Each node has
/// its own view of the cluster, and the reports in a view are up to about one second old.
const VIEW_DELAY: Duration = Duration::from_secs(3);

/// How long a switchover may wait for DDL, or for the logical slots of the standby that has just returned.
const NOT_YET_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two looks at the status.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The advice after a client has not come back.
const CURE: &str = "Most drivers wait for a silent or frozen machine. Put the HAProxy of `trine endpoints \
                    --for haproxy` beside the application, and name its address with --connect.";

/// Does the steps of one drill.
pub(crate) struct StepRunner<'a> {
    pub(crate) plan: &'a DrillPlan,
    pub(crate) cluster: &'a dyn DrillCluster,
    pub(crate) observer: &'a dyn DrillObserver,
    pub(crate) workload: &'a Workload,
    pub(crate) report: &'a mut DrillReport,
}

impl StepRunner<'_> {
    /// Does all steps, one after the other. The results of finished steps are in the report even after an
    /// error.
    ///
    /// # Errors
    /// The cluster refuses a step, or does not become healthy again.
    pub(crate) async fn run(&mut self) -> Result<(), DrillError> {
        let plan = self.plan;
        let (standby, include_primary) = match &plan.steps {
            PlannedSteps::Own { standby, include_primary } => (standby, *include_primary),
            PlannedSteps::Custom(fault) => {
                let step = Step { what: fault.name(), aim_s: AIM_FAILOVER_S };
                return self.step(step, Action::Fault(&**fault)).await;
            }
        };
        let end = |node: &NodeName| Action::Request(Request::EndDatabase { node: node.clone() });
        let status = self.cluster.status().await?;
        // It may have taken over since the plan was made.
        if status.primary.as_ref() == Some(standby) {
            return Err(DrillError::NotStandby(standby.clone()));
        }
        let on_volume = is_volume(&status);
        let part = if on_volume { "replication" } else { "database" };
        let step = Step { what: format!("{part} of standby {standby} killed"), aim_s: AIM_STANDBY_S };
        self.step(step, end(standby)).await?;
        if !include_primary {
            return Ok(());
        }
        // On a volume, the successor has to start its database first.
        let aim_s = if on_volume { AIM_FAILOVER_S } else { AIM_SWITCHOVER_S };
        let step = Step { what: "switchover".to_owned(), aim_s };
        self.step(step, Action::Request(Request::Switchover { to: None })).await?;
        let primary = primary_of(&self.cluster.status().await?)?;
        let step = Step { what: format!("database of primary {primary} killed"), aim_s: AIM_FAILOVER_S };
        self.step(step, end(&primary)).await
    }

    /// Does one step, if the cluster can take it.
    async fn step(&mut self, step: Step, action: Action<'_>) -> Result<(), DrillError> {
        let (before, target) = wait_allowed(self.cluster, &action).await?;
        let stage = RunningStage::begin(self.observer, DrillStage::Step(step.what.clone()));
        let done = self.measure(&step, &action, &before, target.as_ref()).await;
        stage.end(done.is_ok() && self.report.steps.last().is_some_and(DrillStepResult::is_good));
        done
    }

    /// Acts on the cluster, waits until the cluster is healthy, and measures the time without writes.
    async fn measure(
        &mut self,
        step: &Step,
        action: &Action<'_>,
        before: &Status,
        target: Option<&NodeName>,
    ) -> Result<(), DrillError> {
        let (earlier, errors) = (self.cluster.move_totals().await, self.workload.errors());
        self.report.under_way = Some(step.what.clone());
        let began = Instant::now();
        let accepted = match action {
            Action::Request(request) => match send_request(self.cluster, request).await {
                Ok(accepted) => accepted,
                Err(e) => {
                    // With this code, the cluster may have accepted the request.
                    if matches!(&e, ClientError::Refused(why) if why.code != ErrorCode::Unknown) {
                        self.report.under_way = None;
                    }
                    return Err(e.into());
                }
            },
            Action::Fault(fault) => {
                if let Err(why) = fault.cause().await {
                    self.report.problems.push(format!("{}: {why}", step.what));
                }
                Accepted::default()
            }
        };
        let is_standby = target.is_some_and(|node| before.primary.as_ref() != Some(node));
        let stable = match action {
            // There is no new process to wait for.
            Action::Request(_) if is_standby && is_volume(before) => STABLE_AFTER_FAULT,
            Action::Request(_) => Duration::ZERO,
            Action::Fault(_) => STABLE_AFTER_FAULT,
        };
        let mut recovery = Recovery::default();
        let is_done = |now: &Status| {
            let is_back = match action {
                Action::Request(_) => is_recovered(before, now, target),
                // The fault may have changed nothing that the status shows.
                Action::Fault(_) => is_healthy(now),
            };
            recovery.observe(is_back, Instant::now()).is_some_and(|lasted| lasted >= stable)
        };
        let back = wait_done(self.cluster, &accepted, is_done, self.plan.timeout + stable).await;
        let repaired = recovery.since.filter(|_| back.is_ok());
        let repaired_s = repaired.map(|at| at.duration_since(began).as_secs_f64());
        let writing = if back.is_ok() { self.workload.wait_written(Instant::now()).await } else { Ok(()) };
        let leads = back.as_ref().ok().and_then(|s| s.primary.clone());
        let later = self.cluster.move_totals().await;
        let after = back.as_ref().unwrap_or(before);
        let sessions = count_sessions((before, &earlier), (after, &later), self.workload.errors() - errors);
        self.report.under_way = None;
        self.report.steps.push(DrillStepResult {
            what: match &leads {
                Some(now) if before.primary.as_ref() != Some(now) => format!("{}, {now} leads", step.what),
                _ => step.what.clone(),
            },
            pause_s: self.workload.longest_pause(began).as_secs_f64(),
            aim_s: self.plan.aim_s.unwrap_or(step.aim_s),
            repaired_s,
            sessions: Some(sessions),
        });
        back?;
        if let Err(stuck) = &writing {
            self.report.problems.push(format!("{stuck}. {CURE}"));
        }
        writing
    }
}

/// Returns the status before a step, and the node that the step hits. Just after a repair, a late report can
/// still show the cluster as degraded.
async fn wait_allowed(
    cluster: &dyn DrillCluster,
    action: &Action<'_>,
) -> Result<(Status, Option<NodeName>), DrillError> {
    let began = Instant::now();
    loop {
        let status = cluster.status().await?;
        let target = match action {
            Action::Request(Request::EndDatabase { node }) => Some(node.clone()),
            Action::Request(_) => None,
            Action::Fault(_) => Some(primary_of(&status)?),
        };
        match target.as_ref().map_or(Ok(()), |node| check_allowed(&status, node)) {
            Err(_) if began.elapsed() < VIEW_DELAY => sleep(POLL_INTERVAL).await,
            allowed => return allowed.map(|()| (status, target)),
        }
    }
}

/// Sends a request. A request that is refused for safety has changed nothing, and is repeated for
/// [`VIEW_DELAY`]. One that has to wait is repeated for [`NOT_YET_TIMEOUT`].
async fn send_request(cluster: &dyn DrillCluster, request: &Request) -> Result<Accepted, ClientError> {
    let began = Instant::now();
    let patience = |code| match code {
        ErrorCode::Unsafe => VIEW_DELAY,
        ErrorCode::NotYet => NOT_YET_TIMEOUT,
        _ => Duration::ZERO,
    };
    loop {
        match cluster.request(request).await {
            Err(ClientError::Refused(why)) if began.elapsed() < patience(why.code) => {
                sleep(POLL_INTERVAL).await;
            }
            answer => return answer,
        }
    }
}

/// Waits until the cluster has done a request, and returns the status. `is_done` decides if the cluster does
/// not report that itself.
async fn wait_done(
    cluster: &dyn DrillCluster,
    accepted: &Accepted,
    mut is_done: impl FnMut(&Status) -> bool,
    timeout: Duration,
) -> Result<Status, DrillError> {
    let deadline = Instant::now() + timeout;
    let mut monitor = RequestMonitor::new(accepted);
    loop {
        let last = match cluster.status().await {
            Ok(status) => match monitor.observe(&status, &mut is_done, Instant::now()) {
                RequestProgress::Done => return Ok(status),
                RequestProgress::Pending(why) => why,
                RequestProgress::Failed(why) => return Err(DrillError::RequestFailed(why)),
                RequestProgress::Impossible(alarm) => return Err(DrillError::NoElection(alarm)),
            },
            Err(e) => e.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(DrillError::NotDone { timeout, last });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The description of a step, and its longest acceptable time without writes, in seconds.
struct Step {
    what: String,
    aim_s: f64,
}

/// What a step does to the cluster.
enum Action<'a> {
    Request(Request),
    Fault(&'a dyn CustomFault),
}

/// Remembers since when the cluster has been healthy without a break.
#[derive(Default)]
struct Recovery {
    since: Option<Instant>,
}

impl Recovery {
    /// Takes note of the present state. Returns how long the cluster has been healthy.
    fn observe(&mut self, is_healthy: bool, now: Instant) -> Option<Duration> {
        self.since = if is_healthy { self.since.or(Some(now)) } else { None };
        self.since.map(|at| now.duration_since(at))
    }
}

fn primary_of(status: &Status) -> Result<NodeName, DrillError> {
    status.primary.clone().ok_or(DrillError::NoPrimary)
}

/// Whether the cluster is healthy again after a step. The status must be from after the step: it must show a
/// new database process or a new epoch.
fn is_recovered(before: &Status, now: &Status, target: Option<&NodeName>) -> bool {
    let process = |s: &Status, n: &NodeName| s.node(n).and_then(|n| n.database_pid);
    let other =
        |n: &NodeName| is_volume(now) || (process(now, n).is_some() && process(now, n) != process(before, n));
    let happened = match target {
        Some(node) if before.primary.as_ref() == Some(node) => now.epoch > before.epoch && other(node),
        Some(node) => other(node),
        None => now.epoch > before.epoch,
    };
    happened && is_healthy(now)
}

/// The standbys of a volume run no database.
fn is_volume(status: &Status) -> bool {
    status.engine == "volume"
}

fn is_healthy(status: &Status) -> bool {
    status.health == Health::Healthy && status.leader.is_some()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI32, Ordering};

    use async_trait::async_trait;
    use jiff::Timestamp;
    use trine_api::ApiError;

    pub(crate) use trine_api::fuzzing::fake::healthy_status as status;

    use super::*;
    use crate::plan::DrillOptions;
    use crate::session::{DrillDatabase, DrillSession};
    use crate::session_error::{DrillSessionError, DrillStatementError};

    /// A healthy cluster that answers this number of requests with this error, and accepts later ones.
    struct RefusingCluster(ErrorCode, AtomicI32);

    #[async_trait]
    impl DrillCluster for RefusingCluster {
        async fn status(&self) -> Result<Status, ClientError> {
            Ok(status())
        }

        async fn request(&self, _: &Request) -> Result<Accepted, ClientError> {
            if self.1.fetch_sub(1, Ordering::Relaxed) <= 0 {
                return Ok(Accepted::default());
            }
            Err(ApiError { code: self.0, message: "a test".to_owned() }.into())
        }
    }

    impl DrillObserver for RefusingCluster {
        fn begun(&self, _: &DrillStage) {}

        fn ended(&self, _: &DrillStage, _: bool, _: Duration) {}
    }

    const UNANSWERED_ROW: i64 = 41;

    /// A database that keeps nothing, and never answers the client that sends [`UNANSWERED_ROW`].
    struct EmptyDatabase;

    #[async_trait]
    impl DrillDatabase for EmptyDatabase {
        async fn open(&self, _: usize) -> Result<Box<dyn DrillSession>, DrillSessionError> {
            Ok(Box::new(Self))
        }

        fn location(&self) -> (&'static str, &'static str) {
            ("", "")
        }
    }

    #[async_trait]
    impl DrillSession for EmptyDatabase {
        async fn create_table(&mut self, _: &str) -> Result<(), DrillStatementError> {
            Ok(())
        }

        async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError> {
            if id == UNANSWERED_ROW {
                std::future::pending::<()>().await;
            }
            Ok(())
        }

        async fn ids(&mut self, _: i64) -> Result<BTreeSet<i64>, DrillStatementError> {
            Ok(BTreeSet::new())
        }

        async fn label(&mut self) -> Result<Option<String>, DrillStatementError> {
            Ok(None)
        }

        async fn remove_table(&mut self) -> Result<(), DrillStatementError> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_step_whose_result_is_unknown_stays_in_the_report() {
        let timeout = Duration::from_secs(1);
        let options =
            DrillOptions { standby: None, include_primary: false, fault: None, aim_s: None, timeout };
        let plan = DrillPlan::new(options, &status()).unwrap();
        let workload = Workload::open(Arc::new(EmptyDatabase), "test").await.unwrap();
        for (code, may_be_done) in [(ErrorCode::Unknown, true), (ErrorCode::Unsafe, false)] {
            let cluster = RefusingCluster(code, i32::MAX.into());
            let mut report =
                crate::report::empty_report(&status(), workload.clients(), Timestamp::UNIX_EPOCH);
            let mut steps = StepRunner {
                plan: &plan,
                cluster: &cluster,
                observer: &cluster,
                workload: &workload,
                report: &mut report,
            };
            assert!(steps.run().await.is_err());
            assert_eq!(report.under_way.is_some(), may_be_done, "{code:?}");
        }
    }

    struct NoFault;

    #[async_trait]
    impl CustomFault for NoFault {
        fn name(&self) -> String {
            "nothing".to_owned()
        }

        async fn cause(&self) -> Result<(), String> {
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_client_that_hangs_is_the_result() {
        let (fault, timeout) = (Some(Box::new(NoFault) as Box<dyn CustomFault>), Duration::from_secs(9));
        let options = DrillOptions { standby: None, include_primary: false, fault, aim_s: None, timeout };
        let (plan, cluster) =
            (DrillPlan::new(options, &status()), RefusingCluster(ErrorCode::Unknown, 0.into()));
        let (database, status) = (Arc::new(EmptyDatabase), status());
        let drill = crate::Drill::open(plan.unwrap(), database, "test", &status, Timestamp::UNIX_EPOCH);
        let (report, verdict) = drill.await.unwrap().run(&cluster, &cluster).await;
        assert!(matches!(verdict, Err(DrillError::StillNotWriting(_))), "{verdict:?}");
        assert!(report.steps[0].pause_s > 60.0 && report.problems[0].contains("--for haproxy"), "{report:?}");
        assert_eq!(report.verified.unwrap().unknown, 1);
    }

    #[tokio::test]
    async fn only_a_request_that_changed_nothing_is_repeated() {
        let request = Request::Switchover { to: None };
        for (code, is_repeated) in
            [(ErrorCode::Unsafe, true), (ErrorCode::NotYet, true), (ErrorCode::Unknown, false)]
        {
            let answer = send_request(&RefusingCluster(code, 1.into()), &request).await;
            assert_eq!(answer.is_ok(), is_repeated, "{code:?}");
        }
    }

    /// A cluster that is degraded in this number of answers.
    struct DegradedCluster(AtomicI32);

    #[async_trait]
    impl DrillCluster for DegradedCluster {
        async fn status(&self) -> Result<Status, ClientError> {
            let is_degraded = self.0.fetch_sub(1, Ordering::Relaxed) > 0;
            Ok(if is_degraded { Status { health: Health::Degraded, ..status() } } else { status() })
        }

        async fn request(&self, _: &Request) -> Result<Accepted, ClientError> {
            Ok(Accepted::default())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_waits_for_a_late_report_but_not_for_a_degraded_cluster() {
        let action = Action::Fault(&NoFault);
        assert!(wait_allowed(&DegradedCluster(5.into()), &action).await.is_ok());
        let refused = wait_allowed(&DegradedCluster(i32::MAX.into()), &action).await;
        assert!(matches!(refused, Err(DrillError::Refused(_))));
    }

    #[test]
    fn back_is_what_is_there_after_the_step() {
        let before = status();
        let (n1, n2) = ("n1".parse().unwrap(), "n2".parse().unwrap());
        assert!(!is_recovered(&before, &before, Some(&n2)), "nobody has noticed yet");
        let mut now = status();
        now.nodes[1].database_pid = Some(99);
        assert!(is_recovered(&before, &now, Some(&n2)));
        now.health = Health::Degraded;
        assert!(!is_recovered(&before, &now, Some(&n2)));
        let mut now = status();
        now.nodes[0].database_pid = Some(98);
        assert!(!is_recovered(&before, &now, Some(&n1)), "the old epoch");
        now.epoch = 5;
        assert!(is_recovered(&before, &now, Some(&n1)) && is_recovered(&before, &now, None));
    }

    #[test]
    fn healthy_counts_from_the_last_break() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let mut recovery = Recovery::default();
        assert_eq!(recovery.observe(true, at(0)), Some(Duration::ZERO));
        assert_eq!(recovery.observe(true, at(2)), Some(Duration::from_secs(2)));
        assert_eq!(recovery.observe(false, at(3)), None);
        assert_eq!(recovery.observe(true, at(4)), Some(Duration::ZERO));
        assert_eq!(recovery.since, Some(at(4)));
    }
}

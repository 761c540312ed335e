//! Runs the drills that people request through the API.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use trine_api::{Accepted, ApiError, DrillStepStatus, Status, Uris};
use trine_drill::{
    Drill, DrillAgent, DrillCluster, DrillDatabase, DrillError, DrillObserver, DrillOptions, DrillPlan,
    DrillProtocol, DrillReport, DrillStage, known_database, remove_table, volume_rows,
};
use trine_platform::{RelayThreads, error_chain};
use trine_protocol::{Actor, Change, EventKind, Evidence, NodeName, OperationStage};

use super::Context;
use super::queue::DrillJob;
use super::records::DrillStore;
use crate::shared::with_tls;

/// How long the cluster may take to be healthy again after each step.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The pause before the agent tries again to remove a table.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The database behind the writer endpoints of all nodes, for clients with the role `app`.
///
/// # Errors
/// The URIs can't be read.
pub(crate) fn drill_database(
    node: &Context,
    control: Arc<dyn trine_api::Control>,
) -> Result<Arc<dyn DrillDatabase>, ApiError> {
    let (config, password) = (&node.config(), &node.secrets.borrow().clone().app_password);
    // The order is that of `trine endpoints`.
    let (state, mut members) = (node.state(), config.members.iter().collect::<Vec<_>>());
    members.sort_by_key(|m| Some(&m.name) != state.primary());
    let writer: Vec<_> = members.iter().map(|m| m.socket_address(config.ports.writer)).collect();
    let Some(protocol) = DrillProtocol::of(config.engine.kind.as_str()) else {
        let is_let_in = config.endpoint.scheme.is_some() || !config.endpoint.limits().require_tls;
        let known = config
            .volume
            .as_ref()
            .filter(|_| is_let_in)
            .map(|v| Uris::new(v.database.uris(&writer, "app", password), Vec::new()));
        let known = known.and_then(|uris| known_database(&printed_writer(node, uris)));
        let agent = || volume_rows(vec![DrillAgent::Own(control)]);
        return known.unwrap_or_else(agent).map_err(|e| ApiError::failed(error_chain(&e)));
    };
    let writer: Vec<String> = writer.iter().map(ToString::to_string).collect();
    let uris = match protocol {
        DrillProtocol::Postgres => Uris::postgres(&writer, &[], "app", password, "app"),
        DrillProtocol::MySql => Uris::mysql(&writer, &[], "app", password, "app"),
    };
    protocol.database(&printed_writer(node, uris)).map_err(|e| ApiError::failed(error_chain(&e)))
}

/// The writer's URIs as `trine endpoints` prints them, in one string.
fn printed_writer(node: &Context, uris: Uris) -> String {
    let uris = with_tls(node, uris);
    let uris = uris.for_libpq().unwrap_or(uris);
    if uris.writers.is_empty() { uris.writer } else { uris.writers.join(",") }
}

/// Starts a drill on this node. Returns when the drill's clients write.
///
/// # Errors
/// [`ApiError`]: the cluster can't take a drill now, another drill is under way, or the clients can't write.
pub(crate) async fn start_drill(
    node: &Context,
    actor: Actor,
    cluster: Arc<dyn DrillCluster>,
    database: Arc<dyn DrillDatabase>,
    standby: Option<NodeName>,
    include_primary: bool,
) -> Result<Accepted, ApiError> {
    let status = cluster.status().await.map_err(|e| refusal(&e.into()))?;
    let plan = plan_drill(&status, standby, include_primary).map_err(|e| refusal(&e))?;
    check_alone(node).map_err(ApiError::not_safe)?;
    let started_ms = node.clock.wall_ms();
    let (number, id) = node.records.begin(node.me(), started_ms, actor.clone()).map_err(|other| {
        ApiError::not_safe(format!("the drill {other} is under way; nothing was changed"))
    })?;
    let (reply, answer) = oneshot::channel();
    let message = format!("the drill {id} has begun");
    node.work.queue.add(DrillJob { number, id, plan, status, cluster, database, actor, reply });
    answer.await.unwrap_or_else(|_| {
        Err(ApiError::failed("the drill has ended with an internal error: see the log of the node's agent"))
    })?;
    Ok(Accepted { request: None, message, estimate: None })
}

/// Checks whether a drill is possible in a cluster with this status. The error says why not.
pub(crate) fn check_drill(
    node: &Arc<Context>,
    control: Arc<dyn trine_api::Control>,
    status: &Status,
    standby: Option<NodeName>,
    include_primary: bool,
) -> Result<(), String> {
    drill_database(node, control).map_err(|e| e.message)?;
    check_alone(node)?;
    plan_drill(status, standby, include_primary).map(|_| ()).map_err(|e| error_chain(&e))
}

/// Each kill passes the gate, but no drill should begin whose first kill would be refused.
fn check_alone(node: &Context) -> Result<(), String> {
    let other = node.state().operations().into_iter().find(|other| other.stage < OperationStage::Waiting);
    other.map_or(Ok(()), |other| Err(format!("another operation is under way: {other}")))
}

fn plan_drill(
    status: &Status,
    standby: Option<NodeName>,
    include_primary: bool,
) -> Result<DrillPlan, DrillError> {
    let options =
        DrillOptions { standby, include_primary, fault: None, aim_s: None, timeout: RECOVERY_TIMEOUT };
    DrillPlan::new(options, status)
}

/// Converts an error for the person who has requested the drill.
fn refusal(error: &DrillError) -> ApiError {
    let text = error_chain(error);
    match error {
        DrillError::NoNodes | DrillError::Refused(_) | DrillError::NoPrimary => {
            ApiError::not_safe(format!("{text}; nothing was changed"))
        }
        DrillError::TableExists { remove, .. } => {
            ApiError::not_safe(format!("{text}; if no other drill runs, an earlier one was killed: {remove}"))
        }
        DrillError::NotStandby(_) => ApiError::wrong_use(text),
        _ => ApiError::failed(text),
    }
}

/// Runs each requested drill on one of `threads`, which are those of the API. Removes the tables that drills
/// have left in `database`.
pub(crate) async fn run_drills(
    node: Arc<Context>,
    threads: RelayThreads,
    database: Option<Arc<dyn DrillDatabase>>,
) {
    loop {
        let place = threads.reserve();
        let left = database.clone().filter(|_| node.records.left_behind().is_some());
        // This work goes on while the next drill is waited for.
        let _removal = left.map(|database| {
            AbortOnDropHandle::new(place.handle().spawn(remove_left_tables(node.clone(), database)))
        });
        let job = node.work.queue.next().await;
        let number = job.number;
        if let Err(error) = threads.run(run_drill(node.clone(), job)).await {
            tracing::warn!(%error, "a drill has ended with an internal error");
            let problem = "an internal error: see the log of the node's agent".to_owned();
            node.records.update(number, |stored| stored.end(Some(problem)));
            node.records.save_changes(number).await;
        }
    }
}

async fn run_drill(node: Arc<Context>, job: DrillJob) {
    let DrillJob { number, id, plan, status, cluster, database, actor, reply } = job;
    // First the file, then the table: so after a crash, the agent knows that there may be a table.
    if let Err(error) = node.records.save(number).await {
        node.records.discard(number).await;
        let _ = reply.send(Err(ApiError::failed(error.to_string())));
        return;
    }
    let began = i64::try_from(node.clock.wall_ms()).ok();
    let began = began.and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    let drill = match Drill::open(plan, database, &label(&id), &status, began).await {
        Ok(drill) => drill,
        Err(error) => {
            if matches!(error, DrillError::TableExists { .. }) {
                node.records.discard(number).await;
            } else {
                node.records.update(number, |stored| {
                    stored.has_table = matches!(error, DrillError::CreateTable(_));
                    stored.end(Some(error_chain(&error)));
                });
                node.records.save_changes(number).await;
            }
            let _ = reply.send(Err(refusal(&error)));
            return;
        }
    };
    let _ = reply.send(Ok(()));
    let text = format!("the drill {id} has begun: it kills databases on purpose");
    record_event(&node, &actor, EventKind::Notification, text, Evidence::new()).await;
    let recorder = StepRecorder { drills: &node.records, number };
    let work = async {
        let (report, verdict) = drill.run(&*cluster, &recorder).await;
        let problem = verdict.err().map(|e| error_chain(&e));
        node.records.update(number, |stored| {
            stored.drill.report = serde_json::to_value(&report).ok();
            stored.end(problem.clone());
        });
        record_result(&node, &actor, &id, &report, problem).await;
    };
    tokio::join!(work, node.records.save_changes(number));
}

/// Removes the tables of drills that have ended and could not do this themselves: the agent has ended during
/// the drill, or the database could not be reached.
async fn remove_left_tables(node: Arc<Context>, database: Arc<dyn DrillDatabase>) {
    while let Some((number, drill)) = node.records.left_behind() {
        if let Err(error) = remove_table(&*database, &label(&drill.id)).await {
            let error = error_chain(&error);
            tracing::info!(
                drill = drill.id,
                error,
                "can't remove the table of a drill yet; the agent tries again"
            );
            sleep(RETRY_DELAY).await;
            continue;
        }
        node.records.update(number, |stored| stored.has_table = false);
        node.records.save_changes(number).await;
        let problem = drill.problem.unwrap_or_default();
        let text = format!("the drill {} has failed: {problem}. Its table is gone", drill.id);
        let change = Change::RecordEvent { kind: EventKind::Failure, text, evidence: Evidence::new() };
        let _ = node.propose_as(drill.actor, change).await;
    }
}

/// The label of the drill's table.
fn label(id: &str) -> String {
    format!("drill {id}")
}

/// Records an event with the result of a drill.
async fn record_result(
    node: &Context,
    actor: &Actor,
    id: &str,
    report: &DrillReport,
    problem: Option<String>,
) {
    let lost = report.verified.map_or(0, |rows| rows.lost);
    if lost > 0 {
        tracing::error!(drill = id, lost, "acknowledged rows are lost");
    }
    let pause = |pause_s: f64| format!("{pause_s:.2} s without writes");
    let evidence = report.steps.iter().map(|step| (step.what.clone(), pause(step.pause_s))).collect();
    let kind = if problem.is_some() { EventKind::Failure } else { EventKind::Notification };
    let text = match problem {
        Some(problem) => format!("the drill {id} has failed: {problem}"),
        None => format!("the drill {id} is done: no acknowledged row is lost"),
    };
    record_event(node, actor, kind, text, evidence).await;
}

async fn record_event(node: &Context, actor: &Actor, kind: EventKind, text: String, evidence: Evidence) {
    let _ = node.propose_as(Some(actor.clone()), Change::RecordEvent { kind, text, evidence }).await;
}

/// Shows the steps of a drill while it runs.
struct StepRecorder<'a> {
    drills: &'a DrillStore,
    number: u64,
}

impl DrillObserver for StepRecorder<'_> {
    fn begun(&self, stage: &DrillStage) {
        let step = DrillStepStatus { text: stage.to_string(), ok: None, ms: None };
        self.drills.update(self.number, |stored| stored.drill.steps.push(step));
    }

    fn ended(&self, stage: &DrillStage, is_good: bool, took: Duration) {
        self.drills.update(self.number, |stored| {
            if let Some(step) = stored.drill.steps.last_mut() {
                step.end(is_good, took);
            }
            if is_good && *stage == DrillStage::CleanUp {
                stored.has_table = false;
            }
        });
    }
}

#[cfg(test)]
mod tests;

//! The reconciler: brings the database to the node's goal.
//!
//! The reconciler is level-triggered. Every run begins with the whole state, and a run is dropped when the
//! goal changes. All operations of a run can be started again (see [`trine_engine_core::Engine`]).

use super::Failover;
use crate::features::{endpoints, store};

mod backoff;
mod catch_up;
mod create;
mod feed;
mod follow;
mod held_rebuild;
mod lead;
mod rebuild;
mod redundancy;
mod seal;
mod site_copy;
mod source;
mod store_copy;
mod survivor;
#[cfg(test)]
mod tests;
mod upgrade;

use crate::shared::Work;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use trine_engine_core::{EngineError, ProcessState, Replication};
use trine_platform::error_chain;
use trine_protocol::{Epoch, Goal, LeaderProgress, LeaderStep, NodeName, Proof, leader_step, longest_lease};
use trine_transport::CallError;

use backoff::{Backoff, CostlyStep, RetryContext};

pub(crate) use create::create;
pub(crate) use lead::{keep_unlogged, step_down};
pub(crate) use rebuild::replace_damaged_copy;

/// The pause after a failed run, if a new try costs little.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a standby may take to stop for a restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// How long consensus may take to answer.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the next run while another node has to act first.
const RETRY_SOON_DELAY: Duration = Duration::from_millis(40);

const START_FAILED: &str = "can't start the database";

/// The result of a run.
enum Outcome {
    /// The goal is reached. The next run begins when something changes. The text, if any, says what the node
    /// waits for.
    ///
    /// The reconciler's loop records the text, not the run itself: a run that changes the state would start
    /// the next run at once, without end.
    Reached(Option<&'static str>),
    /// Something else has to happen first. The next run begins soon.
    RetrySoon,
}

/// The reason why a run failed.
#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error("{what}")]
    Engine { what: &'static str, source: EngineError },
    /// A costly step has failed. The pause before the next try grows.
    #[error("{what}")]
    CostlyStep { costly: CostlyStep, what: &'static str, source: EngineError },
    #[error("can't ask {node} for the history of its transaction log")]
    History { node: NodeName, source: CallError },
    #[error("can't write the promise to disk")]
    Promise(#[from] trine_platform::DiskError),
    #[error(transparent)]
    Disk(#[from] Arc<crate::disks::DiskProblem>),
    #[error("can't read the transaction log in the store")]
    Store(#[from] store::FetchError),
    #[error("{0}, and there is no later base backup: run `trine backup` on the leading site")]
    NoLaterBackup(String),
    #[error("can't make a copy from the store")]
    NewCopy(#[source] catch_up::CatchUpError),
    #[error(
        "no other standby has replayed this transaction, so the primary's copy may be the wrong one, and \
         this copy is kept: see \"Both standbys stop\" in docs/emergencies.md"
    )]
    PrimarySuspected,
    #[error("can't find the address of {node}")]
    Address { node: NodeName, source: CallError },
}

fn engine_error(what: &'static str) -> impl FnOnce(EngineError) -> ReconcileError {
    move |source| ReconcileError::Engine { what, source }
}

fn costly_error(costly: CostlyStep, what: &'static str) -> impl FnOnce(EngineError) -> ReconcileError {
    move |source| ReconcileError::CostlyStep { costly, what, source }
}

/// Brings the database to the node's goal, again and again.
pub(crate) async fn run_reconciler(node: Arc<Failover>, engine: Arc<dyn Replication>) {
    // A survivor needs this without any run. Each run reads it again after an error.
    let _ = site_copy::checked(&node);
    restore_promise(&node, &*engine).await;
    let mut feed = None;
    let mut changes = ChangeWatcher::new(&node);
    let mut backoff = Backoff::default();
    loop {
        changes.mark_seen();
        if leaves_volume(&node) {
            stop_for_new_volume(&node).await;
            continue;
        }
        if survivor::present_task(&node).is_some() {
            survivor::run_tasks(&node, &*engine).await;
            continue;
        }
        survivor::forget_results(&node);
        if let Some((order, epoch)) = upgrade::present_task(&node) {
            upgrade::run_task(&node, &order, epoch).await;
            continue;
        }
        let goal = node.goal();
        if node.reconciler.borrow().restart_ordered.is_some() {
            stop_for_restart(&node, &goal, &mut changes).await;
            continue;
        }
        let run = async {
            match source::divert(&node, &*engine, &goal, &mut feed).await? {
                Some(outcome) => Ok(outcome),
                None => reconcile(&node, &*engine, &goal).await,
            }
        };
        let outcome = tokio::select! {
            outcome = run => outcome,
            () = changes.wait_other_goal(&node, &goal) => {
                tracing::debug!(?goal, "dropped: there is another goal");
                continue;
            }
        };
        let retry_context = RetryContext::of(&node);
        let pause = match outcome {
            Ok(Outcome::Reached(waits_for)) => {
                backoff.reset();
                node.update_reconciler(|r| {
                    r.work = waits_for.map(Work::Other);
                    r.problem = None;
                });
                None
            }
            Ok(Outcome::RetrySoon) => {
                if feed.is_some() {
                    backoff.reset();
                }
                Some(RETRY_SOON_DELAY)
            }
            Err(error) => {
                let text = error_chain(&error);
                let pause = match error {
                    ReconcileError::CostlyStep { costly, .. } => {
                        backoff.record_failure(costly, retry_context.clone())
                    }
                    ReconcileError::Store(_)
                    | ReconcileError::NoLaterBackup(_)
                    | ReconcileError::PrimarySuspected => {
                        backoff.record_failure(CostlyStep::Start, retry_context.clone())
                    }
                    ReconcileError::NewCopy(_) => {
                        backoff.record_failure(CostlyStep::Copy, retry_context.clone())
                    }
                    _ => RETRY_DELAY,
                };
                tracing::warn!(?goal, error = text, ?pause, "could not reach the goal; trying again");
                node.update_reconciler(|r| {
                    (r.problem, r.is_repeated) = (Some(text), backoff.is_repeated());
                    r.is_start_failure =
                        matches!(error, ReconcileError::CostlyStep { costly: CostlyStep::Start, .. });
                });
                Some(pause)
            }
        };
        match pause {
            Some(pause) => {
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = changes.wait_other_goal_or_context(&node, &goal, &retry_context) => {}
                }
            }
            // The order may have come during the run, whose wait has used up the notification.
            None if leaves_volume(&node) || node.reconciler.borrow().restart_ordered.is_some() => {}
            None => changes.wait_any().await,
        }
    }
}

/// Stops a standby for the rollout. The next run starts it. An election does not wait for a clean stop.
async fn stop_for_restart(node: &Failover, goal: &Goal, changes: &mut ChangeWatcher) {
    if matches!(goal, Goal::Follow { .. }) && node.serving.epoch().is_none() {
        tokio::select! {
            () = endpoints::vacate_database(&node.endpoints, false) => {}
            () = changes.wait_other_goal(node, goal) => {}
        }
        node.update_reconciler(|r| {
            (r.following, r.work) = (None, Some(Work::Other("restarting the database")))
        });
        tokio::select! {
            _ = tokio::time::timeout(STOP_TIMEOUT, node.planned_stop(node.fencing.stop())) => {}
            () = changes.wait_other_goal(node, goal) => {}
        }
        node.fencing.kill();
        super::lease::wait_stopped(node).await;
        node.inspect().await;
    }
    node.update_reconciler(|r| r.restart_ordered = None);
}

fn leaves_volume(node: &Failover) -> bool {
    node.serving.epoch().is_none() && node.reconciler.borrow().leaves_volume.is_some()
}

/// Keeps the copy out of replication and elections, until the agent restarts or the exchange is called off.
async fn stop_for_new_volume(node: &Failover) {
    node.update_reconciler(|r| (r.following, r.sealed) = (None, None));
    node.fencing.kill();
    let stop = async {
        super::lease::wait_stopped(node).await;
        node.update_reconciler(|r| r.work = Some(Work::LeavingVolume));
        std::future::pending::<()>().await;
    };
    let mut reconciler = node.reconciler.subscribe();
    tokio::select! {
        () = stop => {}
        _ = reconciler.wait_for(|r| r.leaves_volume.is_none()) => {}
    }
    node.update_reconciler(|r| r.work = None);
    node.inspect_now.notify_one();
}

/// Asks consensus for the epoch that this node may have promised, if its disk contains no promise. The disk
/// may have been wiped. Until then, the node does not seal, follow or grant a lease.
async fn restore_promise(node: &Arc<Failover>, engine: &dyn Replication) {
    while !node.voter.knows_promise() {
        // A site that has only followed has promised nothing, and may have lost its majority.
        survivor::run_tasks(node, engine).await;
        node.update_reconciler(|r| {
            r.work = Some(Work::Other("asking consensus which epoch this node may have promised"))
        });
        let found = node.consensus.read(node.clock.patient(READ_TIMEOUT)).await;
        if let Some(state) = found.as_ref().ok().filter(|state| !state.members.is_empty()) {
            // A lease grows only under a primary.
            let grown = (state.begun && state.epoch > Epoch::ZERO)
                .then(|| longest_lease(&state.settings).as_millis().try_into().ok());
            node.voter.assume_lease(grown.flatten().unwrap_or(state.settings.lease_ms)).await;
        }
        match found {
            // An empty state tells nothing: the cluster does not exist yet, or this node has not joined it.
            Ok(state) if !state.members.is_empty() => match node.voter.restore_promise(state.epoch).await {
                Ok(()) => {
                    tracing::info!(epoch = %state.epoch, "the disk had no promise: this epoch is promised")
                }
                Err(error) => {
                    let text = error_chain(&error);
                    tracing::error!(error = text, "the promise can't be written");
                    node.update_reconciler(|r| (r.problem, r.is_start_failure) = (Some(text), false));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            },
            _ => tokio::time::sleep(RETRY_SOON_DELAY).await,
        }
    }
}

async fn reconcile(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    goal: &Goal,
) -> Result<Outcome, ReconcileError> {
    if let Some(why) = upgrade::hold(node, goal) {
        return Ok(Outcome::Reached(Some(why)));
    }
    match goal {
        Goal::Idle(why) => Ok(Outcome::Reached(Some(why))),
        Goal::Bootstrap => {
            // A node that has lost its data may have an old state. Only a linearizable read shows whether the
            // cluster still needs its first copy.
            let state = match node.consensus.read(node.clock.patient(READ_TIMEOUT)).await {
                Ok(state) => state,
                Err(error) => {
                    tracing::info!(%error, "the creation of the first copy waits for consensus");
                    return Ok(Outcome::RetrySoon);
                }
            };
            if !state.is_uninitialized() {
                return Ok(Outcome::RetrySoon);
            }
            super::disk_presence::require_disks(node).await?;
            node.update_reconciler(|r| r.work = Some(Work::Other("creating the first copy")));
            engine.bootstrap().await.map_err(engine_error("can't create the first copy"))?;
            node.proof.note_new_copy(Proof::Proved, None, node.clock.wall_ms());
            node.inspect().await;
            Ok(Outcome::RetrySoon)
        }
        Goal::Seal { epoch } => seal::seal(node, engine, *epoch).await,
        Goal::Lead { epoch, sync, rule, barrier, hand_over, required } => {
            // The fence runs on another thread, so it may have recorded an older epoch after the seal.
            node.update_reconciler(|r| drop(r.failed.take_if(|(failed, _)| *failed < *epoch)));
            match leader_step(*epoch, *required, *hand_over, leader_progress(node, *epoch)) {
                // The next epoch brings a new goal.
                LeaderStep::Finished => {
                    if node.serving.epoch() == Some(*epoch) {
                        // The run that stopped the database was dropped, because the goal changed.
                        lead::step_down(node, *epoch).await;
                    }
                    Ok(Outcome::Reached(None))
                }
                LeaderStep::Promote if !lead::promote(node, engine, *epoch, sync, *required).await => {
                    Ok(Outcome::RetrySoon)
                }
                LeaderStep::Promote | LeaderStep::Lead => {
                    lead::lead(node, engine, *epoch, sync, rule, *barrier).await
                }
                LeaderStep::HandOver => lead::hand_over(node, *epoch).await,
                LeaderStep::GiveUp(why) => {
                    lead::give_up(node, *epoch, &why);
                    Ok(Outcome::Reached(None))
                }
            }
        }
        Goal::Follow { epoch, primary, repair } => {
            let followed = follow::follow(node, engine, *epoch, primary, *repair).await;
            followed
                .or_else(|error| upgrade::replace_other_version(node, error))
                .or_else(|error| source::replace_other_data(node, error))
        }
    }
}

/// Whether the reconciler still has to work towards `goal`.
fn is_current(node: &Failover, goal: &Goal) -> bool {
    node.goal() == *goal
        && !leaves_volume(node)
        && survivor::present_task(node).is_none()
        && upgrade::present_task(node).is_none()
}

/// The progress of this node as the leader of `epoch`.
fn leader_progress(node: &Failover, epoch: Epoch) -> LeaderProgress {
    let reconciler = node.reconciler.borrow();
    // A database that may already be a primary, of any epoch, is not sealed.
    let sealed = reconciler.sealed.filter(|_| node.serving.epoch().is_none());
    let failed = reconciler.failed.as_ref().map(|(failed, _)| *failed);
    let over = [failed, reconciler.stepped_down].into_iter().flatten().find(|e| *e == epoch);
    LeaderProgress { sealed, leading: reconciler.leading, over }
}

/// Everything that the goal or the result of a run can depend on.
struct ChangeWatcher {
    state: watch::Receiver<Arc<trine_protocol::ClusterState>>,
    promises: watch::Receiver<trine_protocol::Epoch>,
    inspections: watch::Receiver<trine_engine_core::Inspection>,
    reconciler: watch::Receiver<crate::shared::ReconcilerState>,
    process: watch::Receiver<ProcessState>,
    configs: watch::Receiver<Arc<trine_config::Config>>,
}

impl ChangeWatcher {
    fn new(node: &Failover) -> Self {
        Self {
            state: node.consensus.state(),
            promises: node.voter.promises(),
            inspections: node.inspection.subscribe(),
            reconciler: node.reconciler.subscribe(),
            process: node.engine.process(),
            configs: node.configs.subscribe(),
        }
    }

    /// Marks the present values as seen, so that only later changes count.
    fn mark_seen(&mut self) {
        self.state.borrow_and_update();
        self.promises.borrow_and_update();
        self.inspections.borrow_and_update();
        self.reconciler.borrow_and_update();
        self.process.borrow_and_update();
        self.configs.borrow_and_update();
    }

    async fn wait_any(&mut self) {
        tokio::select! {
            _ = self.state.changed() => {}
            _ = self.promises.changed() => {}
            _ = self.inspections.changed() => {}
            _ = self.reconciler.changed() => {}
            _ = self.process.changed() => {}
            _ = self.configs.changed() => {}
        }
    }

    async fn wait_other_goal_or_context(
        &mut self,
        node: &Failover,
        goal: &Goal,
        retry_context: &RetryContext,
    ) {
        while is_current(node, goal) && RetryContext::of(node) == *retry_context {
            self.wait_any().await;
        }
    }

    async fn wait_other_goal(&mut self, node: &Failover, goal: &Goal) {
        while is_current(node, goal) {
            self.wait_any().await;
        }
    }
}

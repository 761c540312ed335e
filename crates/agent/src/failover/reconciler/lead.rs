//! Leads an epoch: promotes the database, sets the sync rule, and passes the barrier. Hands over in a
//! switchover.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use trine_engine_core::{EngineError, Replication};
use trine_protocol::{
    Change, Epoch, EventKind, Evidence, NodeName, OperatorRequest, Position, SyncRule, SyncSetting,
};

use super::{Outcome, ReconcileError, engine_error};
use crate::failover::Failover;
use crate::failover::lease::{fence, release_when_stopped, stop_or_kill, wait_stopped};
use crate::failover::switchover::{has_unlogged, reach_successor, wait_drained, wait_for_successor};
use crate::features::verify::take_over_differences;
use crate::shared::{FenceReason, Work};

/// How long a promotion may take. It normally takes about 0.1 s. After this time it counts as hung, and
/// another node should lead.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long clients wait for the successor to receive the whole log. After this time, the switchover is given
/// up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a clean stop may take while a standby waits to take over, and otherwise how long it may make no
/// progress. After this time, the database is killed.
///
/// The controller gives a switchover up only when it has had this time, after the waits for the sessions and
/// for the successor.
const STOP_TIMEOUT: Duration = Duration::from_secs(7);

/// How long a slow primary may take to send the end of its log. Every commit that has waited for the sync
/// rule is on a standby without this.
const LAST_LOG_TIMEOUT: Duration = Duration::from_secs(4);

/// Sets the sync rule, and passes the barrier if `barrier` is set.
pub(super) async fn lead(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    epoch: Epoch,
    sync: &SyncSetting,
    rule: &SyncRule,
    barrier: bool,
) -> Result<Outcome, ReconcileError> {
    engine.set_sync(sync).await.map_err(engine_error("can't set the sync rule"))?;
    let may_write_again = *sync != SyncSetting::Wait && node.reconciler.borrow().read_only == Some(epoch);
    if !barrier && !may_write_again {
        return Ok(Outcome::Reached(None));
    }
    if *sync == SyncSetting::Wait {
        // No standby can acknowledge, so the epoch does not open, except for a last survivor. The rule itself
        // holds already: only the primary has the data.
        let state = node.state();
        let opens = state.opens_alone() && state.leadership().is_some_and(|led| !led.opened);
        if opens {
            pass_alone(node, engine, epoch).await.map_err(engine_error("can't open without a standby"))?;
        }
        report_sync_rule(node, epoch, rule, opens).await;
        return Ok(if opens { Outcome::RetrySoon } else { Outcome::Reached(None) });
    }
    node.update_reconciler(|r| {
        r.work = Some(Work::Other("waiting until the first commit passes the sync rule"))
    });
    let mut reconciler = node.reconciler.subscribe();
    tokio::select! {
        passed = engine.barrier(epoch) => {
            passed.map_err(engine_error("the first commit did not pass the sync rule"))?;
        }
        // A standby that stops waits for this step, and may never acknowledge.
        () = async { drop(reconciler.wait_for(|r| r.stepped_down == Some(epoch)).await) } => {
            return Ok(Outcome::RetrySoon);
        }
    }
    node.update_reconciler(|r| r.read_only = None);
    report_sync_rule(node, epoch, rule, true).await;
    node.inspect().await;
    Ok(Outcome::RetrySoon)
}

/// Passes the open barrier without a standby, once: no client may be there while commits do not wait.
async fn pass_alone(node: &Failover, engine: &dyn Replication, epoch: Epoch) -> Result<(), EngineError> {
    if node.reconciler.borrow().read_only != Some(epoch) {
        engine.set_sync(&SyncSetting::Alone).await?;
        engine.barrier(epoch).await?;
        node.update_reconciler(|r| r.read_only = Some(epoch));
    }
    engine.refuse_writes().await?;
    engine.set_sync(&SyncSetting::Wait).await
}

/// Tells consensus which sync rule the engine now uses, and whether the barrier has passed.
async fn report_sync_rule(node: &Failover, epoch: Epoch, rule: &SyncRule, passed: bool) {
    let state = node.state();
    let Some(led) = state.leadership().filter(|_| state.epoch == epoch) else { return };
    if led.pending.last() == Some(rule) {
        let _ = node.propose(Change::RuleRuns { epoch, rule: rule.clone(), number: led.changes }).await;
    }
    if passed && !led.opened {
        let _ = node.propose(Change::BarrierPassed { epoch }).await;
    }
}

/// Promotes the database to the primary of `epoch`. Returns whether this succeeded. The reason for a failure
/// is in the reconciler's state.
pub(super) async fn promote(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    epoch: Epoch,
    sync: &SyncSetting,
    required: Position,
) -> bool {
    node.update_reconciler(|r| r.work = Some(Work::Other("being promoted")));
    let members: BTreeSet<NodeName> = node.state().members.keys().cloned().collect();
    // Set the rule while the database is still a standby, so that no commit happens without a rule.
    if let Err(error) = engine.set_sync(sync).await {
        give_up(node, epoch, &format!("the sync rule can't be set: {}", error.chain()));
        return false;
    }
    if let Some(claim) = &node.claim {
        // A promotion needs a seal, and a seal has a position.
        let position = node.reconciler.borrow().sealed.and_then(|(_, position)| position);
        claim.allow_promotion(epoch, position.unwrap_or_default()).await;
    }
    // The lease comes last: while the rule was set, an earlier lease may have run out.
    let mut leases = node.lease.subscribe();
    let until = loop {
        let lease = *leases.borrow_and_update();
        if let Some((of, until)) = lease
            && of == epoch
            && node.clock.now() < until
        {
            break until;
        }
        if leases.changed().await.is_err() {
            return false;
        }
    };
    // Take the proof only now: if this run is dropped while it waits, the next run still needs the proof.
    let Some(sealed) = node.take_sealed_copy(epoch) else {
        give_up(node, epoch, "this node has not sealed its copy in this epoch");
        return false;
    };
    node.fencing.extend_deadline(until);
    node.serving.begin(epoch, until);
    node.last_streaming.send_replace(None);
    node.update_reconciler(|r| r.sealed = None);
    let state = node.state();
    let mut under_way = state.request_log.iter().filter(|asked| asked.outcome.is_none());
    let is_asked = under_way.any(|a| matches!(a.request, OperatorRequest::Switchover { .. }));
    let last_loss = state.guarded_until.map_or(Some(epoch), |_| state.last_loss);
    // The only node that may lead comes back through a caretaker, and never through a request.
    let sealed = sealed.planned(is_asked || !state.has_successor()).after_loss(last_loss);
    let promotion = async {
        engine.promote(epoch, &members, sealed).await?;
        check_fork(node, epoch, required).await
    };
    let (mut promotion, began) = (pin!(promotion), Instant::now());
    let promoted = loop {
        match timeout(PROMOTE_TIMEOUT / 10, &mut promotion).await {
            Err(_) if !node.gives_up(began.elapsed(), PROMOTE_TIMEOUT).await => {}
            ended => break ended,
        }
    };
    let why = match promoted {
        Ok(Ok(())) => {
            take_over_differences(&node.verify);
            node.update_reconciler(|r| r.leading = Some(epoch));
            tracing::info!(%epoch, "promoted");
            return true;
        }
        Ok(Err(error)) => error.chain(),
        Err(_) => format!("the promotion took longer than {} s", began.elapsed().as_secs()),
    };
    fence(node, epoch, FenceReason::Database, &why);
    false
}

/// Checks that the new epoch continues all the log that this node was elected with. No other node gets the
/// history before, so none is rewound to a fork that is too early.
async fn check_fork(node: &Failover, epoch: Epoch, required: Position) -> Result<(), EngineError> {
    let history = node.engine.history().await?;
    let Some(fork) = history.forks.last().filter(|fork| fork.end < required.offset) else { return Ok(()) };
    let fork = Position { epoch: fork.epoch, offset: fork.end };
    let why = format!("it was elected with data up to {required}, but its promotion has ended at {fork}");
    node.proof.note_short_log(&why, node.clock.wall_ms());
    Err(EngineError::PromoteFailed { epoch, why })
}

pub(super) fn give_up(node: &Arc<Failover>, epoch: Epoch, why: &str) {
    tracing::warn!(%epoch, why, "this node can't lead the epoch");
    node.fencing.kill();
    let why = why.to_owned();
    node.update_reconciler(|r| r.failed = Some((epoch, why)));
}

/// Hands over in a switchover. The endpoints hold new transactions, open transactions finish, the database
/// ends once its standbys have the whole log, and the lease is released.
pub(super) async fn hand_over(node: &Arc<Failover>, epoch: Epoch) -> Result<Outcome, ReconcileError> {
    node.update_reconciler(|r| r.work = Some(Work::Other("handing over: waiting for open transactions")));
    let started = Instant::now();
    let (ready, reached) = tokio::join!(wait_drained(node, epoch), reach_successor(node));
    let drained = started.elapsed();
    let ready = async {
        ready.and(reached)?;
        let state = node.state();
        if state.switchover_spares_work() && !state.is_slow(node.me()) {
            let kept = keep_unlogged(node, false).await;
            kept.map_err(|e| format!("the switchover was given up: {}", e.chain()))?;
        }
        wait_for_successor(node, epoch, CATCH_UP_TIMEOUT).await
    };
    if let Err(why) = ready.await {
        // Nothing has been stopped yet: the held transactions continue on this node.
        if let Some(checks) = &node.switchover {
            let _ = timeout(STOP_TIMEOUT, checks.release_unlogged()).await;
        }
        if let Some((number, OperatorRequest::Switchover { .. })) = node.state().request {
            let _ = node.propose(Change::EndRequest { number, outcome: Err(why) }).await;
        }
        return Ok(Outcome::RetrySoon);
    }
    // From here on, the switchover can't be undone: the sessions move or end, and the next epoch
    // begins, whichever node wins it.
    tracing::info!(%epoch, ?drained, "handing over: the database stops");
    step_down(node, epoch).await;
    Ok(Outcome::Reached(None))
}

/// Ends the database for a successor, releases the lease, and reports that the epoch is over. Can be started
/// again if an earlier run was dropped.
pub(crate) async fn step_down(node: &Arc<Failover>, epoch: Epoch) {
    let has_begun = node.reconciler.borrow().stepped_down == Some(epoch);
    if is_patient(node) && (has_begun || has_unlogged(node).await) {
        // The standbys need time for the log of these rows. An earlier run may have made them logged.
        return step_down_cleanly(node, epoch).await;
    }
    if !node.state().hands_over_without_checkpoint() {
        if node.inspection.borrow().standbys.is_empty() {
            return step_down_cleanly(node, epoch).await;
        }
        if !node.fencing.is_stop_slow() {
            return end_epoch(
                node,
                epoch,
                async { sleep(STOP_TIMEOUT).await },
                node.planned_stop(node.fencing.hand_over()),
            )
            .await;
        }
    }
    tracing::info!(%epoch, "handing over without a checkpoint: clients would wait long for it");
    let send_last_log = async {
        node.fencing.hand_over_without_checkpoint(epoch).await?;
        // If another standby stays ahead, that one is elected.
        let _ = wait_for_successor(node, epoch, CATCH_UP_TIMEOUT).await;
        Ok(())
    };
    end_epoch(node, epoch, async { sleep(LAST_LOG_TIMEOUT).await }, send_last_log).await;
}

/// Like [`step_down`], with a clean stop however long it takes.
pub(super) async fn step_down_cleanly(node: &Arc<Failover>, epoch: Epoch) {
    end_epoch(node, epoch, node.fencing.stalled(STOP_TIMEOUT), node.planned_stop(node.fencing.hand_over()))
        .await;
}

/// Whether a stop may take as long as it makes progress. The controller limits the time of a switchover.
fn is_patient(node: &Failover) -> bool {
    let state = node.state();
    state.leadership().is_some_and(|led| led.successor.is_none()) && !state.is_slow(node.me())
}

pub(crate) async fn keep_unlogged(node: &Failover, is_patient: bool) -> Result<(), EngineError> {
    let Some(checks) = &node.switchover else { return Ok(()) };
    let keep = checks.keep_unlogged(is_patient);
    let kept = if is_patient {
        node.while_working(STOP_TIMEOUT, keep).await
    } else {
        timeout(node.clock.patient(STOP_TIMEOUT), keep).await.ok()
    };
    kept.unwrap_or(Err(EngineError::Timeout("keep the rows of its unlogged tables")))
}

/// `patience` begins with `stop`.
async fn end_epoch(
    node: &Arc<Failover>,
    epoch: Epoch,
    patience: impl Future<Output = ()>,
    stop: impl Future<Output = Result<(), EngineError>>,
) {
    node.update_reconciler(|r| {
        r.work = Some(Work::Other("handing over: stopping the database"));
        r.stepped_down = Some(epoch);
        r.leading = None;
    });
    // The stop can't be refused any more. After other errors, an earlier run has begun it.
    let kept = keep_unlogged(node, is_patient(node)).await;
    if let Err(error @ (EngineError::Config(_) | EngineError::Timeout(_))) = kept {
        tracing::warn!(error = error.chain(), "the next primary may lack the rows of unlogged tables");
        node.spawn_record_event(EventKind::Notification, format!("{}: {error}", node.me()), Evidence::new());
    }
    let started = Instant::now();
    stop_or_kill(node, patience, stop).await;
    // The node does not serve any more, so no later run comes back here.
    let released = release_when_stopped(node, epoch);
    wait_stopped(node).await;
    tracing::info!(%epoch, took = ?started.elapsed(), "handing over: the database has stopped");
    let _ = released.await;
}

//! Follows a primary: applies its log, after a repair if one is needed.

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{
    EngineError, EpochHistory, FollowOutcome, ProcessState, Replication, Role, Upstream,
};
use trine_protocol::{
    AlarmKind, CopyState, Epoch, EventKind, Evidence, NodeName, Repair, is_replay_outvoted,
};
use trine_transport::CallError;

use super::backoff::CostlyStep;
use super::rebuild::{rebuild, require_rebuild};
use super::seal::let_others_open;
use super::store_copy::try_store_log;
use super::{Outcome, ReconcileError, START_FAILED, costly_error, engine_error};
use crate::failover::Failover;
use crate::failover::history::HistoryResponse;
use crate::failover::lease::{fence, wait_stopped};
use crate::features::store;
use crate::shared::{FenceReason, Work};

/// How long a primary may take to return the history of its log.
const HISTORY_TIMEOUT: Duration = Duration::from_millis(500);

/// How long the inspections may take to show that a rewind is complete.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// After this many failed starts in a row, the copy counts as broken.
const MAX_START_FAILURES: u32 = 5;

pub(super) async fn follow(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    epoch: Epoch,
    primary: &NodeName,
    repair: Option<Repair>,
) -> Result<Outcome, ReconcileError> {
    // A node that applies the log of this epoch must not apply the log of an older primary or renew its
    // lease, even after a restart. Therefore it promises the epoch first.
    node.voter.promise(epoch).await?;
    if let Some(serving) = node.serving.epoch() {
        fence(node, serving, FenceReason::Epoch, "another node leads");
    }
    node.update_reconciler(|r| {
        r.leading = None;
        r.stepped_down = None;
        r.failed = None;
        // A sealed position stays valid until this node applies new log.
        if r.following != Some(epoch) {
            r.following = None;
        }
    });
    if node.disks.missing.borrow().is_some() {
        super::rebuild::refuse_without_disk(node).await;
        return Ok(Outcome::Reached(Some("waiting for a disk")));
    }
    let seen = node.inspect().await;
    let missing = seen.copy != CopyState::Complete;
    if !missing && seen.role == Some(Role::Primary) {
        node.fencing.kill();
        wait_stopped(node).await;
    }
    let upstream = node
        .upstream(primary)
        .await
        .map_err(|source| ReconcileError::Address { node: primary.clone(), source })?;
    let HistoryResponse { history, rewind_ready } = match ask_history(node, primary, epoch).await {
        Ok(Some(log)) => log,
        // The other node is not promoted yet.
        Ok(None) => return Ok(Outcome::RetrySoon),
        // A busy primary whose log arrives is no problem of this node.
        Err(CallError::TimedOut { .. }) if repair.is_none() && is_streaming(node, epoch) => {
            return Ok(Outcome::Reached(None));
        }
        Err(source) => return Err(ReconcileError::History { node: primary.clone(), source }),
    };
    // A database that still starts because of an earlier goal does not count as up: `start` waits for it.
    let up = !matches!(*node.engine.process().borrow(), ProcessState::Stopped | ProcessState::Starting);
    if !missing && !up && repair != Some(Repair::Rebuild) {
        node.update_reconciler(|r| r.work = Some(Work::Other("starting the database")));
        let_others_open(node).await;
        check_identity(node, engine, &history).await?;
        start(node, engine).await?;
    }
    // From here on, the copy may follow, be rewound or be replaced. It does not count as sealed any more.
    node.set_sealed_copy(None);
    match repair {
        Some(Repair::Rebuild) => return rebuild(node, engine, &upstream, &history).await,
        Some(Repair::Rewind) if missing => {
            require_rebuild(node, "its rewind was interrupted");
            return Ok(Outcome::RetrySoon);
        }
        Some(Repair::Rewind) if !rewind_ready => {
            node.update_reconciler(|r| {
                r.work = Some(Work::Other("waiting for the primary's first checkpoint before the rewind"));
            });
            return Ok(Outcome::RetrySoon);
        }
        Some(Repair::Rewind) => return rewind(node, engine, &upstream, &history).await,
        None if missing => {
            return Ok(Outcome::Reached(Some("its copy is unusable, and automatic repair is paused")));
        }
        None => {}
    }
    if node.reconciler.borrow().needs.is_some() {
        // The controller must first remove this node from the sync rule.
        return Ok(Outcome::Reached(Some("waiting until its copy may be repaired")));
    }
    let followed =
        engine.follow(&upstream, &history).await.map_err(engine_error("can't follow the primary"))?;
    let seen = node.inspect().await;
    let follows = matches!(followed, FollowOutcome::Streaming | FollowOutcome::Connecting);
    if follows && node.reconciler.borrow().following != Some(epoch) {
        node.metrics.rejoins.with(["follow"]).increment();
    }
    match followed {
        FollowOutcome::Streaming => {
            node.update_reconciler(|r| {
                r.following = Some(epoch);
                r.sealed = None;
                r.work = None;
            });
            // If the stream breaks, the next inspection shows it and wakes the reconciler.
            Ok(if seen.streaming { Outcome::Reached(None) } else { Outcome::RetrySoon })
        }
        FollowOutcome::Connecting => {
            node.update_reconciler(|r| {
                r.following = Some(epoch);
                r.sealed = None;
                r.work = Some(Work::Other("connecting to the primary"));
            });
            Ok(Outcome::RetrySoon)
        }
        FollowOutcome::TooFarBehind(why) => {
            if try_store_log(node, engine, &history).await {
                return Ok(Outcome::RetrySoon);
            }
            require_rebuild(
                node,
                &format!("the primary no longer has the transaction log that it needs: {why}"),
            );
            Ok(Outcome::Reached(None))
        }
        FollowOutcome::Diverged(why) => {
            if let Some(error) = store::report_replay_error(node, &node.inspect().await).await {
                if !is_outvoted(node) {
                    return Err(ReconcileError::PrimarySuspected);
                }
                require_rebuild(node, &error);
                return Ok(Outcome::Reached(None));
            }
            tracing::info!(%epoch, %primary, why, "this copy has changes that the primary does not have");
            node.update_reconciler(|r| r.needs = Some(Repair::Rewind));
            Ok(Outcome::Reached(None))
        }
    }
}

/// Whether the error of this standby's replay is known to be no fault of the primary's copy.
fn is_outvoted(node: &Failover) -> bool {
    let Some(fault) = node.engine.replay_fault() else { return false };
    let mut view = node.cluster_view.borrow().clone();
    // An older version does not say whether its copy is a clone.
    view.reports.retain(|_, full| {
        full.comparisons.is_some() && full.problems.iter().all(|p| p.kind != AlarmKind::ReplayStuck)
    });
    view.is_recent(&*node.clock)
        && is_replay_outvoted(
            &node.state(),
            node.me(),
            (fault.log.start, fault.rows_differ),
            &view.node_reports(),
        )
}

fn is_streaming(node: &Failover, epoch: Epoch) -> bool {
    node.reconciler.borrow().following == Some(epoch) && node.inspection.borrow().streaming
}

/// Gives a primary that answers too late twice the time, again and again.
pub(super) async fn ask_history(
    node: &Failover,
    primary: &NodeName,
    epoch: Epoch,
) -> Result<Option<HistoryResponse>, CallError> {
    let mut patience = node.patience();
    loop {
        let answer =
            node.peers.call(primary, "engine/history", &epoch, patience.limit(HISTORY_TIMEOUT)).await;
        let more = patience.after_retries(1);
        if !matches!(answer, Err(CallError::TimedOut { .. })) || more == patience {
            return answer;
        }
        patience = more;
    }
}

/// Refuses a copy that belongs to another cluster. Such data must be neither started nor replaced.
async fn check_identity(
    node: &Failover,
    engine: &dyn Replication,
    history: &EpochHistory,
) -> Result<(), ReconcileError> {
    let found = match engine.identity().await {
        // The copy is too damaged to show its identity. It can't start either, and the error of the start
        // says why.
        Err(EngineError::StartFailed { .. }) => None,
        found => found.map_err(engine_error("can't read this node's copy"))?,
    };
    match found {
        Some(found) if found != history.identity => {
            let what = format!("the directory {}", node.config().data_dir().display());
            Err(engine_error("can't follow the primary")(EngineError::OtherCluster {
                what,
                found,
                expected: history.identity,
            }))
        }
        _ => Ok(()),
    }
}

/// Starts the standby. After [`MAX_START_FAILURES`] failures in a row, the copy is rebuilt, once. This is
/// safe because another node leads. If the new copy does not start either, the copy is not the cause, and a
/// person has to look.
async fn start(node: &Arc<Failover>, engine: &dyn Replication) -> Result<(), ReconcileError> {
    match node.start_database(engine).await {
        Ok(()) => {
            node.update_reconciler(|r| {
                r.start_failures = 0;
                r.problem.take_if(|_| r.is_start_failure);
            });
            Ok(())
        }
        Err(error) => {
            // Untried settings are the likelier cause, and will be rolled back.
            let is_on_trial = node.state().specification.ahead.contains_key(node.me());
            match &error {
                EngineError::StartFailed { .. } if !is_on_trial => {
                    node.update_reconciler(|r| r.start_failures += 1);
                    if node.reconciler.borrow().start_failures == MAX_START_FAILURES {
                        require_rebuild(node, &error.chain());
                    }
                }
                EngineError::NeedsRebuild(why) => require_rebuild(node, why),
                // A new copy would not start either.
                _ => {}
            }
            Err(costly_error(CostlyStep::Start, START_FAILED)(error))
        }
    }
}

async fn rewind(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    upstream: &Upstream,
    history: &EpochHistory,
) -> Result<Outcome, ReconcileError> {
    node.update_reconciler(|r| {
        r.work = Some(Work::Other("rewinding: removing changes that the primary does not have"))
    });
    node.progress.send_replace(trine_engine_core::Progress::default());
    let mut rejoined = engine.rejoin(upstream, history, &node.progress).await;
    if matches!(rejoined, Err(EngineError::NeedsRebuild(_)))
        && node.inspect().await.copy == CopyState::Incomplete
        && try_store_log(node, engine, history).await
    {
        rejoined = engine.rejoin(upstream, history, &node.progress).await;
    }
    match rejoined {
        Ok(()) => {
            let text = format!("{} was rewound to the transaction log of {}", node.me(), upstream.node);
            let copied = ("copied bytes".to_owned(), node.progress.borrow().done.to_string());
            node.spawn_record_event(EventKind::Recovery, text, Evidence::from([copied]));
            node.metrics.rejoins.with(["rewind"]).increment();
            // A slow inspection still shows the copy of before, which would be rebuilt without `needs`.
            let is_seen = async {
                while node.inspect().await.copy != CopyState::Complete {
                    tokio::time::sleep(super::RETRY_SOON_DELAY).await;
                }
            };
            let _ = tokio::time::timeout(INSPECTION_TIMEOUT, is_seen).await;
            node.update_reconciler(|r| r.needs = None);
        }
        Err(EngineError::NeedsRebuild(why)) => require_rebuild(node, &format!("it can't be rewound: {why}")),
        Err(error @ EngineError::NotRewindReady(_)) => return Err(engine_error("can't rewind")(error)),
        Err(error) => return Err(costly_error(CostlyStep::Start, "can't rewind")(error)),
    }
    node.inspect().await;
    Ok(Outcome::RetrySoon)
}

#[cfg(test)]
mod tests;

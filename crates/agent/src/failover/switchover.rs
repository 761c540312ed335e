//! Checks the conditions of a switchover: the successor has the whole log, and no transaction is open.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use trine_engine_core::OffsetUnit;
use trine_protocol::{Epoch, NodeName, OperatorRequest};
use trine_transport::CallRefused;

use super::Failover;
use super::reachability::check_paths_now;
use crate::features::endpoints;
use crate::shared::SwitchoverObstacles;

/// How long open transactions may take to finish. After this time, the remaining sessions end with the
/// primary.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const FORCE_HINT: &str = "`trine switchover --force` does not wait for it";

/// How long the successor may take to receive the primary's log before a switchover begins.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);

/// How long new connections to the successor may take. It is shorter than the wait for open transactions.
const REACH_TIMEOUT: Duration = Duration::from_secs(4);

/// The pauses between two checks of the successor's progress.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(8);

/// The maximum amount of log, in bytes, that the successor may still have to apply. A standby applies this
/// much in about one second, while clients wait for it.
const MAX_REPLAY_LAG: u64 = 64 << 20;

/// Clients would notice if they had to wait while a write of this length is applied.
const LONG_WRITE: Duration = Duration::from_secs(2);

/// DDL that ends within this time is left to the pause, like any transaction.
const SHORT_DDL: Duration = Duration::from_secs(1);
const DDL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the comparison after DDL may take while clients still write. It then waits for the standbys' lag
/// about four times, and in the pause only once.
const BUSY_COMPARISON: Duration = Duration::from_secs(5);

/// How long the database may take to say what runs. With the other steps of a handover, this stays below the
/// controller's limit.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1400);

/// Checks on the primary whether a switchover to `to` could begin now. Changes nothing.
pub(crate) async fn check_switchover(node: &Failover, to: Option<&NodeName>) -> SwitchoverObstacles {
    let successor = async { check_successor(node, to?).await.err() };
    let (successor, ddl, write) = tokio::join!(successor, long_ddl(node), switchover_blocker(node));
    SwitchoverObstacles { work: ddl.or(write).or(lacking_slot(node, to).await), successor }
}

/// Checks on the primary that `to` can be reached, receives the primary's log, and has applied nearly all of
/// it.
pub(crate) async fn check_successor(node: &Failover, to: &NodeName) -> Result<(), String> {
    let (received, reached) =
        tokio::join!(wait_for_standby(node, to, SUCCESSOR_TIMEOUT), check_paths_now(node, to, REACH_TIMEOUT));
    received.and(reached)?;
    if let Some(text) = node.verify.comparisons.differing.borrow().get(to) {
        return Err(format!("{to}: {text}"));
    }
    check_replay_lag(node, to).await
}

/// Waits on the primary, while clients are served, for the writes under way. Says what to wait for further:
/// a slot's copy, DDL, a long write, or the successor, which applies this write only after its commit.
pub(crate) async fn await_writes(node: &Failover, to: Option<&NodeName>) -> Option<String> {
    if let Some(slot) = lacking_slot(node, to).await {
        return Some(slot);
    }
    let began = Instant::now();
    let ddl = long_ddl(node).await;
    // A log of bytes is applied while it is written.
    let is_applied_later = ddl.is_some() && node.engine.offset_unit() != OffsetUnit::Bytes;
    let write = match &node.switchover {
        Some(checks) if ddl.is_none() => checks.await_writes().await.ok()?,
        _ => ddl,
    };
    if is_applied_later || began.elapsed() >= LONG_WRITE {
        node.long_write_end.store(u64::MAX, Relaxed);
    }
    // A difference shows only after seconds. Clients should not wait for that.
    let write = if write.is_some() {
        write
    } else {
        ddl_obstacle(node, to, BUSY_COMPARISON.saturating_sub(began.elapsed()).max(SHORT_DDL))
            .await
            .filter(|_| node.verify.has_unchecked_ddl() || is_postponed(node, to))
    };
    if write.is_some() || node.long_write_end.load(Relaxed) == 0 {
        return write;
    }
    let seen = node.inspect().await;
    let now = seen.position?.offset;
    let end = node.long_write_end.fetch_min(now, Relaxed).min(now);
    let successors = seen.standbys.iter().filter(|(name, _)| to.is_none_or(|to| to == *name));
    let (name, best) = successors.max_by_key(|(_, standby)| standby.replayed)?;
    (best.replayed? < end).then(|| format!("{name} still applies a long write"))
}

/// Describes a replication slot that a switchover to `to`, or to any standby, would lose.
async fn lacking_slot(node: &Failover, to: Option<&NodeName>) -> Option<String> {
    if node.state().is_slow(node.me()) {
        return None;
    }
    let seen = node.inspect().await;
    seen.lacking_slots.iter().find(|(name, _)| to.is_none_or(|to| to == *name)).map(|(_, why)| why.clone())
}

/// Describes DDL that is under way now, and does not end soon. Later DDL does not count, or a database with
/// many short statements would never be ready.
async fn long_ddl(node: &Failover) -> Option<String> {
    let began = Instant::now();
    loop {
        let waited = began.elapsed();
        let ddl = running_ddl(node, waited).await?;
        if waited >= SHORT_DDL {
            return Some(ddl);
        }
        tokio::time::sleep(DDL_POLL_INTERVAL).await;
    }
}

/// A database that does not answer has none: it may be the reason for the switchover.
async fn running_ddl(node: &Failover, min_age: Duration) -> Option<String> {
    let found = timeout(CHECK_TIMEOUT, node.switchover.as_ref()?.running_ddl(min_age)).await.ok()?;
    found.inspect_err(|error| tracing::info!(error = error.chain(), "can't look for DDL")).ok()?
}

/// Why the work that has outlasted the pause must not be cut off.
async fn work_to_spare(node: &Failover) -> Option<String> {
    let state = node.state();
    if !state.switchover_spares_work() {
        return None;
    }
    let ddl = async {
        let Some(checks) = &node.switchover else { return Ok(None) };
        checks.running_ddl(Duration::ZERO).await
    };
    let both = async { tokio::join!(ddl, switchover_blocker(node)) };
    let work = match timeout(CHECK_TIMEOUT, both).await {
        Ok((Ok(ddl), write)) => ddl.or(write)?,
        _ if state.is_slow(node.me()) => return None,
        _ => "the database does not say whether an open transaction contains DDL".to_owned(),
    };
    Some(format!("the switchover was given up: {work}; {FORCE_HINT}"))
}

/// Describes the clients' work that a switchover would interrupt, if there is any.
pub(crate) async fn switchover_blocker(node: &Failover) -> Option<String> {
    match node.diagnostics.switchover_blocker().await {
        Ok(found) => found,
        Err(error) => {
            tracing::info!(error = error.chain(), "can't check for long transactions");
            None
        }
    }
}

/// Whether the end of this primary would lose rows that are in no log. One that is late may have some.
pub(crate) async fn has_unlogged(node: &Failover) -> bool {
    let Some(checks) = &node.switchover else { return false };
    matches!(timeout(CHECK_TIMEOUT, checks.has_unlogged()).await, Ok(Ok(true)) | Err(_))
}

/// Whether the agent of `leaving` has to wait with its stop. A primary that loses its majority is killed, and
/// that empties its unlogged tables. So it steps down first.
pub(crate) async fn delays_stop(node: &Failover, leaving: &NodeName) -> bool {
    let Some(epoch) = node.serving.epoch() else { return false };
    if node.reconciler.borrow().stepped_down == Some(epoch) {
        return true;
    }
    let state = node.state();
    // A primary that is not open yet may be about to make its tables unlogged again.
    if state.is_open() && !has_unlogged(node).await {
        return false;
    }
    // An agent says that it stops before it asks, so of two that stop together, one waits.
    let others = state.voters().filter(|name| *name != leaving && *name != node.me());
    let limit = node.clock.patient(CHECK_TIMEOUT);
    let asked: Vec<_> =
        others.map(|name| node.peers.call::<_, bool>(name, "node/is-stopping", &(), limit)).collect();
    let answers = futures::future::join_all(asked).await;
    let staying = answers.iter().filter(|answer| match answer {
        Ok(is_stopping) => !is_stopping,
        Err(error) => matches!(error.refusal(), Some(CallRefused::UnknownMethod(_))),
    });
    if staying.count() + 1 >= state.majority() {
        return false;
    }
    // An agent that stops steps down by itself. Otherwise the reconciler completes the step.
    if !node.endpoints.ports.is_closing.load(Relaxed) && node.serving.epoch() == Some(epoch) {
        tracing::info!(%leaving, "stepping down: the stop of that node leaves no majority");
        node.update_reconciler(|r| (r.stepped_down, r.leading) = (Some(epoch), None));
    }
    true
}

/// Waits until no session of the writer or the instance endpoint has an open transaction, but not longer than
/// [`DRAIN_TIMEOUT`].
///
/// # Errors
/// At the end of the time, there is work that should not be interrupted.
pub(crate) async fn wait_drained(node: &Failover, epoch: Epoch) -> Result<(), String> {
    if node.endpoints.ports.writer.get().is_none() || node.state().leadership().is_some_and(|h| h.caretaker) {
        // A caretaker never opens to clients.
        return Ok(());
    }
    let mut paused = endpoints::drain_sessions(&node.endpoints, epoch, DRAIN_TIMEOUT).await;
    // No endpoint counts the DDL of an administrator, or of a client that has gone.
    while paused.is_some()
        && node.state().switchover_spares_work()
        && running_ddl(node, Duration::ZERO).await.is_some()
    {
        tokio::time::sleep(DDL_POLL_INTERVAL).await;
        paused = paused.filter(|paused| paused.since.elapsed() < DRAIN_TIMEOUT);
    }
    let state = node.state();
    let successor = state.leadership().and_then(|led| led.successor.as_ref());
    let limit = if paused.is_some() { CHECK_TIMEOUT } else { Duration::ZERO };
    if state.switchover_spares_work()
        && let Some(why) = ddl_obstacle(node, successor, limit).await
    {
        return Err(format!("the switchover was given up: {why}"));
    }
    if paused.as_ref().is_none_or(|paused| paused.is_partial) {
        if let Some(why) = work_to_spare(node).await {
            return Err(why);
        }
        tracing::info!("transactions are still open after the time limit: their sessions end");
    }
    if let Some(paused) = paused {
        paused.settle(&node.endpoints).await;
    }
    Ok(())
}

/// Checks that the successor which the controller has chosen can be reached. A target that a person names
/// is checked before the pause, unless the primary was too slow for that. So is the successor of a primary
/// without room. A caretaker must hand over in any case.
pub(crate) async fn reach_successor(node: &Failover) -> Result<(), String> {
    let state = node.state();
    let is_chosen = match &state.request {
        Some((_, OperatorRequest::Switchover { to })) => to.is_none() || state.is_slow(node.me()),
        _ => false,
    };
    match state.leadership().and_then(|led| led.successor.as_ref()) {
        Some(to) if is_chosen && to != node.me() => check_paths_now(node, to, REACH_TIMEOUT).await,
        _ => Ok(()),
    }
}

/// Waits until the successor has, durably, the whole log that this primary has now.
///
/// A standby whose receiver hangs is connected and looks healthy. Only this check detects it.
pub(crate) async fn wait_for_successor(node: &Failover, epoch: Epoch, limit: Duration) -> Result<(), String> {
    let state = node.state();
    let Some(target) = state.leadership().and_then(|h| h.successor.clone()).filter(|_| state.epoch == epoch)
    else {
        return Ok(());
    };
    if target == *node.me() { Ok(()) } else { wait_for_standby(node, &target, limit).await }
}

/// Checks that `target` has so little log to apply that clients need not wait for it. Its replay may be
/// paused, or delayed by a reader.
async fn check_replay_lag(node: &Failover, target: &NodeName) -> Result<(), String> {
    let seen = node.inspect().await;
    let standby = seen.standbys.get(target).filter(|_| node.engine.offset_unit() == OffsetUnit::Bytes);
    let left = standby.and_then(|s| Some(s.flushed?.saturating_sub(s.replayed?))).unwrap_or(0);
    if left <= MAX_REPLAY_LAG {
        return Ok(());
    }
    Err(format!(
        "{target} still has to apply {} MiB of transaction log: see its problem in `trine status`",
        left >> 20
    ))
}

/// Waits until `target` has, durably, everything that this primary has now, but not longer than `limit`.
async fn wait_for_standby(node: &Failover, target: &NodeName, limit: Duration) -> Result<(), String> {
    node.engine.request_progress();
    let mut seen = node.inspect().await;
    let Some(end) = seen.position.map(|p| p.offset) else {
        return Err("the position of this primary is not known".to_owned());
    };
    let all = async {
        // Clients may be waiting, and the standby's answer is usually under way.
        let mut pause = FIRST_POLL_INTERVAL;
        loop {
            if seen.standbys.get(target).and_then(|s| s.flushed).is_some_and(|at| at >= end) {
                return;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_POLL_INTERVAL);
            seen = node.inspect().await;
        }
    };
    let waited = timeout(limit, all).await;
    let why = if seen.standbys.contains_key(target) { "" } else { ", because it is not connected" };
    waited.map_err(|_| {
        format!("{target} has not received the primary's whole transaction log within {limit:?}{why}")
    })
}

fn is_postponed(node: &Failover, successor: Option<&NodeName>) -> bool {
    node.switchover.as_ref().zip(successor).is_some_and(|(checks, to)| checks.is_ddl_postponed(to))
}

/// On the primary: checks the DDL up to now, for at most `limit`. Says why `successor` must not take over.
async fn ddl_obstacle(node: &Failover, successor: Option<&NodeName>, limit: Duration) -> Option<String> {
    let faults = &node.verify.comparisons;
    if node.engine.offset_unit() == OffsetUnit::Bytes {
        return None;
    }
    faults.asked.send_modify(|asked| *asked += 1);
    let (asked, mut answers) = (*faults.asked.borrow(), faults.answered.subscribe());
    let is_answered = timeout(limit, answers.wait_for(|answered| *answered >= asked)).await.is_ok();
    let differing = faults.differing.borrow().clone();
    match differing.iter().find(|(name, _)| successor.is_none_or(|to| to == *name)) {
        Some((name, text)) => Some(format!("{name}: {text}")),
        None if node.state().is_slow(node.me()) => None,
        None if node.verify.has_unchecked_ddl() && !is_answered => {
            Some("the standbys are still replaying DDL, or being compared after it".to_owned())
        }
        None => successor
            .filter(|_| is_postponed(node, successor))
            .map(|to| format!("{to} lags too far behind to be compared after DDL")),
    }
}

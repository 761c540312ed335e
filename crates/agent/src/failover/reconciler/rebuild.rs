//! Replaces a standby's copy with a new one, because it can't follow or because a person asks.

use std::sync::Arc;
use std::time::Duration;

use trine_api::NodeState;
use trine_engine_core::common::replace_copy::keep_when_replaced;
use trine_engine_core::{EpochHistory, Replication, ReplicationStopped, Upstream};
use trine_platform::{error_chain, shorten};
use trine_protocol::{
    Change, ClusterState, CopyState, Disruption, DisruptionPermit, EventKind, Evidence, NodeName,
    OperatorRequest, Proof, Repair, admit, has_better_source,
};

use super::backoff::CostlyStep;
use super::held_rebuild::is_held;
use super::redundancy::is_redundant;
use super::store_copy::{MAX_REASON_LENGTH, try_store_copy, wait_redundant};
use super::{Outcome, ReconcileError, costly_error, engine_error};
use crate::failover::Failover;
use crate::shared::Work;

/// How long this node's state may take to show the end of a request, before the end is proposed again.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// Notes that only a new copy helps. A whole copy takes long, so an event says `why`.
pub(super) fn require_rebuild(node: &Arc<Failover>, why: &str) {
    if node.reconciler.borrow().needs != Some(Repair::Rebuild) {
        tracing::warn!(why, "this copy has to be rebuilt");
        let text = format!("{} needs a whole new copy: {}", node.me(), shorten(why, MAX_REASON_LENGTH));
        node.spawn_record_event(EventKind::Notification, text, Evidence::new());
    }
    node.update_reconciler(|r| (r.needs, r.rebuilds_for) = (Some(Repair::Rebuild), None));
}

/// Gives up a standby's damaged copy once commits can go on without it, on copies without a known fault.
pub(crate) fn replace_damaged_copy(node: &Arc<Failover>) {
    let Some(damage) = node.damage() else { return };
    let state = node.state();
    if let Ok(permit) = admit(&state, &node.readiness(&state), Disruption::Repair(node.me())) {
        give_up_copy(node, &permit, &state, &damage);
    }
}

/// The gate counts the copies that work. Those must not be damaged, too.
fn give_up_copy(node: &Arc<Failover>, _: &DisruptionPermit, state: &ClusterState, damage: &str) {
    let view = node.cluster_view.borrow().clone();
    let is_good = |name: &NodeName| {
        view.recent_report(&*node.clock, name)
            .is_some_and(|other| other.status.state == NodeState::Running && other.service.fault.is_none())
    };
    let good = state.voters().filter(|name| *name != node.me() && is_good(name)).count();
    let has_good_primary = state.is_open() && state.primary().is_some_and(|p| p != node.me() && is_good(p));
    if has_good_primary && good > state.settings.acks.max(1) {
        require_rebuild(node, damage);
    }
}

/// Makes a new copy. A rebuild that only a person wants ends with its request, and when space is lacking.
pub(super) async fn rebuild(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    upstream: &Upstream,
    history: &EpochHistory,
) -> Result<Outcome, ReconcileError> {
    if let Err(problem) = crate::failover::disk_presence::require_disks(node).await {
        end_request(node, Err(problem.to_string())).await;
        return Err(problem.into());
    }
    let (data, needs) = (node.inspection.borrow().copy, node.reconciler.borrow().needs);
    let waits = awaits_comparison(node, &upstream.node);
    match (rebuild_request(&node.state(), node.me()), data, needs) {
        (Some(number), CopyState::Complete, None) => {
            // The check visits every file, so it is not repeated during the wait for a comparison.
            let is_known = waits && node.reconciler.borrow().rebuilds_for == Some(number);
            if !is_known && let Err(error) = engine.check_room().await {
                end_request(node, Err(error.chain())).await;
                return Ok(Outcome::RetrySoon);
            }
            node.update_reconciler(|r| r.rebuilds_for = Some(number));
        }
        (None, CopyState::Incomplete, _) => require_rebuild(node, "its copy is damaged or half rewound"),
        (None, CopyState::Complete, Some(Repair::Rewind)) => {
            require_rebuild(
                node,
                "its copy must not be rewound before the epoch opens, which needs a standby",
            );
        }
        // The goal rests on an inspection that is out of date.
        (None, CopyState::Complete, None) => return Ok(Outcome::RetrySoon),
        _ => {}
    }
    if waits || awaits_comparison(node, &upstream.node) {
        node.update_reconciler(|r| {
            r.work = Some(Work::Other("waiting until the primary's copy has been compared"))
        });
        tokio::time::sleep(super::RETRY_DELAY).await;
        return Ok(Outcome::RetrySoon);
    }
    if rebuild_request(&node.state(), node.me()).is_none() && is_held(node, data).await {
        return Ok(Outcome::RetrySoon);
    }
    let (wanted_by, mut states) = (node.reconciler.borrow().rebuilds_for, node.consensus.state());
    let has_failed = |state: &Arc<ClusterState>| {
        state.request_log.iter().any(|r| Some(r.number) == wanted_by && matches!(r.outcome, Some(Err(_))))
    };
    let copied = tokio::select! {
        biased;
        true = async { states.wait_for(has_failed).await.is_ok() } => None,
        copied = copy(node, engine, upstream, history) => Some(copied),
    };
    match copied {
        None => {
            node.update_reconciler(|r| r.work = Some(Work::Other("removing the unfinished new copy")));
            engine.discard_new_copy().await.map_err(engine_error("can't remove the unfinished new copy"))?;
            node.update_reconciler(|r| (r.needs, r.rebuilds_for) = (None, None));
        }
        // A volume learns the size of a new copy only by trying, and then makes room.
        Some(Err(ReconcileError::CostlyStep { source, .. }))
            if source.is_no_space()
                && node.config().volume.is_none()
                && rebuild_request(&node.state(), node.me()).is_some() =>
        {
            end_request(node, Err(error_chain(&source))).await;
        }
        Some(copied) => return copied,
    }
    Ok(Outcome::RetrySoon)
}

/// Whether the primary may still turn out to be the wrong source.
fn awaits_comparison(node: &Failover, primary: &NodeName) -> bool {
    let (state, view) = (node.state(), node.cluster_view.borrow());
    // Before the epoch is open, nothing is compared, and commits may wait for this copy.
    let Some(source) = view.reports.get(primary).filter(|_| state.is_open()) else { return false };
    let has_better = has_better_source(&state, node.me(), &view.node_reports());
    let Some(number) = rebuild_request(&state, node.me()) else {
        // An older primary would never be proved. And without a copy to lose, a third one is worth more.
        let may_lose = node.inspection.borrow().copy == CopyState::Complete;
        return has_better
            && source.comparisons.is_some()
            && (may_lose || source.report.proof == Proof::Damaged);
    };
    // After one comparison, the person's word counts.
    source.comparisons.as_ref().is_some_and(|known| known.checked_request != number)
        || (has_better && source.report.proof == Proof::Damaged)
}

/// Lets the next new copy set the old one aside under this name, or not.
pub(super) async fn keep_old_copy(node: &Failover, name: Option<String>) -> Result<(), ReconcileError> {
    let home = node.config().data_home();
    let noted = node.host.blocking().run(move || keep_when_replaced(&home, name.as_deref())).await;
    noted.map_err(engine_error("can't set the copy aside"))
}

async fn copy(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    upstream: &Upstream,
    history: &EpochHistory,
) -> Result<Outcome, ReconcileError> {
    let primary = &upstream.node;
    let is_first = node.inspection.borrow().copy == CopyState::Missing;
    // Remove the progress of the previous copy.
    node.progress.send_replace(trine_engine_core::Progress::default());
    node.update_reconciler(|r| {
        r.work = Some(Work::Copying);
        r.needs = Some(Repair::Rebuild);
    });
    // The old copy must not acknowledge any more commits: the new copy may lack them, and they would be lost
    // with the old one.
    let cut_off = ReplicationStopped::of(engine).await;
    node.update_reconciler(|r| r.following = None);
    let has_room = engine.check_room().await.is_ok();
    if !has_room {
        wait_redundant(node).await;
    }
    let (keeps_old, old) = (*node.site.has_foreign_copy.borrow(), node.proof.record());
    let outvoted =
        (old.is_worth_keeping && has_room && !keeps_old).then(|| format!("outvoted-{}", old.wrong_ms));
    if outvoted.is_some() {
        keep_old_copy(node, outvoted.clone()).await?;
    }
    // A new cluster has no other copy that its first one could differ from.
    let state = node.state();
    let is_founding =
        is_first && !state.is_open() && state.rules_in_force().iter().all(|rule| rule.acks == 0);
    node.proof.note_copying(primary, node.clock.wall_ms());
    if !keeps_old
        && is_redundant(&node.state(), node.me())
        && engine.make_room().await.map_err(engine_error("can't free space for a new copy"))?
    {
        let text = format!("{} has deleted its old copy: its disk has no space for a second copy", node.me());
        node.spawn_record_event(EventKind::Recovery, text, Evidence::new());
        node.inspect().await;
    }
    // A person who asks for a rebuild doubts the data, and the store may have the same damage.
    let is_requested = rebuild_request(&node.state(), node.me()).is_some();
    let backup = if is_requested { None } else { try_store_copy(node, engine, primary, history).await };
    let mut text = if let Some(backup) = backup {
        node.proof.note_new_copy(Proof::Unproved, Some(node.me().clone()), node.clock.wall_ms());
        format!(
            "{} has a fresh copy from the store: the base backup {backup} and the transaction log",
            node.me()
        )
    } else {
        node.progress.send_replace(trine_engine_core::Progress::default());
        node.update_reconciler(|r| r.work = Some(Work::Copying));
        engine
            .rebuild_from(upstream, cut_off, Some(history.identity), &node.progress)
            .await
            .map_err(costly_error(CostlyStep::Copy, "can't copy the primary's data"))?;
        let source = node.cluster_view.borrow().reports.get(primary).map(|full| full.report.proof);
        let proof = source.unwrap_or_default().max(Proof::Unproved);
        let clone_of = (!is_founding || proof < Proof::Proved).then(|| primary.clone());
        node.proof.note_new_copy(proof, clone_of, node.clock.wall_ms());
        format!("{} has a fresh copy of the data of {primary}", node.me())
    };
    if let Some(name) = outvoted {
        keep_old_copy(node, None).await?;
        text += &format!(", and keeps its old one as {name}: delete it when you have checked its rows");
    }
    if let Some(site) = node.site().filter(|_| keeps_old) {
        super::site_copy::note_checked(node, &site).await?;
    }
    node.metrics.rejoins.with([if is_first { "clone" } else { "rebuild" }]).increment();
    node.spawn_record_event(EventKind::Recovery, text, Evidence::new());
    node.inspect().await;
    node.update_reconciler(|r| {
        r.needs = None;
        r.rebuilds_for = None;
        r.sealed = None;
    });
    end_request(node, Ok(())).await;
    Ok(Outcome::RetrySoon)
}

/// Tells a person who asks for a rebuild which disk the node waits for.
pub(super) async fn refuse_without_disk(node: &Arc<Failover>) {
    let missing = node.disks.missing.borrow().clone();
    if let Some(problem) = missing {
        end_request(node, Err(problem.to_string())).await;
    }
}

/// The number of the operator's request to rebuild this node, if there is one.
fn rebuild_request(state: &ClusterState, me: &NodeName) -> Option<u64> {
    match &state.request {
        Some((number, OperatorRequest::Rebuild { node })) if node == me => Some(*number),
        _ => None,
    }
}

/// Ends the operator's rebuild request, and waits until this node's state shows that. Otherwise the
/// next goal would be another rebuild.
async fn end_request(node: &Arc<Failover>, outcome: Result<(), String>) {
    let asked = |state: &ClusterState| rebuild_request(state, node.me());
    let mut states = node.consensus.state();
    while let Some(number) = asked(&node.state()) {
        let _ = node.propose(Change::EndRequest { number, outcome: outcome.clone() }).await;
        let _ = tokio::time::timeout(STATE_TIMEOUT, states.wait_for(|s| asked(s) != Some(number))).await;
    }
}

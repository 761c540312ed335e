//! Seals a node: writes the promise, cuts replication, and reads the position.

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{EngineError, ProcessState, Replication, Role};
use trine_protocol::{ClusterState, CopyState, Epoch, EpochState, NodeName};

use super::backoff::CostlyStep;
use super::{Outcome, ReconcileError, START_FAILED, costly_error, engine_error};
use crate::failover::Failover;
use crate::failover::lease::{fence, wait_stopped};
use crate::features::store;
use crate::shared::FenceReason;

/// How long a stopped database waits for an election or a barrier that does not need it.
const START_DELAY: Duration = Duration::from_millis(250);

/// Lets the other nodes end the clients' pause first. A database that starts meanwhile would compete with the
/// standby that acknowledges: for the new primary's log, and for whatever hardware the nodes share.
pub(super) async fn let_others_open(node: &Failover) {
    if *node.engine.process().borrow() == ProcessState::Stopped {
        let mut states = node.consensus.state();
        let _ = tokio::time::timeout(START_DELAY, states.wait_for(|s| !opens_without(s, node.me()))).await;
    }
}

fn opens_without(state: &ClusterState, me: &NodeName) -> bool {
    match &state.epoch_state {
        EpochState::Electing { prefer, .. } => {
            prefer.as_ref().is_some_and(|successor| successor != me)
                && state.guarding.iter().all(|rule| rule.primary == *me && rule.standbys.len() > rule.acks)
        }
        EpochState::Led(led) => {
            !led.opened && !led.target().standbys.is_empty() && !led.target().standbys.contains(me)
        }
    }
}

pub(super) async fn seal(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    epoch: Epoch,
) -> Result<Outcome, ReconcileError> {
    node.voter.promise(epoch).await?;
    if let Some(serving) = node.serving.epoch() {
        fence(node, serving, FenceReason::Epoch, "a newer epoch is promised");
    }
    node.update_reconciler(|r| {
        if r.sealed.is_none_or(|(e, _)| e != epoch) {
            r.sealed = Some((epoch, None));
            r.seal_began = Some(node.clock.now());
            // An error from the epoch before, such as a primary that did not answer, explains nothing now.
            r.problem = None;
        }
        r.following = None;
        r.leading = None;
        r.stepped_down = None;
        r.failed = None;
    });
    let seen = node.inspect().await;
    if seen.copy != CopyState::Complete {
        // This node can vote, but it has no data for the election.
        return Ok(Outcome::Reached(Some("sealed")));
    }
    if node.reconciler.borrow().sealed.is_some_and(|(e, p)| e == epoch && p.is_some())
        && seen.process == ProcessState::Running
    {
        return Ok(Outcome::Reached(Some("sealed")));
    }
    if seen.role == Some(Role::Primary) {
        // A former primary can't become a standby while it runs. Kill it, then start it as a standby.
        node.fencing.kill();
        wait_stopped(node).await;
    }
    let_others_open(node).await;
    let started = give_up_if_damaged(node, node.start_database(engine).await).await;
    started.map_err(costly_error(CostlyStep::Start, START_FAILED))?;
    if seen.received > seen.replayed {
        let received = engine.seal_before_replay().await.map_err(engine_error("can't seal the database"))?;
        node.update_reconciler(|r| r.received = received.map(|position| (epoch, position)));
    }
    let sealed = give_up_if_damaged(node, engine.seal().await).await;
    if sealed.is_err() {
        store::report_replay_error(node, &node.inspect().await).await;
    }
    let sealed = sealed.map_err(engine_error("can't seal the database"))?;
    let (position, log_reset) = (sealed.position(), sealed.is_log_reset());
    let received = sealed.received().map(|end| (epoch, end));
    node.set_sealed_copy(Some((epoch, sealed)));
    tracing::info!(%epoch, ?position, log_reset, "sealed");
    node.update_reconciler(|r| {
        r.sealed = Some((epoch, Some(position)));
        (r.log_reset, r.received) = (log_reset, received);
        r.needs = None;
        r.rebuilds_for = None;
    });
    node.inspect().await;
    Ok(Outcome::Reached(Some("sealed")))
}

/// A group of one gets a new copy from its store. This ends the agent, so it marks its base backups first.
async fn give_up_if_damaged<T>(node: &Failover, result: Result<T, EngineError>) -> Result<T, EngineError> {
    if let (Some(claim), Err(EngineError::NeedsRebuild(_))) = (&node.claim, &result) {
        node.proof.note_damage(node.engine.damage().is_some(), node.clock.wall_ms());
        node.proof.wait_marked().await;
        claim.give_up_copy();
    }
    result
}

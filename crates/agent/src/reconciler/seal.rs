//! Seals a node: writes the promise, cuts replication, and reads the position.

use std::sync::Arc;

use trine_engine_core::{ProcessState, Role};
use trine_protocol::{CopyState, Epoch};

use super::{CostlyStep, Outcome, ReconcileError, START_FAILED, costly_error, engine_error};
use crate::lease::{fence, wait_stopped};
use crate::node::{FenceReason, Node, Replication};

pub(super) async fn seal(
    node: &Arc<Node>,
    engine: &Replication,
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
    engine.start().await.map_err(costly_error(CostlyStep::Start, START_FAILED))?;
    let sealed = engine.seal().await.map_err(engine_error("can't seal the database"))?;
    let (position, log_reset) = (sealed.position(), sealed.is_log_reset());
    node.set_sealed_copy(Some((epoch, sealed)));
    tracing::info!(%epoch, ?position, log_reset, "sealed");
    node.update_reconciler(|r| {
        r.sealed = Some((epoch, Some(position)));
        r.log_reset = log_reset;
        r.needs = None;
        r.rebuilds_for = None;
    });
    node.inspect().await;
    Ok(Outcome::Reached(Some("sealed")))
}

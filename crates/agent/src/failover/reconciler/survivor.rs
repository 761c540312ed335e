//! Prepares a survivor for a failover with data loss.
//!
//! Only an election starts a database that has no primary to follow, and an election needs a majority. So a
//! node that has restarted, or a primary that was fenced, has no position while the other nodes are lost.
//! When a person asks, the node starts its database as a standby, and seals its copy. It promises nothing,
//! and reports no seal: no election can use this position.
//!
//! A catch-up takes long, and a lost node may come back meanwhile. So there the old copy takes part in
//! elections. An election that succeeds ends the catch-up.

use std::convert::Infallible;
use std::sync::Arc;

use tokio::time::sleep;
use trine_engine_core::{EngineError, Replication, Role, Sealed};
use trine_platform::{error_chain, strip_os_error_codes};
use trine_protocol::Goal;

use super::RETRY_DELAY;
use super::catch_up::{CatchUpError, catch_up};
use crate::failover::Failover;
use crate::failover::lease::wait_stopped;
use crate::shared::{SurvivorTask, Work};

/// How often a survivor tries to start and to seal. The first try may meet a database that is being killed.
const SEAL_ATTEMPTS: u32 = 3;

/// Does the survivor's tasks. Returns when there is none.
pub(super) async fn run_tasks(node: &Arc<Failover>, engine: &dyn Replication) {
    while let Some(task) = present_task(node) {
        let work = async {
            match task {
                SurvivorTask::ReadPosition => read_position(node, engine).await,
                SurvivorTask::CatchUp => take_store_log(node, engine).await,
            }
        };
        tokio::select! {
            biased;
            () = wait_cancelled(node, task) => {}
            () = work => {}
        }
        node.update_reconciler(|r| r.work = None);
    }
}

pub(super) fn present_task(node: &Failover) -> Option<SurvivorTask> {
    node.reconciler.borrow().survivor.task
}

/// Forgets the results of the tasks once the cluster can do without them. The copy may change from then on.
pub(super) fn forget_results(node: &Failover) {
    let has_position = node.reconciler.borrow().survivor.position.is_some();
    if has_position && !node.allows(SurvivorTask::ReadPosition) {
        node.update_reconciler(|r| {
            if r.survivor.task.is_none() {
                r.survivor.position = None;
            }
        });
    }
    let has_result = node.reconciler.borrow().survivor.caught_up.is_some();
    if has_result && !node.allows(SurvivorTask::CatchUp) {
        node.update_reconciler(|r| r.survivor.caught_up = None);
    }
}

/// Waits until the node has another task. Ends the task when the cluster can do without it.
async fn wait_cancelled(node: &Failover, task: SurvivorTask) {
    let (mut leader, mut states) = (node.consensus.leader(), node.consensus.state());
    let mut reconciler = node.reconciler.subscribe();
    while present_task(node) == Some(task) {
        if !node.allows(task) {
            node.update_reconciler(|r| (r.survivor.task, r.survivor.position) = (None, None));
            return;
        }
        tokio::select! {
            Ok(()) = leader.changed() => {}
            Ok(()) = states.changed() => {}
            _ = reconciler.changed() => {}
        }
    }
}

/// Reads the position, and keeps the copy sealed. Returns only after a failure.
async fn read_position(node: &Failover, engine: &dyn Replication) {
    match start_and_seal(node, engine).await {
        Ok(sealed) => {
            node.update_reconciler(|r| r.survivor.position = Some(Ok(sealed.position())));
            std::future::pending().await
        }
        Err(error) => {
            let why = strip_os_error_codes(&error.chain());
            tracing::warn!(error = why, "can't read the position of this node's copy");
            node.update_reconciler(|r| (r.survivor.task, r.survivor.position) = (None, Some(Err(why))));
        }
    }
}

/// Catches up with the store, and records the result.
async fn take_store_log(node: &Failover, engine: &dyn Replication) {
    withdraw_seal(node);
    let work = async {
        let sealed = start_and_seal(node, engine).await?;
        node.update_reconciler(|r| r.survivor.position = Some(Ok(sealed.position())));
        if sealed.is_log_reset() {
            return Err(CatchUpError::LogReset);
        }
        let own = sealed.position();
        let end = tokio::select! {
            end = catch_up(node, engine, own) => end,
            never = stand_for_elections(node, sealed) => match never {},
        };
        withdraw_seal(node);
        Ok((end?, start_and_seal(node, engine).await?.position()))
    };
    let done = work.await.map_err(|error| strip_os_error_codes(&error_chain(&error)));
    if let Err(why) = &done {
        tracing::warn!(error = why, "can't fetch the transaction log from the store");
    }
    node.inspect().await;
    node.update_reconciler(|r| {
        // Without a majority, the copy stays sealed. Otherwise this task ends at once, and an election seals.
        r.survivor.task = done.is_ok().then_some(SurvivorTask::ReadPosition);
        r.survivor.position = done.as_ref().ok().map(|(_, position)| Ok(*position));
        r.survivor.caught_up = Some(done.map(|(end, _)| end));
    });
}

/// A position that this node has reported to an election may no longer describe its copy.
fn withdraw_seal(node: &Failover) {
    node.set_sealed_copy(None);
    node.update_reconciler(|r| r.sealed = r.sealed.map(|(epoch, _)| (epoch, None)));
}

/// Promises each epoch without a primary, and reports the `sealed` copy to its election.
///
/// # Invariants
/// The position was read before the promise. It stays true, because the copy follows nobody while the
/// reconciler does a survivor's task. The copy that replaces it has all of its acknowledged commits, and has
/// acknowledged nothing itself.
async fn stand_for_elections(node: &Failover, sealed: Sealed) -> Infallible {
    let (position, mut first_proof, mut reported) = (sealed.position(), Some(sealed), None);
    let mut states = node.consensus.state();
    loop {
        states.borrow_and_update();
        if let Goal::Seal { epoch } = node.goal()
            && reported != Some(epoch)
        {
            if let Err(error) = node.voter.promise(epoch).await {
                tracing::warn!(error = error_chain(&error), "the promise can't be written");
                sleep(RETRY_DELAY).await;
                continue;
            }
            let proof = first_proof.take().or_else(|| node.take_sealed_copy(reported?));
            node.set_sealed_copy(proof.map(|proof| (epoch, proof)));
            node.update_reconciler(|r| {
                (r.sealed, r.log_reset) = (Some((epoch, Some(position))), false);
                (r.following, r.leading, r.stepped_down, r.failed, r.needs) = (None, None, None, None, None);
            });
            reported = Some(epoch);
        }
        if states.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn start_and_seal(node: &Failover, engine: &dyn Replication) -> Result<Sealed, EngineError> {
    if let Some(problem) = node.disks.missing.borrow().as_ref() {
        return Err(EngineError::IncompleteCopy { path: problem.path.clone(), why: problem.to_string() });
    }
    node.update_reconciler(|r| r.work = Some(Work::Other("starting the database, to read its position")));
    let mut attempts = 1;
    loop {
        if node.inspect().await.role == Some(Role::Primary) {
            node.fencing.kill();
            wait_stopped(node).await;
        }
        let sealed = match node.start_database(engine).await {
            Ok(()) => engine.seal().await,
            Err(error) => Err(error),
        };
        if sealed.is_ok() || attempts == SEAL_ATTEMPTS {
            node.inspect().await;
            return sealed;
        }
        attempts += 1;
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;
    use crate::testing::{POSITION, TestNode, wait_until};

    #[tokio::test(start_paused = true)]
    async fn the_old_copy_of_a_catch_up_is_sealed_for_each_election() {
        let t = TestNode::new("n1").await;
        let node = t.node.clone();
        tokio::spawn(async move { stand_for_elections(&node.failover, Sealed::at(POSITION)).await });
        for epoch in [5, 6] {
            t.consensus.begin_epoch(epoch);
            wait_until(|| t.node.reconciler.borrow().sealed == Some((Epoch(epoch), Some(POSITION)))).await;
            assert_eq!(t.node.failover.voter.promised(), Epoch(epoch));
        }
        assert_eq!(t.node.failover.take_sealed_copy(Epoch(6)), Some(Sealed::at(POSITION)));
    }
}

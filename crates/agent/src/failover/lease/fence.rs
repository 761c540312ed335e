//! Fences a primary that must not serve any longer.
//!
//! # Invariants
//!
//! - The endpoints stop before the database is killed, so no client gets an answer of a fenced primary.
//! - The lease is released only when no process of the database is left.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use trine_engine_core::{EngineError, ProcessState};
use trine_protocol::{Epoch, NodeName, lease_for_holder, must_fence};

use crate::failover::Failover;
use crate::shared::{Core, FenceReason, StoreClaim};

/// A message to a voter: the lease of `epoch` is over.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReleaseRequest {
    pub(crate) epoch: Epoch,
}

/// Fences this node as soon as its database may be a primary without the right to serve: a newer epoch
/// exists, the lease has run out, or the database has ended.
pub(crate) async fn run_fencing(node: Arc<Failover>) {
    let mut serving = node.serving.changes();
    let mut state = node.consensus.state();
    let mut promises = node.voter.promises();
    let mut process = node.engine.process();
    loop {
        let Some(epoch) = node.serving.epoch() else {
            if serving.changed().await.is_err() {
                return;
            }
            continue;
        };
        let now = node.clock.now();
        let until = node.serving.lease_until();
        let why = must_fence(&node.state(), node.me(), node.voter.promised(), epoch, until, now);
        let stopped = *process.borrow_and_update() == ProcessState::Stopped
            && node.reconciler.borrow().leading == Some(epoch);
        if let Some(why) = why {
            let has_lease = until.is_some_and(|until| now < until);
            let reason = if has_lease { FenceReason::Epoch } else { FenceReason::Lease };
            fence(&node, epoch, reason, &why);
            continue;
        }
        if stopped {
            let words = node.engine.exit_reason();
            let why = words.as_deref().unwrap_or("its database has ended");
            fence(&node, epoch, FenceReason::Database, why);
            continue;
        }
        let next_check =
            Instant::now() + until.map_or(lease_for_holder(Duration::from_millis(100)), |u| now.until(u));
        tokio::select! {
            () = sleep_until(next_check) => {}
            _ = serving.changed() => {}
            _ = state.changed() => {}
            _ = promises.changed() => {}
            _ = process.changed() => {}
        }
    }
}

/// Fences this node when another instance has the claim. Unless a clock is wrong, the lease has ended before.
pub(crate) async fn fence_when_lost(node: Arc<Failover>, claim: Arc<dyn StoreClaim>) {
    claim.wait_lost().await;
    node.serving.dismiss();
    if let Some(epoch) = node.serving.epoch() {
        fence(&node, epoch, FenceReason::Epoch, "another instance has claimed the store");
    }
}

/// Stops serving at once: the endpoints send no byte more, and the database is killed. The lease is released
/// later, when no process of the database is left.
pub(crate) fn fence(node: &Arc<Failover>, epoch: Epoch, reason: FenceReason, why: &str) {
    node.serving.end();
    node.fencing.kill();
    node.task_metrics.count_fence(reason);
    node.strain.record_fence(node.clock.now());
    tracing::warn!(%epoch, why, "fenced: this node has stopped serving as a primary");
    let why = why.to_owned();
    node.update_reconciler(|r| {
        r.leading.take_if(|leading| *leading <= epoch);
        if r.stepped_down != Some(epoch) {
            r.failed = Some((epoch, why));
        }
    });
    node.inspect_now.notify_one();
    release_when_stopped(node, epoch);
}

/// Releases the lease of `epoch` as soon as no process of the database is left.
///
/// This is a task of its own, because the caller may be dropped first: the report of the stopped database
/// begins the next epoch, and thereby ends the reconciler's run. Without the release, the next election waits
/// until the lease runs out.
pub(crate) fn release_when_stopped(node: &Arc<Failover>, epoch: Epoch) -> JoinHandle<()> {
    let node = node.clone();
    tokio::spawn(async move {
        wait_stopped(&node).await;
        node.inspect().await;
        release(&node, epoch).await;
    })
}

/// Lets the database end cleanly with `stop`, and then stops serving. If `patience` ends first, the
/// database is killed.
pub(crate) async fn stop_or_kill(
    node: &Failover,
    patience: impl Future<Output = ()>,
    stop: impl Future<Output = Result<(), EngineError>>,
) {
    tokio::select! {
        biased;
        stopped = stop => if let Err(error) = stopped {
            tracing::warn!(error = error.chain(), "the database did not stop cleanly; it is killed");
        },
        () = patience => tracing::warn!("the database did not stop in time; it is killed"),
    }
    node.serving.end();
    node.fencing.kill();
}

/// Waits until no process of the database is left.
pub(crate) async fn wait_stopped(node: &Core) {
    let mut process = node.engine.process();
    let _ = process.wait_for(|p| *p == ProcessState::Stopped).await;
}

/// Tells all voters that they need not wait for the end of the lease of `epoch`. Call this only after the
/// database has ended.
pub(crate) async fn release(node: &Arc<Failover>, epoch: Epoch) {
    node.voter.release(epoch);
    node.report_now.notify_one();
    let state = node.state();
    let tell = |voter: NodeName| async move {
        let request = ReleaseRequest { epoch };
        // A lost message is harmless: the lease then runs out.
        let _: Result<(), _> =
            node.peers.call(&voter, "lease/release", &request, Duration::from_millis(300)).await;
    };
    futures::future::join_all(state.voters().filter(|v| *v != node.me()).cloned().map(tell)).await;
}

//! Prepares a survivor for a failover with data loss.
//!
//! Only an election starts a database that has no primary to follow, and an election needs a majority. So a
//! node that has restarted, or a primary that was fenced, has no position while the other nodes are lost.
//! When a person asks, the node starts its database as a standby, and seals its copy. It promises nothing,
//! and reports no seal: no election can use this position.

use std::sync::Arc;

use tokio::time::sleep;
use trine_engine::{EngineError, Role, Sealed};
use trine_platform::strip_os_error_codes;

use super::RETRY_DELAY;
use crate::lease::wait_stopped;
use crate::node::{Node, SurvivorTask};

/// How often a survivor tries to start and to seal. The first try may meet a database that is being killed.
const SEAL_ATTEMPTS: u32 = 3;

/// Does the survivor's tasks. Returns when there is none.
pub(super) async fn run_tasks(node: &Arc<Node>) {
    while let Some(task) = present_task(node) {
        let work = async {
            match task {
                SurvivorTask::ReadPosition => read_position(node).await,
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

pub(super) fn present_task(node: &Node) -> Option<SurvivorTask> {
    node.reconciler.borrow().survivor.task
}

/// Waits until the node has another task. Ends the task when the cluster can do without it.
async fn wait_cancelled(node: &Node, task: SurvivorTask) {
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
async fn read_position(node: &Node) {
    match start_and_seal(node).await {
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

async fn start_and_seal(node: &Node) -> Result<Sealed, EngineError> {
    node.update_reconciler(|r| r.work = Some("starting the database, to read its position"));
    let mut attempts = 1;
    loop {
        if node.inspect().await.role == Some(Role::Primary) {
            node.engine.kill();
            wait_stopped(node).await;
        }
        let sealed = match node.engine.start().await {
            Ok(()) => node.engine.seal().await,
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

//! Tells people and their tools about events and alarms. `docs/notifications.md` says what receivers can rely
//! on.
//!
//! The leader of consensus speaks for the cluster (`leader.rs`). A node that sees no majority speaks by
//! itself (`lost_majority.rs`).

mod content;
mod context;
mod leader;
mod lost_majority;
mod notifier;
mod observer;
mod requests;
#[cfg(test)]
mod tests;
mod veto;

use crate::shared::StatusSource;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_platform::{Disk, RelayThreads};

pub(crate) use context::Context;
pub(crate) use notifier::Notifier;
pub(crate) use requests::{overdue_finding, overdue_problem, test};
pub(crate) use veto::{ask, overrule};

/// The pause before the notifications start again after a panic.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Delivers notifications on one of `threads`. If they panic or their thread hangs, they start again.
pub(crate) async fn run_notifications(
    node: Arc<Context>,
    status: StatusSource,
    disk: Arc<dyn Disk>,
    threads: RelayThreads,
) {
    if node.notifier.targets.is_empty() {
        let _ = node.configs.subscribe().wait_for(|config| config.heartbeat_url.is_some()).await;
    }
    loop {
        let (node, status, disk) = (node.clone(), status.clone(), disk.clone());
        let work = async move {
            tokio::join!(
                leader::speak_for_cluster(&node, &status),
                lost_majority::report_lost_majority(&node, &disk)
            );
        };
        if let Err(error) = threads.run(work).await {
            tracing::error!(%error, "the notifications have failed and start again");
        }
        sleep(RESTART_PAUSE).await;
    }
}

//! Restores the newest backup from time to time, to prove that it can be restored.
//!
//! The node that ships the log runs `trine backup verify --deep`. This is a process of its own, so that the
//! restore needs neither the agent's memory nor its threads.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{sleep, timeout};
use trine_platform::{error_chain, shorten};
use trine_protocol::{EventKind, Evidence};
use trine_store::{BackupVerification, Store, StoreError};

use super::Context;
use super::verify_folder::VerifyFolder;
use crate::shared::{ShipOrder, StoreTask};

/// The version that a verification records. After an upgrade, a verification is due at once.
pub const VERIFIER_VERSION: &str = env!("CARGO_PKG_VERSION");

/// A new shipper waits for this share of `store.verify_every_h`: 10 min of a week. The nodes have enough to
/// do after a start or a failover.
const DELAY_DIVISOR: u32 = 1000;
/// The pause after the store has failed. After a restore has failed, the pause grows by [`RETRY_FACTOR`].
const RETRY_PAUSE: Duration = Duration::from_secs(15);
const RETRY_FACTOR: u32 = 8;
/// The longest pause between two looks at the store.
const MAX_PAUSE: Duration = Duration::from_secs(6 * 3600);
/// The maximum length of a reason in an alarm.
const MAX_REASON_LENGTH: usize = 600;

/// Why the newest backup is not verified.
#[derive(Debug, thiserror::Error)]
enum VerifyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("can't start `trine backup verify`")]
    Start(#[source] std::io::Error),
    #[error("{0}")]
    Failed(String),
    #[error("it has not ended within store.verify_every_h")]
    TimedOut,
}

/// Verifies backups whenever this node ships the log.
pub(super) async fn verify_backups(cx: &Context) {
    let state = &cx.node.store;
    remove_abandoned(cx).await;
    let mut orders = state.order.subscribe();
    // The newest backup, if this node ships the log.
    let own_backup = |order: &Option<ShipOrder>| {
        let order = order.as_ref().filter(|order| order.shipper == *cx.node.me())?;
        Some((order.last_backup_ms?, cx.node.store_of(&order.log).ok()?.store))
    };
    let mut retry = RETRY_PAUSE;
    loop {
        let found =
            orders.wait_for(|order| own_backup(order).is_some()).await.map(|order| own_backup(&order));
        let Ok(found) = found else { return };
        let Some((backup_ms, store)) = found else { continue };
        let pause = match verify_if_due(cx, &store).await {
            Ok(()) => {
                cx.node.problems.set(StoreTask::Verification, None);
                retry = RETRY_PAUSE;
                cx.config().verify_every.map_or(MAX_PAUSE, |every| MAX_PAUSE.min(every / 4))
            }
            // Other tasks report a store that does not work.
            Err(VerifyError::Store(_)) => RETRY_PAUSE,
            Err(error) => {
                let why = shorten(&error_chain(&error), MAX_REASON_LENGTH);
                cx.node
                    .problems
                    .set(StoreTask::Verification, Some(format!("a test restore has failed: {why}")));
                retry = (retry * RETRY_FACTOR).min(MAX_PAUSE);
                retry
            }
        };
        // After a failure, a person makes a new backup and expects another try.
        let has_changed = |order: &Option<ShipOrder>| own_backup(order).is_none_or(|(ms, _)| ms != backup_ms);
        let _ = timeout(pause, async { drop(orders.wait_for(has_changed).await) }).await;
        // The next shipper finds the same problem. A log without a base backup is a problem of its own.
        if own_backup(&orders.borrow()).is_none() {
            cx.node.problems.set(StoreTask::Verification, None);
        }
    }
}

async fn remove_abandoned(cx: &Context) {
    let folder = VerifyFolder::path_of(&cx.node.config());
    cx.node.host.blocking().run(move || VerifyFolder::remove_abandoned(&folder)).await;
}

fn is_shipper(cx: &Context) -> bool {
    cx.node.store.order.borrow().as_ref().is_some_and(|order| order.shipper == *cx.node.me())
}

async fn verify_if_due(cx: &Context, store: &Store) -> Result<(), VerifyError> {
    let node = &cx.node;
    let read_last = async || {
        let last = store.last_verification().await?;
        node.store.verified_ms.send_replace(last.as_ref().map(|last| last.time_ms));
        Ok::<_, StoreError>(last)
    };
    let last = read_last().await?;
    let Some(every) = cx.config().verify_every else { return Ok(()) };
    if !is_due(last.as_ref(), every, node.clock.wall_ms()) {
        return Ok(());
    }
    // The primary finds a test restore that is overdue only if there has been one.
    let age = Duration::from_millis(node.clock.wall_ms().saturating_sub(store.descriptor().created_ms));
    if last.is_none() && age > every * 2 && node.problems.get(StoreTask::Verification).is_none() {
        let problem = "no backup in this store has passed a test restore yet";
        node.problems.set(StoreTask::Verification, Some(problem.to_owned()));
    }
    sleep(every / DELAY_DIVISOR).await;
    // A verification that has begun goes on if another node becomes the shipper.
    if !is_shipper(cx) {
        return Ok(());
    }
    let ended = timeout(every, run_command(cx, store)).await;
    // A process that was killed has left its copy.
    remove_abandoned(cx).await;
    ended.map_err(|_| VerifyError::TimedOut)??;
    let text = format!("{} has made a test restore of the newest backup", node.me());
    node.spawn_record_event(EventKind::Notification, text, Evidence::new());
    Ok(read_last().await.map(drop)?)
}

/// A time far in the future comes from a wrong clock, and must not put the next verification off.
fn is_due(last: Option<&BackupVerification>, every: Duration, now_ms: u64) -> bool {
    last.is_none_or(|last| {
        last.version != VERIFIER_VERSION || Duration::from_millis(now_ms.abs_diff(last.time_ms)) >= every
    })
}

async fn run_command(cx: &Context, store: &Store) -> Result<(), VerifyError> {
    // This path leads to the running program, even if an upgrade has replaced its file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("trine").args(["backup", "verify", "--deep", "--automatic", "--config"]);
    command.arg(&cx.node.config().file).arg(format!("--cluster={}/", store.descriptor().series));
    let output =
        command.stdin(Stdio::null()).kill_on_drop(true).output().await.map_err(VerifyError::Start)?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let error = said.split_once("trine: ").map(|(_, error)| error.replace("\n  hint:", ";"));
    let error = error.map(|error| error.split_whitespace().collect::<Vec<_>>().join(" "));
    Err(VerifyError::Failed(error.unwrap_or_else(|| output.status.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verification_is_due_after_its_time_after_an_upgrade_and_after_a_wrong_clock() {
        let due = |time_ms, version: &str| {
            let last = BackupVerification { time_ms, version: version.to_owned(), replay: None };
            is_due(Some(&last), Duration::from_secs(10), 50_000)
        };
        assert!(is_due(None, Duration::MAX, 0));
        assert!(!due(41_000, VERIFIER_VERSION));
        assert!(due(40_000, VERIFIER_VERSION) && due(60_000, VERIFIER_VERSION) && due(49_000, "0.0.0"));
    }
}

//! A node that sees no majority speaks by itself, because then no leader may be left to speak for the
//! cluster. All nodes give this alarm the same name, so a receiver sees one alarm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use trine_notify::{Deliverer, DeliveryObserver, DeliveryProgress, Notification, NotificationKind};
use trine_platform::{Disk, DiskError, strip_os_error_codes};
use trine_protocol::{AlarmKind, Evidence, NodeName};

use super::Context;
use super::observer::Observer;

/// The stable id of the alarm.
const NO_MAJORITY: &str = AlarmKind::NoMajority.facts().id;

/// How long a node sees no majority before this is an alarm. An election takes about a second.
const ALARM_AFTER: Duration = AlarmKind::NoMajority.facts().delay;

/// How long a node sees a majority again before the alarm is over.
const OVER_AFTER: Duration = Duration::from_secs(10);

/// The file that remembers the alarm until all targets know its end, so that a restarted agent ends the
/// alarm.
const ALARM_FILE: &str = "no-majority.json";

/// How long the disk may take. People must hear of the alarm although the disk hangs.
const DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two checks of whether all targets know the end of the alarm.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A time without a majority, as this node sees it. All times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LostMajority {
    since_ms: u64,
    raised_ms: u64,
    /// `None`: there is still no majority.
    over_ms: Option<u64>,
    /// The errors of the calls to the other agents.
    evidence: Evidence,
}

/// Tells all targets when this node sees no majority, and when it sees one again.
pub(super) async fn report_lost_majority(node: &Arc<Context>, disk: &Arc<dyn Disk>) {
    let notifier = &node.notifier;
    if notifier.targets.is_empty() {
        return;
    }
    let observer: Arc<dyn DeliveryObserver> = Observer::new(node, BTreeMap::new());
    let (targets, seed) = (notifier.targets.clone(), node.clock.now().as_nanos());
    let deliverer =
        Deliverer::start(&notifier.courier, targets, &DeliveryProgress::default(), seed, &observer);
    let mut loss = match load(disk).await {
        Some(loss) => loss,
        None => next_loss(node).await,
    };
    loop {
        if loss.over_ms.is_none() {
            save(disk, &loss).await;
            deliverer.send(&describe(node, &loss));
            wait_for_leader(node, true, OVER_AFTER).await;
            // The time is a part of the notification's id, so it must differ from that of the beginning.
            loss.over_ms = Some(node.clock.wall_ms().max(loss.raised_ms + 1));
        }
        save(disk, &loss).await;
        deliverer.send(&describe(node, &loss));
        let next = next_loss(node);
        tokio::pin!(next);
        loss = tokio::select! {
            next = &mut next => next,
            () = forget(disk, &deliverer) => next.await,
        };
    }
}

/// Waits until this node has seen no majority for [`ALARM_AFTER`].
async fn next_loss(node: &Context) -> LostMajority {
    loop {
        wait_for_leader(node, false, ALARM_AFTER).await;
        // A new node, or a new cluster, has not found the others yet.
        if !node.state().members.is_empty() {
            break;
        }
    }
    let raised_ms = node.clock.wall_ms();
    let since_ms = raised_ms.saturating_sub(ALARM_AFTER.as_secs() * 1000);
    let links = node.investigation.broken_links.lock().clone();
    let link =
        |(other, error): (NodeName, String)| (format!("link to {other}"), strip_os_error_codes(&error));
    LostMajority { since_ms, raised_ms, over_ms: None, evidence: links.into_iter().map(link).collect() }
}

/// Waits until this node has seen a leader of consensus for `time` without a break, or has seen none. Without
/// a majority, there is no leader.
async fn wait_for_leader(node: &Context, is_seen: bool, time: Duration) {
    let mut leader = node.consensus.leader();
    loop {
        if leader.wait_for(|leader| leader.is_some() == is_seen).await.is_err() {
            return std::future::pending().await;
        }
        if timeout(time, leader.wait_for(|leader| leader.is_some() != is_seen)).await.is_err() {
            return;
        }
    }
}

fn describe(node: &Context, loss: &LostMajority) -> Notification {
    let me = node.me();
    let lasts = format!("{me} reaches no majority of the nodes: {me} is cut off, or the cluster is down");
    let (kind, at_ms, text) = match loss.over_ms {
        None => (NotificationKind::AlarmBegins, loss.raised_ms, lasts),
        Some(at_ms) => (NotificationKind::AlarmOver, at_ms, format!("{me} reaches a majority again")),
    };
    let (evidence, since_ms) = (loss.evidence.clone(), Some(loss.since_ms));
    Notification { at_ms, since_ms, evidence, ..node.notification(kind, NO_MAJORITY, text) }
}

async fn load(disk: &Arc<dyn Disk>) -> Option<LostMajority> {
    let text = on_disk(disk, |disk| disk.read(ALARM_FILE)).await??;
    serde_json::from_slice(&text).ok()
}

async fn save(disk: &Arc<dyn Disk>, loss: &LostMajority) {
    let text = serde_json::to_vec(loss).unwrap_or_default();
    on_disk(disk, move |disk| disk.write(ALARM_FILE, &text)).await;
}

/// Removes the file once all targets know the end of the alarm.
async fn forget(disk: &Arc<dyn Disk>, deliverer: &Deliverer) {
    while deliverer.waiting().any(|(_, waiting)| waiting > 0) {
        sleep(CHECK_INTERVAL).await;
    }
    on_disk(disk, |disk| disk.remove(ALARM_FILE)).await;
}

/// Uses the disk. `None`: the disk fails or hangs. This matters only if the agent restarts.
async fn on_disk<T: Send + 'static>(
    disk: &Arc<dyn Disk>,
    call: impl FnOnce(&dyn Disk) -> Result<T, DiskError> + Send + 'static,
) -> Option<T> {
    let there = disk.clone();
    let called = timeout(DISK_TIMEOUT, disk.blocking().run(move || call(&*there))).await;
    let error = match called {
        Ok(Ok(value)) => return Some(value),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the disk hangs".to_owned(),
    };
    tracing::warn!(error, "can't use {ALARM_FILE}: if the agent restarts, an alarm may stay open");
    None
}

//! The leader of consensus speaks for the cluster: it delivers the events, and calls the heartbeat URL.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use trine_notify::{Deliverer, DeliveryObserver, DeliveryProgress, HttpUrl, NotificationTarget};
use trine_platform::RateLimitedLog;
use trine_protocol::{Change, ClusterState};

use super::Context;
use super::content::{lasting_alarms, of_event};
use super::observer::Observer;
use crate::features::events::events_after;
use crate::shared::{StatusSource, with_each_value};

/// How long consensus may take to return the present state.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause before a failed step is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of events that are read at once.
const PAGE_SIZE: usize = 500;

/// How often the leader waits for events that its archive lacks. It gets them from the other nodes, unless
/// nobody has them any more.
const MAX_WAITS_FOR_ARCHIVE: u32 = 30;

/// The pause between two records of what was delivered. Each record is an entry in the log of consensus.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);

/// After this time, a notification that still waits is a problem, in milliseconds.
const MAX_DELAY_MS: u64 = 5 * 60 * 1000;

/// The pause between two checks of whether clients can write, and of how long notifications wait.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum time between two log messages about events that can't be read.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Speaks for the cluster whenever this node leads consensus.
pub(super) async fn speak_for_cluster(node: &Arc<Context>, status: &StatusSource) {
    let mut leader = node.consensus.leader();
    loop {
        node.notifier.overdue.send_replace(Vec::new());
        node.metrics.notifications_waiting.set([], 0.0);
        if leader.borrow_and_update().as_ref() != Some(node.me()) {
            if leader.changed().await.is_err() {
                return;
            }
            continue;
        }
        tokio::select! {
            () = lead(node, status) => {}
            _ = leader.wait_for(|leader| leader.as_ref() != Some(node.me())) => {}
        }
    }
}

async fn lead(node: &Arc<Context>, status: &StatusSource) {
    // This state has everything that earlier leaders have recorded. In an older state, a target could seem to
    // be new, and would miss events.
    let state = loop {
        match node.consensus.read(READ_TIMEOUT).await {
            Ok(state) => break state,
            Err(error) => tracing::debug!(%error, "no state for the notifications yet"),
        }
        sleep(RETRY_DELAY).await;
    };
    let call = |url| call_heartbeat_url(node, status, url);
    let heartbeats = with_each_value(node.configs.subscribe(), |config| config.heartbeat_url.clone(), call);
    tokio::join!(deliver_events(node, &state), heartbeats);
}

/// Delivers the events that follow those that each target knows. A new target begins with the next event.
async fn deliver_events(node: &Arc<Context>, state: &ClusterState) {
    let targets = &node.notifier.targets;
    let known = |t: &NotificationTarget| state.delivered.get(&t.name).copied().unwrap_or(state.last_event);
    let delivered: BTreeMap<String, u64> = targets.iter().map(|t| (t.name.clone(), known(t))).collect();
    let Some(first) = delivered.values().min().copied() else { return };
    let progress = DeliveryProgress { delivered: delivered.clone(), lasting: lasting_alarms(node, state) };
    let observer = Observer::new(node, delivered);
    let observed: Arc<dyn DeliveryObserver> = observer.clone();
    let (courier, seed) = (&node.notifier.courier, node.clock.now().as_nanos());
    let deliverer = Deliverer::start(courier, targets.clone(), &progress, seed, &observed);
    tokio::join!(
        send_events(node, &deliverer, first),
        record_deliveries(node, &observer.delivered, state.delivered.clone()),
        watch_delays(node, &deliverer),
    );
}

/// Hands the events after number `after` to the deliverer, in order and without a gap.
async fn send_events(node: &Context, deliverer: &Deliverer, mut after: u64) {
    let mut states = node.consensus.state();
    let failures = RateLimitedLog::new(LOG_INTERVAL);
    let mut waits = MAX_WAITS_FOR_ARCHIVE;
    loop {
        states.mark_unchanged();
        let page = match events_after(&node.events, after, 0, PAGE_SIZE).await {
            Ok(page) => page,
            Err(error) => {
                if failures.allow().is_some() {
                    tracing::warn!(%error, "can't read the events for notifications; the agent tries again");
                }
                sleep(RETRY_DELAY).await;
                continue;
            }
        };
        let is_up_to_date = page.is_empty();
        let mut is_missing = false;
        for event in page {
            is_missing = event.number > after + 1 && waits > 0;
            if is_missing {
                break;
            }
            deliverer.send(&of_event(node, &event));
            after = event.number;
        }
        if is_missing {
            waits -= 1;
            sleep(RETRY_DELAY).await;
        } else if is_up_to_date && states.changed().await.is_err() {
            return;
        }
    }
}

/// Records in consensus what was delivered, so that the next leader goes on from there.
async fn record_deliveries(
    node: &Context,
    delivered: &watch::Sender<BTreeMap<String, u64>>,
    mut recorded: BTreeMap<String, u64>,
) {
    loop {
        let present = delivered.borrow().clone();
        for (target, up_to) in present {
            if recorded.get(&target).is_some_and(|known| *known >= up_to) {
                continue;
            }
            let change = Change::RecordDelivery { target: target.clone(), up_to };
            if node.propose(change).await.is_some() {
                recorded.insert(target, up_to);
            }
        }
        sleep(RECORD_INTERVAL).await;
    }
}

/// Names the targets that have not accepted a notification for too long. `trine alarms` and `trine doctor`
/// show them.
async fn watch_delays(node: &Context, deliverer: &Deliverer) {
    loop {
        let now_ms = node.clock.wall_ms();
        let is_late = |(_, at_ms): &(&str, u64)| now_ms.saturating_sub(*at_ms) > MAX_DELAY_MS;
        let late = deliverer.oldest_waiting().filter(is_late).map(|(target, _)| target.to_owned());
        node.notifier.overdue.send_replace(late.collect());
        let waiting: usize = deliverer.waiting().map(|(_, waiting)| waiting).sum();
        node.metrics.notifications_waiting.set([], waiting as f64);
        sleep(CHECK_INTERVAL).await;
    }
}

/// Calls the heartbeat URL while clients can write.
async fn call_heartbeat_url(node: &Context, status: &StatusSource, url: Option<HttpUrl>) {
    let Some(url) = &url else { return };
    loop {
        wait_writable(status, true).await;
        tokio::select! {
            () = node.notifier.courier.send_heartbeats(url) => {}
            () = wait_writable(status, false) => {}
        }
    }
}

async fn wait_writable(status: &StatusSource, is_writable: bool) {
    while status().has_open_primary() != is_writable {
        sleep(CHECK_INTERVAL).await;
    }
}

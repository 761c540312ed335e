//! In a group of one, the store is the only other copy. So clients are admitted only when the store can
//! restore the present epoch, and a clean stop ships the rest of the log.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_platform::error_chain;
use trine_protocol::{Epoch, EventKind, Evidence, Position};
use trine_store::StoreError;

use super::Context;
use super::coordinator::next_sample;
use crate::lease::fence;
use crate::node::{FenceReason, Node, ShipOrder, StoreClaim};

/// The pause after a look at a store that can't restore the epoch yet, and after a failed step.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long the rest of the log may take on its way to the store.
const SHIP_REST_TIMEOUT: Duration = Duration::from_secs(30);

/// Admits the clients, and then tells the claim how far the store has the log.
pub(super) async fn admit_clients(cx: &Context) {
    let node = &cx.node;
    let Some(claim) = &node.claim else { return };
    let mut shipping = node.store.shipping.subscribe();
    while shipping.changed().await.is_ok() {
        let Some(order) = shipping.borrow_and_update().as_ref().map(|now| now.order.clone()) else {
            continue;
        };
        let Some(stored) = stored_in_epoch(&order) else { continue };
        if !node.serving.awaits_admission() {
            claim.record_stored(stored, false);
            continue;
        }
        match is_restorable(node, &order, stored, None).await {
            Ok(true) => {
                let text = claim.allow_clients(stored).await;
                node.serving.admit();
                tracing::info!(epoch = %stored.epoch, "clients are served");
                node.spawn_record_event(EventKind::Notification, text, Evidence::new());
                continue;
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(error = error_chain(&error), "can't see what the store can restore"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// The end of the log in the store, if it is in the order's own epoch. The store then has this epoch's
/// history, so the late pieces of an earlier instance no longer count.
fn stored_in_epoch(order: &ShipOrder) -> Option<Position> {
    let begin = order.history.earlier.last().map_or(0, |end| end.offset);
    order.stored.filter(|stored| *stored > begin).map(|offset| Position { epoch: order.log.epoch, offset })
}

/// Whether the store has a base backup, and its log up to `stored`. A backup that has begun before
/// `barrier_ms` does not count.
async fn is_restorable(
    node: &Node,
    order: &ShipOrder,
    stored: Position,
    barrier_ms: Option<u64>,
) -> Result<bool, StoreError> {
    let Ok(open) = node.store.store_of(&order.log) else { return Ok(false) };
    let backups = open.store.backups().await?;
    let newest = backups.iter().rfind(|backup| order.history.contains(backup.end));
    match newest.filter(|backup| Some(backup.started_ms) >= barrier_ms) {
        Some(backup) => open.store.has_log(&order.history, backup.start, stored.offset).await,
        None => Ok(false),
    }
}

/// Fences this node when another instance has the claim. Unless a clock is wrong, the lease has ended before.
pub(crate) async fn fence_when_lost(node: Arc<Node>, claim: Arc<dyn StoreClaim>) {
    claim.wait_lost().await;
    node.serving.dismiss();
    if let Some(epoch) = node.serving.epoch() {
        fence(&node, epoch, FenceReason::Epoch, "another instance has claimed the store");
    }
}

/// Ends the clients' sessions, and waits until the store can restore each commit that a client was told of.
pub(crate) async fn ship_rest(node: &Node) {
    let Some(claim) = &node.claim else { return };
    let had_clients = node.serving.dismiss();
    let Some(epoch) = node.serving.epoch().filter(|_| had_clients) else { return };
    let mut serving = node.serving.changes();
    let complete = async {
        let end = ship_up_to_barrier(node, epoch).await;
        if wait_restorable(node, end).await {
            claim.record_stored(end, true);
        }
    };
    let shipped = async {
        tokio::select! {
            () = complete => {}
            _ = serving.wait_for(|now| *now != epoch) => {}
        }
    };
    // The claim's owner reports a log that is not complete.
    let _ = timeout(SHIP_REST_TIMEOUT, shipped).await;
}

/// Waits until the store can restore the log up to `end`. After a gap, this takes a new base backup. Returns
/// `false` if no backup can help.
async fn wait_restorable(node: &Node, end: Position) -> bool {
    let Some(source) = &node.store.source else { return false };
    loop {
        if let Some(why) = source.restore_blocker().await {
            tracing::error!(%why, "the store can't restore this database");
            return false;
        }
        // A time in the future would make each backup useless.
        let barrier_ms = source.last_replay_barrier().await.filter(|ms| *ms <= node.clock.wall_ms());
        let order = node.store.shipping.borrow().as_ref().map(|now| now.order.clone());
        let Some(order) = order else { return false };
        match is_restorable(node, &order, end, barrier_ms).await {
            Ok(true) => return true,
            Ok(false) => {}
            Err(error) => tracing::warn!(error = error_chain(&error), "can't see what the store can restore"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn ship_up_to_barrier(node: &Node, epoch: Epoch) -> Position {
    // The barrier also makes the commits durable that have not waited for the disk.
    while let Err(error) = node.engine.barrier(epoch).await {
        tracing::warn!(error = error.chain(), "can't make the last commit before the stop");
        sleep(RETRY_PAUSE).await;
    }
    let end = loop {
        match next_sample(node).await {
            Some((end, _)) => break end,
            None => sleep(RETRY_PAUSE).await,
        }
    };
    node.store.ship_now.notify_one();
    let mut shipping = node.store.shipping.subscribe();
    while shipping.borrow_and_update().as_ref().and_then(|now| stored_in_epoch(&now.order)) < Some(end) {
        // The sender belongs to `node`, so it outlives this call.
        let _ = shipping.changed().await;
    }
    end
}

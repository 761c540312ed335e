//! In a group of one, the store is the only other copy. So clients are admitted only when the store can
//! restore the present epoch, their answers wait while the store is far behind, and a clean stop ships the
//! rest of the log.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_platform::error_chain;
use trine_protocol::{Epoch, EventKind, Evidence, Position};

use super::coordinator::next_sample;
use super::stored_time::StoredTime;
use super::{Context, audit};
use crate::shared::{Core, ShipOrder};

/// The pause after a look at a store that can't restore the epoch yet, and after a failed step.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long the rest of the log may take on its way to the store.
const SHIP_REST_TIMEOUT: Duration = Duration::from_secs(30);
/// How much longer a stop waits for a base backup that runs. Without it, the database is lost with its disk.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Admits the clients. Then tells the claim how far the store has the log, and the endpoints how long they
/// may answer.
pub(super) async fn admit_clients(cx: &Context) {
    let node = &cx.node;
    let Some(claim) = &node.claim else { return };
    let mut shipping = node.store.shipping.subscribe();
    let mut stored_time = StoredTime::default();
    // Where the log has last begun anew, and whether a base backup is known to lead to the log since then.
    let (mut begun_at, mut has_backup) = (None, false);
    while shipping.changed().await.is_ok() {
        let Some((order, sample)) =
            shipping.borrow_and_update().as_ref().map(|now| (now.order.clone(), now.asked_sample()))
        else {
            continue;
        };
        if let Some((end, asked)) = sample {
            stored_time.add_sample(end, asked);
        }
        if order.log.begun_at.is_some() && order.log.begun_at != begun_at {
            (begun_at, has_backup) = (order.log.begun_at, false);
        }
        let Some(stored) = order.stored_in_epoch() else { continue };
        claim.record_stored(stored, false);
        // After a gap, a backup may take hours. The orders tell of its end without a listing.
        if !has_backup && (node.serving.awaits_admission() || order.last_backup_ms.is_some()) {
            has_backup = is_restorable(node, &order, stored).await;
        }
        if !has_backup {
            sleep(RETRY_PAUSE).await;
            continue;
        }
        let max_loss = claim.max_lag().map(|lag| lag + cx.config().interval);
        if let Some((moment, max_loss)) = stored_time.advance(stored).zip(max_loss) {
            node.serving.answer_until(moment + max_loss);
        }
        if node.serving.waits_for_store() && sample.is_some_and(|(end, _)| end > stored) {
            node.store.ship_now.notify_one();
        }
        if node.serving.awaits_admission() {
            let text = claim.allow_clients(stored).await;
            node.serving.admit();
            tracing::info!(epoch = %stored.epoch, "clients are served");
            node.spawn_record_event(EventKind::Notification, text, Evidence::new());
            if let Ok(open) = node.store_of(&order.log) {
                // If the reservation stays, the claims still keep an empty database out.
                tokio::spawn(async move { drop(open.store.end_reservation().await) });
            }
        }
    }
}

/// Whether the store has a base backup, and its log up to `stored`.
async fn is_restorable(node: &Core, order: &ShipOrder, stored: Position) -> bool {
    let Ok(open) = node.store_of(&order.log) else { return false };
    let look = async {
        let backups = open.store.backups().await?;
        match backups.iter().rfind(|backup| order.history.contains(backup.end)) {
            Some(backup) => open.store.has_log(&order.history, backup.start, stored.offset).await,
            None => Ok(false),
        }
    };
    look.await.unwrap_or_else(|error| {
        tracing::warn!(error = error_chain(&error), "can't see what the store can restore");
        false
    })
}

/// Ends the clients' sessions, and waits until the store can restore each commit that a client was told of.
pub(crate) async fn ship_rest(node: &Arc<Core>) {
    let Some(claim) = &node.claim else { return };
    let had_clients = node.serving.dismiss();
    let Some(epoch) = node.serving.epoch().filter(|_| had_clients) else { return };
    let mut serving = node.serving.changes();
    let complete = async {
        let end = ship_up_to_barrier(node, epoch).await;
        if wait_restorable(node).await {
            claim.record_stored(end, true);
        }
    };
    let patience = async {
        sleep(SHIP_REST_TIMEOUT).await;
        let mut is_backing_up = node.store.is_backing_up.subscribe();
        if *is_backing_up.borrow() {
            tracing::warn!("the stop waits for a base backup");
            let _ = timeout(BACKUP_TIMEOUT, async { drop(is_backing_up.wait_for(|runs| !runs).await) }).await;
            sleep(SHIP_REST_TIMEOUT).await;
        }
    };
    // The claim's owner reports a log that is not complete.
    tokio::select! {
        () = complete => {}
        () = patience => {}
        _ = serving.wait_for(|now| *now != epoch) => {}
    }
}

/// Waits until a new audit finds that the store can restore all that was shipped. After a gap or a loss, this
/// takes a new base backup. Returns `false` if no backup can help.
async fn wait_restorable(node: &Arc<Core>) -> bool {
    if node.store.source.is_none() {
        return false;
    }
    audit::forget(node).await;
    loop {
        match audit::look(node).await {
            Ok(Some(audit)) if audit.backup.is_some() => return true,
            Ok(_) => {}
            Err(error) => tracing::warn!(error = error_chain(&error), "can't see what the store can restore"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn ship_up_to_barrier(node: &Core, epoch: Epoch) -> Position {
    // The barrier also makes the commits durable that have not waited for the disk.
    while let Err(error) = node.barriers.barrier(epoch).await {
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
    while shipping.borrow_and_update().as_ref().and_then(|now| now.order.stored_in_epoch()) < Some(end) {
        // The sender belongs to `node`, so it outlives this call.
        let _ = shipping.changed().await;
    }
    end
}

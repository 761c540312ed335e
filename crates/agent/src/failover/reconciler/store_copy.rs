//! Gives a standby its missing log or a new copy from the store, so that the primary need not send all its
//! data.
//!
//! The store is only an offer. Whatever goes wrong here, the caller clones the primary.
//!
//! # Invariants
//! - The new copy ends in the primary's epoch, and reaches at least as far as the primary's log did after the
//!   old copy was cut off. So it has all that the old copy has acknowledged, and nothing that the primary
//!   lacks. The log that the copy needs next is the primary's newest.
//! - No sync rule names the node when the work begins. So no commit waits for the copy then.
//! - The base backup is sound, and of another node's files. The old copy may be replaced because it is
//!   damaged.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_engine_core::fetched_backup::is_long_log;
use trine_engine_core::{
    EngineError, EpochHistory, FetchedBackup, OffsetUnit, Replication, ReplicationStopped,
};
use trine_platform::{error_chain, shorten, strip_os_error_codes};
use trine_protocol::{ClusterState, EventKind, Evidence, NodeName, Position};
use trine_store::{BackupId, LogHistory, Manifest, RestorePlan, Store, StoreError};

use super::redundancy::is_redundant;
use crate::failover::Failover;
use crate::failover::history::HistoryResponse;
use crate::features::store::{BackupFolder, FetchError, plan_latest};
use crate::shared::{ShipOrder, Work};

/// A node that needs another copy within this time clones the primary: its copy from the store has failed,
/// was interrupted, or was of no use.
const RETRY_AFTER: Duration = Duration::from_secs(3600);
/// How long the sync rule may take to leave out a node that needs a new copy, and the primary to answer.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the store may take to get the primary's log, beyond three intervals. Then another node ships.
const SHIPPING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the listing of the store may take.
const LIST_TIMEOUT: Duration = Duration::from_secs(120);
/// A store is slow if it delivers less than [`MIN_BYTES_PER_S`] over this time.
const RATE_WINDOW: Duration = Duration::from_secs(30);
/// A tenth of what a clone gets through a network of 1 Gbit/s.
const MIN_BYTES_PER_S: u64 = 10 << 20;
/// The replay may take this long, and as long as the base backup would take at [`MIN_BYTES_PER_S`].
const REPLAY_TIMEOUT: Duration = Duration::from_secs(120);
/// The same for a log whose transactions are only counted. One of them may repeat a statement of minutes.
const UNKNOWN_REPLAY_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a reason in an event.
pub(super) const MAX_REASON_LENGTH: usize = 600;

/// Why the copy does not come from the store.
#[derive(Debug, thiserror::Error)]
enum StoreCopyError {
    #[error("the store has no sound base backup of another node that leads to the present")]
    NoBackup,
    #[error("the transaction log since the base backup is larger than the data")]
    LongLog,
    #[error("the store lacks the primary's newest transaction log, or this node can't use the store")]
    Behind,
    #[error("the store is too slow")]
    Slow,
    #[error("replaying the transaction log takes too long")]
    SlowReplay,
    #[error("commits wait for a standby")]
    CommitsWait,
    #[error("the primary does not answer")]
    NoPrimary,
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Replaces this node's copy with one from the store, if this is possible and useful. Returns the base backup
/// that the copy is made of. `None`: the caller clones `primary`, whose log has this `history`.
pub(super) async fn try_store_copy(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    primary: &NodeName,
    history: &EpochHistory,
) -> Option<BackupId> {
    let interval = node.store.source.as_ref().and(node.config().store.as_ref())?.interval;
    // Clients wait for the first copy of a new major version, of which the store has no backup yet.
    if trine_protocol::upgrade_order(&node.state())
        .is_some_and(|o| o.stage == trine_api::UpgradeStage::Opening)
    {
        return None;
    }
    let tried = node.reconciler.borrow().store_copy_at;
    if tried.is_some_and(|at| node.clock.now().since(at) < RETRY_AFTER) || !wait_redundant(node).await {
        return None;
    }
    // A long attempt counts from its end, and one that is dropped from its beginning.
    let record_attempt = || node.update_reconciler(|r| r.store_copy_at = Some(node.clock.now()));
    record_attempt();
    node.update_reconciler(|r| r.work = Some(Work::Copying));
    let made = make_copy(node, engine, primary, history, 3 * interval + SHIPPING_TIMEOUT).await;
    record_attempt();
    let error = match made {
        Ok(backup) => return Some(backup),
        Err(error) => error,
    };
    let why = shorten(&strip_os_error_codes(&error_chain(&error)), MAX_REASON_LENGTH);
    tracing::info!(why, "the new copy does not come from the store");
    let text = format!("{} clones {primary} instead of using the store: {why}", node.me());
    node.spawn_record_event(EventKind::Notification, text, Evidence::new());
    None
}

/// Gives the copy the log that the primary no longer has. Returns whether this has brought the copy further.
pub(super) async fn try_store_log(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    history: &EpochHistory,
) -> bool {
    let config = node.config();
    let Some(config) = node.store.source.as_ref().and(config.store.as_ref()) else { return false };
    let start = history.log_start.unwrap_or(0);
    // Under load, the store may lag for long. The primary itself has the rest.
    let store = match wait_stored(node, history, 3 * config.interval).await {
        Err(_) => wait_stored(node, &EpochHistory { end: start, ..history.clone() }, SHIPPING_TIMEOUT).await,
        store => store,
    };
    let Ok(store) = store else { return false };
    node.update_reconciler(|r| {
        (r.sealed, r.work) = (None, Some(Work::Other("fetching its missing transaction log from the store")))
    });
    let text = match engine.fetch_log(store, history, &node.progress).await {
        Ok(false) => return false,
        Ok(true) => {
            let text = format!(
                "{} has fetched the transaction log that the primary no longer has from the store",
                node.me()
            );
            node.spawn_record_event(EventKind::Recovery, text, Evidence::new());
            return true;
        }
        Err(error) => {
            format!("{} can't get its missing transaction log from the store: {}", node.me(), error.chain())
        }
    };
    node.spawn_record_event(EventKind::Notification, shorten(&text, MAX_REASON_LENGTH), Evidence::new());
    false
}

/// Waits until the cluster can do without this node's copy. False: no other standby acknowledges commits.
pub(super) async fn wait_redundant(node: &Failover) -> bool {
    let me = node.me();
    let has_other = |state: &ClusterState| {
        state.leadership().is_some_and(|led| led.target().standbys.iter().any(|standby| standby != me))
    };
    let mut states = node.consensus.state();
    let is_decided =
        async { drop(states.wait_for(|state| is_redundant(state, me) || !has_other(state)).await) };
    let _ = timeout(CLUSTER_TIMEOUT, is_decided).await;
    is_redundant(&node.state(), me)
}

async fn make_copy(
    node: &Failover,
    engine: &dyn Replication,
    primary: &NodeName,
    history: &EpochHistory,
    shipping_timeout: Duration,
) -> Result<BackupId, StoreCopyError> {
    let cut_off = ReplicationStopped::of(engine).await;
    let store = wait_stored(node, history, shipping_timeout).await?;
    let me = node.me().to_string();
    let first = plan(node, &store, move |backup| backup.node != me && backup.is_sound()).await?;
    let log_bytes = match first.log.transactions {
        Some(count) => count.saturating_mul(OffsetUnit::TRANSACTION_BYTES),
        None => first.log.to.saturating_sub(first.log.from),
    };
    let backup = first.backup;
    if is_long_log(log_bytes, backup.size) {
        return Err(StoreCopyError::LongLog);
    }
    let folder = tokio::select! {
        fetched = BackupFolder::fetch(node, &store, &backup, log_bytes) => fetched?,
        error = wait_for_better_clone(node, backup.size) => return Err(error),
    };
    // The log is chosen only now. So the primary has to keep its log only for the time of the replay. The
    // call also renews a replication slot that has lost its log.
    let answer: Result<Option<HistoryResponse>, _> =
        node.peers.call(primary, "engine/history", &history.epoch, CLUSTER_TIMEOUT).await;
    let history = answer.ok().flatten().ok_or(StoreCopyError::NoPrimary)?.history;
    wait_stored(node, &history, shipping_timeout).await?;
    let id = backup.id.clone();
    let RestorePlan { point, log, .. } =
        plan(node, &store, move |backup| backup.id == id && backup.is_sound()).await?;
    if !continues_with(point.position, &log.history, &history) {
        return Err(StoreCopyError::Behind);
    }
    let usual = if log.transactions.is_some() { UNKNOWN_REPLAY_TIMEOUT } else { REPLAY_TIMEOUT };
    let fetched =
        FetchedBackup { folder: folder.path.clone(), log, identity: history.identity, keep_old_as: None };
    let replay = engine.rebuild_from_backup(fetched, cut_off, &node.progress);
    let limit = node.patience().limit(usual) + Duration::from_secs(backup.size / MIN_BYTES_PER_S);
    timeout(limit, replay).await.map_err(|_| StoreCopyError::SlowReplay)??;
    Ok(backup.id)
}

/// Whether a copy that ends at `end` of the log `stored` may replace the old copy, and can follow `primary`.
fn continues_with(end: Position, stored: &LogHistory, primary: &EpochHistory) -> bool {
    *stored == LogHistory::from(primary) && end.offset >= primary.end
}

/// Waits until the primary says that the store has its log up to the end of `history`. Returns this store.
async fn wait_stored(
    node: &Failover,
    history: &EpochHistory,
    limit: Duration,
) -> Result<Store, StoreCopyError> {
    let store_with_log = |order: &Option<ShipOrder>| {
        let order =
            order.as_ref().filter(|o| o.log.epoch == history.epoch && o.stored >= Some(history.end))?;
        node.store_of(&order.log).ok()
    };
    let mut orders = node.store.order.subscribe();
    let found =
        async { store_with_log(&*orders.wait_for(|order| store_with_log(order).is_some()).await.ok()?) };
    Ok(timeout(limit, found).await.ok().flatten().ok_or(StoreCopyError::Behind)?.store)
}

async fn plan(
    node: &Failover,
    store: &Store,
    is_usable: impl Fn(&Manifest) -> bool + Send + Sync + 'static,
) -> Result<RestorePlan, StoreCopyError> {
    match timeout(LIST_TIMEOUT, plan_latest(node, store, is_usable))
        .await
        .map_err(|_| StoreCopyError::Slow)?
    {
        Err(FetchError::Store(StoreError::NothingRestorable | StoreError::OutsideWindows)) => {
            Err(StoreCopyError::NoBackup)
        }
        planned => Ok(planned?.1),
    }
}

/// Watches the fetch of a base backup of `size` bytes. Returns when a clone is likely to end sooner.
async fn wait_for_better_clone(node: &Failover, size: u64) -> StoreCopyError {
    let mut before = 0;
    loop {
        for _ in 0..RATE_WINDOW.as_secs() {
            sleep(Duration::from_secs(1)).await;
            // The other standby is lost. A clone needs no replay, and the primary has nothing else to do.
            if !is_redundant(&node.state(), node.me()) && node.progress.borrow().done < size / 2 {
                return StoreCopyError::CommitsWait;
            }
        }
        let done = node.progress.borrow().done;
        if done.saturating_sub(before) < MIN_BYTES_PER_S * RATE_WINDOW.as_secs() {
            return StoreCopyError::Slow;
        }
        before = done;
    }
}

#[cfg(test)]
mod tests {
    use trine_engine_core::{CopyId, Fork};
    use trine_protocol::Epoch;

    use super::*;
    use crate::testing::{POSITION, TestNode};

    #[test]
    fn a_copy_has_all_of_the_primarys_log_and_no_other() {
        let primary = EpochHistory {
            identity: CopyId(1),
            forks: vec![Fork { epoch: Epoch(2), end: 100 }],
            epoch: Epoch(5),
            end: 200,
            rewind_ready: true,
            standby_names: None,
            machine: None,
            log_start: None,
        };
        let at = |epoch, offset| Position { epoch: Epoch(epoch), offset };
        let fits = |earlier: &[Position], end: Position| {
            continues_with(end, &LogHistory { earlier: earlier.to_vec(), epoch: end.epoch }, &primary)
        };
        assert!(fits(&[at(2, 100)], at(5, 200)) && fits(&[at(2, 100)], at(5, 300)));
        assert!(!fits(&[at(2, 100)], at(5, 199)), "the old copy may have acknowledged the rest");
        assert!(!fits(&[], at(2, 300)), "the end of a stale primary's log");
        assert!(!fits(&[at(2, 100), at(5, 250)], at(6, 300)), "the primary is stale");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_store_and_commits_that_wait_end_the_fetch() {
        let t = TestNode::new("n2").await;
        t.consensus.begin_epoch(5);
        t.consensus.elect("n1", POSITION);
        t.consensus.open();
        assert!(!wait_redundant(&t.node.failover).await, "the sync rule names the node");
        assert!(matches!(
            wait_for_better_clone(&t.node.failover, 1 << 30).await,
            StoreCopyError::CommitsWait
        ));
        let began = t.node.clock.now();
        t.node.progress.send_modify(|progress| progress.done = 1 << 29);
        assert!(matches!(wait_for_better_clone(&t.node.failover, 1 << 30).await, StoreCopyError::Slow));
        assert!(t.node.clock.now().since(began) >= 2 * RATE_WINDOW, "the first window was fast enough");
    }
}

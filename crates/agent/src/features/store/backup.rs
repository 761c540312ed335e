//! Makes one base backup.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_api::BackupRequest;
use trine_engine_core::EngineError;
use trine_platform::error_chain;
use trine_protocol::{EventKind, Evidence, Position, Proof, best_proof, differing_copies};
use trine_store::{BaseWriter, Manifest, NewBackup, Store, StoreError};

use super::Context;
use super::coordinator::next_sample;
use super::resume::{RESUME_PAUSE, ResumeWait};
use crate::shared::{Core, ShipOrder};

/// How long the primary may take to name the end of its log.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a checkpoint on the primary may take.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a backup waits for the comparison of its copy.
const PROOF_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the primary is asked, with this pause. The work of hours should not fail for one lost call.
const SAMPLE_ATTEMPTS: (u32, Duration) = (10, Duration::from_secs(1));
/// How often a backup that waits for its log asks for an order. Each order causes the next request, so
/// without a limit a log that never arrives would keep all nodes busy.
const MAX_ORDER_REQUESTS: u32 = 4;

/// Why a base backup has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{0}")]
    NoStore(String),
    #[error("the store lacks a part of the transaction log that the backup needs")]
    NoLog,
    #[error("the cluster has no primary that answers")]
    NoPrimary,
    #[error("the primary has changed during the backup")]
    PrimaryChanged,
    #[error("the new backup can't be restored either: {0}")]
    Lost(String),
    #[error("this node's copy is damaged or differs from the others: choose another node with --node")]
    CopyDiffers,
    #[error("this node's copy is unproved since its crash: wait, or choose another node with --node")]
    CopyUnproved,
}

/// Returns when the store has the backup and the log that it needs. The backup contains each commit that was
/// acknowledged before this call. `progress` is called with the number of bytes that were read so far.
pub(super) async fn make_backup(
    cx: &Context,
    request: BackupRequest,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Manifest, BackupError> {
    let node = &cx.node;
    node.store.is_backing_up.send_replace(true);
    // An agent that has just started has no order yet.
    if node.store.order.borrow().is_none() {
        request_order(node).await;
        let _ = timeout(SAMPLE_TIMEOUT, node.store.order.subscribe().wait_for(Option::is_some)).await;
    }
    let store = present_store(node)?;
    // A directory that is not mounted lists no backups, so a backup seems to be due.
    store.check_present().await?;
    // The shipper learns from the orders that another node makes a backup, which may be shorter than an
    // interval.
    request_order(node).await;
    let started_ms = node.clock.wall_ms();
    let earlier = if request.full { Vec::new() } else { store.backups().await? };
    let parent = earlier.into_iter().rfind(|backup| backup.name.is_none());
    // A person may want to save what only this copy has. Any other backup would pass for the cluster's state.
    let is_named = request.name.is_some();
    let check_copy = async || if is_named { Ok(()) } else { wait_sound_copy(node).await };
    check_copy().await?;
    let new = NewBackup { name: request.name, node: node.me().to_string(), started_ms, parent };
    let mut writer = BaseWriter::begin(&store, new).await?;
    let stored = async {
        let stored = store_with_resume(cx, store, &mut writer, progress).await?;
        check_copy().await.map(|()| stored)
    };
    let made = match stored.await {
        Ok((start, end, finished_ms)) => writer.finish(start, end, finished_ms).await?,
        Err(error) => {
            if let Err(error) = writer.abort().await {
                tracing::warn!(
                    error = error_chain(&error),
                    "can't delete the objects of a failed base backup"
                );
            }
            if matches!(error, BackupError::NoLog) {
                request_checkpoint(node).await;
            }
            return Err(error);
        }
    };
    let kind = if made.is_full() { "full" } else { "incremental" };
    let name = made.name.clone().unwrap_or_else(|| made.id.to_string());
    let text = format!("{} has made the {kind} base backup {name}", node.me());
    tracing::info!(id = %made.id, kind, size = made.size, stored = made.stored_bytes, "made a base backup");
    node.spawn_record_event(EventKind::Notification, text, Evidence::new());
    if let Some(text) = describe_damage(&made) {
        node.spawn_record_event(EventKind::Failure, text, Evidence::new());
    }
    Ok(made)
}

/// Refuses a copy that differs. One that is trusted less than another has some time to be proved.
async fn wait_sound_copy(node: &Core) -> Result<(), BackupError> {
    let (mut views, began) = (node.cluster_view.subscribe(), node.clock.now());
    loop {
        let (state, own) = (node.state(), node.own_proof());
        let is_worse = Some(own) < best_proof(&state, &views.borrow_and_update().node_reports());
        let differs = state.primary() != Some(node.me()) && differing_copies(&state).contains_key(node.me());
        match own {
            _ if !differs && !is_worse => return Ok(()),
            Proof::Unproved if !differs && node.clock.now().since(began) < PROOF_TIMEOUT => {
                let _ = timeout(PROOF_TIMEOUT, views.changed()).await;
            }
            Proof::Unproved if !differs => return Err(BackupError::CopyUnproved),
            _ => return Err(BackupError::CopyDiffers),
        }
    }
}

fn present_store(node: &Core) -> Result<Store, BackupError> {
    let log = node.store.order.borrow().as_ref().map(|order| order.log.clone());
    Ok(node.store_of(&log.ok_or(BackupError::NoPrimary)?).map_err(BackupError::NoStore)?.store)
}

/// Like [`store_files`], but a failover or an outage of the store does not waste what is stored already.
async fn store_with_resume(
    cx: &Context,
    mut store: Store,
    writer: &mut BaseWriter,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(u64, Position, u64), BackupError> {
    let node = &cx.node;
    let mut wait = None;
    let began_as_primary = node.state().primary() == Some(node.me());
    loop {
        let epoch = node.state().epoch;
        let error = match store_files(cx, &store, writer, progress).await {
            Ok(stored) => return Ok(stored),
            Err(error) => error,
        };
        if writer.size() > 0 {
            wait = Some(ResumeWait::new(node, began_as_primary));
        }
        let Some(wait) = &mut wait else { return Err(error) };
        // At a switchover, the database stops a moment before the next epoch begins.
        sleep(RESUME_PAUSE).await;
        let may_pass = match &error {
            BackupError::NoPrimary | BackupError::PrimaryChanged => true,
            // A directory that is not mounted seems to have lost its objects.
            BackupError::Store(error) => error.is_outage() || store.check_present().await.is_err(),
            BackupError::Engine(_) if writer.size() == 0 => wait.allows_failure(),
            BackupError::Engine(_) => node.state().epoch != epoch,
            BackupError::NoStore(_)
            | BackupError::NoLog
            | BackupError::Lost(_)
            | BackupError::CopyDiffers
            | BackupError::CopyUnproved => false,
        };
        if !may_pass {
            return Err(error);
        }
        tracing::warn!(error = error_chain(&error), "a base backup is interrupted, and waits to resume");
        store = wait.resume(writer).await.ok_or(error)?;
    }
}

/// Returns the start and the end of the backup's log, and the time of the end.
async fn store_files(
    cx: &Context,
    store: &Store,
    writer: &mut BaseWriter,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(u64, Position, u64), BackupError> {
    let node = &cx.node;
    let (before, _) = primary_sample(node).await?;
    let mut snapshot = cx.source.snapshot(before, cx.config().backup_rate).await?;
    let (began, mut read, mut due) = (node.clock.now(), 0, Duration::ZERO);
    let mut next = snapshot.next_chunk().await?;
    while let Some(chunk) = next {
        let length = chunk.bytes.as_ref().map_or(0, Vec::len) as u64;
        read += length;
        // One thread reads the next chunk while this chunk is hashed.
        let (read_ahead, added) = tokio::join!(snapshot.next_chunk(), writer.add(chunk));
        snapshot.reuse(added?);
        next = read_ahead?;
        progress(read);
        due += Duration::from_secs_f64(length as f64 / cx.config().backup_rate as f64);
        if let Some(early) = due.checked_sub(node.clock.now().since(began)) {
            sleep(early).await;
        }
    }
    // Within one epoch, this node has applied nothing that is not in the primary's log.
    let (end, finished_ms) = primary_sample(node).await?;
    let range = snapshot.log_range().filter(|range| end.epoch == before.epoch && range.end <= end.offset);
    let start = range.ok_or(BackupError::PrimaryChanged)?.start;
    writer.set_damage(snapshot.damage());
    writer.end_reading(node.config().cluster_id.clone(), node.clock.wall_ms());
    drop(snapshot);
    writer.flush().await?;
    wait_until_stored(node, store, start, end).await?;
    Ok((start, end, finished_ms))
}

/// What is damaged in a backup, and what to do.
pub(super) fn describe_damage(backup: &Manifest) -> Option<String> {
    let Manifest { node, id, damage, .. } = backup;
    Some(format!(
        "the base backup {id} has found damage in the files of {node} ({}): run `trine node rebuild {node}`, \
         then `trine backup --node {node}`",
        damage.as_ref()?
    ))
}

/// Asks the primary to [`move_log_on`]. If this fails, the next backup says so.
pub(super) async fn request_checkpoint(node: &Core) {
    match node.state().primary() {
        None => {}
        Some(primary) if primary == node.me() => drop(timeout(CHECKPOINT_TIMEOUT, move_log_on(node)).await),
        Some(primary) => {
            let _: Result<(), _> =
                node.peers.call(primary, "store/checkpoint", &(), CHECKPOINT_TIMEOUT).await;
        }
    }
}

/// On the primary: lets the next backup begin after all log so far, of which the store may lack a part. A
/// backup needs the last commit of an idle database, and a standby's backup begins at the last checkpoint.
pub(crate) async fn move_log_on(node: &Core) -> Result<(), EngineError> {
    let open = node.store.shipping.borrow().as_ref().map(|now| now.order.log.epoch);
    let Some((epoch, source)) = open.zip(node.store.source.as_ref()) else { return Ok(()) };
    node.barriers.barrier(epoch).await?;
    source.checkpoint().await.map(drop)
}

/// Asks the primary to send its next order at once. After a failure, the order only comes later.
async fn request_order(node: &Core) {
    match node.state().primary() {
        None => {}
        Some(primary) if primary == node.me() => node.store.ship_now.notify_one(),
        Some(primary) => {
            let _: Result<(), _> = node.peers.call(primary, "store/ship-now", &(), SAMPLE_TIMEOUT).await;
        }
    }
}

/// The end of the primary's log at a time after this call, and this time.
async fn primary_sample(node: &Core) -> Result<(Position, u64), BackupError> {
    for _ in 0..SAMPLE_ATTEMPTS.0 {
        let sample = match node.state().primary() {
            None => None,
            Some(primary) if primary == node.me() => next_sample(node).await,
            Some(primary) => {
                node.peers.call(primary, "store/sample", &(), SAMPLE_TIMEOUT).await.ok().flatten()
            }
        };
        if let Some(sample) = sample {
            return Ok(sample);
        }
        sleep(SAMPLE_ATTEMPTS.1).await;
    }
    Err(BackupError::NoPrimary)
}

/// Waits until the store has the log of a backup. So a manifest always stands for a backup that can be
/// restored.
async fn wait_until_stored(node: &Core, store: &Store, start: u64, end: Position) -> Result<(), BackupError> {
    let is_decided = |order: &ShipOrder| {
        order.log.epoch >= end.epoch && (order.stored >= Some(end.offset) || !order.history.contains(end))
    };
    let mut orders = node.store.order.subscribe();
    let mut requests = 0;
    let order = loop {
        let order = orders.borrow_and_update().clone();
        if order.as_ref().is_some_and(is_decided) {
            break order;
        }
        // One order ships the log, and the next one says so. Neither needs to wait for its interval.
        if requests < MAX_ORDER_REQUESTS {
            requests += 1;
            request_order(node).await;
        }
        // The sender belongs to `node`, so it outlives this call.
        let _ = orders.changed().await;
    };
    let history = order.map(|order| order.history).filter(|history| history.contains(end));
    if store.has_log(&history.ok_or(BackupError::PrimaryChanged)?, start, end.offset).await? {
        return Ok(());
    }
    Err(BackupError::NoLog)
}

//! Brings a survivor's copy to the end of the store's log, before a failover with data loss.
//!
//! # Invariants
//! The new copy has a higher position than the old one, in the newest history of the store. So an election
//! would prefer it to the old copy, and it has each acknowledged commit of the old copy. The old copy stays
//! in place until the new one is complete. A catch-up decides nothing, so it can be interrupted at any time.

use std::path::PathBuf;

use trine_engine_core::{CopyId, EngineError, FetchedBackup, Replication, ReplicationStopped};
use trine_protocol::Position;
use trine_store::{RestorePlan, Store};

use crate::failover::Failover;
use crate::features::store::{BackupFolder, FetchError, plan_latest};
use crate::shared::Work;

/// Why a survivor can't take the store's log.
#[derive(Debug, thiserror::Error)]
pub(super) enum CatchUpError {
    #[error("somebody has reset its transaction log, so it may have more data than the store")]
    LogReset,
    #[error("its copy does not say which cluster it belongs to")]
    NoIdentity,
    #[error("the restorable transaction log ends before its own")]
    NotFurther,
    #[error(transparent)]
    Disk(#[from] std::sync::Arc<crate::disks::DiskProblem>),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Replaces the copy, which is sealed at the position `own`, if the store reaches further. Returns the
/// position that the copy has reached.
pub(super) async fn catch_up(
    node: &Failover,
    engine: &dyn Replication,
    own: Position,
) -> Result<Position, CatchUpError> {
    let store = node.store.open.borrow().clone().ok_or(FetchError::NotOpen)?.store;
    if store.end_beyond(own).await.map_err(FetchError::from)?.is_none() {
        return Ok(own);
    }
    crate::failover::disk_presence::require_disks(node).await?;
    let identity = engine.identity().await?.ok_or(CatchUpError::NoIdentity)?;
    let old = node.config().data_home().join(format!("before-failover-{}", node.clock.wall_ms()));
    let (_, end) = restore_latest(node, engine, &store, own, identity, Some(old.clone())).await?;
    tracing::warn!(from = %own, to = %end, old_copy = %old.display(), "caught up with the store");
    Ok(end)
}

/// Makes a copy with all of the store's log, which must reach beyond `own`. Returns where the replay has
/// begun and ended. Only for a cluster without a primary: the store lags behind the acknowledged commits.
pub(super) async fn restore_latest(
    node: &Failover,
    engine: &dyn Replication,
    store: &Store,
    own: Position,
    identity: CopyId,
    keep_old_as: Option<PathBuf>,
) -> Result<(u64, Position), CatchUpError> {
    node.progress.send_replace(trine_engine_core::Progress::default());
    node.update_reconciler(|r| r.work = Some(Work::Copying));
    let (catalog, plan) = plan_latest(node, store, |_| true).await?;
    let end = plan.point.position;
    if end <= own {
        return Err(CatchUpError::NotFurther);
    }
    let (folder, RestorePlan { log, .. }) = BackupFolder::fetch_with_fallback(node, catalog, plan).await?;
    let (start, fetched) =
        (log.from, FetchedBackup { folder: folder.path.clone(), log, identity, keep_old_as });
    let cut_off = ReplicationStopped::of(engine).await;
    // Nobody may have acknowledged the end of the store's log, so readers must not see it yet.
    node.last_streaming.send_replace(None);
    engine.rebuild_from_backup(fetched, cut_off, &node.progress).await?;
    node.proof.note_new_copy(trine_protocol::Proof::Unproved, Some(node.me().clone()), node.clock.wall_ms());
    Ok((start, end))
}

//! The engine on a standby: follows a primary, rewinds the copy, or replaces it with a new copy.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use trine_engine_core::common::files::{remove_tree, sync_dir};
use trine_engine_core::common::replace_copy::{keep_old_copy, plan_keeping};
use trine_engine_core::guard::blocking;
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{
    CopyId, CopyState, EngineError, EpochHistory, FollowOutcome, Fork, PeerRequest, Progress, Upstream,
};
use trine_protocol::NodeName;
use trine_volume::{Storage, Volume, VolumeDamage, VolumeError, replication};

use super::log_receiver::{DISK_FULL, LogReceiver, ReplicationState};
use super::opening::{FolderLock, Opened};
use super::state::EngineState;

/// The free space varies by a segment of the log, in bytes, although nobody has freed any space.
const SPACE_NOISE: u64 = 16 << 20;

/// A new copy fails after this many seconds with a full disk and without progress. The copy's own log may
/// fill the disk for a moment, until this log is applied and released.
const MAX_FULL_SECONDS: u32 = 10;

/// How long [`EngineState::follow`] waits for the first result of the replication before it returns.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

impl EngineState {
    pub(super) async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let volume = self.standby_volume("follow")?;
        if let Some(why) = volume.close_reason() {
            // The disk has failed. Opening the volume again shows whether the copy is still usable.
            if volume.is_corrupt() {
                self.open.lock().copy = CopyState::Incomplete;
            }
            self.close_volume(&volume, None, &why).await;
            return Err(EngineError::NotRunning);
        }
        self.check_identity(&upstream.node, history)?;
        let own = own_history(&volume);
        self.open.lock().diverged_log = DivergedLog::find(&own, history);
        let common = history.common_prefix(&own);
        if common.is_none_or(|c| c.end < own.end) {
            let at = common.map_or(0, |c| c.end);
            return Ok(FollowOutcome::Diverged(format!(
                "its log ends at {}, but differs from the primary's log after {at}",
                own.end
            )));
        }
        let mut flow = {
            let mut receiver = self.log_receiver.lock().await;
            let same =
                |f: &LogReceiver| f.upstream == upstream.node && f.epoch == history.epoch && !f.is_dead();
            if !receiver.as_ref().is_some_and(same) {
                if let Some(f) = receiver.as_mut() {
                    f.stop().await;
                }
                let (node, epoch) = (upstream.node.clone(), history.epoch);
                *receiver = LogReceiver::start(&self.log_threads, volume, self.neighbours()?, node, epoch);
            }
            let Some(f) = receiver.as_ref() else { return Err(EngineError::NotRunning) };
            self.open.lock().replication = Some((f.upstream.clone(), f.flow.clone()));
            f.flow.clone()
        };
        let settled = flow.wait_for(|f| !matches!(f, ReplicationState::Connecting(_)));
        let _ = timeout(CONNECT_TIMEOUT, settled).await;
        let now = flow.borrow().clone();
        Ok(match now {
            ReplicationState::Streaming => FollowOutcome::Streaming,
            ReplicationState::Connecting(_) => FollowOutcome::Connecting,
            ReplicationState::Parted => FollowOutcome::Diverged(format!(
                "the log of {} has diverged from this copy's log",
                upstream.node
            )),
            ReplicationState::TooFar(first) => {
                FollowOutcome::TooFarBehind(format!("{} no longer has the log before {first}", upstream.node))
            }
            ReplicationState::Smaller => FollowOutcome::TooFarBehind(format!(
                "the disk is full, and a new copy needs much less space: {} has deleted much data",
                upstream.node
            )),
        })
    }

    pub(super) fn check_identity(&self, node: &NodeName, history: &EpochHistory) -> Result<(), EngineError> {
        let Some(found) = self.identity()? else { return Ok(()) };
        if found != history.identity {
            return Err(EngineError::OtherCluster {
                what: format!("the log of {node}"),
                found: history.identity,
                expected: found,
            });
        }
        self.paths.identity.remember(found);
        Ok(())
    }

    pub(super) async fn rejoin(
        self: &Arc<Self>,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<(), EngineError> {
        let lock = Arc::clone(&self.operation_lock).lock_owned().await;
        // The rewind runs to its end and keeps the lock, even if this future is dropped. Otherwise a seal
        // could read the position, or the copy could receive log, while the truncation is still under way.
        let (tell, told) = oneshot::channel();
        let (this, node, theirs) = (Arc::clone(self), upstream.node.clone(), history.clone());
        self.threads.spawn(async move {
            let rewound = this.rewind(&node, &theirs).await;
            drop(lock);
            let _ = tell.send(rewound);
        });
        told.await.unwrap_or(Err(EngineError::NotRunning))?;
        self.follow(upstream, history).await.map(drop)
    }

    /// Saves and removes the end of the log that `primary` does not have, if there is such an end. The caller
    /// holds the operation lock.
    async fn rewind(&self, primary: &NodeName, history: &EpochHistory) -> Result<(), EngineError> {
        let volume = self.standby_volume("rewind it")?;
        self.check_identity(primary, history)?;
        let is_refused = |r: &LogReceiver| {
            (&r.upstream, r.epoch) == (primary, history.epoch) && *r.flow.borrow() == ReplicationState::Parted
        };
        let was_refused = self.log_receiver.lock().await.as_ref().is_some_and(is_refused);
        self.stop_replication().await;
        let own = own_history(&volume);
        let Some(common) = history.common_prefix(&own) else {
            return Err(EngineError::NeedsRebuild(format!("this copy and {primary} have no common history")));
        };
        if common.end >= own.end {
            if was_refused {
                return Err(EngineError::NeedsRebuild(format!("its log differs from the log of {primary}")));
            }
            // An earlier rewind has removed the end, and its caller no longer waited for the result.
            return Ok(());
        }
        let found = DivergedLog { own, fork: common, epoch: history.epoch };
        self.open.lock().diverged_log = Some(found.clone());
        let saved = self.save_changes(&volume, &found).await;
        // A copy whose log can't be read is damaged.
        saved.map_err(|e| if e.is_no_space() { e } else { EngineError::NeedsRebuild(e.chain()) })?;
        blocking(move || volume.truncate(common.end)).await.map_err(|error| match error {
            VolumeError::AlreadyApplied { .. } | VolumeError::Invalid(_) => {
                EngineError::NeedsRebuild(error.to_string())
            }
            other => EngineError::volume("truncate the log")(other),
        })
    }

    /// Removes the old copy if the disk has no room for two copies. Returns true if the old copy was removed.
    pub(super) async fn make_room(&self) -> Result<bool, EngineError> {
        let _one = self.copy_lock.lock().await;
        let _lock = self.operation_lock.lock().await;
        self.paths.finish()?;
        let (open, serving) = self.open_volume();
        if serving.is_some() || self.open.lock().copy == CopyState::Missing {
            return Ok(false);
        }
        let room = self
            .open_storage(&self.paths.copy)?
            .disk_space()
            .map_err(EngineError::io("check the free space in", &self.paths.copy))?;
        let was_too_little = self.open.lock().too_little_space;
        let is_too_little = was_too_little.is_some_and(|free| room.free < free.saturating_add(SPACE_NOISE));
        if !room.is_full(true) && !is_too_little {
            return Ok(false);
        }
        self.refuse_foreign_data()?;
        self.save_changes_before_rebuild().await?;
        if let Some(open) = open {
            self.close_volume(&open, None, "the disk has no space for a second copy").await;
        }
        tracing::warn!(
            free = room.free,
            files = room.files,
            "the disk is full: the old copy is removed to make space for a new copy"
        );
        let (folder, paths) = (self.paths.copy.clone(), self.paths.clone());
        let removed = blocking(move || {
            // Without the checkpoint the folder does not count as a copy, whatever else a crash leaves in it.
            trine_engine_core::common::files::remove_file(&folder.join("checkpoint"))?;
            sync_dir(&folder)?;
            paths.copy_log().remove_copy(&folder)
        });
        {
            let mut open = self.open.lock();
            (open.copy, open.diverged_log, open.damage) = (CopyState::Missing, None, VolumeDamage::default());
        }
        removed.await.map(|()| true)
    }

    pub(super) async fn rebuild_from(
        &self,
        upstream: &Upstream,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let lock = Arc::new(Arc::clone(&self.copy_lock).lock_owned().await);
        self.prepare_rebuild().await?;
        let fresh: Arc<dyn Storage> = Arc::new(self.open_storage(&self.paths.fresh)?);
        let before =
            fresh.disk_space().map_err(EngineError::io("check the free space in", &self.paths.fresh))?;
        let taken = match self.receive_fresh(Arc::clone(&fresh), &lock, upstream, identity, progress).await {
            Ok(taken) => taken,
            Err(error) => {
                if error.is_no_space() || fresh.disk_space().is_ok_and(|room| room.is_full(false)) {
                    self.open.lock().too_little_space = Some(before.free);
                    // Otherwise the unfinished copy fills the disk until the next attempt.
                    remove_tree(&self.paths.fresh)?;
                }
                return Err(error);
            }
        };
        let _lock = self.operation_lock.lock().await;
        self.install_fresh(CopyId(taken.identity), None).await?;
        tracing::info!(sent = taken.sent, from = %upstream.node, "a new copy of the volume is complete");
        self.remove_old_copy().await
    }

    /// Receives a complete new copy into `fresh`, beside the old copy.
    async fn receive_fresh(
        &self,
        fresh: Arc<dyn Storage>,
        copy_lock: &FolderLock,
        upstream: &Upstream,
        identity: Option<CopyId>,
        progress: &watch::Sender<Progress>,
    ) -> Result<replication::ReceivedCopy, EngineError> {
        let old = self.open_storage(&self.paths.copy)?;
        let open = async |ask| {
            self.neighbours()?.open(&upstream.node, ask).await.map_err(|source| EngineError::Peer {
                action: "open a stream to",
                node: upstream.node.clone(),
                source,
            })
        };
        let copied = |c: replication::CopyProgress| {
            progress.send_replace(Progress { phase: "copying".into(), done: c.done, total: Some(c.total) });
        };
        let stream = open(PeerRequest::Copy).await?;
        let (taken, stream) = replication::receive_copy(&*fresh, Some(&old), stream, copied)
            .await
            .map_err(|e| self.copy_error(e, "copy the volume"))?;
        if identity.is_some_and(|expected| expected != CopyId(taken.identity)) {
            let what = format!("the volume of {}", upstream.node);
            let expected = identity.unwrap_or(CopyId(0));
            return Err(EngineError::OtherCluster { what, found: CopyId(taken.identity), expected });
        }
        progress.send_replace(Progress { phase: "receiving the log".into(), done: 0, total: None });
        let opened = Opened::new(fresh, self.config.settings, copy_lock).await;
        let opened = opened.map_err(|e| self.copy_error(e, "open the new copy"))?;
        let reached = self.receive_log_until(&opened.volume, upstream, &taken).await;
        blocking(move || {
            opened.volume.close_and_wait("the new copy replaces the old copy");
            drop(opened);
        })
        .await;
        drop(stream);
        reached.map(|()| taken)
    }

    /// Removes what an earlier attempt has left, and saves what only the old copy has. The caller holds the
    /// copy lock.
    pub(super) async fn prepare_rebuild(&self) -> Result<(), EngineError> {
        self.open.lock().too_little_space = None;
        self.paths.finish()?;
        self.refuse_foreign_data()?;
        let _lock = self.operation_lock.lock().await;
        self.save_changes_before_rebuild().await
    }

    /// Puts the complete new copy in the place of the old one. The caller holds both locks.
    pub(super) async fn install_fresh(
        &self,
        identity: CopyId,
        keep_old_as: Option<&std::path::Path>,
    ) -> Result<(), EngineError> {
        plan_keeping(&self.paths.home, &self.paths.copy, keep_old_as)?;
        self.paths.mark_complete()?;
        let (open, serving) = self.open_volume();
        if let Some(open) = open {
            self.close_volume(&open, serving.as_ref(), "a new copy replaces this copy").await;
        }
        self.paths.identity.replace(identity, || self.paths.swap())?;
        self.open.lock().copy = CopyState::Complete;
        self.open.lock().damage = VolumeDamage::default();
        keep_old_copy(&self.paths.home, &self.paths.fresh, &self.paths.old)?;
        self.open.lock().diverged_log.take_if(|_| !self.paths.old.exists());
        Ok(())
    }

    /// Receives the log into the new copy until the copy is consistent. Unlike a standby, the new copy does
    /// not wait long for free space: the primary keeps its log meanwhile, and nobody removes the old copy.
    pub(super) async fn receive_log_until(
        &self,
        volume: &Volume,
        upstream: &Upstream,
        taken: &replication::ReceivedCopy,
    ) -> Result<(), EngineError> {
        let replication::ReceivedCopy { upto, epoch, .. } = *taken;
        let neighbours = self.neighbours()?;
        let node = upstream.node.clone();
        let Some(mut receiver) =
            LogReceiver::start(&self.log_threads, volume.clone(), neighbours, node.clone(), epoch)
        else {
            return Err(EngineError::NotRunning);
        };
        let mut flow = receiver.flow.clone();
        let mut progress = volume.progress();
        let is_lost =
            |f: &ReplicationState| matches!(f, ReplicationState::Parted | ReplicationState::TooFar(_));
        let ended = tokio::select! {
            biased;
            there = progress.wait_for(|p| p.durable >= upto || p.closed) => {
                there
                    .is_ok_and(|p| !p.closed)
                    .then_some(())
                    .ok_or_else(|| volume.close_reason().unwrap_or_default())
            }
            lost = flow.wait_for(is_lost) => {
                Err(lost.map_or_else(|e| e.to_string(), |f| format!("{:?}", *f)))
            }
            () = stays_full(volume) => Err(DISK_FULL.to_owned()),
        };
        let is_full = volume.is_disk_full();
        receiver.stop().await;
        if ended.is_err() && is_full {
            let what = "the new copy has no space for its log".to_owned();
            return Err(EngineError::DiskFull { path: self.paths.home.clone(), what });
        }
        ended.map_err(|why| EngineError::Peer {
            action: "receive the log for the new copy from",
            node,
            source: std::io::Error::other(why),
        })
    }

    pub(super) fn copy_error(&self, error: VolumeError, action: &'static str) -> EngineError {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        match &error {
            VolumeError::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded) => {
                EngineError::DiskFull { path: self.paths.home.clone(), what: error.to_string() }
            }
            _ => EngineError::volume(action)(error),
        }
    }
}

/// Returns when the disk has been full for [`MAX_FULL_SECONDS`], and the volume has neither received, applied
/// nor released any log meanwhile.
async fn stays_full(volume: &Volume) {
    let marks = || {
        let progress = *volume.progress().borrow();
        (progress.end, progress.applied, volume.log_start())
    };
    let (mut last, mut seconds) = (marks(), 0);
    while seconds < MAX_FULL_SECONDS {
        sleep(Duration::from_secs(1)).await;
        let now = marks();
        seconds = if volume.is_disk_full() && now == last { seconds + 1 } else { 0 };
        last = now;
    }
}

/// The epochs of this copy's log, and where each of them ends.
pub(super) fn own_history(volume: &Volume) -> EpochHistory {
    let (lineage, end) = volume.lineage_and_end();
    let ends = lineage.begins().iter().skip(1).map(|(_, begin)| *begin);
    let forks =
        lineage.begins().iter().zip(ends).map(|((epoch, _), end)| Fork { epoch: *epoch, end }).collect();
    EpochHistory {
        identity: CopyId(volume.identity()),
        forks,
        epoch: lineage.epoch(),
        end,
        rewind_ready: true,
        standby_names: None,
        machine: None,
        log_start: None,
    }
}

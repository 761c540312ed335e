//! Makes a copy from a base backup and the log in the store: the first of a new cluster, or a new copy of a
//! node.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;
use trine_engine_core::fetched_backup::{check_identity, report_replay};
use trine_engine_core::guard::blocking;
use trine_engine_core::{CopyId, EngineError, FetchedBackup, OffsetUnit, Progress};
use trine_protocol::Position;
use trine_store::LogReader;
use trine_volume::{LogReplay, VolumeError};

use super::state::EngineState;

impl EngineState {
    /// Replays `log` onto the snapshot in `folder`. The copy gets this cluster's identity, so no copy of the
    /// old cluster counts as one of the new cluster.
    pub(super) async fn recover(
        &self,
        folder: &Path,
        log: LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        // The users of an image have the same numbers on every machine.
        let owner = self.config.spec.container.is_none().then(|| self.config.spec.owner());
        self.replay(folder, log, owner, progress).await
    }

    pub(super) async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let FetchedBackup { folder, log, identity, keep_old_as } = backup;
        // The replay gives the copy this node's identity.
        check_identity(CopyId(self.config.identity), identity)?;
        let _one = self.copy_lock.lock().await;
        self.prepare_rebuild().await?;
        // A write of a replay that was dropped may end late. So the folder gets its name only afterwards: the
        // next copy uses this name again. The owners stay, because all copies must be equal.
        let fetched = report_replay(&log, progress);
        self.replay(&folder, log, None, &fetched).await?;
        let paths = &self.paths;
        fs::rename(&folder, &paths.fresh).map_err(EngineError::io("move the new copy to", &paths.fresh))?;
        let _lock = self.operation_lock.lock().await;
        self.install_fresh(identity, keep_old_as.as_deref()).await?;
        self.remove_old_copy().await
    }

    /// With `owner`, the files of the volume get this user and this group.
    async fn replay(
        &self,
        folder: &Path,
        mut log: LogReader,
        owner: Option<(u32, u32)>,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        let storage = Arc::new(self.open_storage(folder)?);
        let mut replay = blocking(move || LogReplay::open(storage)).await.map_err(replay_error)?;
        let mut offset = log.from;
        while let Some(bytes) = log.next_bytes().await? {
            let length = bytes.len() as u64;
            let applied = blocking(move || replay.apply(offset, &bytes).map(|()| replay)).await;
            replay = applied.map_err(replay_error)?;
            offset += length;
            progress(length);
        }
        let identity = self.config.identity;
        let finish = move || {
            owner.map_or(Ok(()), |owner| replay.change_owner(owner))?;
            replay.finish(identity)
        };
        blocking(finish).await.map(drop).map_err(replay_error)
    }
}

fn replay_error(error: VolumeError) -> EngineError {
    let VolumeError::Replay { lsn, why } = error else { return EngineError::volume("replay the log")(error) };
    let position = OffsetUnit::Bytes.format(Position { offset: lsn, ..Position::default() });
    EngineError::RestoreFailed(format!(
        "the replay has ended at {position}, because {why}. Restore to this position, or to a time after a \
         later base backup"
    ))
}

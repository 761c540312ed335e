//! Makes the first copy of a new cluster from a base backup and the log in the store.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use trine_protocol::Position;
use trine_store::LogReader;
use trine_volume::{LogReplay, Volume, VolumeError};

use super::state::EngineState;
use crate::common::files::sync_dir;
use crate::guard::blocking;
use crate::{AdoptionResult, CopyId, EngineError, OffsetUnit};

impl EngineState {
    /// Replays `log` onto the snapshot in `folder`. The copy gets this cluster's identity, so no copy of the
    /// old cluster counts as one of the new cluster.
    pub(super) async fn recover(
        &self,
        folder: &Path,
        mut log: LogReader,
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
        // The users of an image have the same numbers on every machine.
        let owner = self.config.spec.container.is_none().then(|| self.config.spec.owner());
        let identity = self.config.identity;
        let finish = move || {
            owner.map_or(Ok(()), |owner| replay.change_owner(owner))?;
            replay.finish(identity)
        };
        blocking(finish).await.map(drop).map_err(replay_error)
    }

    /// Moves the result of [`recover`](Self::recover) into place. Refuses every other folder.
    pub(super) fn adopt(&self, from: &Path) -> Result<AdoptionResult, EngineError> {
        let refuse = |why: &str| EngineError::AdoptRefused { path: from.to_owned(), why: why.to_owned() };
        // Opening a folder creates these two in it, and a refused folder must stay as it is.
        let is_copy = ["journal", "objects"].iter().all(|name| from.join(name).is_dir());
        let storage = is_copy.then(|| self.open_storage(from)).transpose()?;
        let found = storage.and_then(|storage| Volume::read_identity_and_epoch(&storage).ok().flatten());
        let Some((_, epoch)) = found.filter(|(identity, _)| *identity == self.config.identity) else {
            return Err(refuse(
                "adopting a directory is not supported for volumes yet: copy the files into the volume after \
                 the cluster has started",
            ));
        };
        if self.paths.copy.exists() {
            return Err(refuse("this node has a copy already: use the first node of a new cluster"));
        }
        let identity = CopyId(self.config.identity);
        self.paths.identity.replace(identity, || {
            fs::rename(from, &self.paths.copy)
                .map_err(EngineError::io("move the copy to", &self.paths.copy))?;
            sync_dir(&self.paths.dir)
        })?;
        Ok(AdoptionResult { identity, timeline: epoch.0, notes: Vec::new() })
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

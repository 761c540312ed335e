//! Notes that a node's copy may have been damaged for a time, which makes its base backups suspect.
//!
//! The objects of such a backup are intact, so no check of the store removes a note, and a copy of the store
//! has it too. A note only changes which backup is preferred.
//!
//! No other backup inherits the suspicion. An incremental backup reads all files of its node, and takes a
//! block from its parent only if the node has the same one.

use std::ops::Range;

use bytes::Bytes;

use crate::{Manifest, Store, StoreError};

const SUSPECTS: &str = "suspects";

impl Store {
    /// Makes each base backup suspect whose files `node` has read at any time of `during_ms`, by its own
    /// clock. This includes a backup that is not finished yet. The call may be repeated.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn note_suspect_copy(
        &self,
        cluster_id: &str,
        node: &str,
        during_ms: Range<u64>,
    ) -> Result<(), StoreError> {
        let name = format!("{SUSPECTS}/{cluster_id}/{node}/{}-{}", during_ms.start, during_ms.end);
        self.create_raw(&name, Bytes::new()).await.map(drop)
    }

    /// Sets [`Manifest::suspect_since_ms`].
    pub(crate) async fn mark_suspects(&self, backups: Vec<&mut Manifest>) -> Result<(), StoreError> {
        let notes = self.list(SUSPECTS, "").await?;
        for backup in backups {
            backup.suspect_since_ms = notes.iter().filter_map(|note| suspect_since(&note.name, backup)).min();
        }
        Ok(())
    }
}

/// The beginning of the note's time, if the note is about this backup.
fn suspect_since(note: &str, backup: &Manifest) -> Option<u64> {
    let mut parts = note.split('/');
    let (cluster_id, node, (from, to)) = (parts.next()?, parts.next()?, parts.next()?.split_once('-')?);
    let (from_ms, to_ms): (u64, u64) = (from.parse().ok()?, to.parse().ok()?);
    let reading = backup.reading.as_ref();
    let is_of_node = backup.node == node && reading.is_none_or(|reading| reading.cluster_id == cluster_id);
    // The clock may have been set back during the backup.
    let times = [backup.started_ms, reading.map_or(backup.finished_ms, |reading| reading.ended_ms)];
    let overlaps = times.iter().any(|ms| *ms >= from_ms) && times.iter().any(|ms| *ms < to_ms);
    (is_of_node && overlaps).then_some(from_ms)
}

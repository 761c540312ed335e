//! Notes on damage that no listing shows. Through them, a check on any machine reaches the agents.
//!
//! Only the names count. A note lets nothing be deleted, and a restore still tries what a note names.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use trine_protocol::Epoch;

use crate::log::{LOG, PieceName};
use crate::{LogHistory, Manifest, Store, StoreError};

pub(crate) const DAMAGED: &str = "damaged";
const WHY: &str = "a check has failed on it, and `trine backup verify` checks it again";
/// The beginning of the notes on log that is intact, but whose replay fails or gives another result.
const REPLAY: &str = "replay/";

/// The names of notes, below [`DAMAGED`].
#[derive(Debug, Default)]
pub(crate) struct DamageNotes(BTreeSet<String>);

impl DamageNotes {
    pub(crate) async fn read(store: &Store) -> Result<Self, StoreError> {
        Ok(Self(store.list(DAMAGED, "").await?.into_iter().map(|object| object.name).collect()))
    }

    /// `is_last`: the check has seen no later backup of the chain. Such backups inherit the damaged blocks.
    pub(crate) fn add_backup(&mut self, backup: &Manifest, is_last: bool) {
        self.0.insert(backup.id.manifest_name());
        self.0.extend(is_last.then(|| heirs_of(backup)));
    }

    pub(crate) fn add_piece(&mut self, piece: PieceName) {
        self.0.insert(piece.path());
    }

    pub(crate) fn check_backup(&self, store: &Store, backup: &Manifest) -> Result<(), StoreError> {
        let name = backup.id.manifest_name();
        let is_heir = self.0.range(format!("after/{}/", backup.chain)..heirs_of(backup)).next().is_some();
        if is_heir || self.0.contains(&name) { Err(Self::error(store, &name)) } else { Ok(()) }
    }

    pub(crate) fn pieces(&self) -> BTreeSet<PieceName> {
        self.0
            .iter()
            .filter_map(|name| PieceName::parse(name.strip_prefix(LOG)?.strip_prefix('/')?))
            .collect()
    }

    pub(crate) fn replay_gaps(&self, history: &LogHistory) -> Vec<Range<u64>> {
        let gap = |name: &String| {
            let mut numbers = name.strip_prefix(REPLAY)?.split('-').map(|number| number.parse().ok());
            let (epoch, from, to) = (numbers.next()??, numbers.next()??, numbers.next()??);
            Some(from..history.shared_with(Epoch(epoch))?.min(to)).filter(|gap| !gap.is_empty())
        };
        self.0.iter().filter_map(gap).collect()
    }

    /// The error for an object with a note.
    pub(crate) fn error(store: &Store, name: &str) -> StoreError {
        StoreError::damaged(&store.full_name(name), WHY)
    }

    pub(crate) async fn write(&self, store: &Store) -> Result<(), StoreError> {
        for name in &self.0 {
            store.create_raw(&format!("{DAMAGED}/{name}"), Bytes::new()).await?;
        }
        Ok(())
    }

    pub(crate) async fn delete_except(&self, store: &Store, kept: &Self) -> Result<(), StoreError> {
        // No check of the bytes can tell that a replay works.
        let gone = self.0.difference(&kept.0).filter(|name| !name.starts_with(REPLAY));
        store.delete_all(gone.map(|name| format!("{DAMAGED}/{name}")).collect()).await
    }
}

fn heirs_of(backup: &Manifest) -> String {
    format!("after/{}/{}", backup.chain, backup.id)
}

impl Store {
    /// Notes that a replay of this part of the log of `epoch` fails, or gives another result than the primary
    /// has. What follows counts as restorable only from a base backup that starts after it.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn note_replay_gap(&self, epoch: Epoch, log: Range<u64>) -> Result<(), StoreError> {
        DamageNotes([format!("{REPLAY}{}-{}-{}", epoch.0, log.start, log.end)].into()).write(self).await
    }

    /// The parts of this history that were [noted](Self::note_replay_gap).
    ///
    /// # Errors
    /// The storage fails.
    pub async fn replay_gaps(&self, history: &LogHistory) -> Result<Vec<Range<u64>>, StoreError> {
        Ok(DamageNotes::read(self).await?.replay_gaps(history))
    }

    /// Notes that the newest backup has failed a test restore, so that the agents make a full one. Notes
    /// nothing if it is such a replacement itself: the cause is then elsewhere, and backups would never end.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn note_failed_restore(&self, backup: &Manifest) -> Result<(), StoreError> {
        let (known, backups) = (DamageNotes::read(self).await?, self.backups().await?);
        let before = backups.iter().rfind(|other| other.id < backup.id);
        if backup.is_full() && before.is_some_and(|before| known.check_backup(self, before).is_err()) {
            return Ok(());
        }
        let mut notes = DamageNotes::default();
        notes.add_backup(backup, true);
        notes.write(self).await
    }
}

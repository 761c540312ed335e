//! Notes on damage that no listing shows. Through them, a check on any machine reaches the agents.
//!
//! Only the names count. A note lets nothing be deleted, and a restore still tries what a note names.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::log::{LOG, PieceName};
use crate::{Manifest, Store, StoreError};

pub(crate) const DAMAGED: &str = "damaged";
const WHY: &str = "a check has failed on it, and `trine backup verify` checks it again";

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
        store.delete_all(self.0.difference(&kept.0).map(|name| format!("{DAMAGED}/{name}")).collect()).await
    }
}

fn heirs_of(backup: &Manifest) -> String {
    format!("after/{}/{}", backup.chain, backup.id)
}

impl Store {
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

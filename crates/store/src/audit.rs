//! Checks with a few requests that the store still has all that the newest state needs, and puts back the
//! small objects that no new backup would write again.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::base::{BASES, ListedData};
use crate::claims::secrets_name;
use crate::damage_notes::DamageNotes;
use crate::descriptor::DESCRIPTOR;
use crate::log::{EPOCHS, LOG, PieceName, PieceSpan};
use crate::{BackupId, Descriptor, LogHistory, Manifest, Store, StoreError};

/// A bare mount point may have the pieces that were under way when it was unmounted, but never this many.
const MAX_STRAY_PIECES: usize = 16;

/// Why the newest base backup does not lead to the newest state.
#[derive(Debug, thiserror::Error)]
pub enum StoreLoss {
    /// An object of the backup is missing or unreadable. Only a full backup is sure to do without it.
    #[error(transparent)]
    Blocks(StoreError),
    /// A piece of the log is unreadable.
    #[error(transparent)]
    Piece(StoreError),
    /// The log since the start of this backup has a gap, or a part that is unfit for a replay.
    #[error("a part of the transaction log since the base backup {0} is missing")]
    Gap(BackupId),
}

/// Checks one store again and again. Remembers what would be expensive to read each time.
#[derive(Debug, Default)]
pub struct StoreAuditor {
    /// The number of packs and indexes that the last check has listed.
    pub listed_objects: usize,
    /// The last backup, as [`ListedData::check`] has left it.
    backup: Option<Manifest>,
    /// The number of parts with which each large transaction was found whole.
    parts: BTreeMap<PieceName, usize>,
    /// The secrets of a group of one, encrypted.
    secrets: Option<Bytes>,
    secrets_version: u64,
}

impl StoreAuditor {
    /// Checks that `backup` and the log of `history` lead to the offset `stored`.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn check(
        &mut self,
        store: &Store,
        backup: &Manifest,
        history: &LogHistory,
        stored: u64,
    ) -> Result<Option<StoreLoss>, StoreError> {
        let (notes, listed) =
            tokio::try_join!(DamageNotes::read(store), ListedData::of_chain(store, &backup.chain))?;
        self.listed_objects = listed.objects();
        let known = self.backup.take().filter(|known| known.id == backup.id);
        let known = self.backup.insert(known.unwrap_or_else(|| backup.clone()));
        match listed.check(store, known).await.and_then(|()| notes.check_backup(store, backup)) {
            Err(error) if error.is_damage() => return Ok(Some(StoreLoss::Blocks(error))),
            checked => checked?,
        }
        let (from, to) = (backup.start, stored.max(backup.end.offset));
        if !store.has_log(history, from, to).await? {
            return Ok(Some(StoreLoss::Gap(backup.id.clone())));
        }
        if notes.replay_gaps(history).iter().any(|gap| from < gap.end) {
            return Ok(Some(StoreLoss::Gap(backup.id.clone())));
        }
        let is_needed = |piece: &PieceName| {
            let end = history.shared_with(piece.epoch).unwrap_or(0).min(piece.to).min(to);
            piece.from.max(from) < end
        };
        if let Some(piece) = notes.pieces().into_iter().find(is_needed) {
            return Ok(Some(StoreLoss::Piece(DamageNotes::error(store, &piece.path()))));
        }
        self.check_parts(store, &is_needed).await
    }

    /// Only a piece knows its parts. So a large transaction is read when the number of its parts is new.
    async fn check_parts(
        &mut self,
        store: &Store,
        is_needed: &(dyn Fn(&PieceName) -> bool + Sync),
    ) -> Result<Option<StoreLoss>, StoreError> {
        self.parts.retain(|piece, _| is_needed(piece));
        let mut listed: BTreeMap<PieceName, usize> = self.parts.keys().map(|piece| (*piece, 0)).collect();
        let names = store.list_parts(is_needed).await?;
        for piece in names.iter().filter_map(|name| PieceName::parse(name.split('/').nth(1)?)) {
            *listed.entry(piece).or_default() += 1;
        }
        listed.retain(|piece, count| self.parts.get(piece) != Some(&*count));
        for (piece, count) in listed {
            match store.check_span(PieceSpan { from: piece.from, to: piece.to, piece }).await {
                Err(error) if error.needs_note() => {
                    let mut notes = DamageNotes::default();
                    notes.add_piece(piece);
                    // The note is for the list of backups. The loss counts without it, too.
                    let _ = notes.write(store).await;
                    return Ok(Some(StoreLoss::Piece(error)));
                }
                // A shipper that was replaced leaves parts without a piece.
                Err(error) if !error.is_missing() => return Err(error),
                _ => self.parts.insert(piece, count),
            };
        }
        Ok(None)
    }

    /// Remembers the secrets of a group of one. If they are lost, puts them back, and returns the loss.
    ///
    /// # Errors
    /// The secrets were lost before the first call, or the storage fails.
    pub async fn keep_secrets(&mut self, store: &Store) -> Result<Option<StoreError>, StoreError> {
        let newest = store.secrets_version().await?;
        if newest > self.secrets_version {
            (self.secrets_version, self.secrets) = (newest, None);
        }
        let name = &secrets_name(self.secrets_version);
        let read = store.read_raw(name, None).await;
        match (read.and_then(|object| store.decrypt(name, &object).map(|_| object)), self.secrets.clone()) {
            (Ok(object), _) => {
                self.secrets = Some(object);
                Ok(None)
            }
            (Err(loss), Some(object)) => {
                let loss = store.free_name(name, loss).await?;
                store.create_raw(name, object).await.map(|_| Some(loss))
            }
            (Err(error), None) => Err(error),
        }
    }
}

impl Store {
    /// Puts the record of an epoch back if it is lost, and returns the loss.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn keep_history(&self, history: &LogHistory) -> Result<Option<StoreError>, StoreError> {
        let Err(loss) = self.read_history(history.epoch).await else { return Ok(None) };
        let loss = self.free_name(&format!("{EPOCHS}/{:010}", history.epoch.0), loss).await?;
        self.write_history(history).await.map(|()| Some(loss))
    }

    /// Like [`check_present`](Self::check_present). But if only the descriptor is lost, puts it back, and
    /// returns the loss.
    ///
    /// # Errors
    /// [`StoreError::NoSeries`], or the storage fails.
    pub async fn keep_descriptor(&self) -> Result<Option<StoreError>, StoreError> {
        let Err(error) = self.check_present().await else { return Ok(None) };
        let series = &self.descriptor().series;
        let loss = match Descriptor::read(self.bucket(), series).await {
            Ok(None) if self.has_objects().await? => self.read_raw(DESCRIPTOR, None).await.err(),
            Ok(None) => return Err(error),
            read => read.err(),
        };
        let Some(loss) = loss else { return self.check_present().await.map(|()| None) };
        let loss = self.free_name(DESCRIPTOR, loss).await?;
        self.descriptor().write(self.bucket()).await?;
        self.check_present().await.map(|()| Some(loss))
    }

    /// Whether the folder of the series is there, and is more than what is left in a bare mount point.
    async fn has_objects(&self) -> Result<bool, StoreError> {
        for (folder, least) in [(BASES, 1), (EPOCHS, 1), (LOG, MAX_STRAY_PIECES)] {
            let folder = self.full_name(folder);
            let listed = self.bucket().list_some(&folder, least).await;
            if listed.map_err(StoreError::bucket("list", &folder))?.len() >= least {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Frees the name of an object whose reading has failed with `error`. Fails with this error unless the
    /// object is of no use to anybody.
    async fn free_name(&self, name: &str, error: StoreError) -> Result<StoreError, StoreError> {
        match error {
            _ if error.is_missing() => Ok(error),
            StoreError::Damaged { .. } => self.delete(name).await.map(|()| error),
            _ => Err(error),
        }
    }
}

//! Reads everything that a restore may need.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use trine_platform::error_chain;

use crate::damage_notes::DamageNotes;
use crate::inventory::Pin;
use crate::log::{EPOCHS, LOG, PieceSpan};
use crate::store::PARALLEL_REQUESTS;
use crate::{Catalog, Manifest, StoreError};

/// At most this many pieces get a note, the newest ones. So one request lists all notes.
const MAX_NOTED_PIECES: usize = 500;

/// The result of [`Catalog::verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct StoreReport {
    /// The number of base backups whose blocks are all intact.
    pub intact_backups: usize,
    /// The number of intact bytes of log.
    pub intact_log_bytes: u64,
    /// What could not be read, one sentence each. Each sentence names the object.
    pub problems: Vec<String>,
}

impl Catalog {
    /// The number of bytes that [`verify`](Self::verify) reads, after decompression. A log of transactions is
    /// left out, because its size is unknown.
    #[must_use]
    pub fn verify_bytes(&self) -> u64 {
        let log = self.cover.spans().iter().map(|span| span.to - span.from);
        let log = log.filter(|_| !self.store.descriptor().counts_transactions());
        self.backups.iter().map(|backup| backup.size).chain(log).sum()
    }

    /// Reads, decrypts and checks each block of each base backup, and each piece of the log. Starts no
    /// database. `progress` is called with the number of bytes that were read since its last call.
    pub async fn verify(&self, progress: &(dyn Fn(u64) + Sync)) -> StoreReport {
        self.read_all(progress).await.0
    }

    /// Like [`verify`](Self::verify), and notes the damage in the store, where the agents and the list of
    /// backups find it. Removes the notes on what is intact again, or has expired.
    pub async fn verify_and_note(&self, progress: &(dyn Fn(u64) + Sync)) -> StoreReport {
        let earlier = DamageNotes::read(&self.store).await.unwrap_or_default();
        let (mut report, notes, is_complete) = self.read_all(progress).await;
        if let Err(error) = notes.write(&self.store).await {
            report
                .problems
                .push(format!("the agents will not learn of this damage: {}", error_chain(&error)));
        }
        if is_complete {
            // Without the right to delete, a note stays, and costs at most one full backup.
            let _ = earlier.delete_except(&self.store, &notes).await;
        }
        report
    }

    /// Also returns the notes on the damage, and whether no other error may hide further damage.
    async fn read_all(&self, progress: &(dyn Fn(u64) + Sync)) -> (StoreReport, DamageNotes, bool) {
        let (mut notes, mut is_complete) = (DamageNotes::default(), self.damaged.is_empty());
        let problems = self.damaged.iter().map(|error| error_chain(error)).collect();
        let mut report = StoreReport { problems, ..StoreReport::default() };
        report.problems.extend(self.gaps().into_iter().chain(self.lost_manifests()));
        if let Err(error) = self.read_histories().await {
            report.problems.push(error_chain(&error));
        }
        for backup in &self.backups {
            match self.store.read_backup(backup, None, progress).await {
                Ok(()) => report.intact_backups += 1,
                Err(error) => {
                    if error.needs_note() {
                        let last = self.backups.iter().rfind(|other| other.chain == backup.chain);
                        notes.add_backup(backup, last == Some(backup));
                    }
                    is_complete &= error.needs_note();
                    report.problems.push(format!("backup {}: {}", backup.id, error_chain(&error)));
                }
            }
        }
        let read = |span: PieceSpan| async move { (span.piece, self.store.check_span(span).await) };
        let mut damaged = Vec::new();
        let mut pieces = stream::iter(self.cover.spans().to_vec()).map(read).buffered(PARALLEL_REQUESTS);
        while let Some((piece, result)) = pieces.next().await {
            match result {
                Ok(bytes) => {
                    report.intact_log_bytes += bytes;
                    progress(bytes);
                }
                Err(error) => {
                    damaged.extend(error.needs_note().then_some(piece));
                    is_complete &= error.needs_note();
                    report.problems.push(error_chain(&error));
                }
            }
        }
        damaged.into_iter().rev().take(MAX_NOTED_PIECES).for_each(|piece| notes.add_piece(piece));
        (report, notes, is_complete)
    }

    /// Reads the last piece of the log, which has the newest key that the cluster uses.
    ///
    /// # Errors
    /// [`StoreError::WrongKey`], the piece is damaged, or the storage fails.
    pub async fn check_newest_key(&self) -> Result<(), StoreError> {
        let Some(last) = self.cover.spans().last() else { return Ok(()) };
        self.store.read_piece(last.piece).await.map(drop)
    }

    /// Describes the log that is missing although it has not expired.
    fn gaps(&self) -> Vec<String> {
        let lacks = |from: u64, to: u64| {
            let name = self.store.full_name(LOG);
            format!("the transaction log has a gap: {name}/{from:016x}-{to:016x} is missing")
        };
        let backups = self.backups.iter().filter(|backup| self.contains(backup.end));
        let is_recent = |backup: &&Manifest| !self.inventory.has_expired(&Pin::up_to(backup, u64::MAX));
        let mut gaps = Vec::new();
        if let Some(mut end) = backups.clone().filter(is_recent).map(|backup| backup.start).min() {
            for span in self.cover.spans() {
                gaps.extend((span.from > end).then(|| lacks(end, span.from)));
                end = end.max(span.to);
            }
        }
        for backup in backups.filter(|backup| !self.is_restorable(backup)) {
            if !self.inventory.has_expired(&Pin::of(backup)) || backup.name.is_some() {
                gaps.push(format!("backup {}: the store lacks the transaction log that it needs", backup.id));
            }
        }
        gaps
    }

    /// Describes the manifests that are missing, although a hold or a verification names them and no janitor
    /// may have deleted them.
    fn lost_manifests(&self) -> BTreeSet<String> {
        let held = self.holds().flat_map(|hold| &hold.pins);
        let pins = held.chain(self.inventory.verified.iter().map(|record| &record.value.pin));
        pins.filter(|pin| self.inventory.manifest(&pin.backup).is_none() && !self.inventory.has_expired(pin))
            .map(|pin| format!("{} is missing or damaged", self.store.full_name(&pin.backup.manifest_name())))
            .collect()
    }

    async fn read_histories(&self) -> Result<(), StoreError> {
        for object in self.store.list(EPOCHS, "").await? {
            self.store.read(&format!("{EPOCHS}/{}", object.name)).await?;
        }
        Ok(())
    }
}

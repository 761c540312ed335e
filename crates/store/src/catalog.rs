//! What a store can restore, and how.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trine_protocol::Position;

use crate::base::{DATA, ListedData};
use crate::damage_notes::DamageNotes;
use crate::inventory::Inventory;
use crate::log::{Cover, PARTS, PieceName, PieceSpan, TimeSearch};
use crate::{
    BackupId, BackupVerification, Descriptor, Hold, LogHistory, LogReader, Manifest, Store, StoreError,
};

/// The content of a store at one time, without what has expired.
#[derive(Debug)]
pub struct Catalog {
    pub(crate) store: Store,
    /// The history of the newest epoch.
    history: LogHistory,
    pieces: Vec<PieceName>,
    pub(crate) cover: Cover,
    /// The base backups, oldest first.
    pub backups: Vec<Manifest>,
    pub(crate) inventory: Inventory,
    /// The offset at which the listing of the log began.
    pub(crate) listed_from: u64,
    /// The errors of the manifests, holds, verifications and boundaries that can't be read.
    /// [`read_with_sizes`](Self::read_with_sizes) adds those of the packs, indexes and pieces.
    pub damaged: Vec<StoreError>,
    /// The backups that are known to lack blocks.
    broken: BTreeSet<BackupId>,
    /// The size of all pieces in the storage, in bytes. Pieces count until they are deleted.
    pub log_stored_bytes: u64,
    /// The size of all packs and indexes in the storage, in bytes. Only
    /// [`read_with_sizes`](Self::read_with_sizes) sets it.
    pub data_stored_bytes: u64,
}

/// A state of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RestorePoint {
    /// The end of the log.
    pub position: Position,
    /// When the log had this end, in milliseconds since the Unix epoch. `None`: the time is unknown.
    pub time_ms: Option<u64>,
}

/// A range within which each position can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveryWindow {
    /// The end of the oldest base backup.
    pub from: RestorePoint,
    /// The end of the log, or the beginning of a gap.
    pub to: RestorePoint,
}

/// The state that a person wants to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreTarget {
    /// The end of the log in the store.
    Latest,
    /// The last mark at or before this time, in milliseconds since the Unix epoch.
    Time(u64),
    /// This offset of the log.
    Offset(u64),
    /// The end of the backup with this name or id.
    Backup(String),
}

/// What a restore has to read.
#[derive(Debug)]
pub struct RestorePlan {
    /// The base backup.
    pub backup: Manifest,
    /// The state after the restore.
    pub point: RestorePoint,
    /// The log from the start of the backup up to `point`.
    pub log: LogReader,
}

impl RestorePlan {
    /// The size of the log. `None`: the log counts transactions, whose size is unknown.
    #[must_use]
    pub fn log_bytes(&self) -> Option<u64> {
        self.log.transactions.is_none().then(|| self.log.to.saturating_sub(self.log.from))
    }
}

impl Catalog {
    /// Lists the store. Reads the manifests, but no log and no blocks.
    ///
    /// # Errors
    /// [`StoreError::NothingRestorable`]: the store has no log. Or the storage fails.
    pub async fn read(store: &Store) -> Result<Self, StoreError> {
        Self::read_from(store, |_| 0).await
    }

    /// Like [`read`](Self::read), for a restore of `target` from a backup that `is_usable`. Lists the log
    /// only from this backup on, because a busy week has millions of pieces. If there is no such restore, the
    /// catalog has the whole log, and can say what else is possible.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn read_for(
        store: &Store,
        target: &RestoreTarget,
        is_usable: impl Fn(&Manifest) -> bool + Sync,
    ) -> Result<Self, StoreError> {
        let leads_there = |backup: &&Manifest| match target {
            RestoreTarget::Latest => true,
            RestoreTarget::Time(time_ms) => backup.finished_ms <= *time_ms,
            RestoreTarget::Offset(offset) => backup.end.offset <= *offset,
            RestoreTarget::Backup(name) => backup.is_called(name),
        };
        // If a clock was set back, a time may also be in the log before its backup.
        let older = usize::from(matches!(target, RestoreTarget::Time(_)));
        let start = |backups: &[Manifest]| {
            let sound = backups.iter().rev().filter(|backup| backup.is_sound() && is_usable(backup));
            sound.filter(leads_there).nth(older).map_or(0, |backup| backup.start)
        };
        let mut this = Self::read_from(store, start).await?;
        this.backups.retain(&is_usable);
        if this.listed_from > 0 && !this.plan(target).await.is_ok_and(|plan| plan.backup.is_sound()) {
            this.list_whole_log().await?;
        }
        Ok(this)
    }

    async fn read_from(store: &Store, start: impl FnOnce(&[Manifest]) -> u64) -> Result<Self, StoreError> {
        let (inventory, damaged) = Inventory::read(store).await?;
        let listed_from = start(&inventory.backups());
        let (pieces, log_stored_bytes) = store.list_pieces_with_size(listed_from).await?;
        let damaged = damaged.others.into_iter().chain(damaged.boundaries).collect();
        let this = Self::new(store, inventory, pieces).await?;
        Ok(Self { damaged, log_stored_bytes, listed_from, cover: this.cover.finished(), ..this })
    }

    /// Completes a catalog of [`read_for`](Self::read_for).
    pub(crate) async fn list_whole_log(&mut self) -> Result<(), StoreError> {
        if self.listed_from > 0 {
            let whole = Self::read(&self.store).await?;
            *self = Self { backups: std::mem::take(&mut self.backups), ..whole };
        }
        Ok(())
    }

    /// Like [`read`](Self::read), and also lists the packs, the indexes and the parts of large transactions.
    /// A pack can outlive the backup that has stored it, so the manifests do not know the size of the store.
    /// What lacks an object, or has failed a check, does not count as restorable in such a catalog.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn read_with_sizes(store: &Store) -> Result<Self, StoreError> {
        let mut this = Self::read(store).await?;
        let (data, notes) = (ListedData::of_folder(store, DATA).await?, DamageNotes::read(store).await?);
        let parts = store.list(PARTS, "").await?;
        this.log_stored_bytes =
            parts.iter().map(|part| part.size).fold(this.log_stored_bytes, u64::saturating_add);
        this.data_stored_bytes = data.bytes();
        for mut backup in this.backups.clone() {
            match data.check(store, &mut backup).await.and_then(|()| notes.check_backup(store, &backup)) {
                Err(error) if error.is_damage() => {
                    this.broken.insert(backup.id);
                    this.damaged.push(error);
                }
                checked => checked?,
            }
        }
        // The backups of a chain share their packs.
        this.damaged.dedup_by_key(|error| error.to_string());
        let noted = notes.pieces();
        let lost = this.pieces.extract_if(.., |piece| noted.contains(piece));
        this.damaged.extend(lost.map(|piece| DamageNotes::error(store, &piece.path())));
        this.cover = Cover::new(&this.history, &this.pieces).finished();
        notes.replay_gaps(&this.history).iter().for_each(|gap| this.cover.remove(gap));
        Ok(this)
    }

    /// Completes a catalog whose `pieces` were listed after the `inventory`.
    pub(crate) async fn new(
        store: &Store,
        inventory: Inventory,
        mut pieces: Vec<PieceName>,
    ) -> Result<Self, StoreError> {
        // A history is written before its pieces, and listed after them. So the history of a listed piece is
        // missing only if somebody has removed it. An older history would then lead to a stale log.
        let epoch = store.newest_epoch().await?;
        let newest_used = pieces.iter().map(|piece| piece.epoch).max();
        if let Some(used) = newest_used.filter(|_| newest_used > epoch) {
            return Err(StoreError::NoHistory(used));
        }
        let history = store.read_history(epoch.ok_or(StoreError::NothingRestorable)?).await?;
        inventory.retain_pieces(&mut pieces);
        let (cover, backups) = (Cover::new(&history, &pieces), inventory.backups());
        Ok(Self {
            store: store.clone(),
            history,
            pieces,
            cover,
            backups,
            inventory,
            listed_from: 0,
            damaged: Vec::new(),
            broken: BTreeSet::new(),
            log_stored_bytes: 0,
            data_stored_bytes: 0,
        })
    }

    /// Forgets the base backups whose replay would cross a [gap](Store::note_replay_gap).
    ///
    /// # Errors
    /// The storage fails.
    pub async fn keep_exact_backups(&mut self) -> Result<(), StoreError> {
        if self.descriptor().counts_transactions() {
            let gaps = self.store.replay_gaps(&self.history).await?;
            self.backups.retain(|backup| gaps.iter().all(|gap| gap.end <= backup.start));
        }
        Ok(())
    }

    /// Describes the series.
    #[must_use]
    pub fn descriptor(&self) -> &Descriptor {
        self.store.descriptor()
    }

    /// The holds, sorted by name. A hold that has ended is here until a janitor deletes it.
    pub fn holds(&self) -> impl Iterator<Item = &Hold> {
        self.inventory.holds.iter().map(|hold| &hold.value)
    }

    /// The latest verification of a backup. `None`: the backup was never verified.
    #[must_use]
    pub fn verification(&self, backup: &Manifest) -> Option<&BackupVerification> {
        let records = self.inventory.verified.iter().filter(|record| record.value.pin.backup == backup.id);
        records.map(|record| &record.value.verification).max_by_key(|verification| verification.time_ms)
    }

    /// The newest backup that was verified and can be restored, with its latest verification.
    #[must_use]
    pub fn last_verified(&self) -> Option<(&Manifest, &BackupVerification)> {
        let mut restorable = self.backups.iter().rev().filter(|backup| self.is_restorable(backup));
        restorable.find_map(|backup| Some((backup, self.verification(backup)?)))
    }

    /// Whether the backup is a part of the newest history, and the store has all that the backup needs.
    #[must_use]
    pub fn is_restorable(&self, backup: &Manifest) -> bool {
        self.is_usable(backup) && self.cover.between(backup.start, backup.end.offset).is_some()
    }

    /// Whether [`read_with_sizes`](Self::read_with_sizes) has found that the backup lacks blocks.
    #[must_use]
    pub fn is_broken(&self, backup: &Manifest) -> bool {
        self.broken.contains(&backup.id)
    }

    fn is_usable(&self, backup: &Manifest) -> bool {
        self.history.contains(backup.end) && !self.is_broken(backup)
    }

    /// Whether a position is a part of the newest history.
    #[must_use]
    pub fn contains(&self, position: Position) -> bool {
        self.history.contains(position)
    }

    /// The ranges that can be restored, oldest first. There is a gap between any two of them.
    #[must_use]
    pub fn windows(&self) -> Vec<RecoveryWindow> {
        let window = |run: &[PieceSpan]| {
            let (first, last) = (run.first()?, run.last()?);
            let within = |backup: &&Manifest| first.from <= backup.start && backup.end.offset <= last.to;
            let backups = self.backups.iter().filter(within).filter(|backup| self.is_usable(backup));
            let oldest = backups.min_by_key(|backup| backup.end.offset)?;
            // The time in the name of a piece may belong to a part that the history does not contain.
            let whole = run.iter().rev().find(|span| span.to == span.piece.to && span.has_time());
            let time_ms = whole.map_or(0, |span| span.piece.time_ms).max(oldest.finished_ms);
            let from = self.point(oldest.end.offset, Some(oldest.finished_ms));
            Some(RecoveryWindow { from, to: self.point(last.to, Some(time_ms)) })
        };
        self.cover.runs().filter_map(window).collect()
    }

    /// Whether the newest log follows a gap, and has no base backup, while older states can be restored.
    #[must_use]
    pub fn ends_with_gap(&self) -> bool {
        let end = self.cover.spans().last().map(|span| span.to);
        self.windows().last().is_some_and(|window| Some(window.to.position.offset) != end)
    }

    /// The ends of the logs that the newest history does not continue, one for each epoch. A tail is log
    /// that was never acknowledged, or that a failover with data loss has given up.
    #[must_use]
    pub fn dead_tails(&self) -> Vec<RestorePoint> {
        let mut tails: BTreeMap<_, RestorePoint> = BTreeMap::new();
        for piece in &self.pieces {
            let position = Position { epoch: piece.epoch, offset: piece.to };
            let is_later = tails.get(&piece.epoch).is_none_or(|tail| tail.position.offset < piece.to);
            if is_later && !self.history.contains(position) {
                let time_ms = Some(piece.time_ms).filter(|time_ms| *time_ms > 0);
                tails.insert(piece.epoch, RestorePoint { position, time_ms });
            }
        }
        tails.into_values().collect()
    }

    /// Chooses the newest base backup from which the log leads to `target`. A backup that is not
    /// [sound](Manifest::is_sound) is the last resort.
    ///
    /// # Errors
    /// [`StoreError::OutsideWindows`]: the target is too early, too late, or in a gap. With
    /// [`RestoreTarget::Latest`] this means that the newest log has no base backup.
    /// [`StoreError::NothingRestorable`], [`StoreError::NoSuchBackup`], [`StoreError::AmbiguousTime`],
    /// [`StoreError::UnmarkedTime`], or the storage fails.
    pub async fn plan(&self, target: &RestoreTarget) -> Result<RestorePlan, StoreError> {
        let windows = self.windows();
        let point = match target {
            RestoreTarget::Backup(name) => return self.plan_backup(name).await,
            _ if windows.is_empty() => return Err(StoreError::NothingRestorable),
            RestoreTarget::Latest => {
                let end = self.cover.spans().last().map(|span| span.to);
                windows.last().map(|window| window.to).filter(|to| Some(to.position.offset) == end)
            }
            RestoreTarget::Time(time_ms) => {
                let (store, history, spans) = (&self.store, &self.history, self.cover.spans());
                let mark = TimeSearch { store, history, spans, time_ms: *time_ms }.find().await?;
                mark.map(|mark| self.point(mark.offset, Some(mark.time_ms)))
            }
            RestoreTarget::Offset(offset) => Some(self.point(*offset, None)),
        };
        let point = point.ok_or(StoreError::OutsideWindows)?;
        let to = point.position.offset;
        let usable = |backup: &&Manifest| backup.end.offset <= to && self.is_usable(backup);
        let plan = |backup: &Manifest| {
            let log = LogReader::new(&self.store, &self.history, self.cover.between(backup.start, to)?);
            Some(RestorePlan { backup: backup.clone(), point, log })
        };
        let mut backups: Vec<&Manifest> = self.backups.iter().rev().filter(usable).collect();
        backups.sort_by_key(|backup| !backup.is_sound());
        backups.into_iter().find_map(plan).ok_or(StoreError::OutsideWindows)
    }

    async fn plan_backup(&self, name: &str) -> Result<RestorePlan, StoreError> {
        let backup = self.backups.iter().rev().find(|backup| backup.is_called(name));
        let backup = backup.ok_or_else(|| StoreError::NoSuchBackup(name.to_owned()))?.clone();
        // A failover with data loss may have left the backup's part of the log behind.
        let history = if self.history.contains(backup.end) {
            self.history.clone()
        } else {
            self.store.read_history(backup.end.epoch).await?
        };
        let spans = Cover::new(&history, &self.pieces).between(backup.start, backup.end.offset);
        let spans = spans.filter(|_| !self.is_broken(&backup));
        let log = LogReader::new(&self.store, &history, spans.ok_or(StoreError::OutsideWindows)?);
        let point = RestorePoint { position: backup.end, time_ms: Some(backup.finished_ms) };
        Ok(RestorePlan { backup, point, log })
    }

    /// The state at an offset of the newest history.
    #[must_use]
    pub fn point(&self, offset: u64, time_ms: Option<u64>) -> RestorePoint {
        RestorePoint { position: Position { epoch: self.history.epoch_before(offset), offset }, time_ms }
    }
}

//! One round of expiry: what it would do, and doing it.

use super::compaction::Compaction;
use super::janitor::{Janitor, NextBoundary};
use super::{RetentionPeriod, RetentionPolicy};
use crate::base::{DATA, INDEX};
use crate::inventory::{BOUNDARIES, Boundary, Inventory, Pin};
use crate::log::{LOG, PieceName};
use crate::{BackupId, Catalog, Hold, Manifest, ObjectInfo, Store, StoreError};

/// What a round of expiry does with a base backup, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupFate {
    /// The backup stays, because the recovery window needs it.
    Recent,
    /// The backup stays, because it has a name.
    Named,
    /// The backup stays, because of a hold.
    Held,
    /// The backup stays, because it is the last verified one.
    Verified,
    /// The backup stays for its day, week or month.
    Periodic(RetentionPeriod),
    /// The backup expires in this round.
    Expires,
    /// The backup has expired, and a later round deletes it.
    Expired,
    /// This round deletes the backup.
    Deleted,
}

/// What one round of expiry has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// Whether more has expired than before.
    pub has_moved: bool,
    /// The number of deleted objects.
    pub deleted: usize,
}

/// What one round of expiry would do.
#[derive(Debug)]
pub struct ExpiryPlan {
    store: Store,
    /// All base backups, oldest first.
    pub backups: Vec<(Manifest, BackupFate)>,
    /// The hold that keeps everything, if there is one.
    pub hold: Option<Hold>,
    /// The size of the expired blocks and log that are deleted, in bytes.
    pub deleted_bytes: u64,
    /// The objects to delete. Each group is gone before the next one begins, so an interruption leaves no
    /// record that names a deleted object.
    groups: [Vec<String>; 5],
    next: Option<Boundary>,
    compaction: Compaction,
    now_ms: u64,
    is_urgent: bool,
}

impl ExpiryPlan {
    /// Plans a round at the time `now_ms`, in milliseconds since the Unix epoch. Changes nothing.
    ///
    /// # Errors
    /// The storage fails, or a manifest, a hold or a verification is damaged. Nobody knows what such an
    /// object keeps.
    pub async fn new(store: &Store, policy: &RetentionPolicy, now_ms: u64) -> Result<Self, StoreError> {
        Self::plan(store, policy, now_ms, false).await
    }

    /// Plans a round for a store that is full. It joins nothing, and deletes what has expired without waiting
    /// for a day. So a restore of an expired time fails unless it has a hold. A second round deletes what the
    /// first one lets expire.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub async fn urgent(store: &Store, policy: &RetentionPolicy, now_ms: u64) -> Result<Self, StoreError> {
        Ok(Self { compaction: Compaction::default(), ..Self::plan(store, policy, now_ms, true).await? })
    }

    async fn plan(
        store: &Store,
        policy: &RetentionPolicy,
        now_ms: u64,
        is_urgent: bool,
    ) -> Result<Self, StoreError> {
        let (inventory, damaged) = Inventory::read(store).await?;
        if let Some(error) = damaged.others.into_iter().next() {
            return Err(error);
        }
        let mut janitor = Janitor::new(inventory, now_ms);
        if is_urgent {
            janitor.hurry();
        }
        let (data, log) = (store.list(DATA, "").await?, store.list(LOG, "").await?);
        let pieces = log.iter().filter_map(|object| PieceName::parse(&object.name)).collect();
        let catalog = Catalog::new(store, janitor.inventory.clone(), pieces).await?;
        let next = janitor.next_boundary(policy, &|backup| catalog.is_restorable(backup));

        let old_data = data.iter().filter(|object| deletes_data(&janitor, &object.name));
        let old_log =
            log.iter().filter(|o| PieceName::parse(&o.name).is_some_and(|p| janitor.deletes_piece(&p)));
        let old: Vec<(&str, &ObjectInfo)> =
            old_data.map(|o| (DATA, o)).chain(old_log.map(|o| (LOG, o))).collect();
        let Inventory { manifests, boundaries, verified, .. } = &janitor.inventory;
        let old_manifests = manifests.iter().filter(|record| janitor.deletes_manifest(&record.value));
        let old_verified = verified.iter().filter(|record| {
            janitor.inventory.manifest(&record.value.pin.backup).is_none_or(|b| janitor.deletes_manifest(b))
        });
        let old_boundaries = boundaries.iter().filter(|record| janitor.deletes_boundary(record));
        let groups = [
            janitor.ended_holds.clone(),
            old_manifests.map(|record| record.name.clone()).collect(),
            old.iter().map(|(folder, object)| format!("{folder}/{}", object.name)).collect(),
            store.list_parts(|piece| janitor.deletes_piece(piece)).await?,
            old_verified.map(|r| r.name.clone()).chain(old_boundaries.map(|r| r.name.clone())).collect(),
        ];
        let with_fate = |backup: &Manifest| (backup.clone(), fate(&janitor, next.as_ref(), backup));
        Ok(Self {
            store: store.clone(),
            backups: manifests.iter().map(|record| with_fate(&record.value)).collect(),
            hold: janitor.hold_on_everything().cloned(),
            deleted_bytes: old.iter().map(|(_, object)| object.size).sum(),
            groups,
            compaction: Compaction::new(&janitor, &catalog, &log, next.as_ref().map(|next| &next.boundary)),
            next: next.map(|next| next.boundary).filter(|next| janitor.is_new(next)),
            now_ms,
            is_urgent,
        })
    }

    /// The number of objects that are deleted.
    #[must_use]
    pub fn deleted_objects(&self) -> usize {
        self.groups.iter().map(Vec::len).sum::<usize>() + self.compaction.deleted_pieces()
    }

    /// The number of small pieces of the log that are joined. A later round deletes them.
    #[must_use]
    pub fn joined_pieces(&self) -> usize {
        self.compaction.joined_pieces()
    }

    /// Carries the plan out. This is safe at any later time, and beside other janitors.
    ///
    /// # Errors
    /// The storage fails or denies a deletion, or a piece is damaged. The next round goes on.
    pub async fn carry_out(self) -> Result<Expiry, StoreError> {
        let expiry = Expiry { has_moved: self.next.is_some(), deleted: self.deleted_objects() };
        // A store that is full needs the deletions first.
        for group in self.groups {
            self.store.delete_all(group).await?;
        }
        if let Some(next) = self.next {
            let name = format!("{BOUNDARIES}/{}", BackupId::new(self.now_ms)?);
            match self.store.create_json(&name, &next).await {
                // Even a boundary needs space. The manifests that it would let expire make room for it.
                Err(_) if self.is_urgent => {
                    let held = self.store.holds().await?;
                    for (backup, fate) in &self.backups {
                        if *fate == BackupFate::Expires && !held.iter().any(|hold| hold.keeps(&backup.id)) {
                            self.store.delete(&backup.id.manifest_name()).await?;
                        }
                    }
                    self.store.create_json(&name, &next).await?;
                }
                created => created?,
            }
        }
        self.compaction.carry_out(&self.store).await?;
        Ok(expiry)
    }
}

/// `name` is relative to the folder [`DATA`].
fn deletes_data(janitor: &Janitor, name: &str) -> bool {
    let mut parts = name.split('/');
    let mut id = || BackupId::parse(parts.next()?);
    let Some((chain, backup)) = id().zip(id()) else { return false };
    if parts.next().is_some_and(|object| object.starts_with(INDEX)) {
        janitor.deletes_index(&chain, &backup)
    } else {
        janitor.deletes_blocks(&chain, &backup)
    }
}

fn fate(janitor: &Janitor, next: Option<&NextBoundary>, backup: &Manifest) -> BackupFate {
    let (inventory, pin) = (&janitor.inventory, Pin::of(backup));
    let period = next.and_then(|next| next.periodic.iter().find(|(id, _)| *id == backup.id));
    let is_held = |hold: &Hold| {
        hold.pins.iter().any(|held| held.backup == backup.id)
            || hold.keeps(&backup.id) && !inventory.has_expired(&pin)
    };
    match period {
        _ if janitor.deletes_manifest(backup) => BackupFate::Deleted,
        _ if backup.name.is_some() => BackupFate::Named,
        _ if inventory.holds.iter().any(|hold| is_held(&hold.value)) => BackupFate::Held,
        Some((_, period)) => BackupFate::Periodic(*period),
        None if inventory.last_verified().contains(&pin) => BackupFate::Verified,
        None if inventory.has_expired(&pin) => BackupFate::Expired,
        None if next.is_some_and(|next| !next.boundary.keeps(&pin)) => BackupFate::Expires,
        None => BackupFate::Recent,
    }
}

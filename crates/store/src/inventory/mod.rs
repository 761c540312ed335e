//! The small objects that say which base backups exist, which have expired, and which must stay.
//!
//! No lock keeps a janitor and a writer apart. The order of their requests does:
//! - Who wants something to stay creates an object first (a manifest, a hold or a verification), and reads
//!   the boundaries afterwards. If a boundary has passed, the request is refused.
//! - A janitor sees a boundary first, and lists these objects afterwards.
//!
//! So the writer sees the boundary, or the janitor sees the object.

mod boundary;
mod hold;
mod pin;
mod record;
mod verification;

use std::collections::BTreeSet;

use crate::base::BASES;
use crate::log::PieceName;
use crate::{BackupId, Manifest, Store, StoreError};

pub(crate) use boundary::{BOUNDARIES, Boundary};
pub(crate) use hold::HOLDS;
pub use hold::Hold;
pub(crate) use pin::Pin;
pub(crate) use record::Record;
pub use verification::{BackupVerification, ReplayTime};
pub(crate) use verification::{VERIFIED, Verified};

/// The records of a store. Its methods are the rules of what stays, and do no I/O.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) boundaries: Vec<Record<Boundary>>,
    /// Oldest first, with those that have expired.
    pub(crate) manifests: Vec<Record<Manifest>>,
    pub(crate) holds: Vec<Record<Hold>>,
    pub(crate) verified: Vec<Record<Verified>>,
}

/// The errors of the records that are damaged, or need another key.
#[derive(Debug, Default)]
pub(crate) struct DamagedRecords {
    /// Such a boundary lets nothing expire. So who lacks the key can't have objects deleted.
    pub(crate) boundaries: Vec<StoreError>,
    /// Nobody knows what such a record keeps.
    pub(crate) others: Vec<StoreError>,
}

impl Inventory {
    /// Reads all records. The order of the requests matters: see the module.
    pub(crate) async fn read(store: &Store) -> Result<(Self, DamagedRecords), StoreError> {
        let (mut this, mut damaged) = Self::read_backups(store).await?;
        this.holds = store.read_records(HOLDS, |_| true, &mut damaged.others).await?;
        this.verified = store.read_records(VERIFIED, |_| true, &mut damaged.others).await?;
        if damaged.others.is_empty() {
            this.read_unlisted(store, &mut damaged.others).await?;
        }
        store.mark_suspects(this.manifests.iter_mut().map(|record| &mut record.value).collect()).await?;
        Ok((this, damaged))
    }

    /// Reads only the boundaries and the manifests.
    async fn read_backups(store: &Store) -> Result<(Self, DamagedRecords), StoreError> {
        let mut damaged = DamagedRecords::default();
        let boundaries = store.read_records(BOUNDARIES, |_| true, &mut damaged.boundaries).await?;
        let is_id = |name: &str| BackupId::parse(name).is_some();
        let manifests = store.read_records(BASES, is_id, &mut damaged.others).await?;
        let mut this = Self { boundaries, manifests, ..Self::default() };
        this.sort();
        Ok((this, damaged))
    }

    /// Reads the manifests that other records name. So a listing that misses one of them costs no backup.
    async fn read_unlisted(
        &mut self,
        store: &Store,
        damaged: &mut Vec<StoreError>,
    ) -> Result<(), StoreError> {
        let pins = self.boundaries.iter().flat_map(|boundary| &boundary.value.pins);
        let ids =
            pins.map(|pin| &pin.backup).chain(self.verified.iter().map(|record| &record.value.pin.backup));
        let unlisted: BTreeSet<String> =
            ids.filter(|id| self.manifest(id).is_none()).map(BackupId::manifest_name).collect();
        for name in unlisted {
            match store.read_json::<Manifest>(&name).await {
                Ok(value) => self.manifests.push(Record { name, created_ms: 0, value }),
                Err(error) if error.is_missing() => {}
                Err(error) if error.is_damage() => damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        self.sort();
        Ok(())
    }

    fn sort(&mut self) {
        self.manifests.sort_by_key(|record| (record.value.end, record.value.finished_ms));
    }

    pub(crate) fn manifest(&self, id: &BackupId) -> Option<&Manifest> {
        self.all_backups().find(|backup| backup.id == *id)
    }

    fn all_backups(&self) -> impl Iterator<Item = &Manifest> {
        self.manifests.iter().map(|record| &record.value)
    }

    /// Whether a boundary has passed any object that `pin` needs.
    pub(crate) fn has_expired(&self, pin: &Pin) -> bool {
        self.boundaries.iter().any(|boundary| !boundary.value.keeps(pin))
    }

    /// The last verified backup without a name. If the verification has come at the same time as a boundary,
    /// nobody knows whether it was in time. Then the verified backup before it stays, too.
    pub(crate) fn last_verified(&self) -> Vec<Pin> {
        let is_verified = |backup: &&Manifest| {
            backup.name.is_none() && self.verified.iter().any(|record| record.value.pin.backup == backup.id)
        };
        let mut pins: Vec<Pin> = self.all_backups().filter(is_verified).map(Pin::of).collect();
        pins.split_off(pins.iter().rposition(|pin| !self.has_expired(pin)).unwrap_or(0))
    }

    /// What stays whatever the boundaries say: named backups, holds, and the last verified backup.
    pub(crate) fn pins(&self) -> Vec<Pin> {
        let named = self.all_backups().filter(|backup| backup.name.is_some()).map(Pin::of);
        let held = self.holds.iter().flat_map(|hold| hold.value.pins.iter().cloned());
        named.chain(held).chain(self.last_verified()).collect()
    }

    /// The backups that stay, oldest first.
    pub(crate) fn backups(&self) -> Vec<Manifest> {
        let pins = self.pins();
        let stays = |backup: &&Manifest| {
            pins.iter().any(|pin| pin.backup == backup.id)
                || self.boundaries.iter().all(|b| b.value.keeps_manifest(&Pin::of(backup)))
        };
        self.all_backups().filter(stays).cloned().collect()
    }

    /// Removes the pieces that have expired.
    pub(crate) fn retain_pieces(&self, pieces: &mut Vec<PieceName>) {
        let pins = self.pins();
        pieces.retain(|piece| {
            self.boundaries.iter().all(|boundary| boundary.value.keeps_piece(piece))
                || pins.iter().any(|pin| pin.needs_piece(piece))
        });
    }

    /// Whether a new backup comes too late: a janitor may have deleted its blocks or its log.
    pub(crate) fn is_too_late(&self, backup: &Manifest) -> bool {
        let pin = Pin::of(backup);
        self.boundaries.iter().any(|b| b.value.has_passed(&pin) || backup.start < b.value.offset)
    }

    /// Whether a new backup may refer to the blocks of `parent`. Blocks that only a pin keeps do not count.
    pub(crate) fn allows_parent(&self, parent: &Pin) -> bool {
        parent.sources.is_some() && !self.boundaries.iter().any(|boundary| boundary.value.has_passed(parent))
    }
}

impl Store {
    /// The manifests of all base backups that have not expired, oldest first. Leaves out damaged manifests.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn backups(&self) -> Result<Vec<Manifest>, StoreError> {
        let mut backups = Inventory::read_backups(self).await?.0.backups();
        self.mark_suspects(backups.iter_mut().collect()).await?;
        Ok(backups)
    }

    /// The holds, sorted by name. A hold that has ended is here until a janitor deletes it.
    ///
    /// # Errors
    /// A hold is damaged, or the storage fails.
    pub async fn holds(&self) -> Result<Vec<Hold>, StoreError> {
        let mut damaged = Vec::new();
        let holds = self.read_records(HOLDS, |_| true, &mut damaged).await?;
        damaged.pop().map_or_else(|| Ok(holds.into_iter().map(|hold| hold.value).collect()), Err)
    }

    /// An inventory with nothing but the boundaries.
    pub(crate) async fn boundaries(&self) -> Result<Inventory, StoreError> {
        let boundaries = self.read_records(BOUNDARIES, |_| true, &mut Vec::new()).await?;
        Ok(Inventory { boundaries, ..Inventory::default() })
    }

    /// Fails if a janitor may delete something of `pins`, or has done so. A success is a promise only
    /// if the object that keeps the pins was created before.
    pub(crate) async fn check_kept(&self, pins: &[Pin]) -> Result<(), StoreError> {
        let boundaries = self.boundaries().await?;
        for pin in pins {
            let gone = || StoreError::NoSuchBackup(pin.backup.to_string());
            if boundaries.has_expired(pin) {
                return Err(gone());
            }
            let manifest = self.read_raw(&pin.backup.manifest_name(), None).await;
            manifest.map_err(|error| if error.is_missing() { gone() } else { error })?;
        }
        Ok(())
    }
}

//! Lets old base backups and old log expire, and deletes them.
//!
//! Expiry has two steps. First a boundary takes old objects out of the catalog. A day later, the objects are
//! deleted. So a restore that has begun has a day to end, and a deletion that is interrupted does no harm.

use std::ops::Range;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::base::{BASES, DATA};
use crate::log::PieceName;
use crate::store::PARALLEL_REQUESTS;
use crate::{BackupId, Catalog, Manifest, ObjectInfo, Store, StoreError};

const BOUNDARIES: &str = "boundaries";

/// The time between a boundary and the deletion of what lies before it, in milliseconds: a day.
const DELETE_AFTER_MS: u64 = 86_400_000;

/// Everything before a boundary has expired, except named backups and the log that they need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Boundary {
    /// The oldest chain that stays.
    chain: BackupId,
    /// The offset from which on the log stays.
    offset: u64,
    /// The named backups when the boundary was set. A deletion also keeps those that it lists itself. So a
    /// listing that misses a manifest costs no backup.
    holds: Vec<Hold>,
}

/// What a named backup needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hold {
    chain: BackupId,
    log: Range<u64>,
}

impl Hold {
    /// The holds of the named backups among `backups`.
    pub(crate) fn of(backups: &[Manifest]) -> Vec<Self> {
        let named = backups.iter().filter(|backup| backup.name.is_some());
        named
            .map(|backup| Self { chain: backup.chain.clone(), log: backup.start..backup.end.offset })
            .collect()
    }
}

/// What one round of expiry has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// Whether more has expired than before.
    pub has_moved: bool,
    /// The number of deleted objects.
    pub deleted: usize,
}

impl Boundary {
    pub(crate) fn has_passed(&self, chain: &BackupId) -> bool {
        *chain < self.chain
    }

    pub(crate) fn keeps_backup(&self, backup: &Manifest) -> bool {
        backup.name.is_some() || !self.has_passed(&backup.chain)
    }

    pub(crate) fn keeps_piece(&self, piece: &PieceName, holds: &[Hold]) -> bool {
        piece.to > self.offset
            || holds.iter().any(|hold| piece.to > hold.log.start && piece.from < hold.log.end)
    }

    /// The boundary that keeps each time from `cutoff_ms` on restorable. `None`: no backup is that old.
    fn for_cutoff(catalog: &Catalog, manifests: &[ObjectInfo], cutoff_ms: u64) -> Option<Self> {
        let usable = |backup: &&Manifest| backup.name.is_none() && catalog.is_restorable(backup);
        let backups: Vec<&Manifest> = catalog.backups.iter().filter(usable).collect();
        // Three clocks have dated a backup. One that is behind must not make a new backup old.
        let is_old = |backup: &Manifest| {
            let created = manifests.iter().find(|object| object.name == backup.id.to_string());
            created.is_some_and(|object| {
                object.created_ms.max(backup.started_ms).max(backup.finished_ms) <= cutoff_ms
            })
        };
        let oldest_needed = backups.iter().rposition(|backup| is_old(backup))?;
        let verified = backups.iter().rposition(|backup| catalog.verification(backup).is_some());
        let needed = backups.get(oldest_needed.min(verified.unwrap_or(usize::MAX))..)?;
        let chain = needed.iter().map(|backup| &backup.chain).min()?.clone();
        Some(Self {
            chain,
            offset: needed.iter().map(|backup| backup.start).min()?,
            holds: Hold::of(&catalog.backups),
        })
    }

    fn name(&self) -> String {
        format!("{BOUNDARIES}/{}-{:016x}", self.chain, self.offset)
    }
}

impl Store {
    /// Lets everything expire that is not needed to restore the last `retention`, and deletes what has
    /// expired a day ago. The newest base backup that can be restored never expires.
    ///
    /// The present time is `now_ms`, or the time that the storage has given to the newest manifest, whichever
    /// is earlier. So one clock that is ahead deletes nothing.
    ///
    /// # Errors
    /// The storage fails, or a manifest is damaged. Such a manifest may belong to a named backup, so nothing
    /// is deleted.
    pub async fn expire(&self, retention: Duration, now_ms: u64) -> Result<Expiry, StoreError> {
        let manifests = self.list(BASES, "").await?;
        let written = manifests.iter().map(|object| object.created_ms).max();
        let now_ms = now_ms.min(written.unwrap_or(0));
        let boundaries = self.boundaries().await?;
        let mut expiry = Expiry::default();
        let is_due =
            |(_, created_ms): &&(Boundary, u64)| created_ms.saturating_add(DELETE_AFTER_MS) <= now_ms;
        if let Some((due, _)) = boundaries.iter().rfind(is_due) {
            expiry.deleted = self.delete_before(due).await?;
            for (older, _) in boundaries.iter().take_while(|(boundary, _)| boundary != due) {
                self.delete(&older.name()).await?;
            }
        }
        let cutoff_ms = now_ms.saturating_sub(u64::try_from(retention.as_millis()).unwrap_or(u64::MAX));
        let present = self.boundary().await?;
        if let Some(next) = Boundary::for_cutoff(&Catalog::read(self).await?, &manifests, cutoff_ms)
            && next.name() != present.name()
            && next.chain >= present.chain
            && next.offset >= present.offset
        {
            self.create_json(&next.name(), &next).await?;
            expiry.has_moved = true;
        }
        Ok(expiry)
    }

    /// Deletes a named backup. Its log expires like any other log.
    ///
    /// # Errors
    /// [`StoreError::NoSuchBackup`], [`StoreError::NotNamed`], or the storage fails.
    pub async fn delete_backup(&self, name: &str) -> Result<Manifest, StoreError> {
        let backup = self.backups().await?.into_iter().find(|backup| backup.is_called(name));
        let backup = backup.ok_or_else(|| StoreError::NoSuchBackup(name.to_owned()))?;
        if backup.name.is_none() {
            return Err(StoreError::NotNamed(name.to_owned()));
        }
        // The manifest goes first. If the rest is interrupted, it is deleted when its chain expires.
        self.delete(&backup.id.manifest_name()).await?;
        self.delete_folder(&format!("{DATA}/{}", backup.chain)).await?;
        Ok(backup)
    }

    /// Deletes all objects in a folder.
    pub(crate) async fn delete_folder(&self, folder: &str) -> Result<(), StoreError> {
        let objects = self.list(folder, "").await?;
        self.delete_all(objects.iter().map(|object| format!("{folder}/{}", object.name)).collect())
            .await
            .map(drop)
    }

    /// The boundary in force.
    pub(crate) async fn boundary(&self) -> Result<Boundary, StoreError> {
        let all = self.boundaries().await?.into_iter().map(|(boundary, _)| boundary);
        Ok(all.fold(Boundary::default(), |a, b| Boundary {
            chain: a.chain.max(b.chain),
            offset: a.offset.max(b.offset),
            holds: Vec::new(),
        }))
    }

    /// All boundaries with the times of their creation, sorted by their chains.
    async fn boundaries(&self) -> Result<Vec<(Boundary, u64)>, StoreError> {
        let mut boundaries = Vec::new();
        for object in self.list(BOUNDARIES, "").await? {
            match self.read_json(&format!("{BOUNDARIES}/{}", object.name)).await {
                Ok(boundary) => boundaries.push((boundary, object.created_ms)),
                // Without a boundary, nothing is deleted. So who lacks the key can't have objects deleted.
                Err(error) if error.is_damage() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(boundaries)
    }

    /// Returns the number of deleted objects.
    async fn delete_before(&self, boundary: &Boundary) -> Result<usize, StoreError> {
        let manifests = self.read_manifests().await?;
        if let Some(error) = manifests.damaged.into_iter().next() {
            return Err(error);
        }
        let (kept, expired): (Vec<_>, Vec<_>) =
            manifests.readable.into_iter().partition(|backup| boundary.keeps_backup(backup));
        let mut deleted = self.delete_all(expired.iter().map(|b| b.id.manifest_name()).collect()).await?;
        let holds = [Hold::of(&kept), boundary.holds.clone()].concat();
        let has_expired = |name: &String| {
            let chain = name.split('/').next().and_then(BackupId::parse);
            chain.is_some_and(|chain| {
                boundary.has_passed(&chain) && holds.iter().all(|hold| hold.chain != chain)
            })
        };
        let data = self.list(DATA, "").await?.into_iter().map(|object| object.name).filter(has_expired);
        deleted += self.delete_all(data.map(|name| format!("{DATA}/{name}")).collect()).await?;
        let pieces =
            self.list_pieces(0).await?.into_iter().filter(|piece| !boundary.keeps_piece(piece, &holds));
        Ok(deleted + self.delete_all(pieces.map(|piece| piece.path()).collect()).await?)
    }

    async fn delete_all(&self, names: Vec<String>) -> Result<usize, StoreError> {
        let count = names.len();
        let delete = |name: String| async move { self.delete(&name).await };
        stream::iter(names).map(delete).buffer_unordered(PARALLEL_REQUESTS).try_collect::<()>().await?;
        Ok(count)
    }
}

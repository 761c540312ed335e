//! Adds and removes holds.

use crate::inventory::{HOLDS, Inventory, Pin};
use crate::{BackupId, Hold, Manifest, RestorePlan, Store, StoreError};

/// The maximum length of a hold's name, in bytes.
const MAX_NAME_BYTES: usize = 63;

/// What a hold keeps.
#[derive(Clone, Debug)]
pub enum HoldScope {
    /// Nothing expires, and nothing can be deleted.
    Everything,
    /// A base backup, and its log up to this offset.
    Restore(Box<Manifest>, u64),
}

impl HoldScope {
    /// What a restore reads.
    #[must_use]
    pub fn of(plan: &RestorePlan) -> Self {
        Self::Restore(Box::new(plan.backup.clone()), plan.point.position.offset)
    }
}

/// A request for a hold. The fields are those of the [`Hold`].
#[derive(Clone, Debug)]
pub struct NewHold {
    /// At most 63 of `a-z`, `A-Z`, `0-9`, `-`, `_` and `.`.
    pub name: String,
    /// The present time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// When the hold ends by itself. `None`: never.
    pub expires_ms: Option<u64>,
    /// What the hold keeps.
    pub scope: HoldScope,
}

impl Store {
    /// Adds a hold. After a success, no janitor deletes what the hold keeps.
    ///
    /// # Errors
    /// [`StoreError::InvalidHoldName`], [`StoreError::HoldExists`], or the storage fails.
    /// [`StoreError::NoSuchBackup`]: the backup has expired or was deleted.
    pub async fn add_hold(&self, new: NewHold) -> Result<Hold, StoreError> {
        let NewHold { name, created_ms, expires_ms, scope } = new;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(StoreError::InvalidHoldName(name));
        }
        if !self.hold_objects(&name).await?.is_empty() {
            return Err(StoreError::HoldExists(name));
        }
        let (backup, pins) = match scope {
            HoldScope::Everything => (None, pin_everything(&Inventory::read(self).await?.0)),
            HoldScope::Restore(backup, to) => (Some(backup.id.clone()), vec![Pin::up_to(&backup, to)]),
        };
        // No name of an object is used twice, so a slow janitor never deletes a later hold with this name.
        let object = format!("{HOLDS}/{name}.{}", BackupId::new(created_ms)?);
        let hold = Hold { name, created_ms, expires_ms, backup, pins };
        self.create_json(&object, &hold).await?;
        if let Err(error) = self.check_kept(&hold.pins).await {
            // A hold that stays behind only keeps more.
            let _ = self.delete(&object).await;
            return Err(error);
        }
        Ok(hold)
    }

    /// Removes a hold, even a damaged one. What it has kept expires with the next round of expiry.
    ///
    /// # Errors
    /// [`StoreError::NoSuchHold`], or the storage fails.
    pub async fn remove_hold(&self, name: &str) -> Result<(), StoreError> {
        let objects = self.hold_objects(name).await?;
        if objects.is_empty() {
            return Err(StoreError::NoSuchHold(name.to_owned()));
        }
        self.delete_all(objects).await
    }

    /// The names of the objects of the holds with this name.
    async fn hold_objects(&self, name: &str) -> Result<Vec<String>, StoreError> {
        let mut objects = self.list(HOLDS, "").await?;
        objects.retain(|object| object.name.rsplit_once('.').is_some_and(|(hold, _)| hold == name));
        Ok(objects.iter().map(|object| format!("{HOLDS}/{}", object.name)).collect())
    }
}

/// A hold on everything stops each janitor that sees it. These pins protect against one that has begun.
fn pin_everything(inventory: &Inventory) -> Vec<Pin> {
    let pin = |backup: &Manifest| {
        [Pin::up_to(backup, u64::MAX), Pin::of(backup)].into_iter().find(|pin| !inventory.has_expired(pin))
    };
    inventory.backups().iter().filter_map(pin).collect()
}

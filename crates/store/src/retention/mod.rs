//! Lets old base backups and old log expire, and deletes them.
//!
//! Expiry has two steps. First a boundary takes old objects out of the catalog. A day later, the objects are
//! deleted. So a restore that has begun has a day to end, and a deletion that is interrupted does no harm.

mod compaction;
mod holds;
mod janitor;
#[cfg(test)]
mod model;
mod plan;
mod policy;

use std::time::Duration;

use crate::base::DATA;
use crate::inventory::VERIFIED;
use crate::{Manifest, Store, StoreError};

pub use holds::{HoldScope, NewHold};
pub use plan::{BackupFate, Expiry, ExpiryPlan};
pub use policy::{RetentionPeriod, RetentionPolicy};

impl Store {
    /// Lets everything expire that `policy` does not ask for, and deletes what has expired a day ago. These
    /// backups stay: the newest one that can be restored, the last verified one, named ones, and held ones.
    /// `now_ms` is the present time, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// Those of [`ExpiryPlan::new`] and [`ExpiryPlan::carry_out`].
    pub async fn expire(&self, policy: &RetentionPolicy, now_ms: u64) -> Result<Expiry, StoreError> {
        ExpiryPlan::new(self, policy, now_ms).await?.carry_out().await
    }

    /// Compares the present time with the storage's clock, before an expiry. A storage that is full does not
    /// tell its time, and passes: an expiry never takes a later time than that of the newest manifest.
    ///
    /// # Errors
    /// [`StoreError::ClockSkew`], or the storage fails.
    pub async fn check_clock(&self, now_ms: u64) -> Result<(), StoreError> {
        match self.probe().await {
            Err(StoreError::Bucket { action: "write", .. }) => Ok(()),
            probed => probed?.check_clock(now_ms, Duration::ZERO),
        }
    }

    /// Deletes a named backup. Its log expires like any other log. `now_ms` is the present time, in
    /// milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// [`StoreError::NoSuchBackup`], [`StoreError::NotNamed`], [`StoreError::Held`], a hold is damaged, or
    /// the storage fails.
    pub async fn delete_backup(&self, name: &str, now_ms: u64) -> Result<Manifest, StoreError> {
        let backup = self.backups().await?.into_iter().find(|backup| backup.is_called(name));
        let backup = backup.ok_or_else(|| StoreError::NoSuchBackup(name.to_owned()))?;
        if backup.name.is_none() {
            return Err(StoreError::NotNamed(name.to_owned()));
        }
        let holds = self.holds().await?;
        if let Some(hold) = holds.into_iter().find(|hold| hold.keeps(&backup.id) && !hold.has_ended(now_ms)) {
            return Err(StoreError::Held { backup: name.to_owned(), hold: hold.name });
        }
        let verified = self.list(VERIFIED, "").await?.into_iter().map(|object| object.name);
        let own = verified.filter(|record| record.starts_with(&backup.id.to_string()));
        self.delete_all(own.map(|record| format!("{VERIFIED}/{record}")).collect()).await?;
        // The manifest goes before the blocks. After an interruption, they go with a later expiry.
        self.delete(&backup.id.manifest_name()).await?;
        self.delete_folder(&format!("{DATA}/{}", backup.chain)).await?;
        Ok(backup)
    }
}

//! The record that a base backup was restored, started and checked.

use serde::{Deserialize, Serialize};

use crate::{BackupId, Manifest, Store, StoreError};

pub(crate) const VERIFIED: &str = "verified";

/// A restore of a base backup has passed the database's own checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupVerification {
    /// When the checks ended, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The version of the programs that have restored and checked the backup.
    pub version: String,
}

/// The content of an object in [`VERIFIED`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verified {
    pub(crate) backup: BackupId,
    pub(crate) verification: BackupVerification,
}

impl Verified {
    pub(crate) fn name(&self) -> String {
        format!("{VERIFIED}/{}-{:013}", self.backup, self.verification.time_ms)
    }
}

impl Store {
    /// Records that a base backup was restored and checked. The newest verified backup without a name never
    /// expires.
    ///
    /// # Errors
    /// [`StoreError::NoSuchBackup`]: the backup has expired or was deleted meanwhile. Or the storage fails.
    pub async fn record_verified(
        &self,
        backup: &BackupId,
        verification: BackupVerification,
    ) -> Result<(), StoreError> {
        let record = Verified { backup: backup.clone(), verification };
        self.create_json(&record.name(), &record).await?;
        // A boundary that comes later than this check deletes nothing before it has listed the record.
        let is_kept = self.backups().await?.iter().any(|kept: &Manifest| kept.id == *backup);
        if is_kept { Ok(()) } else { Err(StoreError::NoSuchBackup(backup.to_string())) }
    }

    /// The latest verification of any backup. Lists no log.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn last_verification(&self) -> Result<Option<BackupVerification>, StoreError> {
        let records = self.read_verified(&mut Vec::new()).await?;
        Ok(records.into_iter().map(|record| record.verification).max_by_key(|last| last.time_ms))
    }

    /// All records. Adds the errors of damaged ones to `damaged`.
    pub(crate) async fn read_verified(
        &self,
        damaged: &mut Vec<StoreError>,
    ) -> Result<Vec<Verified>, StoreError> {
        let mut records = Vec::new();
        for object in self.list(VERIFIED, "").await? {
            match self.read_json(&format!("{VERIFIED}/{}", object.name)).await {
                Ok(record) => records.push(record),
                Err(error) if error.is_damage() => damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(records)
    }
}

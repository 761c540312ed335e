//! The record that a base backup was restored, started and checked.

use serde::{Deserialize, Serialize};

use super::Pin;
use crate::{BackupId, Manifest, Store, StoreError};

pub(crate) const VERIFIED: &str = "verified";

/// A restore of a base backup has passed the database's own checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupVerification {
    /// When the checks ended, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The version of the programs that have restored and checked the backup.
    pub version: String,
    /// How long the replay has taken. `None`: an older version has made the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<ReplayTime>,
}

/// How long a test restore has taken to fetch and replay its log, with the start of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayTime {
    /// The length of the log, in bytes or in transactions.
    pub length: u64,
    /// The time in milliseconds.
    pub duration_ms: u64,
}

/// The content of an object in [`VERIFIED`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verified {
    pub(crate) pin: Pin,
    pub(crate) verification: BackupVerification,
}

impl Verified {
    fn name(&self) -> String {
        format!("{VERIFIED}/{}-{:013}", self.pin.backup, self.verification.time_ms)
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
        let manifest: Manifest = self.read_json(&backup.manifest_name()).await.map_err(|error| {
            if error.is_missing() { StoreError::NoSuchBackup(backup.to_string()) } else { error }
        })?;
        let record = Verified { pin: Pin::of(&manifest), verification };
        // A record is never taken back, because a janitor may have let an older verified backup go for it.
        let pins = [record.pin.clone()];
        self.check_kept(&pins).await?;
        self.create_json(&record.name(), &record).await?;
        self.check_kept(&pins).await
    }

    /// The latest verification of any backup. Lists no log.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn last_verification(&self) -> Result<Option<BackupVerification>, StoreError> {
        let records = self.read_records::<Verified>(VERIFIED, |_| true, &mut Vec::new()).await?;
        Ok(records.into_iter().map(|record| record.value.verification).max_by_key(|last| last.time_ms))
    }
}

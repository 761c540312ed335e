//! The object that keeps backups from being deleted.

use serde::{Deserialize, Serialize};

use super::Pin;
use crate::BackupId;

pub(crate) const HOLDS: &str = "holds";

/// Keeps one state of the database restorable, or everything in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The name that a person or a restore has given to the hold.
    pub name: String,
    /// When the hold was added, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// When the hold ends by itself, in milliseconds since the Unix epoch. `None`: never.
    pub expires_ms: Option<u64>,
    /// The base backup of the state. `None`: the hold keeps everything, also what is stored later.
    pub backup: Option<BackupId>,
    pub(crate) pins: Vec<Pin>,
}

impl Hold {
    /// Whether the hold keeps this backup.
    #[must_use]
    pub fn keeps(&self, backup: &BackupId) -> bool {
        self.backup.as_ref().is_none_or(|held| held == backup)
    }

    /// Whether the hold has ended at this time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

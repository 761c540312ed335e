//! Requests about the store.

use super::{Client, ClientError, RESPONSE_TIMEOUT, json_body};
use crate::{BackupCatalog, BackupRequest, BackupStatus, HoldRequest, HoldView, NamedObject};

impl Client {
    /// Asks the first node that answers for a base backup. Returns when the node has accepted the request.
    pub async fn start_backup(&self, request: &BackupRequest) -> Result<BackupStatus, ClientError> {
        self.post_to_any("/v1/backup", json_body(request)?, RESPONSE_TIMEOUT).await
    }

    /// Returns the content of the store, if possible as of `since_ms` or later.
    pub async fn backups(&self, since_ms: u64) -> Result<BackupCatalog, ClientError> {
        self.get_any(&format!("/v1/backups?since={since_ms}"), RESPONSE_TIMEOUT, |_| true).await
    }

    /// Adds a hold.
    pub async fn add_hold(&self, request: &HoldRequest) -> Result<HoldView, ClientError> {
        self.post_once("/v1/backups/hold", json_body(request)?).await
    }

    /// Removes a hold.
    pub async fn remove_hold(&self, name: String) -> Result<NamedObject, ClientError> {
        self.post_once("/v1/backups/release", json_body(&NamedObject { name })?).await
    }

    /// Deletes a named backup.
    pub async fn delete_backup(&self, name: String) -> Result<NamedObject, ClientError> {
        self.post_once("/v1/backups/delete", json_body(&NamedObject { name })?).await
    }
}

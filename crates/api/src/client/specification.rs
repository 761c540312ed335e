//! Requests about the settings.

use super::{Client, ClientError, RESPONSE_TIMEOUT, json_body};
use crate::{RestartRequest, RolloutStatus, SettingsPlan, SettingsRequest, SpecificationView};

impl Client {
    /// Returns the settings of the cluster, and their history.
    pub async fn specification(&self) -> Result<SpecificationView, ClientError> {
        self.get_any("/v1/specification", RESPONSE_TIMEOUT, |_| true).await
    }

    /// Orders restarts of databases.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn restart(&self, request: &RestartRequest) -> Result<RolloutStatus, ClientError> {
        self.post_once("/v1/restart", json_body(request)?).await
    }

    /// Changes settings, or says what the change would do.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn change_settings(&self, request: &SettingsRequest) -> Result<SettingsPlan, ClientError> {
        self.post_once("/v1/specification", json_body(request)?).await
    }
}

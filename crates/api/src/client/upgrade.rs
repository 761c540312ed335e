//! The calls for upgrades.

use super::{Client, ClientError, QUICK_RESPONSE_TIMEOUT, RESPONSE_TIMEOUT, json_body};
use crate::{UpgradePlan, UpgradeRequest, UpgradeStatus};

impl Client {
    /// Says how far the latest upgrade is.
    pub async fn upgrade_status(&self) -> Result<UpgradeStatus, ClientError> {
        self.get_any("/v1/upgrade", QUICK_RESPONSE_TIMEOUT, |_| true).await
    }

    /// Checks, rehearses, starts or cancels an upgrade. A cluster refuses a second one while it has one.
    pub async fn upgrade(&self, request: &UpgradeRequest) -> Result<UpgradePlan, ClientError> {
        self.post_to_any("/v1/upgrade", json_body(request)?, RESPONSE_TIMEOUT).await
    }
}

//! The users and databases of applications.

use trine_protocol::Applications;

use super::{Client, ClientError, RESPONSE_TIMEOUT, json_body};
use crate::{ApplicationOutcome, ApplicationRequest};

impl Client {
    /// Returns the users and databases.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn applications(&self) -> Result<Applications, ClientError> {
        self.get_any("/v1/applications", RESPONSE_TIMEOUT, |_| true).await
    }

    /// Changes the users or databases, and returns when the change is committed.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn change_applications(
        &self,
        request: &ApplicationRequest,
    ) -> Result<ApplicationOutcome, ClientError> {
        self.post_once("/v1/applications", json_body(request)?).await
    }
}

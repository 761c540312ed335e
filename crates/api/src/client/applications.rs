//! The users, databases and sessions of applications.

use trine_protocol::Applications;

use super::{Client, ClientError, RESPONSE_TIMEOUT, json_body};
use crate::{Activity, ApplicationOutcome, ApplicationRequest, EndSessionRequest, GrantRequest};

impl Client {
    /// Returns the users and databases.
    pub async fn applications(&self) -> Result<Applications, ClientError> {
        self.get_any("/v1/applications", RESPONSE_TIMEOUT, |_| true).await
    }

    /// Returns the sessions and statements of all nodes.
    pub async fn activity(&self) -> Result<Activity, ClientError> {
        self.get_any("/v1/activity", RESPONSE_TIMEOUT, |_| true).await
    }

    /// Ends a session, or its statement.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn end_session(&self, request: &EndSessionRequest) -> Result<(), ClientError> {
        self.post_once::<EndSessionRequest>("/v1/activity/end", json_body(request)?).await.map(drop)
    }

    /// Gives a user a right.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn grant(&self, request: &GrantRequest) -> Result<ApplicationOutcome, ClientError> {
        self.post_once("/v1/applications/grant", json_body(request)?).await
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

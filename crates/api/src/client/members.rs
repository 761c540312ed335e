//! Requests about the members.

use super::{Client, ClientError, json_body};
use crate::{MembersAnswer, MembersRequest};

impl Client {
    /// Changes the members, or says what the change would do.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn change_members(&self, request: &MembersRequest) -> Result<MembersAnswer, ClientError> {
        self.post_once("/v1/members", json_body(request)?).await
    }
}

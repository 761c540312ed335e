//! Promotion, demotion, and following.

use super::{Client, ClientError, json_body};
use crate::{SiteAnswer, SiteRequest};

impl Client {
    /// Promotes or demotes the cluster, or changes whom it follows.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn change_site(&self, request: &SiteRequest) -> Result<SiteAnswer, ClientError> {
        self.post_once("/v1/site", json_body(request)?).await
    }
}

//! Requests about the members.

use super::{Client, ClientError, json_body};
use crate::{MembersAnswer, MembersRequest, Preview, Request};

impl Client {
    /// Returns a client that also asks these addresses, as far as it can use them, after its own.
    #[must_use]
    pub fn with_more_urls(&self, urls: &[String]) -> Self {
        let new = urls.iter().filter(|url| self.urls().all(|own| own != *url));
        let mut client = self.clone();
        client.servers.extend(new.filter_map(|url| self.for_url(url).ok()).flat_map(|one| one.servers));
        client
    }

    /// Says what a request would do.
    pub async fn preview(&self, request: &Request) -> Result<Preview, ClientError> {
        self.post_once("/v1/preview", json_body(request)?).await
    }

    /// Changes the members, or says what the change would do.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn change_members(&self, request: &MembersRequest) -> Result<MembersAnswer, ClientError> {
        self.post_once("/v1/members", json_body(request)?).await
    }
}

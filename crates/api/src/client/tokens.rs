//! The requests about named tokens.

use super::{Client, ClientError, QUICK_RESPONSE_TIMEOUT, json_body};
use crate::{ChangedToken, TokenList, TokenRequest};

impl Client {
    /// Lists the named tokens.
    pub async fn tokens(&self) -> Result<TokenList, ClientError> {
        self.get_any("/v1/tokens", QUICK_RESPONSE_TIMEOUT, |_| true).await
    }

    /// Creates or revokes a token. Returns when all nodes that answer know of it.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn change_token(&self, request: &TokenRequest) -> Result<ChangedToken, ClientError> {
        self.post_once("/v1/tokens", json_body(request)?).await
    }
}

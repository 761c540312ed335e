//! Named tokens, as the records of the specification keep them.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use trine_protocol::Records;

use super::replica_token;
use crate::{TokenRole, TokenView};

/// How each token of `trine token create` begins, so that scanners for leaked secrets can find it.
pub const TOKEN_PREFIX: &str = "trine_";
const KEY_PREFIX: &str = "token.";

/// What the cluster keeps of a named token. The token can't be computed from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Its name, role and times.
    pub view: TokenView,
    pub(super) hash: String,
    /// For a former `api_token`: the hash of the replica token that was derived from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replica_hash: Option<String>,
}

impl TokenRecord {
    /// The record of a new token.
    #[must_use]
    pub fn new(view: TokenView, token: &str) -> Self {
        Self { view, hash: hash(token.as_bytes()), replica_hash: None }
    }

    /// Keeps a former `api_token` as an admin until `expires_ms`, and its replica token with it. The name may
    /// have letters, digits, `-` and `_`.
    #[must_use]
    pub fn retired(name: &str, token: &str, cluster_id: &str, now_ms: u64, expires_ms: u64) -> Self {
        let (name, expires_ms) = (name.to_owned(), Some(expires_ms));
        let view = TokenView { name, role: TokenRole::Admin, created_ms: now_ms, expires_ms };
        let replica_hash = Some(hash(replica_token(token, cluster_id).as_bytes()));
        Self { replica_hash, ..Self::new(view, token) }
    }

    /// All tokens in the order of their names. A record that can't be read permits nothing.
    #[must_use]
    pub fn all_of(records: &Records) -> Vec<Self> {
        let tokens = records.iter().filter(|(key, _)| key.starts_with(KEY_PREFIX));
        tokens.filter_map(|(_, text)| serde_json::from_str(text).ok()).collect()
    }

    /// The entry of `SpecificationEdit::records` that stores this token.
    #[must_use]
    pub fn entry(&self) -> (String, Option<String>) {
        (self.removal().0, serde_json::to_string(self).ok())
    }

    /// The entry of `SpecificationEdit::records` that revokes this token.
    #[must_use]
    pub fn removal(&self) -> (String, Option<String>) {
        (format!("{KEY_PREFIX}{}", self.view.name), None)
    }
}

/// Tokens are long and random, so neither a salt nor a slow hash would add anything.
pub(super) fn hash(token: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(token))
}

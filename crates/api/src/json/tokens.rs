//! Named tokens and their roles.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// What a token permits. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenRole {
    /// Reads everything but secrets.
    Viewer,
    /// Switches over, pauses, drills, backs up and rebuilds. None of this loses an acknowledged commit.
    Operator,
    /// Changes settings, members, secrets and versions, reads passwords, and accepts data loss.
    Admin,
}

impl fmt::Display for TokenRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}

/// A named token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenView {
    /// The name that events show.
    pub name: String,
    /// What the token permits.
    pub role: TokenRole,
    /// When it was created, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// When it expires, in milliseconds since the Unix epoch. `None`: never.
    pub expires_ms: Option<u64>,
}

impl TokenView {
    /// Whether the token's time is over at `now_ms`.
    #[must_use]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end| now_ms >= end)
    }
}

/// The named tokens, also those that have expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenList {
    /// In the order of their names.
    pub tokens: Vec<TokenView>,
}

/// A change of the named tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub enum TokenRequest {
    /// Create a token.
    Create {
        /// Up to 63 letters, digits, `-`, `_`, `.` and `@`.
        name: String,
        /// What the token permits.
        role: TokenRole,
        /// How long it lasts, in seconds. `None`: until it is revoked.
        #[serde(default)]
        expires_s: Option<u64>,
        /// Only check the request.
        #[serde(default)]
        dry_run: bool,
    },
    /// End a token, with its console sessions and streams.
    Revoke {
        /// The token's name.
        name: String,
        /// Only check the request.
        #[serde(default)]
        dry_run: bool,
    },
}

/// A token that was created or revoked.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedToken {
    /// Which token.
    #[serde(flatten)]
    pub view: TokenView,
    /// The secret of a new token. It is shown only this once.
    pub token: Option<String>,
    /// The nodes that have not confirmed the change. They follow as soon as they reach the others.
    pub away: Vec<NodeName>,
}

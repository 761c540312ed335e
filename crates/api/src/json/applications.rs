//! The JSON of a change of users or databases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{ApplicationChange, UserRight};

use crate::Uris;

/// A request to change the users or databases.
// Neither type has `Debug`, so that no password reaches a log.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplicationRequest {
    /// The change.
    pub change: ApplicationChange,
    /// The password, if the change sets one. By default a random one.
    pub password: Option<String>,
    /// Only checks the change, and says what it does.
    #[serde(default)]
    pub dry_run: bool,
}

/// A request to give a user a right.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GrantRequest {
    /// The user.
    pub user: String,
    /// The right.
    pub right: UserRight,
}

impl GrantRequest {
    /// Creates the request.
    #[must_use]
    pub fn new(user: String, right: UserRight) -> Self {
        Self { user, right }
    }
}

/// What a change of users or databases does.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ApplicationOutcome {
    /// What happens, for people.
    pub steps: Vec<String>,
    /// The password that was set. The cluster keeps only its hash.
    pub password: Option<String>,
    /// Where the user connects. The URIs have a password only if the change has set it.
    pub uris: Option<Uris>,
    /// What is left to do before the URIs work.
    pub hint: Option<String>,
}

/// The answer to a change of users or databases.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ApplicationOutcome")]
pub struct ApplicationAnswer {
    /// What the change does.
    #[serde(flatten)]
    pub outcome: ApplicationOutcome,
    /// For PostgreSQL: `uris` with the timeouts that get libpq away from a silent node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub libpq: Option<Uris>,
}

impl From<ApplicationOutcome> for ApplicationAnswer {
    fn from(outcome: ApplicationOutcome) -> Self {
        Self { libpq: outcome.uris.as_ref().and_then(Uris::for_libpq), outcome }
    }
}

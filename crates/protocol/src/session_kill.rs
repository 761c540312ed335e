//! A client's `KILL`, on its way to the database that has the session.

use serde::{Deserialize, Serialize};

/// A client of MariaDB or MySQL wants to end a session, or its statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KillRequest {
    /// The number under which the receiver of the request knows the session. No session has the number 0:
    /// with it, a database only says whether the user may end those of others.
    pub session: u32,
    /// The name with which the client has logged in.
    pub user: String,
    /// Whether the session stays.
    pub only_query: bool,
}

/// The answer to a [`KillRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KillOutcome {
    /// The database has told the session or its statement to end.
    Killed,
    /// There is no such session.
    Unknown,
    /// The user may not end this session.
    Denied,
}

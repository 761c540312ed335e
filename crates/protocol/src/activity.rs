//! What a database does for its clients, from the database's own views.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The sessions and the costliest statements of one database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseActivity {
    /// All sessions except the cluster's own.
    pub sessions: Vec<DatabaseSession>,
    /// The statements with the most time in all, since the database's statistics began.
    pub statements: Vec<StatementCost>,
    /// Why there are no statements, and how to get them.
    pub note: Option<String>,
}

impl DatabaseActivity {
    /// The maximum number of statements, and of the characters in the text of one.
    pub const MAX_STATEMENTS: usize = 20;
    /// See [`Self::MAX_STATEMENTS`].
    pub const MAX_TEXT: usize = 2000;

    /// Puts the sessions in their order: the oldest work first, and the idle ones last.
    #[must_use]
    pub fn new(mut sessions: Vec<DatabaseSession>, statements: Result<Vec<StatementCost>, String>) -> Self {
        let age = |session: &DatabaseSession| session.transaction_seconds.unwrap_or(session.seconds);
        sessions
            .sort_by(|a, b| (a.state == "idle").cmp(&(b.state == "idle")).then(age(b).total_cmp(&age(a))));
        Self {
            sessions,
            note: statements.as_ref().err().cloned(),
            statements: statements.unwrap_or_default(),
        }
    }

    /// Whether another session waits for a lock of this one.
    #[must_use]
    pub fn blocks(&self, session: &DatabaseSession) -> bool {
        self.sessions.iter().any(|other| other.blocked_by.contains(&session.id))
    }
}

/// A session of a database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseSession {
    /// The database's own number for the session.
    pub id: u64,
    /// The account.
    pub user: String,
    /// The database in use.
    pub database: String,
    /// The name of the client's program.
    pub application: String,
    /// The client's address and port, if it came through an endpoint.
    pub client: Option<String>,
    /// `active`, `idle in transaction` or `idle`.
    pub state: String,
    /// How long the session has been in this state.
    pub seconds: f64,
    /// The age of its transaction.
    pub transaction_seconds: Option<f64>,
    /// What an active session waits for, in the database's words.
    pub wait: Option<String>,
    /// The sessions of the same database whose locks it waits for. 0 stands for a prepared transaction.
    pub blocked_by: Vec<u64>,
    /// The present statement, or the last one of an open transaction. Only admins get it.
    pub statement: Option<String>,
}

impl DatabaseSession {
    /// Stands in `blocked_by` for a prepared transaction, which has no session.
    pub const PREPARED: u64 = 0;
}

/// All runs of statements that differ only in their values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatementCost {
    /// The database in which they ran.
    pub database: String,
    /// Their text.
    pub statement: String,
    /// The number of runs.
    pub calls: u64,
    /// The time of all runs.
    pub seconds: f64,
    /// The rows that all runs have returned or changed.
    pub rows: u64,
}

impl StatementCost {
    /// Takes the values in the order of the fields.
    #[must_use]
    pub fn new(database: String, statement: String, calls: u64, seconds: f64, rows: u64) -> Self {
        Self { database, statement, calls, seconds, rows }
    }
}

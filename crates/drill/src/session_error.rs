//! Why a session of the drill could not be opened, and why a statement failed.

use std::time::Duration;

/// How long one address may take to open a session for the drill's own work, or for rows in a volume.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The reason why no session could be opened.
#[derive(Debug, thiserror::Error)]
pub enum DrillSessionError {
    /// The connection string is not valid.
    #[error("the connection string can't be read: {0}")]
    Uri(String),
    /// The connection string contains no address.
    #[error("the connection string names no host")]
    NoHost,
    /// The database refuses the user, the password or the database name. Another try would not help.
    #[error("the database refuses the session: {0}")]
    Rejected(String),
    /// No address has opened a session. Contains the error of the last address.
    #[error("no address of the writer endpoint accepts a session: {0}")]
    Refused(String),
}

/// The reason why a statement failed.
#[derive(Debug, thiserror::Error)]
pub enum DrillStatementError {
    /// The table or schema of the drill exists already.
    #[error("it already exists")]
    AlreadyExists,
    /// The database has refused the statement, or the connection was lost.
    #[error("{0}")]
    Failed(String),
}

//! How long commits take on a primary.

use std::time::Duration;

/// How long commits take on a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitTimes {
    /// The time until a commit is on the primary's own disk. `None`: the database does not report it.
    pub local: Option<Duration>,
    /// How long the commit then waits for the standbys.
    pub replication: Duration,
}

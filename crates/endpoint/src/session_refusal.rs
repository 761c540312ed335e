//! Why an endpoint refuses what a client has sent.

use crate::postgres;
use crate::unreadable_session::UnreadableSession;

/// What a client has tried that no client of an endpoint may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionRefusal {
    /// The client has asked for an account of the cluster.
    ReservedAccount,
    /// The client could acknowledge commits in the place of a PostgreSQL standby.
    Replication(postgres::ReplicationRefusal),
    /// The endpoint could not check the commands of a MySQL client.
    Unreadable(UnreadableSession),
}

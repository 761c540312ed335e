//! The log lines about clients' sessions, switched on with `TRINE_LOG=info,sessions=debug`. The database sees
//! only that its node's agent connects, not for which client.

use std::net::SocketAddr;

use tracing::debug;

use crate::session_end::SessionEnd;
use crate::session_refusal::SessionRefusal;
use crate::{EndpointKind, Target};

/// Identifies one session: its endpoint, its client and its database.
#[derive(Clone, Debug)]
pub(crate) struct SessionLog {
    pub(crate) endpoint: EndpointKind,
    pub(crate) client: SocketAddr,
    pub(crate) database: Target,
}

impl SessionLog {
    /// Logs that the client has logged in. `backend` is the number of the connection in the database's own
    /// log and list of sessions.
    pub(crate) fn started(&self, backend: Option<u32>) {
        let Self { endpoint, client, database } = self;
        debug!(target: "sessions", %client, %endpoint, %database, backend, "session begins");
    }

    /// Logs that the session is over, or that the client never logged in.
    pub(crate) fn ended(&self, ended: SessionEnd) {
        let Self { endpoint, client, database } = self;
        debug!(target: "sessions", %client, %endpoint, %database, why = why(ended), "session ends");
    }
}

fn why(ended: SessionEnd) -> &'static str {
    match ended {
        SessionEnd::Client | SessionEnd::HalfClosed => "the client disconnected",
        SessionEnd::Server => "the database closed the connection",
        SessionEnd::NotReady => "the database is not ready",
        SessionEnd::RouteChanged => "the endpoint no longer uses this database",
        SessionEnd::PermitLost => "the primary's lease has run out, or the standby is being promoted",
        SessionEnd::SyncCancelled => "the wait for the standbys was cancelled",
        SessionEnd::Refused(SessionRefusal::ReservedAccount) => "the account is reserved for the cluster",
        SessionEnd::Refused(SessionRefusal::Replication(_)) => {
            "the client could acknowledge commits in the place of a standby"
        }
        SessionEnd::Refused(SessionRefusal::Unreadable(why)) => why.text(),
        SessionEnd::Unencrypted | SessionEnd::BeginsTls => "the connection is not encrypted",
        SessionEnd::LoginTimeout => "the client did not log in in time",
        SessionEnd::Stopped => "the endpoint is stopping",
        SessionEnd::Stale => "its database may lack commits",
    }
}

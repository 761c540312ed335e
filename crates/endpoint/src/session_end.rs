//! The end of a session: its reason, the last message to the client, and the close of the connection.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::postgres::ReplicationRefusal;
use crate::session_refusal::SessionRefusal;
use crate::termination::{TerminationMessage, TerminationReason};
use crate::tracker::SessionState;
use crate::{Conn, Destination, EndpointKind, Route, Target};

/// The maximum number of bytes that the endpoint still reads from a client after the last message. Then it
/// closes the connection.
const MAX_DISCARDED: usize = 1 << 20;

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionEnd {
    /// The client has disconnected.
    Client,
    /// The database closed the connection, or the connection broke.
    Server,
    /// The database is not ready for connections. Its first message says so.
    NotReady,
    /// The route no longer leads to the session's database.
    RouteChanged,
    /// The lease has run out, or the standby is being promoted.
    PermitLost,
    /// A strong reader's database is not known to have all commits, and the session can't move.
    Stale,
    /// The wait for the standbys was cancelled.
    SyncCancelled,
    /// The client has tried what no client of an endpoint may do.
    Refused(SessionRefusal),
    /// The client's connection is not encrypted, but must be.
    Unencrypted,
    /// The client has begun a TLS handshake in a protocol that has no request for TLS. See
    /// [`take_client_hello`](crate::relay::Relay::take_client_hello).
    BeginsTls,
    /// The client had closed its side of the connection. Since then it has received all its answers, or has
    /// waited too long for them.
    HalfClosed,
    /// The client did not log in in time, or another client needed its place before that.
    LoginTimeout,
    /// The endpoint is stopping.
    Stopped,
}

/// The last message for a client whose session has ended for the reason `ended`. `now` is the newest route.
/// `None`: the client gets no message.
pub(crate) fn termination_message(
    ended: SessionEnd,
    kind: EndpointKind,
    target: &Target,
    began: &Route,
    now: &Route,
    state: &SessionState,
    was_paused: bool,
) -> Option<TerminationMessage> {
    let (reason, message) = match ended {
        SessionEnd::Client | SessionEnd::HalfClosed | SessionEnd::NotReady | SessionEnd::BeginsTls => {
            return None;
        }
        SessionEnd::Stale => {
            return Some(TerminationMessage {
                reason: TerminationReason::Shutdown,
                message: format!("terminating connection: {target} may lack commits, so try again (trine)"),
                detail: Some("The standby is behind, or no primary answers, and reads are to be strong."),
                hint: Some("Connect again, and repeat the transaction."),
            });
        }
        SessionEnd::Unencrypted => return Some(crate::unencrypted::of_mysql()),
        SessionEnd::Server if state.has_ended || !state.is_authenticated => return None,
        SessionEnd::Server => (
            TerminationReason::Shutdown,
            format!(
                "terminating connection: the database on {target} closed the connection (trine, epoch {})",
                began.epoch
            ),
        ),
        SessionEnd::PermitLost if kind == EndpointKind::Writer => (
            TerminationReason::Shutdown,
            format!("terminating connection: the primary's lease has run out (trine, epoch {})", began.epoch),
        ),
        SessionEnd::RouteChanged | SessionEnd::PermitLost => {
            (TerminationReason::Shutdown, route_change_text(kind, target, began, now, was_paused))
        }
        SessionEnd::LoginTimeout => (
            TerminationReason::Shutdown,
            "terminating connection: the client did not log in in time (trine)".to_owned(),
        ),
        SessionEnd::Stopped => (
            TerminationReason::Shutdown,
            "terminating connection: trine is being stopped on this node".to_owned(),
        ),
        SessionEnd::Refused(SessionRefusal::ReservedAccount) => return Some(reserved()),
        SessionEnd::Refused(SessionRefusal::Replication(why)) => return Some(replication_refused(why)),
        SessionEnd::Refused(SessionRefusal::Unreadable(why)) => return Some(why.message()),
        SessionEnd::SyncCancelled => (
            TerminationReason::Unresolved,
            "the wait for the standbys was cancelled: the transaction may not stay committed (trine)"
                .to_owned(),
        ),
    };
    let (detail, hint) = if ended == SessionEnd::SyncCancelled {
        (
            Some(
                "The primary has committed the transaction, but not enough standbys have confirmed it. \
                 A failover could undo it.",
            ),
            "Connect again and check whether the transaction took effect.",
        )
    } else {
        let detail = state.in_request.then_some(
            "A request had not been answered. It is not known whether its transaction was committed.",
        );
        let hint = if kind == EndpointKind::Instance {
            "Connect again. The writer endpoint leads to the primary, whichever node that is."
        } else {
            "Connect again. New connections wait at this endpoint until a database is available."
        };
        (detail, hint)
    };
    Some(TerminationMessage { reason, message, detail, hint: Some(hint) })
}

/// The message for a client that asks for an account of the cluster.
pub(crate) fn reserved() -> TerminationMessage {
    TerminationMessage {
        reason: TerminationReason::Forbidden,
        message: "trine: the cluster's own accounts can't be used through an endpoint".to_owned(),
        detail: None,
        hint: Some("Use \"trine sql\" on the database's machine."),
    }
}

/// The message for a client whose names would forge a line in the database's log.
pub(crate) fn line_break() -> TerminationMessage {
    let message = "trine: the name of a user or a database can't have a line break".to_owned();
    TerminationMessage { message, hint: None, ..reserved() }
}

/// The message for a replication client that could acknowledge commits in the place of a standby.
fn replication_refused(why: ReplicationRefusal) -> TerminationMessage {
    let (message, hint) = match why {
        ReplicationRefusal::StandbyName => (
            "trine: this application_name is reserved for the cluster's standbys",
            "Choose an application_name that does not end with an underscore and 16 hexadecimal digits.",
        ),
        ReplicationRefusal::UnexpectedMessage => (
            "trine: the replication client has sent an unexpected message",
            "Send status updates only after CopyBothResponse, and a command only after ReadyForQuery.",
        ),
    };
    TerminationMessage {
        reason: TerminationReason::Forbidden,
        message: message.to_owned(),
        detail: None,
        hint: Some(hint),
    }
}

fn route_change_text(
    kind: EndpointKind,
    target: &Target,
    began: &Route,
    now: &Route,
    was_paused: bool,
) -> String {
    let epoch = now.epoch;
    match (kind, &now.destination) {
        (EndpointKind::Reader, _) => {
            format!("terminating connection: {target} no longer serves reads (trine, epoch {epoch})")
        }
        (EndpointKind::Instance, Destination::Hold { why }) => {
            format!("terminating connection: {why} (trine, epoch {epoch})")
        }
        (EndpointKind::Instance, Destination::To(_)) => {
            format!("terminating connection: the role of this database has changed (trine, epoch {epoch})")
        }
        (EndpointKind::Writer, _) if was_paused => {
            format!(
                "terminating connection: the primary hands over (trine switchover from epoch {})",
                began.epoch
            )
        }
        (EndpointKind::Writer, _) if now.epoch != began.epoch => {
            format!("terminating connection: the primary has changed (trine failover to epoch {epoch})")
        }
        (EndpointKind::Writer, Destination::Hold { why }) => {
            format!("terminating connection: the primary no longer serves: {why} (trine, epoch {epoch})")
        }
        (EndpointKind::Writer, Destination::To(_)) => {
            format!("terminating connection: the primary has changed (trine, epoch {epoch})")
        }
    }
}

/// Sends the last message, if there is one, and closes the connection so that the client can still read the
/// message. If a socket is closed while it has unread bytes, the connection is reset, and on some systems the
/// message is lost.
pub(crate) async fn send_and_close(client: &mut Conn, last: Option<&[u8]>, most: Duration) {
    let sent = async {
        if let Some(message) = last {
            client.write_all(message).await?;
        }
        client.shutdown().await?;
        if last.is_some() {
            let (mut buf, mut read) = ([0; 512], 0);
            while read < MAX_DISCARDED {
                match client.read(&mut buf).await? {
                    0 => break,
                    n => read += n,
                }
            }
        }
        std::io::Result::Ok(())
    };
    // Errors can be ignored: the client has disconnected, or does not read.
    let _ = tokio::time::timeout(most, sent).await;
}

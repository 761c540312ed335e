//! The first exchange with a client: its protocol, TLS, and refusals.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;

use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tracing::{debug, info};
use trine_platform::PendingConnection;

use crate::conn::{PrefixedStream, accept_tls, begins_tls};
use crate::shared::EndpointContext;
use crate::termination::{TerminationMessage, TerminationReason};
use crate::tracker::MessageFormat;
use crate::{Conn, WireProtocol, postgres, session_end, unencrypted};

/// The protocol in which a connection begins.
pub(super) fn opening_protocol(shared: &EndpointContext) -> WireProtocol {
    let may_ask_for_tls = shared.wire == WireProtocol::Raw && shared.tls.is_some();
    if may_ask_for_tls { shared.limits().begins_as } else { shared.wire }
}

/// The protocol in which the endpoint reads a login. In MySQL's, the request for TLS is a part of the login.
pub(super) fn login_protocol(shared: &EndpointContext) -> WireProtocol {
    if opening_protocol(shared) == WireProtocol::MySql { WireProtocol::MySql } else { shared.wire }
}

/// Checks the startup packet of a PostgreSQL client. Returns the error message if the client is refused.
/// MySQL clients send their account later.
pub(super) fn refusal(
    shared: &EndpointContext,
    lacks_tls: bool,
    received: &[u8],
) -> Option<TerminationMessage> {
    match login_protocol(shared) {
        WireProtocol::Postgres if postgres::is_reserved(received) => Some(session_end::reserved()),
        WireProtocol::Postgres if postgres::has_line_break(received) => Some(session_end::line_break()),
        WireProtocol::Postgres | WireProtocol::Raw if lacks_tls => Some(unencrypted::of_postgres()),
        _ => None,
    }
}

/// Performs the TLS handshake with a client whose protocol has no request for TLS. `hello` contains the bytes
/// that the client has already sent. `None`: the handshake has failed, another client needs the place of
/// `pending`, or the endpoint is stopping.
pub(super) async fn begin_tls(
    shared: &EndpointContext,
    mut hello: Vec<u8>,
    mut client: Conn,
    from: SocketAddr,
    pending: &PendingConnection,
) -> Option<Conn> {
    let tls = shared.tls.as_ref()?;
    let accepted = async {
        if hello.is_empty() && client.read_buf(&mut hello).await? > 0 && !begins_tls(&hello) {
            info!(endpoint = %shared.kind, %from, "refused: the connection is not encrypted");
            let (answer, most) = (unencrypted::answer_to(&hello), shared.limits().termination_timeout);
            session_end::send_and_close(&mut client, Some(&answer), most).await;
            return Err(std::io::ErrorKind::InvalidData.into());
        }
        accept_tls(PrefixedStream::new(hello, client), tls).await
    };
    let error = tokio::select! {
        accepted = timeout(shared.limits().startup_timeout, accepted) => match accepted {
            Ok(Ok(conn)) => return Some(conn),
            Ok(Err(e)) => e,
            Err(late) => late.into(),
        },
        () = pending.evicted() => {
            shared.counters.refused.fetch_add(1, Relaxed);
            return None;
        }
        () = shared.stop.wait() => return None,
    };
    shared.counters.bad_startups.fetch_add(1, Relaxed);
    debug!(endpoint = %shared.kind, %from, %error, "closed: the TLS handshake with the client failed");
    None
}

pub(super) async fn send_termination(
    shared: &EndpointContext,
    client: &mut Conn,
    termination: &TerminationMessage,
) {
    let last = MessageFormat::initial(opening_protocol(shared)).map(|format| format.encode(termination));
    session_end::send_and_close(client, last.as_deref(), shared.limits().termination_timeout).await;
}

pub(super) fn too_many_connections(shared: &EndpointContext) -> TerminationMessage {
    TerminationMessage {
        reason: TerminationReason::TooManyConnections,
        message: format!(
            "trine: too many connections on this endpoint (limit {}; raise endpoint.max_connections)",
            shared.limits().max_connections
        ),
        detail: None,
        hint: None,
    }
}

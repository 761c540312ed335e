//! One connection to an endpoint, from its first byte to its last.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tracing::{debug, info};
use trine_platform::PendingConnection;

use crate::conn::{PrefixedStream, accept_tls, begins_tls};
use crate::counters::CountGuard;
use crate::hold::{Arrival, DatabaseConnection, HoldError, WaitingClient};
use crate::mysql_login::{LoginOutcome, MySqlLogin};
use crate::postgres::{self, PostgresStartupError, StartupRequest};
use crate::proxy;
use crate::relay::{Mover, Relay};
use crate::session_end::{self, SessionEnd};
use crate::session_log::SessionLog;
use crate::shared::{EndpointContext, StartingConnection};
use crate::termination::{TerminationMessage, TerminationReason};
use crate::tracker::{MessageFormat, Tracker};
use crate::{Conn, Unmovable, WireProtocol, unencrypted};

/// How long a database may take to carry out a cancel request. The database then closes the connection.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves one connection.
pub(crate) async fn serve(
    shared: &EndpointContext,
    mut conn: Conn,
    mut from: SocketAddr,
    mut starting: StartingConnection<'_>,
) {
    let peer = from.ip();
    if proxy::is_proxy(shared, peer) {
        from = match proxy::client_address(shared, &mut conn, from, &starting).await {
            Ok(client) => client,
            Err(None) => return,
            Err(Some(refusal)) => return send_termination(shared, &mut conn, &refusal).await,
        };
        starting.pending = shared.add_starting(from.ip());
    }
    let must_encrypt = shared.limits().requires_tls_of(peer, from.ip());
    let opened = match opening_protocol(shared) {
        // MySQL servers send the first bytes. In an unknown protocol, either side may do so.
        WireProtocol::Raw if must_encrypt => {
            match begin_tls(shared, Vec::new(), conn, from, &starting.pending).await {
                Some(conn) => Ok((conn, StartupRequest::Session(Vec::new()))),
                None => return,
            }
        }
        WireProtocol::MySql | WireProtocol::Raw => Ok((conn, StartupRequest::Session(Vec::new()))),
        WireProtocol::Postgres => {
            let limit = shared.limits().startup_timeout;
            tokio::select! {
                opened = timeout(limit, postgres::read_startup(conn, shared.tls.as_ref())) => match opened {
                    Ok(opened) => opened,
                    Err(_) => {
                        shared.counters.bad_startups.fetch_add(1, Relaxed);
                        debug!(
                            endpoint = %shared.kind, %from, ?limit,
                            "closed: the client sent no startup packet in time"
                        );
                        return;
                    }
                },
                // Too many connections are in their startup phase, and this one must make room.
                () = starting.pending.evicted() => {
                    shared.counters.refused.fetch_add(1, Relaxed);
                    return;
                }
                () = shared.stop.wait() => return,
            }
        }
    };
    match opened {
        Ok((mut client, StartupRequest::Session(received))) => {
            let free = CountGuard::increment_below(&shared.counters.open, shared.limits().max_connections);
            // If a client that has not logged in is told to leave, its place will be free in a moment.
            let evict_login = || {
                let is_evicted =
                    shared.logins.evict(shared.clock.patient(shared.limits().login_eviction_age()));
                is_evicted.then(|| CountGuard::increment(&shared.counters.open))
            };
            let Some(_open) = free.or_else(evict_login) else {
                shared.counters.refused.fetch_add(1, Relaxed);
                let limit = shared.limits().max_connections;
                debug!(endpoint = %shared.kind, %from, limit, "refused: too many connections");
                send_termination(shared, &mut client, &too_many_connections(shared)).await;
                return;
            };
            drop(starting);
            if let Some(refusal) = refusal(shared, must_encrypt && !client.is_encrypted(), &received) {
                shared.counters.refused.fetch_add(1, Relaxed);
                info!(endpoint = %shared.kind, %from, why = refusal.message, "refused");
                send_termination(shared, &mut client, &refusal).await;
                return;
            }
            let _client = shared.clients.increment(from.ip());
            session(shared, client, received, from, must_encrypt).await;
        }
        Ok((client, StartupRequest::Cancel(packet))) => cancel(shared, client, &packet).await,
        Err(PostgresStartupError::Disconnected(e)) => {
            debug!(endpoint = %shared.kind, %from, error = %e, "the client closed the connection before the \
                session began")
        }
        Err(e) => {
            shared.counters.bad_startups.fetch_add(1, Relaxed);
            debug!(endpoint = %shared.kind, %from, error = %e, source = ?std::error::Error::source(&e),
            "closed: \
                the session could not begin");
        }
    }
}

/// The protocol in which a connection begins.
fn opening_protocol(shared: &EndpointContext) -> WireProtocol {
    let may_ask_for_tls = shared.wire == WireProtocol::Raw && shared.tls.is_some();
    if may_ask_for_tls { shared.limits().begins_as } else { shared.wire }
}

/// The protocol in which the endpoint reads a login. In MySQL's, the request for TLS is a part of the login.
fn login_protocol(shared: &EndpointContext) -> WireProtocol {
    if opening_protocol(shared) == WireProtocol::MySql { WireProtocol::MySql } else { shared.wire }
}

/// Checks the startup packet of a PostgreSQL client. Returns the error message if the client is refused.
/// MySQL clients send their account later.
fn refusal(shared: &EndpointContext, lacks_tls: bool, received: &[u8]) -> Option<TerminationMessage> {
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
async fn begin_tls(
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

async fn session(
    shared: &EndpointContext,
    mut client: Conn,
    mut received: Vec<u8>,
    from: SocketAddr,
    must_encrypt: bool,
) {
    let (mut routes, wire) = (shared.routes.clone(), login_protocol(shared));
    let deadline = shared.clock.now() + shared.hold_timeout();
    let (mut failed, mut failure) = (0, None);
    let mut turn_wait_left = shared.limits().login_timeout;
    loop {
        let origin = client.origin(from);
        let mut waiting = WaitingClient {
            shared,
            arrival: Arrival::New,
            client: &mut client,
            from: from.ip(),
            origin: &origin,
            received: &mut received,
            routes: &mut routes,
            deadline,
            turn_wait_left: &mut turn_wait_left,
            failed,
            failure,
            ahead: &mut None,
        };
        let connection = match waiting.connect().await {
            Ok(connection) => connection,
            Err(HoldError::ClientGone) => {
                debug!(endpoint = %shared.kind, %from, "the client disconnected while it waited for a \
                    database");
                return;
            }
            Err(HoldError::Stopped) => {
                send_termination(shared, &mut client, &endpoint_stopped()).await;
                return;
            }
            Err(HoldError::TooManyLogins) => {
                shared.counters.refused.fetch_add(1, Relaxed);
                debug!(endpoint = %shared.kind, %from, "refused: too many logins from this address");
                let message = "trine: too many connections from this address have not logged in".to_owned();
                let refusal = TerminationMessage { message, hint: None, ..too_many_connections(shared) };
                return send_termination(shared, &mut client, &refusal).await;
            }
            Err(HoldError::Expired(why)) => {
                shared.counters.hold_expired.fetch_add(1, Relaxed);
                debug!(endpoint = %shared.kind, %from, why, "the client waited too long for a database");
                send_termination(shared, &mut client, &hold_expired_message(shared, &why)).await;
                return;
            }
        };
        failed = waiting.failed;
        let login = shared.add_login(from.ip());
        let is_raw = wire == WireProtocol::Raw;
        let may_begin_tls = is_raw && shared.tls.is_some() && !client.is_encrypted();
        if may_begin_tls && begins_tls(&received) {
            drop(connection);
            let hello = std::mem::take(&mut received);
            let Some(encrypted) = begin_tls(shared, hello, client, from, &login).await else {
                return;
            };
            (client, failure) = (encrypted, None);
            continue;
        }
        let DatabaseConnection { backend, route, target, busy, load, mut turn, .. } = connection;
        let mut server = backend.conn;
        let log = SessionLog { endpoint: shared.kind, client: from, database: target.clone() };
        let number = shared.number_session(&target);
        // After a move, the number of a database would mean another session.
        let is_followed = shared.moves_sessions()
            && (shared.wire != WireProtocol::MySql
                || number.is_some()
                || shared.dialer.node_index().is_none());
        let mut session_monitor = shared.monitor(&routes, route, target, backend.permit);
        if wire == WireProtocol::MySql && !received.is_empty() {
            // The client has sent bytes before the server's greeting. They are read after the greeting.
            client = Conn::Boxed(Box::new(PrefixedStream::new(std::mem::take(&mut received), client)));
        }
        let outcome = match wire {
            WireProtocol::MySql => {
                let number = number.as_ref().map(|own| own.number);
                let mysql_login =
                    MySqlLogin { shared, from, must_encrypt, session_monitor: &mut session_monitor, number };
                let turn_lost = poll_fn(|cx| turn.as_mut().map_or(Poll::Pending, |t| t.poll_evicted(cx)));
                tokio::select! {
                    outcome = mysql_login.begin(client, &mut server) => outcome,
                    () = login.evicted() => LoginOutcome::Closed,
                    () = turn_lost => LoginOutcome::Closed,
                }
            }
            _ => LoginOutcome::Session {
                client,
                received: received.clone(),
                tracker: Tracker::of_client(shared.wire, &received),
                is_greeted: false,
            },
        };
        let (mut unmovable, mut was_paused) = (None, false);
        let (ended, has_not_started, state, is_flushed) = match outcome {
            LoginOutcome::Session { client: is, mut received, mut tracker, is_greeted } => {
                client = is;
                // Requests that have come with the login must wait like any. MySQL's tracker holds them.
                let login_length = match (wire, received.first_chunk()) {
                    _ if !shared.dialer.reads_strongly() => usize::MAX,
                    (WireProtocol::Postgres, Some(length)) => u32::from_be_bytes(*length) as usize,
                    (WireProtocol::Raw, _) => 0,
                    _ => usize::MAX,
                };
                let requests = received.split_off(login_length.min(received.len()));
                let tracks_only_login = wire != shared.wire;
                tracker
                    .iter_mut()
                    .filter(|_| is_followed && !tracks_only_login)
                    .for_each(Tracker::follow_state);
                let (half_closed, counters) = (shared.limits().half_closed_timeout, &shared.counters);
                let limit = (!is_raw).then_some(shared.clock.patient(shared.limits().login_timeout));
                let mut relay =
                    Relay::new(&mut client, server, received, tracker, half_closed, busy, counters);
                relay.tracks_only_login = tracks_only_login;
                relay.hold_bytes(&requests);
                if may_begin_tls {
                    relay.offer_tls();
                }
                relay.face_client(&*shared.dialer, number, shared.kind);
                (relay.is_followed, relay.origin) = (is_followed, origin);
                relay.require_login(login, turn, limit, log.clone());
                let (ended, why) = Mover::run(&mut relay, shared, &mut session_monitor, from, load).await;
                (unmovable, was_paused) = (why, relay.drain);
                if ended == SessionEnd::BeginsTls {
                    let hello = relay.take_client_hello();
                    drop(relay);
                    // The database has received no bytes yet. The endpoint opens a new connection to it.
                    let login = shared.add_login(from.ip());
                    let Some(encrypted) = begin_tls(shared, hello, client, from, &login).await else {
                        return;
                    };
                    (client, failure) = (encrypted, None);
                    continue;
                }
                let has_not_started = relay.has_not_started() && !is_greeted && !is_raw;
                // The relay is dropped here, so that the database notices at once that its client is gone.
                (ended, has_not_started, relay.client_state(), relay.is_flushed())
            }
            LoginOutcome::NotStarted(is, ended) => {
                client = is;
                (ended, true, Tracker::new(wire).map(|t| t.state()), true)
            }
            LoginOutcome::Ended(is, ended, state) => {
                client = is;
                (ended, false, state, true)
            }
            LoginOutcome::Closed => return,
        };
        let again = has_not_started
            && matches!(
                ended,
                SessionEnd::Server | SessionEnd::NotReady | SessionEnd::RouteChanged | SessionEnd::PermitLost
            );
        if again {
            debug!(endpoint = %shared.kind, %from, target = %session_monitor.target,
            epoch = %session_monitor.began.epoch, ?ended, "the \
                session could not begin: trying again");
            // The client has received nothing from this database, so it can be connected to the next one.
            failed += 1;
            failure = Some(
                match ended {
                    SessionEnd::NotReady => "the database is not ready for connections",
                    SessionEnd::PermitLost => "its lease has run out, or it is being promoted",
                    _ => "the database closed the connection at once",
                }
                .to_owned(),
            );
            continue;
        }
        log.ended(ended);
        match ended {
            SessionEnd::RouteChanged => shared.counters.ended_by_route.fetch_add(1, Relaxed),
            SessionEnd::PermitLost => shared.counters.ended_by_permit.fetch_add(1, Relaxed),
            SessionEnd::LoginTimeout | SessionEnd::Refused(_) => {
                shared.counters.refused.fetch_add(1, Relaxed)
            }
            SessionEnd::SyncCancelled => shared.counters.ended_by_sync_cancel.fetch_add(1, Relaxed),
            _ => 0,
        };
        // A plain server that is lost closes an idle connection without a word. Each pool knows this case,
        // but not each error of MySQL.
        let is_lost = matches!(
            ended,
            SessionEnd::Server | SessionEnd::RouteChanged | SessionEnd::PermitLost | SessionEnd::Stopped
        );
        let is_silent = is_lost && unmovable.is_none() && shared.wire == WireProtocol::MySql;
        let last = state.filter(|state| !is_silent || state.in_request || !state.is_authenticated).and_then(
            |state| {
                let now = shared.routes.borrow();
                let termination = session_end::termination_message(
                    ended,
                    shared.kind,
                    &session_monitor.target,
                    &session_monitor.began,
                    &now,
                    &state,
                    was_paused,
                )?;
                // The request of a consumer is no transaction.
                let of_request = termination.detail.filter(|_| unmovable != Some(Unmovable::Replication));
                let detail = of_request.or(unmovable.map(Unmovable::detail));
                Some(state.format.encode(&TerminationMessage { detail, ..termination }))
            },
        );
        if ended != SessionEnd::Client && is_flushed {
            let most = shared.limits().termination_timeout;
            session_end::send_and_close(&mut client, last.as_deref(), most).await;
        }
        return;
    }
}

/// Forwards a cancel request to all targets of the route (a writer has one). Only the database that runs the
/// session knows the key in the request.
async fn cancel(shared: &EndpointContext, mut client: Conn, packet: &[u8]) {
    let packet = &with_present_key(shared, packet).await.unwrap_or_else(|| packet.to_vec());
    let route = shared.routes.borrow().clone();
    // Without a key, an endpoint has done it. The database would only cancel the queries of a move.
    for target in route.targets().iter().filter(|_| packet.len() > 8) {
        let sent = async {
            let mut backend = shared.dialer.dial(target, route.epoch).await?;
            backend.conn.write_all(packet).await?;
            backend.conn.flush().await?;
            // The database closes the connection once the signal is sent. Any other answer is of no use to
            // the client.
            backend.conn.read(&mut [0; 64]).await
        };
        match timeout(CANCEL_TIMEOUT, sent).await {
            Ok(Ok(_)) => {
                shared.counters.cancels.fetch_add(1, Relaxed);
            }
            Ok(Err(e)) => {
                debug!(endpoint = %shared.kind, %target, error = %e,
                "a cancel request could not be forwarded")
            }
            Err(_) => debug!(endpoint = %shared.kind, %target, "a cancel request was not answered in time"),
        }
    }
    session_end::send_and_close(&mut client, None, shared.limits().termination_timeout).await;
}

/// The client of a moved session still has the key of its first database.
async fn with_present_key(shared: &EndpointContext, packet: &[u8]) -> Option<Vec<u8>> {
    let (code, key) = packet.get(4..)?.split_at_checked(4)?;
    let key = match shared.sessions.cancel(key) {
        None if shared.moves_sessions() => shared.dialer.find_cancel_key(key).await?,
        found => found?,
    };
    Some([&u32::try_from(8 + key.len()).ok()?.to_be_bytes(), code, &key].concat())
}

async fn send_termination(shared: &EndpointContext, client: &mut Conn, termination: &TerminationMessage) {
    let last = MessageFormat::initial(opening_protocol(shared)).map(|format| format.encode(termination));
    session_end::send_and_close(client, last.as_deref(), shared.limits().termination_timeout).await;
}

fn too_many_connections(shared: &EndpointContext) -> TerminationMessage {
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

fn endpoint_stopped() -> TerminationMessage {
    TerminationMessage {
        reason: TerminationReason::CannotConnect,
        message: "trine is being stopped on this node".to_owned(),
        detail: None,
        hint: Some("Connect to another node's endpoint."),
    }
}

fn hold_expired_message(shared: &EndpointContext, why: &str) -> TerminationMessage {
    let (kind, waited) = (shared.kind, shared.hold_timeout());
    let message = if waited.is_zero() {
        format!("trine: the {kind} endpoint has no available database now: {why}")
    } else {
        let waited = waited.as_secs_f64();
        format!("trine: the {kind} endpoint had no available database for {waited:.1} s: {why}")
    };
    TerminationMessage {
        reason: TerminationReason::CannotConnect,
        message,
        detail: None,
        hint: Some("Try again; \"trine status\" and \"trine events\" show what the cluster is doing."),
    }
}

//! A client's session: it is connected to one database after another, until one of them serves it.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tracing::debug;
use trine_platform::PendingConnection;
use trine_protocol::{ClientOrigin, Moment};

use super::opening::{begin_tls, login_protocol, send_termination, too_many_connections};
use crate::conn::{PrefixedStream, begins_tls};
use crate::hold::{Arrival, DatabaseConnection, HoldError, WaitingClient};
use crate::login_queue::LoginTurn;
use crate::mysql_login::{LoginOutcome, MySqlLogin};
use crate::relay::{Mover, Relay};
use crate::session_end::{self, SessionEnd};
use crate::session_log::SessionLog;
use crate::session_monitor::RouteMonitor;
use crate::shared::EndpointContext;
use crate::termination::{TerminationMessage, TerminationReason};
use crate::tracker::{SessionState, Tracker};
use crate::{Conn, Route, Unmovable, WireProtocol};

/// What lasts from one attempt to the next.
pub(super) struct Attempts<'a> {
    shared: &'a EndpointContext,
    from: SocketAddr,
    must_encrypt: bool,
    /// The protocol in which the login is read.
    wire: WireProtocol,
    routes: watch::Receiver<Route>,
    /// What the client has sent so far. Each database gets it.
    received: Vec<u8>,
    /// When the client has waited for a database long enough.
    deadline: Moment,
    turn_wait_left: Duration,
    failed: u32,
    /// Why the last attempt has failed.
    failure: Option<String>,
}

/// How an attempt has ended.
struct Ending {
    cause: SessionEnd,
    /// Whether the client has received nothing from this database, so that it can be connected to another.
    has_not_started: bool,
    state: Option<SessionState>,
    /// Whether the client has got only whole messages, so that another one can follow.
    is_flushed: bool,
    unmovable: Option<Unmovable>,
    was_paused: bool,
}

impl Ending {
    fn in_login(cause: SessionEnd, has_not_started: bool, state: Option<SessionState>) -> Self {
        Self { cause, has_not_started, state, is_flushed: true, unmovable: None, was_paused: false }
    }

    /// Why the attempt has failed, if another one is to follow.
    fn reason_to_retry(&self) -> Option<&'static str> {
        let why = match self.cause {
            SessionEnd::NotReady => "the database is not ready for connections",
            SessionEnd::PermitLost => "its lease has run out, or it is being promoted",
            SessionEnd::Server | SessionEnd::RouteChanged => "the database closed the connection at once",
            _ => return None,
        };
        self.has_not_started.then_some(why)
    }
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        shared: &'a EndpointContext,
        received: Vec<u8>,
        from: SocketAddr,
        must_encrypt: bool,
    ) -> Self {
        Self {
            shared,
            from,
            must_encrypt,
            received,
            wire: login_protocol(shared),
            routes: shared.routes.clone(),
            deadline: shared.clock.now() + shared.hold_timeout(),
            turn_wait_left: shared.limits().login_timeout,
            failed: 0,
            failure: None,
        }
    }

    /// Serves the session to its end.
    pub(super) async fn run(&mut self, mut client: Conn) {
        while let Some(next) = self.next_attempt(client).await {
            client = next;
        }
    }

    /// Returns the client if it needs another attempt.
    async fn next_attempt(&mut self, mut client: Conn) -> Option<Conn> {
        let origin = client.origin(self.from);
        let connection = self.wait_for_database(&mut client, &origin).await?;
        let login = self.shared.add_login(self.from.ip());
        if self.may_begin_tls(&client) && begins_tls(&self.received) {
            drop(connection);
            let hello = std::mem::take(&mut self.received);
            begin_tls(self.shared, hello, client, self.from, &login).await
        } else {
            self.log_in_and_relay(client, origin, connection, login).await
        }
    }

    fn may_begin_tls(&self, client: &Conn) -> bool {
        self.wire == WireProtocol::Raw && self.shared.tls.is_some() && !client.is_encrypted()
    }

    /// `None`: the client has left, or was told why it gets no database.
    async fn wait_for_database(
        &mut self,
        client: &mut Conn,
        origin: &ClientOrigin,
    ) -> Option<DatabaseConnection> {
        let Self { shared, from, .. } = *self;
        let mut waiting = WaitingClient {
            shared,
            arrival: Arrival::New,
            client,
            from: from.ip(),
            origin,
            received: &mut self.received,
            routes: &mut self.routes,
            deadline: self.deadline,
            turn_wait_left: &mut self.turn_wait_left,
            failed: self.failed,
            failure: self.failure.take(),
            ahead: &mut None,
        };
        let refusal = match waiting.connect().await {
            Ok(connection) => {
                self.failed = waiting.failed;
                return Some(connection);
            }
            Err(HoldError::ClientGone) => {
                debug!(endpoint = %shared.kind, %from, "the client disconnected while it waited for a \
                    database");
                return None;
            }
            Err(HoldError::Stopped) => endpoint_stopped(),
            Err(HoldError::TooManyLogins) => {
                shared.counters.refused.fetch_add(1, Relaxed);
                debug!(endpoint = %shared.kind, %from, "refused: too many logins from this address");
                let message = "trine: too many connections from this address have not logged in".to_owned();
                TerminationMessage { message, hint: None, ..too_many_connections(shared) }
            }
            Err(HoldError::Expired(why)) => {
                shared.counters.hold_expired.fetch_add(1, Relaxed);
                debug!(endpoint = %shared.kind, %from, why, "the client waited too long for a database");
                hold_expired_message(shared, &why)
            }
        };
        send_termination(shared, client, &refusal).await;
        None
    }

    /// Lets the client log in at a database, and relays the session. Returns the client if it needs another
    /// connection.
    async fn log_in_and_relay(
        &mut self,
        client: Conn,
        origin: ClientOrigin,
        connection: DatabaseConnection,
        login: PendingConnection,
    ) -> Option<Conn> {
        let Self { shared, from, wire, .. } = *self;
        let (is_raw, may_begin_tls) = (wire == WireProtocol::Raw, self.may_begin_tls(&client));
        let DatabaseConnection { backend, route, target, busy, load, mut turn, .. } = connection;
        let mut server = backend.conn;
        let log = SessionLog { endpoint: shared.kind, client: from, database: target.clone() };
        let number = shared.number_session(&target);
        // After a move, the number of a database would mean another session.
        let is_followed = shared.moves_sessions()
            && (shared.wire != WireProtocol::MySql
                || number.is_some()
                || shared.dialer.node_index().is_none());
        let mut monitor = shared.monitor(&self.routes, route, target, backend.permit);
        let own_number = number.as_ref().map(|own| own.number);
        let (client, ending) =
            match self.greet(client, &mut server, &mut monitor, own_number, (&login, &mut turn)).await {
                LoginOutcome::Session { mut client, mut received, mut tracker, is_greeted } => {
                    let requests = self.split_off_requests(&mut received);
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
                    let (cause, unmovable) = Mover::run(&mut relay, shared, &mut monitor, from, load).await;
                    if cause == SessionEnd::BeginsTls {
                        let hello = relay.take_client_hello();
                        drop(relay);
                        // The database has received no bytes yet. The endpoint opens a new connection to it.
                        return begin_tls(shared, hello, client, from, &shared.add_login(from.ip())).await;
                    }
                    let ending = Ending {
                        cause,
                        has_not_started: relay.has_not_started() && !is_greeted && !is_raw,
                        state: relay.client_state(),
                        is_flushed: relay.is_flushed(),
                        unmovable,
                        was_paused: relay.drain,
                    };
                    // The database notices at once that its client is gone.
                    drop(relay);
                    (client, ending)
                }
                LoginOutcome::NotStarted(client, cause) => {
                    (client, Ending::in_login(cause, true, Tracker::new(wire).map(|t| t.state())))
                }
                LoginOutcome::Ended(client, cause, state) => (client, Ending::in_login(cause, false, state)),
                LoginOutcome::Closed => return None,
            };
        if let Some(why) = ending.reason_to_retry() {
            debug!(endpoint = %shared.kind, %from, target = %monitor.target, epoch = %monitor.began.epoch,
                ended = ?ending.cause, "the session could not begin: trying again");
            (self.failed, self.failure) = (self.failed + 1, Some(why.to_owned()));
            return Some(client);
        }
        log.ended(ending.cause);
        close(shared, client, &monitor, ending).await;
        None
    }

    /// In MySQL's protocol, passes the database's greeting on, and answers a request for TLS. The client
    /// loses this attempt if another one needs its place among the logins, or its turn.
    async fn greet(
        &mut self,
        mut client: Conn,
        server: &mut Conn,
        session_monitor: &mut RouteMonitor,
        number: Option<u32>,
        (login, turn): (&PendingConnection, &mut Option<LoginTurn>),
    ) -> LoginOutcome {
        let Self { shared, from, must_encrypt, .. } = *self;
        if self.wire != WireProtocol::MySql {
            let (received, tracker) =
                (self.received.clone(), Tracker::of_client(shared.wire, &self.received));
            return LoginOutcome::Session { client, received, tracker, is_greeted: false };
        }
        if !self.received.is_empty() {
            // The client has sent bytes before the server's greeting. They are read after the greeting.
            client = Conn::Boxed(Box::new(PrefixedStream::new(std::mem::take(&mut self.received), client)));
        }
        let mysql_login = MySqlLogin { shared, from, must_encrypt, session_monitor, number };
        let turn_lost = poll_fn(|cx| turn.as_mut().map_or(Poll::Pending, |t| t.poll_evicted(cx)));
        tokio::select! {
            outcome = mysql_login.begin(client, server) => outcome,
            () = login.evicted() => LoginOutcome::Closed,
            () = turn_lost => LoginOutcome::Closed,
        }
    }

    /// Requests that have come with the login must wait for a strong read like any. MySQL's tracker holds
    /// them.
    fn split_off_requests(&self, received: &mut Vec<u8>) -> Vec<u8> {
        let login_length = match (self.wire, received.first_chunk()) {
            _ if !self.shared.dialer.reads_strongly() => usize::MAX,
            (WireProtocol::Postgres, Some(length)) => u32::from_be_bytes(*length) as usize,
            (WireProtocol::Raw, _) => 0,
            _ => usize::MAX,
        };
        received.split_off(login_length.min(received.len()))
    }
}

/// Counts the end of a session, and tells the client about it.
async fn close(shared: &EndpointContext, mut client: Conn, monitor: &RouteMonitor, ending: Ending) {
    let Ending { cause, state, is_flushed, unmovable, was_paused, .. } = ending;
    match cause {
        SessionEnd::RouteChanged => shared.counters.ended_by_route.fetch_add(1, Relaxed),
        SessionEnd::PermitLost => shared.counters.ended_by_permit.fetch_add(1, Relaxed),
        SessionEnd::LoginTimeout | SessionEnd::Refused(_) => shared.counters.refused.fetch_add(1, Relaxed),
        SessionEnd::SyncCancelled => shared.counters.ended_by_sync_cancel.fetch_add(1, Relaxed),
        _ => 0,
    };
    // A plain server that is lost closes an idle connection without a word. Each pool knows this case,
    // but not each error of MySQL.
    let is_lost = matches!(
        cause,
        SessionEnd::Server | SessionEnd::RouteChanged | SessionEnd::PermitLost | SessionEnd::Stopped
    );
    let is_silent = is_lost && unmovable.is_none() && shared.wire == WireProtocol::MySql;
    let last =
        state.filter(|state| !is_silent || state.in_request || !state.is_authenticated).and_then(|state| {
            let now = shared.routes.borrow();
            let termination = session_end::termination_message(
                cause,
                shared.kind,
                &monitor.target,
                &monitor.began,
                &now,
                &state,
                was_paused,
            )?;
            // The request of a consumer is no transaction.
            let of_request = termination.detail.filter(|_| unmovable != Some(Unmovable::Replication));
            let detail = of_request.or(unmovable.map(Unmovable::detail));
            Some(state.format.encode(&TerminationMessage { detail, ..termination }))
        });
    if cause != SessionEnd::Client && is_flushed {
        let most = shared.limits().termination_timeout;
        session_end::send_and_close(&mut client, last.as_deref(), most).await;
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

//! Clients that wait for a database.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{Ordering::Relaxed, Ordering::SeqCst, fence};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::debug;
use trine_protocol::{ClientOrigin, Moment};

use crate::counters::{BusySession, HeldSession};
use crate::keyed_counter::KeyedCount;
use crate::login_ahead::LoginAhead;
use crate::login_queue::LoginTurn;
use crate::postgres::EarlyLogin;
use crate::shared::EndpointContext;
use crate::{Backend, Conn, Route, Target, WireProtocol};

/// A waiting client is read until it has sent this many bytes, its startup packet included.
const MAX_BUFFERED: usize = 16 * 1024;
/// The same for a client that has logged in. Its disconnect shows only behind all of its bytes.
pub(crate) const MAX_HELD: usize = 1 << 20;
/// The shortest and the longest wait between two attempts while the route does not change. Each wait is twice
/// as long as the one before.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(160));

/// An open connection to a database.
pub(crate) struct DatabaseConnection {
    pub(crate) backend: Backend,
    pub(crate) route: Route,
    pub(crate) target: Target,
    pub(crate) busy: BusySession,
    pub(crate) load: KeyedCount<Target>,
    /// The client's turn to log in. `None`: the protocol is unknown.
    pub(crate) turn: Option<LoginTurn>,
    /// Set if the connection has logged in before the promotion.
    pub(crate) early: Option<Box<EarlyLogin>>,
}

/// Why no database was reached.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HoldError {
    /// The client has disconnected.
    ClientGone,
    /// The hold limit has passed. The text says why there was no database.
    Expired(String),
    /// Other clients of the same address take too long to log in.
    TooManyLogins,
    /// The endpoint is stopping.
    Stopped,
}

/// Why a client needs a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    New,
    /// It has logged in before, so it does not wait behind new clients.
    Moved,
    /// Like `Moved`, and it must not miss a notification.
    Listener,
}

/// A client that waits for a database, with the bytes that it has sent and its deadline.
pub(crate) struct WaitingClient<'a> {
    pub(crate) shared: &'a EndpointContext,
    pub(crate) arrival: Arrival,
    pub(crate) client: &'a mut Conn,
    pub(crate) from: IpAddr,
    pub(crate) origin: &'a ClientOrigin,
    /// The bytes that the client has sent: its startup packet, and possibly more.
    pub(crate) received: &'a mut Vec<u8>,
    pub(crate) routes: &'a mut watch::Receiver<Route>,
    pub(crate) deadline: Moment,
    /// How much longer the client may wait for turns to log in, over all of its attempts.
    pub(crate) turn_wait_left: &'a mut Duration,
    /// The number of failed attempts.
    pub(crate) failed: u32,
    /// Why the last attempt failed.
    pub(crate) failure: Option<String>,
    pub(crate) ahead: &'a mut Option<LoginAhead>,
}

impl WaitingClient<'_> {
    /// Waits for a route and dials its targets, until there is a connection.
    pub(crate) async fn connect(&mut self) -> Result<DatabaseConnection, HoldError> {
        let shared = self.shared;
        let mut held = None;
        // If the last attempt failed, wait first, so that the database is not flooded with connections.
        let mut pause = self.failed > 0;
        loop {
            let route = self.routes.borrow_and_update().clone();
            let targets = route.open_targets();
            if targets.is_empty() || pause {
                pause = false;
                held.get_or_insert_with(|| HeldSession::begin(&shared.counters, &*shared.clock));
                let wait = (!targets.is_empty()).then(|| backoff(self.failed));
                if self.wait(wait).await? == WaitOutcome::Expired {
                    let why = match &self.failure {
                        Some(failure) if !targets.is_empty() => {
                            format!("{route} can't be reached: {failure}")
                        }
                        _ => route.hold_reason(self.shared.kind),
                    };
                    return Err(HoldError::Expired(why));
                }
                continue;
            }
            let Some(turn) = self.wait_for_turn().await? else { continue };
            // The loads of the targets change while the client waits for its turn.
            let mut order = shared.order_targets(&route, self.from);
            if self.arrival == Arrival::Moved && self.failed > 0 {
                // The first choice may accept connections, and yet be too far behind.
                order.sort();
                let turn = (self.failed as usize).checked_rem(order.len()).unwrap_or(0);
                order.rotate_left(turn);
            }
            for target in order {
                match self.dial(&route, &target).await? {
                    DialOutcome::Connected(r) => {
                        // Nothing shows when a client of an unknown protocol has logged in.
                        let turn = (shared.wire != WireProtocol::Raw).then_some(turn);
                        return Ok(DatabaseConnection { turn, ..*r });
                    }
                    DialOutcome::Outdated => break,
                    DialOutcome::Failed(e) => {
                        self.shared.counters.failed_dials.fetch_add(1, Relaxed);
                        debug!(endpoint = %self.shared.kind, %target, epoch = %route.epoch, error = %e, "no \
                            connection to the database");
                        self.failure = Some(e.to_string());
                    }
                }
            }
            if !self.routes.has_changed().unwrap_or(true) {
                self.failed += 1;
                pause = true;
            }
        }
    }

    async fn dial(&mut self, route: &Route, target: &Target) -> Result<DialOutcome, HoldError> {
        let shared = self.shared;
        // The session is counted before the route is checked again. A switchover first pauses the endpoint
        // and then reads the count. So either the count includes this session, or this session sees the
        // pause.
        let busy = shared.busy.increment();
        fence(SeqCst);
        if self.routes.has_changed().unwrap_or(true) {
            return Ok(DialOutcome::Outdated);
        }
        let load = shared.loads.increment(target.clone());
        let mut routes = self.routes.clone();
        let listens = self.arrival == Arrival::Listener;
        let ahead = self.ahead.take_if(|ahead| ahead.epoch < route.epoch).filter(|_| !listens);
        let (stream, early) = ahead.and_then(|ahead| ahead.finish(target)).unzip();
        let dial = match stream {
            Some(stream) => shared.dialer.adopt(target, route.epoch, stream),
            None => shared.dialer.dial_for(target, route.epoch, self.origin, listens),
        };
        // Otherwise a starved node would spend its time on handshakes that were given up already.
        let limit = shared.clock.patient(shared.limits().dial_timeout);
        let connecting = timeout(limit, dial);
        let dialled = tokio::select! {
            biased;
            () = shared.stop.wait() => return Err(HoldError::Stopped),
            () = poll_fn(|cx| poll_disconnect(self.client, self.received, self.arrival, cx)) => {
                return Err(HoldError::ClientGone);
            }
            _ = routes.changed() => return Ok(DialOutcome::Outdated),
            dialled = connecting => dialled,
        };
        Ok(match dialled {
            Ok(Ok(backend)) if backend.permit.as_ref().is_some_and(|p| !p.valid()) => {
                DialOutcome::Failed(io::Error::other("its lease has run out, or it is being promoted"))
            }
            Ok(Ok(backend)) => {
                let (route, target) = (route.clone(), target.clone());
                DialOutcome::Connected(Box::new(DatabaseConnection {
                    backend,
                    route,
                    target,
                    busy,
                    load,
                    turn: None,
                    early,
                }))
            }
            Ok(Err(e)) => DialOutcome::Failed(e),
            Err(_) => DialOutcome::Failed(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no answer within {} ms", limit.as_millis()),
            )),
        })
    }

    /// Waits until the client may begin its login, or its move. `None`: there is a newer route.
    ///
    /// A client that waits for a route has no turn, so any number of clients can wait for a failover.
    async fn wait_for_turn(&mut self) -> Result<Option<LoginTurn>, HoldError> {
        let shared = self.shared;
        let is_login = self.arrival == Arrival::New && shared.wire != WireProtocol::Raw;
        let pending = is_login.then(|| shared.add_login(self.from));
        let evicted = async {
            pending.as_ref()?.evicted().await;
            Some(())
        };
        let mut routes = self.routes.clone();
        let (began, left) = (Instant::now(), *self.turn_wait_left);
        let logins = shared.login_queues.borrow().clone();
        let (queues, from) = match self.arrival {
            _ if is_login => (&*logins, self.from),
            // The other sessions wait for the listeners, and must not take their turns meanwhile.
            Arrival::Listener => (&shared.listener_queue, Ipv4Addr::UNSPECIFIED.into()),
            Arrival::New | Arrival::Moved => (&shared.dial_queue, Ipv4Addr::UNSPECIFIED.into()),
        };
        let entered = queues.enter(from, shared.limits().login_eviction_age(), &*shared.clock);
        // The patience grows only after a storm of logins has begun.
        let late = async {
            while began.elapsed() < shared.clock.patient(left) {
                tokio::time::sleep_until(began + shared.clock.patient(left)).await;
            }
        };
        let outcome = tokio::select! {
            biased;
            () = shared.stop.wait() => Err(HoldError::Stopped),
            Some(()) = evicted => Err(HoldError::TooManyLogins),
            turn = entered => turn.map(Some).map_err(|_| HoldError::Stopped),
            () = poll_fn(|cx| poll_disconnect(self.client, self.received, self.arrival, cx)) => {
                Err(HoldError::ClientGone)
            }
            changed = routes.changed() => changed.map(|()| None).map_err(|_| HoldError::Stopped),
            () = late => Err(HoldError::TooManyLogins),
        };
        *self.turn_wait_left = left.saturating_sub(began.elapsed());
        outcome
    }

    /// Waits until the route changes, but no longer than `most` and the client's deadline.
    async fn wait(&mut self, most: Option<Duration>) -> Result<WaitOutcome, HoldError> {
        let left = self.shared.clock.now().until(self.deadline);
        // The limit drops to zero when it is known that no database will come.
        if left.is_zero() || self.shared.hold_timeout().is_zero() {
            return Ok(WaitOutcome::Expired);
        }
        tokio::select! {
            biased;
            () = self.shared.stop.wait() => Err(HoldError::Stopped),
            () = poll_fn(|cx| poll_disconnect(self.client, self.received, self.arrival, cx)) => {
                Err(HoldError::ClientGone)
            }
            changed = self.routes.changed() => {
                changed.map(|()| WaitOutcome::Retry).map_err(|_| HoldError::Stopped)
            }
            () = tokio::time::sleep(most.map_or(left, |m| m.min(left))) => Ok(WaitOutcome::Retry),
        }
    }
}

#[derive(PartialEq, Eq)]
enum WaitOutcome {
    /// The route may have changed, or the next attempt is due.
    Retry,
    /// The hold limit has passed.
    Expired,
}

enum DialOutcome {
    Connected(Box<DatabaseConnection>),
    /// There is a newer route.
    Outdated,
    Failed(io::Error),
}

fn backoff(failed: u32) -> Duration {
    (BACKOFF.0 * 2u32.saturating_pow(failed.saturating_sub(1).min(8))).min(BACKOFF.1)
}

/// Completes when the client has disconnected. Bytes that the client sends in the meantime are added to
/// `received`.
fn poll_disconnect(
    client: &mut Conn,
    received: &mut Vec<u8>,
    arrival: Arrival,
    cx: &mut Context<'_>,
) -> Poll<()> {
    let mut buf = [0; 1024];
    let most = if arrival == Arrival::New { MAX_BUFFERED } else { MAX_HELD };
    while received.len() < most {
        match client.poll_read_into(cx, &mut buf) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(n)) if n > 0 => received.extend(buf.get(..n).unwrap_or_default()),
            Poll::Ready(_) => return Poll::Ready(()),
        }
    }
    Poll::Pending
}

//! The state that all sessions of an endpoint share.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::watch;
use trine_platform::{Clock, PendingConnection, PendingConnections, RateLimitedLog};

use crate::counters::{BusySessions, CountGuard, Counters};
use crate::keyed_counter::KeyedCounter;
use crate::login_queue::LoginQueues;
use crate::session_monitor::{RouteMonitor, StopSignal};
use crate::session_numbers::{SessionNumber, SessionNumbers};
use crate::session_registry::SessionRegistry;
use crate::session_state::MoveContext;
use crate::weighted_choice::{Candidate, choose};
use crate::{Dialer, EndpointKind, EndpointLimits, Permit, Route, Target, WireProtocol};

/// The state that all sessions of an endpoint share.
pub(crate) struct EndpointContext {
    pub(crate) kind: EndpointKind,
    pub(crate) wire: WireProtocol,
    pub(crate) limits: watch::Sender<Arc<EndpointLimits>>,
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) routes: watch::Receiver<Route>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) tls: Option<Arc<rustls::ServerConfig>>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) busy: BusySessions,
    pub(crate) stop: StopSignal,
    /// Connections in their startup phase.
    pub(crate) starting: PendingConnections,
    /// Sessions whose clients have not logged in yet.
    pub(crate) logins: PendingConnections,
    /// Limits the logins of each client address.
    pub(crate) login_queues: watch::Sender<Arc<LoginQueues>>,
    /// The turns of sessions that move, and of clients of an unknown protocol. If thousands dialled at once,
    /// each handshake would be too slow, and would begin again.
    pub(crate) dial_queue: LoginQueues,
    /// The same for listeners that move.
    pub(crate) listener_queue: LoginQueues,
    /// The number of sessions of each target.
    pub(crate) loads: KeyedCounter<Target>,
    /// The number of sessions of each client address.
    pub(crate) clients: KeyedCounter<IpAddr>,
    /// Limits the log lines about connections without a valid PROXY header.
    pub(crate) proxy_error_log: RateLimitedLog,
    pub(crate) next_target: AtomicUsize,
    pub(crate) numbers: SessionNumbers,
    pub(crate) sessions: SessionRegistry,
}

/// A connection in its startup phase.
pub(crate) struct StartingConnection<'a> {
    pub(crate) _counted: CountGuard<'a>,
    pub(crate) pending: PendingConnection,
}

impl EndpointContext {
    pub(crate) fn limits(&self) -> Arc<EndpointLimits> {
        self.limits.borrow().clone()
    }

    /// How long a new connection waits for a database.
    pub(crate) fn hold_timeout(&self) -> Duration {
        if self.kind == EndpointKind::Instance { Duration::ZERO } else { self.limits().hold_timeout }
    }

    /// Registers a connection in its startup phase. If there are [`EndpointLimits::max_starting`] already,
    /// the oldest one from the address with the most of them is closed. So many are not real clients.
    pub(crate) fn add_starting(&self, from: IpAddr) -> PendingConnection {
        self.starting.add(from, self.limits().max_starting())
    }

    /// Registers a session whose client has not logged in. [`EndpointLimits::max_connections`] limits their
    /// number: only then is one of them closed to make room.
    pub(crate) fn add_login(&self, from: IpAddr) -> PendingConnection {
        self.logins.add(from, usize::MAX)
    }

    /// Numbers a session with `target`. `None`: the client gets the database's own number.
    pub(crate) fn number_session(&self, target: &Target) -> Option<SessionNumber<'_>> {
        if self.wire != WireProtocol::MySql || !(self.kind == EndpointKind::Reader || self.moves_sessions()) {
            return None;
        }
        self.numbers.add(self.dialer.node_index()?, target)
    }

    pub(crate) fn moves_sessions(&self) -> bool {
        self.kind != EndpointKind::Instance && self.dialer.moves_sessions()
    }

    /// For a session that is at rest from now on.
    pub(crate) fn move_context<'a>(&'a self, target: &'a Target) -> MoveContext<'a> {
        let (answers, is_reader) = (&self.sessions.answers, self.kind == EndpointKind::Reader);
        MoveContext {
            dialer: &*self.dialer,
            target,
            answers,
            rests_since: answers.last_question(),
            is_reader,
        }
    }

    /// The monitor of a session that was connected to `target` under the route `began`.
    pub(crate) fn monitor(
        &self,
        routes: &watch::Receiver<Route>,
        began: Route,
        target: Target,
        permit: Option<Arc<dyn Permit>>,
    ) -> RouteMonitor {
        let (routes, orders, stop) = (routes.clone(), self.sessions.orders.subscribe(), self.stop.clone());
        RouteMonitor { kind: self.kind, routes, orders, began, target, permit, stop }
    }

    /// The databases that a session can be connected to now.
    pub(crate) fn open_targets(&self, route: &Route) -> Vec<Target> {
        let mut targets = route.open_targets();
        targets.retain(|target| !self.sessions.orders.borrow().leaving.contains(target));
        targets
    }

    /// The order in which to try a route's targets. Targets with the fewest sessions from all nodes come
    /// first, equal targets take turns, and spare targets come last. This node's database may have a third
    /// more, because its sessions need no second relay. With read replicas, the first target is
    /// [chosen by weight](choose). A client that leads a dump gets that dump's database.
    pub(crate) fn order_targets(&self, route: &Route, client: IpAddr) -> Vec<Target> {
        let mut order = self.open_targets(route);
        // A dump's lock can hold up replay, and strong readers at the same address must then get elsewhere.
        let is_usable = |one: &Target| {
            order.contains(one) && !(self.dialer.reads_strongly() && route.spare.contains(one))
        };
        if order.len() > 1
            && let Some(dumped) = self.sessions.dumped_by(client).into_iter().find(is_usable)
        {
            return vec![dumped];
        }
        if order.len() > 1 {
            let turn = self.next_target.fetch_add(1, Relaxed) % order.len();
            order.rotate_left(turn);
            order.sort_by_cached_key(|target| {
                let own = self.loads.counts().get(target).copied().unwrap_or(0);
                let sessions = own.saturating_add(self.dialer.foreign_sessions(target));
                let is_far = *target != Target::Local;
                (
                    route.spare.contains(target),
                    sessions - if is_far { 0 } else { sessions.div_ceil(4) },
                    is_far,
                )
            });
        }
        if route.has_open_replica() { self.order_by_weight(route, order) } else { order }
    }

    fn order_by_weight(&self, route: &Route, order: Vec<Target>) -> Vec<Target> {
        let weigh = |target: Target| {
            let weight = if route.spare.contains(&target) { 0.0 } else { self.dialer.weight(&target) };
            let sessions = self.loads.counts().get(&target).copied().unwrap_or(0);
            (target, Candidate { weight, sessions })
        };
        let mut weighed: Vec<(Target, Candidate)> = order.into_iter().map(weigh).collect();
        weighed.sort_by_key(|(_, candidate)| candidate.weight <= 0.0);
        let (mut order, candidates): (Vec<Target>, Vec<Candidate>) = weighed.into_iter().unzip();
        if let Some(first) = choose(&candidates, &mut rand::rng()).and_then(|at| order.get_mut(..=at)) {
            first.rotate_right(1);
        }
        order
    }
}

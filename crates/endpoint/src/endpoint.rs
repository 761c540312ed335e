//! The endpoint: accepts clients' connections, and connects them to a database.

mod moves;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};
use trine_platform::{BoxFuture, Clock, MoveToRuntime, PendingConnections, RateLimitedLog, RelayThreads};

use crate::conn::EndpointListener;
use crate::counters::{BusySessions, CountGuard, Counters};
use crate::keyed_counter::KeyedCounter;
use crate::login_queue::{DIALS_AT_ONCE, LoginQueues};
use crate::session;
use crate::session_monitor::StopSignal;
use crate::session_numbers::SessionNumbers;
use crate::session_registry::SessionRegistry;
use crate::shared::{EndpointContext, StartingConnection};
use crate::{Dialer, EndpointKind, EndpointLimits, Route, Target, WireProtocol};

/// An endpoint of one node. Clones refer to the same endpoint.
#[derive(Clone)]
pub struct Endpoint {
    shared: Arc<EndpointContext>,
}

impl Endpoint {
    /// Creates an endpoint that follows the newest route in `routes`. With `tls`, clients that request TLS
    /// get it, with the certificate in `tls`. Without `tls`, PostgreSQL clients are told that there is no
    /// TLS, and MySQL clients can use TLS if the database offers it. The endpoint stops when the sender of
    /// `routes` is dropped.
    #[must_use]
    pub fn new(
        kind: EndpointKind,
        wire: WireProtocol,
        limits: EndpointLimits,
        dialer: Arc<dyn Dialer>,
        routes: watch::Receiver<Route>,
        clock: Arc<dyn Clock>,
        tls: Option<Arc<rustls::ServerConfig>>,
    ) -> Self {
        // PostgreSQL clients that begin directly with TLS (libpq 17) require this protocol name (ALPN).
        let tls = tls.map(|config| {
            let mut config = (*config).clone();
            config.alpn_protocols =
                if wire == WireProtocol::Postgres { vec![b"postgresql".to_vec()] } else { vec![] };
            Arc::new(config)
        });
        let shared = EndpointContext {
            dial_queue: LoginQueues::new(DIALS_AT_ONCE),
            listener_queue: LoginQueues::new(DIALS_AT_ONCE),
            login_queues: watch::Sender::new(Arc::new(LoginQueues::new(limits.max_logins_per_address))),
            kind,
            wire,
            limits: watch::Sender::new(Arc::new(limits)),
            dialer,
            routes,
            clock,
            tls,
            counters: Arc::default(),
            busy: BusySessions::default(),
            stop: StopSignal::default(),
            starting: PendingConnections::default(),
            logins: PendingConnections::default(),
            loads: KeyedCounter::default(),
            clients: KeyedCounter::default(),
            proxy_error_log: RateLimitedLog::new(Duration::from_secs(10)),
            next_target: AtomicUsize::new(0),
            numbers: SessionNumbers::new(kind),
            sessions: SessionRegistry::new(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Uses other limits for the connections that come from now on. No session ends.
    /// [`EndpointLimits::require_tls`] belongs to the certificate, and stays as it is.
    pub fn set_limits(&self, limits: EndpointLimits) {
        let old = self.shared.limits();
        if limits.max_logins_per_address != old.max_logins_per_address {
            self.shared.login_queues.send_replace(Arc::new(LoginQueues::new(limits.max_logins_per_address)));
        }
        let EndpointLimits { require_tls, exempts_loopback, .. } = *old;
        self.shared.limits.send_replace(Arc::new(EndpointLimits { require_tls, exempts_loopback, ..limits }));
    }

    /// The number of sessions that a pause ([`Route::drain`]) has not stopped yet. Without a pause, these are
    /// all sessions that have a database. After a pause has been sent, 0 means that no transaction is open
    /// and that none will begin.
    #[must_use]
    pub fn busy(&self) -> BusySessions {
        self.shared.busy.clone()
    }

    /// The number of sessions of each client address.
    #[must_use]
    pub fn clients(&self) -> BTreeMap<IpAddr, usize> {
        self.shared.clients.counts().iter().map(|(address, count)| (*address, *count)).collect()
    }

    /// The database of the session that this endpoint has given `number`, and the database's number for it.
    #[must_use]
    pub fn find_session(&self, number: u32) -> Option<(Target, u32)> {
        self.shared.numbers.find(number)
    }

    /// The counters of this endpoint.
    #[must_use]
    pub fn counters(&self) -> Arc<Counters> {
        self.shared.counters.clone()
    }

    /// Accepts connections until `shutdown` is cancelled, and runs their sessions on the threads of `relays`.
    /// Then it ends the sessions, and returns when they are closed. Several calls can run at once, with one
    /// listener each. When one of them stops, the whole endpoint stops permanently.
    ///
    /// The caller's thread accepts the connections. A flood keeps this thread busy, so the thread must not
    /// have real-time priority.
    pub fn run<'a>(
        &'a self,
        listener: impl Into<EndpointListener>,
        relays: &'a RelayThreads,
        shutdown: CancellationToken,
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.accept_connections(listener.into(), relays, shutdown))
    }

    async fn accept_connections(
        &self,
        mut incoming: EndpointListener,
        relays: &RelayThreads,
        shutdown: CancellationToken,
    ) {
        let shared = &self.shared;
        let sessions = TaskTracker::new();
        let (mut routes, mut orders) = (shared.routes.clone(), shared.sessions.orders.subscribe());
        let on = incoming.local_addr().map(|a| a.to_string()).unwrap_or_default();
        info!(endpoint = %shared.kind, on, to = %*routes.borrow_and_update(), "endpoint open");
        let mut is_closing = false;
        while !is_closing {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                _ = orders.changed() => is_closing = orders.borrow().closing.is_some(),
                changed = routes.changed() => match changed {
                    Ok(()) => {
                        let now = routes.borrow_and_update();
                        if !now.drain {
                            shared.sessions.answers.clear();
                        }
                        info!(endpoint = %shared.kind, epoch = %now.epoch, to = %*now, "endpoint has a new \
                            route");
                    }
                    Err(_) => break,
                },
                accepted = incoming.accept(shared.limits().response_timeout) => match accepted {
                    Ok((conn, from)) => self.start_session(&sessions, relays, conn, from),
                    Err(e) => Self::on_accept_error(shared.kind, &e).await,
                },
            }
        }
        drop(incoming);
        if is_closing {
            shutdown.cancelled().await;
        }
        shared.stop.set();
        sessions.close();
        // Each session limits the time for its own last message.
        let most = shared.limits().termination_timeout + Duration::from_secs(1);
        if tokio::time::timeout(most, sessions.wait()).await.is_err() {
            warn!(endpoint = %shared.kind, sessions = sessions.len(), "the endpoint has stopped, but some \
                sessions have not ended");
        }
    }

    fn start_session(
        &self,
        sessions: &TaskTracker,
        relays: &RelayThreads,
        conn: crate::Conn,
        from: std::net::SocketAddr,
    ) {
        let shared = self.shared.clone();
        shared.counters.accepted.fetch_add(1, Relaxed);
        let slot = relays.reserve();
        let handle = slot.handle();
        let session = async move {
            let _slot = slot;
            let shared = &*shared;
            // A connection that can't be moved to this thread is closed: there is no memory, or the client
            // has already disconnected.
            let Ok(conn) = conn.move_to_runtime() else { return };
            let starting = StartingConnection {
                _counted: CountGuard::increment(&shared.counters.starting),
                pending: shared.add_starting(from.ip()),
            };
            crate::backlog::serve(conn, |conn| session::serve(shared, conn, from, starting)).await;
        };
        sessions.spawn_on(session, &handle);
    }

    async fn on_accept_error(kind: EndpointKind, error: &io::Error) {
        let gone = matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset);
        if !gone {
            // The process is out of file descriptors or memory. The connection waits in the kernel, and
            // retries without a pause would only use up the processor.
            warn!(endpoint = %kind, %error, "can't accept a connection");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

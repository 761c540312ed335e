//! The remote side of forwarded sessions. Another node's endpoint forwards its client's session to this
//! node's database.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trine_platform::BoxFuture;

use crate::counters::{BusySessions, Counters};
use crate::relay::Relay;
use crate::session_end::SessionEnd;
use crate::session_monitor::{Decision, SessionMonitor};
use crate::tracker::Tracker;
use crate::{Conn, EndpointLimits, Permit, WireProtocol};

/// The settings for serving forwarded sessions.
#[derive(Clone)]
pub struct ForwardedSession {
    /// The protocol of the session. With [`WireProtocol::Raw`], a pause (`drain`) can't detect the end of a
    /// transaction.
    pub wire: WireProtocol,
    /// The lease, checked before every write towards the client. `None`: the database is a standby.
    pub permit: Option<Arc<dyn Permit>>,
    /// Ends the session at once when cancelled. No more bytes are forwarded.
    pub cancel: CancellationToken,
    /// Whether sessions are paused between two transactions, as with [`Route::drain`](crate::Route::drain).
    /// So a switchover can pause the sessions of all nodes' endpoints on the primary's node alone.
    pub drain: Option<watch::Receiver<bool>>,
    /// Counts the sessions that can still change data. Share it with
    /// [`Endpoint::busy`](crate::Endpoint::busy).
    pub busy: BusySessions,
    /// Counts the bytes of the sessions.
    pub counters: Arc<Counters>,
    /// See [`EndpointLimits::half_closed_timeout`].
    pub half_closed_timeout: Duration,
}

impl ForwardedSession {
    /// A session with no pause, new counters, and the default time limit.
    #[must_use]
    pub fn new(wire: WireProtocol, permit: Option<Arc<dyn Permit>>, cancel: CancellationToken) -> Self {
        Self {
            wire,
            permit,
            cancel,
            drain: None,
            busy: BusySessions::default(),
            counters: Arc::default(),
            half_closed_timeout: EndpointLimits::default().half_closed_timeout,
        }
    }

    /// Forwards bytes between the forwarding node and the database. Returns when one of them closes the
    /// connection, the permit is no longer valid or `cancel` is cancelled. Then this side only closes the
    /// connection. The other node's endpoint tells the client why.
    pub async fn relay(self, stream: impl Into<Conn>, backend: impl Into<Conn>) {
        let tracker = Tracker::new(self.wire);
        self.relay_boxed(stream.into(), backend.into(), tracker).await;
    }

    /// Like [`Self::relay`], for an idle session of PostgreSQL that has logged in.
    pub async fn resume(self, stream: impl Into<Conn>, backend: impl Into<Conn>) {
        let tracker = Tracker::Postgres(crate::postgres::PostgresTracker::logged_in());
        self.relay_boxed(stream.into(), backend.into(), Some(tracker)).await;
    }

    /// The box keeps the code in this crate, which is optimized for speed.
    fn relay_boxed(
        self,
        mut stream: Conn,
        backend: Conn,
        tracker: Option<Tracker>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (busy, counters) = (self.busy.increment(), self.counters.clone());
            let half_closed = self.half_closed_timeout;
            let mut relay =
                Relay::new(&mut stream, backend, Vec::new(), tracker, half_closed, busy, &counters);
            let ended = relay.run(&mut ForwardedMonitor(self)).await;
            drop(relay);
            tracing::debug!(?ended, "a forwarded session has ended");
        })
    }
}

struct ForwardedMonitor(ForwardedSession);

impl SessionMonitor for ForwardedMonitor {
    fn has_changed(&self) -> bool {
        self.0.cancel.is_cancelled()
            || self.0.drain.as_ref().is_some_and(|d| d.has_changed().unwrap_or(false))
    }

    fn permitted(&self) -> bool {
        self.0.permit.as_ref().is_none_or(|p| p.valid())
    }

    fn is_paused(&self) -> bool {
        self.0.permit.as_ref().is_some_and(|p| p.is_paused())
    }

    fn changed(&self) -> impl Future<Output = ()> + Send + 'static {
        let (cancel, mut drain) = (self.0.cancel.clone(), self.0.drain.clone());
        async move {
            let drained = async {
                let changed = match &mut drain {
                    Some(d) => d.changed().await.is_ok(),
                    None => false,
                };
                if !changed {
                    std::future::pending().await
                }
            };
            tokio::select! {
                () = cancel.cancelled() => {}
                () = drained => {}
            }
        }
    }

    fn check(&mut self) -> Decision {
        if self.0.cancel.is_cancelled() {
            return Decision::End(SessionEnd::Stopped);
        }
        Decision::Continue { drain: self.0.drain.as_mut().is_some_and(|d| *d.borrow_and_update()) }
    }
}

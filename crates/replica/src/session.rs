//! A session that the endpoint of a node forwards to the replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio_util::sync::CancellationToken;
use trine_endpoint::{Conn, ForwardedSession, WireProtocol};
use trine_platform::BoxStream;

/// A connection to the replica's database, from [`open_session`](crate::ReplicaHandle::open_session). It
/// counts as a session until it is dropped.
#[derive(derive_more::Debug)]
#[debug("ReplicaSession(…)")]
pub struct ReplicaSession {
    backend: BoxStream,
    relay: ForwardedSession,
    _counted: Counted,
}

struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ReplicaSession {
    pub(crate) fn new(
        backend: BoxStream,
        wire: WireProtocol,
        cancel: CancellationToken,
        count: Arc<AtomicUsize>,
    ) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self { backend, relay: ForwardedSession::new(wire, None, cancel), _counted: Counted(count) }
    }

    /// Forwards bytes between `stream` and the database. Returns when one of them closes the connection, or
    /// when the replica gets stale or stops.
    pub async fn relay(self, stream: impl Into<Conn>) {
        let Self { backend, relay, _counted } = self;
        relay.relay(stream, backend).await;
    }
}

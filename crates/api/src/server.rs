//! The API server of one node.
//!
//! Callers on this machine may read the status and the events. Everything else needs a token or a session
//! of the console, except health checks. The size and the time of requests are limited.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use trine_platform::{BoxFuture, Listener, RelayThreads};

use crate::http_server::HttpServer;
use crate::server_state::ServerState;
use crate::{Control, ServerConfig, routes};

/// The API server of one node.
pub struct ApiServer {
    pub(crate) http: HttpServer,
}

impl ApiServer {
    /// Creates an API server that gets its answers from `control`.
    #[must_use]
    pub fn new(control: Arc<dyn Control>, config: ServerConfig) -> Self {
        let state = Arc::new(ServerState::new(control, &config));
        Self {
            http: HttpServer {
                port: "api",
                router: routes::router(state),
                tls: config.tls.map(TlsAcceptor::from),
            },
        }
    }

    /// Serves until `shutdown` is cancelled, then closes all connections. Requests are handled on `threads`,
    /// so that clients can't block the threads of the caller. The caller's thread accepts the connections. A
    /// flood keeps this thread busy, so the thread must not have real-time priority.
    pub fn run(
        self,
        listener: Box<dyn Listener>,
        threads: RelayThreads,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.http.run(listener, threads, shutdown))
    }
}

/// Returns the TLS settings for the API, or `None` for plain HTTP on a loopback address.
///
/// # Errors
/// The node's certificate or key can't be used.
pub fn tls_unless_loopback(
    listen: IpAddr,
    node_cert: &std::path::Path,
    node_key: &std::path::Path,
) -> io::Result<Option<Arc<rustls::ServerConfig>>> {
    if listen.is_loopback() {
        return Ok(None);
    }
    crate::tls::server_config(node_cert, node_key).map(Some)
}

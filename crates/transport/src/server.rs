//! The port that other nodes call.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};
use trine_platform::{
    BoxFuture, BoxStream, Clock, Listener, MoveToRuntime, PendingConnection, PendingConnections,
    RateLimitedLog, RelaySlot, RelayThreads,
};
use trine_protocol::NodeName;

use crate::certificate::{CertificateError, issued_ms, peer_name};
use crate::errors::is_protocol_mismatch;
use crate::migrating_stream::MigratingStream;
use crate::{
    ALPN_GREETING, ALPN_RPC, ALPN_STREAM, CallRefused, GREETING, Identity, MAX_BODY, MAX_PREFACE, REVOKED,
    Service,
};

/// How long a new connection may take for the TLS handshake and, for a stream, the preface.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of handshakes at the same time. One more ends the oldest handshake from the address
/// with the most of them. This does not affect real peers: they have few handshakes, which take milliseconds.
const MAX_HANDSHAKES: usize = 256;

/// The maximum number of calls at the same time on one connection. Further calls of the peer wait.
const MAX_CONCURRENT_CALLS: u32 = 256;

/// Serves the peer port.
#[derive(Debug)]
pub struct PeerServer;

impl PeerServer {
    /// Accepts connections until `shutdown` is cancelled. Then it ends every connection, call and stream, and
    /// returns when they are closed. The calls of authenticated nodes run on the runtime `calls`. Handshakes,
    /// which anybody can begin, and streams run on the threads of `relays`.
    ///
    /// The caller's thread accepts the connections. A flood keeps this thread busy, so the thread must not
    /// have real-time priority.
    pub fn run(
        listener: Box<dyn Listener>,
        identity: Arc<Identity>,
        service: Arc<dyn Service>,
        relays: RelayThreads,
        calls: Handle,
        clock: Arc<dyn Clock>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(Self::accept_connections(listener, identity, service, relays, calls, clock, shutdown))
    }

    async fn accept_connections(
        mut listener: Box<dyn Listener>,
        identity: Arc<Identity>,
        service: Arc<dyn Service>,
        relays: RelayThreads,
        calls: Handle,
        clock: Arc<dyn Clock>,
        shutdown: CancellationToken,
    ) {
        let tasks = Tasks { tracker: TaskTracker::new(), stop: shutdown.clone() };
        let shared = Arc::new(Shared {
            identity,
            service,
            runtime: calls,
            clock,
            refusal_log: RateLimitedLog::new(Duration::from_secs(10)),
            tasks: tasks.clone(),
        });
        let handshakes = PendingConnections::default();
        while let Some(accepted) = shutdown.run_until_cancelled(listener.accept()).await {
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!(%error, "can't accept a connection on the peer port");
                    // The process is probably out of file descriptors. Retries without a pause would only use
                    // up the processor.
                    let _ =
                        shutdown.run_until_cancelled(tokio::time::sleep(Duration::from_millis(100))).await;
                    continue;
                }
            };
            let (shared, pending) = (shared.clone(), handshakes.add(from.ip(), MAX_HANDSHAKES));
            let slot = relays.reserve();
            let handle = slot.handle();
            tasks.spawn_on(
                async move { shared.handle_connection(stream, from, pending, slot).await },
                &handle,
            );
        }
        tasks.tracker.close();
        tasks.tracker.wait().await;
    }
}

/// Spawns tasks that end when the server stops.
#[derive(Clone, Debug)]
struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, f: F) {
        self.spawn_on(f, &Handle::current());
    }

    fn spawn_on<F: Future<Output = ()> + Send + 'static>(&self, f: F, on: &Handle) {
        let stop = self.stop.clone();
        self.tracker.spawn_on(async move { stop.run_until_cancelled_owned(f).await }, on);
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Tasks {
    fn execute(&self, f: F) {
        self.spawn(f);
    }
}

/// The state that all connections share.
struct Shared {
    identity: Arc<Identity>,
    service: Arc<dyn Service>,
    /// The runtime on which calls are answered.
    runtime: Handle,
    clock: Arc<dyn Clock>,
    refusal_log: RateLimitedLog,
    tasks: Tasks,
}

/// Why a connection on the peer port is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("its certificate is refused: {0}")]
    Certificate(CertificateError),
    #[error("{0} shows a certificate that was replaced: copy the files of `trine cert` to its tls/")]
    Rotated(NodeName),
    #[error("the handshake took longer than {HANDSHAKE_TIMEOUT:?}")]
    TooSlow,
    #[error("too many connections were in their handshake at the same time")]
    Evicted,
    #[error(
        "the peer supports neither {} nor {}: check that both nodes run compatible versions of trine, \
         and have joined the same restore in place",
        ALPN_RPC.escape_ascii(),
        ALPN_STREAM.escape_ascii()
    )]
    Protocol,
    #[error("the stream's preface can't be read: {0}")]
    Preface(String),
}

/// What a node wants to use its connection for.
enum Purpose {
    Calls,
    /// A stream, with its preface.
    Stream(serde_json::Value),
    Greeting,
}

/// A TLS connection with an authenticated peer.
type Tls = TlsStream<BoxStream>;

impl Shared {
    /// Serves one connection. The handshake and streams run on the threads that also forward clients' bytes.
    /// Only the calls of an authenticated node run on `self.runtime`.
    async fn handle_connection(
        self: Arc<Self>,
        stream: BoxStream,
        from: SocketAddr,
        pending: PendingConnection,
        slot: RelaySlot,
    ) {
        let result = tokio::select! {
            // A flood can bring connections faster than this thread does handshakes. So a connection that has
            // lost its place costs no handshake, and the other nodes do not wait for it.
            biased;
            () = pending.evicted() => Err(HandshakeError::Evicted),
            result = timeout(self.clock.patient(HANDSHAKE_TIMEOUT), self.handshake(stream)) => {
                result.unwrap_or(Err(HandshakeError::TooSlow))
            }
        };
        drop(pending);
        let issued = result.as_ref().map_or(0, |(_, _, tls)| issued_ms(tls.get_ref().1.peer_certificates()));
        match result {
            Ok((node, Purpose::Calls, tls)) => {
                if !self.identity.revocations().contains(&node, issued) {
                    self.service.connected(&node, from.ip().to_canonical());
                }
                // The stream is wrapped here, and not in the new task: it records the runtime that it leaves.
                self.tasks
                    .spawn_on(self.clone().serve(node, issued, MigratingStream::new(tls)), &self.runtime);
            }
            Ok((node, Purpose::Stream(preface), mut tls)) => {
                let _slot = slot;
                trine_platform::expect_keepalive(&mut **tls.get_mut().0);
                let (revocations, name) = (self.identity.revocations().clone(), node.clone());
                let stream = MigratingStream::new(tls).until(move || revocations.contains(&name, issued));
                tokio::select! {
                    biased;
                    () = self.identity.revocations().wait_for(&node, issued) => {}
                    () = self.service.stream(node.clone(), preface, Box::new(stream)) => {}
                }
            }
            Ok((node, Purpose::Greeting, mut tls)) => {
                let greet = async {
                    let answer = self.service.call(&node, GREETING, Bytes::new()).await.unwrap_or_default();
                    tls.write_all(&answer).await?;
                    tls.shutdown().await
                };
                // The peer asks again.
                let _ = timeout(self.clock.patient(HANDSHAKE_TIMEOUT), greet).await;
            }
            Err(reason) => self.refuse(from, &reason),
        }
    }

    fn refuse(&self, from: SocketAddr, reason: &HandshakeError) {
        match self.refusal_log.allow() {
            Some(left_out) => warn!(%from, %reason, left_out, "refused a connection on the peer port"),
            None => debug!(%from, %reason, "refused a connection on the peer port"),
        }
    }

    async fn handshake(&self, stream: BoxStream) -> Result<(NodeName, Purpose, Tls), HandshakeError> {
        let stream = stream.move_to_runtime().map_err(HandshakeError::Tls)?;
        let mut tls = TlsAcceptor::from(self.identity.current().server.clone())
            .accept(stream)
            .await
            .map_err(|error| {
                if is_protocol_mismatch(&error) {
                    HandshakeError::Protocol
                } else {
                    HandshakeError::Tls(error)
                }
            })?;
        let (_, session) = tls.get_ref();
        let node = peer_name(session.peer_certificates(), self.identity.cluster_id())
            .map_err(HandshakeError::Certificate)?;
        // A removed machine is let in, to be told so.
        let issued = issued_ms(session.peer_certificates());
        if self.identity.rotated().contains(&node, issued)
            && !self.identity.revocations().contains(&node, issued)
        {
            return Err(HandshakeError::Rotated(node));
        }
        let purpose = match session.alpn_protocol() {
            Some(name) if name == self.identity.rpc_protocol() => Purpose::Calls,
            Some(name) if name == self.identity.stream_protocol() => {
                Purpose::Stream(read_preface(&mut tls).await?)
            }
            Some(ALPN_GREETING) => Purpose::Greeting,
            _ => return Err(HandshakeError::Protocol),
        };
        Ok((node, purpose, tls))
    }

    async fn serve(self: Arc<Self>, node: NodeName, issued: u64, tls: MigratingStream) {
        let from = Arc::new(node);
        let caller = from.clone();
        let service = self.service.clone();
        let revocations = self.identity.revocations().clone();
        let handler = service_fn(move |request| {
            let (service, from) = (service.clone(), from.clone());
            let is_revoked = revocations.contains(&from, issued);
            async move { Ok::<_, Infallible>(respond(&*service, &from, is_revoked, request).await) }
        });
        let served = hyper::server::conn::http2::Builder::new(self.tasks.clone())
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .max_concurrent_streams(MAX_CONCURRENT_CALLS)
            .initial_stream_window_size(1 << 20)
            .initial_connection_window_size(4 << 20)
            .serve_connection(TokioIo::new(tls), handler)
            .await;
        if let Err(error) = served {
            // The peer has stopped or lost its network. There is nothing to do here: other parts react to the
            // peer's silence.
            debug!(peer = %caller, %error, "a peer's connection ended");
        }
    }
}

/// Reads a stream's preface up to the line feed, and no byte after it: those bytes belong to the stream. The
/// bytes are read one by one, from the buffer of the TLS session.
pub(crate) async fn read_preface(
    tls: &mut (impl AsyncRead + Unpin),
) -> Result<serde_json::Value, HandshakeError> {
    let mut line = Vec::with_capacity(256);
    loop {
        match tls.read_u8().await.map_err(|e| HandshakeError::Preface(e.to_string()))? {
            b'\n' => break,
            _ if line.len() + 1 >= MAX_PREFACE => {
                return Err(HandshakeError::Preface(format!("longer than {MAX_PREFACE} bytes")));
            }
            byte => line.push(byte),
        }
    }
    serde_json::from_slice(&line).map_err(|e| HandshakeError::Preface(e.to_string()))
}

async fn respond(
    service: &dyn Service,
    from: &NodeName,
    is_revoked: bool,
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let method = head.uri.path().trim_start_matches('/');
    let outcome = match Limited::new(body, if is_revoked { 0 } else { MAX_BODY }).collect().await {
        _ if is_revoked => Err(CallRefused::NotAllowed(REVOKED.to_owned())),
        Ok(body) => service.call(from, method, body.to_bytes()).await,
        Err(e) => Err(CallRefused::BadRequest(format!("its body could not be read: {e}"))),
    };
    match outcome {
        Ok(body) => Response::new(Full::new(body)),
        Err(refusal) => {
            debug!(%from, method, %refusal, "refused a call");
            let body = serde_json::to_vec(&refusal).unwrap_or_default();
            let mut response = Response::new(Full::new(Bytes::from(body)));
            // All refusals have the same HTTP status. The body contains the reason.
            *response.status_mut() = StatusCode::UNPROCESSABLE_ENTITY;
            response
        }
    }
}

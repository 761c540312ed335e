//! One connection to one peer.
//!
//! The calls use the crate `h2` directly. hyper's client sends the head and the body of a request in two
//! packets, and passes each call through three more tasks. Both cost wake-ups, at every renewal of the lease.

use std::error::Error;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong};
use http::{Request, StatusCode, Uri};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::io::InspectReader;
use tracing::debug;
use trine_platform::{BoxStream, Clock};
use trine_protocol::NodeName;

use crate::certificate::{CertificateError, issued_ms, peer_name};
use crate::client_port::{ALPN_PROBE, NoCertificate};
use crate::errors::{ConnectError, is_protocol_mismatch};
use crate::{Identity, MAX_BODY};

/// While a call waits for its answer and the peer is silent, an HTTP/2 ping is sent at this interval. The
/// peer has the same time to reply.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// If calls time out and no bytes have arrived over their connection for this long, the connection is not
/// used again. With a shorter time, a peer that waits for its disk would be taken for an unreachable one.
const SILENCE_LIMIT: Duration = Duration::from_millis(200);

/// The maximum number of calls at the same time until the peer has told its own limit. RFC 9113, section
/// 6.5.2, recommends that no peer allows fewer.
const INITIAL_MAX_CALLS: usize = 100;

/// The maximum size of an answer's headers, in bytes. It is the default of hyper.
const MAX_HEADERS: u32 = 16 << 10;

/// The status and the body of an answer, or the reason why the answer is not complete.
type Answer = Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>>;

/// An HTTP/2 connection. When the last clone is dropped, the calls in progress finish, and then the
/// connection closes.
#[derive(Clone, Debug)]
pub(crate) struct PeerConnection {
    sender: SendRequest<Bytes>,
    /// Asks the task of the connection for a ping. The channel closes with the connection.
    pings: mpsc::Sender<()>,
    received: Arc<Reads>,
    /// The first call that timed out since the last bytes arrived: the value of `received` at that time, and
    /// the start of the call.
    first_timeout: Arc<Mutex<Option<(u64, Instant)>>>,
    clock: Arc<dyn Clock>,
}

impl PeerConnection {
    pub(crate) async fn connect(
        stream: BoxStream,
        identity: &Identity,
        node: &NodeName,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, ConnectError> {
        let received = Arc::new(Reads::new());
        let reads = received.clone();
        let stream = InspectReader::new(stream, move |bytes: &[u8]| {
            if !bytes.is_empty() {
                reads.record();
            }
        });
        let tls = handshake(stream, identity.rpc.clone(), identity, node).await?;
        if tls.get_ref().1.alpn_protocol() != Some(identity.rpc_protocol()) {
            return Err(ConnectError::protocol(&[identity.rpc_protocol()]));
        }
        let (sender, mut connection) = h2::client::Builder::new()
            .enable_push(false)
            .initial_max_send_streams(INITIAL_MAX_CALLS)
            .max_header_list_size(MAX_HEADERS)
            .initial_window_size(1 << 20)
            .initial_connection_window_size(4 << 20)
            .handshake(tls)
            .await
            .map_err(ConnectError::Http)?;
        let (pings, asked) = mpsc::channel(1);
        let (node, lost) = (node.clone(), ping_until_lost(connection.ping_pong(), asked, clock.clone()));
        tokio::spawn(async move {
            tokio::select! {
                biased;
                ended = connection => {
                    if let Err(error) = ended {
                        debug!(peer = %node, %error, "the connection to a peer ended");
                    }
                }
                () = lost => {
                    debug!(peer = %node, "the connection to a peer ends: a ping has no reply");
                }
            }
        });
        Ok(Self { sender, pings, received, first_timeout: Arc::default(), clock })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.pings.is_closed()
    }

    /// Sends a request. After an error, nothing of it is sent. If the result is dropped, the peer ends its
    /// work on the request.
    pub(crate) fn send(&self, uri: Uri, body: Bytes) -> Result<ResponseFuture, h2::Error> {
        let mut request = Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (http::Method::POST, uri);
        // A new clone is always ready. If the peer allows no more calls now, the request waits in `h2`.
        let (response, mut stream) = self.sender.clone().send_request(request, false)?;
        // This fails only if the stream has ended in the meantime. The response then has the reason.
        let _ = stream.send_data(body, true);
        Ok(response)
    }

    /// Waits for the answer to a request. Meanwhile, pings find out whether a silent peer is still there.
    pub(crate) async fn answer(&self, response: ResponseFuture) -> Answer {
        let mut answer = std::pin::pin!(read_answer(response));
        loop {
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                () = self.ping_after_silence() => {}
            }
        }
    }

    async fn ping_after_silence(&self) {
        let last = self.received.last();
        sleep_until(last + self.clock.patient(PING_INTERVAL)).await;
        if self.received.last() == last {
            // If the channel is full, another call has asked already.
            let _ = self.pings.try_send(());
            sleep(self.clock.patient(PING_INTERVAL)).await;
        }
    }

    /// The number of reads that have returned bytes.
    pub(crate) fn received(&self) -> u64 {
        self.received.count.load(Ordering::Relaxed)
    }

    /// Returns whether a call has timed out because of the connection, not because of the service. `started`
    /// is the start of the call, and `received_before` was the value of [`PeerConnection::received`] at that
    /// time.
    pub(crate) fn is_unresponsive(&self, received_before: u64, started: Instant) -> bool {
        if self.received() != received_before {
            return false;
        }
        let mut first_timeout = self.first_timeout.lock();
        let since = match *first_timeout {
            Some((until_then, since)) if until_then == received_before => since,
            _ => {
                *first_timeout = Some((received_before, started));
                started
            }
        };
        since.elapsed() >= self.clock.patient(SILENCE_LIMIT)
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.received, &other.received)
    }
}

async fn read_answer(response: ResponseFuture) -> Answer {
    let (head, mut stream) = response.await?.into_parts();
    let mut body = Vec::new();
    while let Some(piece) = stream.data().await {
        let piece = piece?;
        if body.len() + piece.len() > MAX_BODY {
            return Err(format!("the answer is longer than {MAX_BODY} bytes").into());
        }
        stream.flow_control().release_capacity(piece.len())?;
        body.extend_from_slice(&piece);
    }
    Ok((head.status, body.into()))
}

/// Sends a ping whenever a call asks for one. Returns when a ping gets no reply in time.
async fn ping_until_lost(ping_pong: Option<PingPong>, mut asked: mpsc::Receiver<()>, clock: Arc<dyn Clock>) {
    if let Some(mut ping_pong) = ping_pong {
        while asked.recv().await.is_some() {
            if timeout(clock.patient(PING_INTERVAL), ping_pong.ping(Ping::opaque())).await.is_err() {
                return;
            }
        }
    }
    // No call is left, so the connection closes by itself.
    pending().await
}

/// Performs a TLS handshake as a client. The server must be `node` of this cluster.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    config: Arc<ClientConfig>,
    identity: &Identity,
    node: &NodeName,
) -> Result<TlsStream<S>, ConnectError> {
    let name = ServerName::try_from(node.as_str().to_owned())
        .map_err(|_| ConnectError::Peer(CertificateError::NoNode(node.to_string())))?;
    let tls = TlsConnector::from(config.clone()).connect(name, stream).await.map_err(|error| {
        if is_protocol_mismatch(&error) {
            ConnectError::protocol(&config.alpn_protocols)
        } else {
            ConnectError::Tls(error)
        }
    })?;
    let found =
        peer_name(tls.get_ref().1.peer_certificates(), identity.cluster_id()).map_err(ConnectError::Peer)?;
    if identity.refuses(&found, issued_ms(tls.get_ref().1.peer_certificates())) {
        return Err(ConnectError::Tls(io::Error::other("the machine's certificate is revoked")));
    }
    if found == *node {
        Ok(tls)
    } else {
        Err(ConnectError::Peer(CertificateError::OtherNode { found, expected: node.clone() }))
    }
}

impl Identity {
    /// Encrypts a connection to a port of `node` that clients without a certificate use, for example an
    /// endpoint. `protocols` contains the names of the client's protocol (ALPN). The caller sets the
    /// deadline.
    ///
    /// # Errors
    /// [`ConnectError`]: the TLS handshake failed, or another node has answered.
    pub async fn encrypt_as_client(
        &self,
        stream: BoxStream,
        node: &NodeName,
        protocols: &[&[u8]],
    ) -> Result<BoxStream, ConnectError> {
        let mut config = (*self.stream).clone();
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        if protocols.contains(&ALPN_PROBE) {
            config.client_auth_cert_resolver = Arc::new(NoCertificate);
        }
        // The tickets of `stream` belong to another protocol.
        config.resumption = Resumption::disabled();
        Ok(Box::new(handshake(stream, Arc::new(config), self, node).await?))
    }
}

/// The reads of a connection that have returned bytes.
#[derive(Debug)]
struct Reads {
    count: AtomicU64,
    opened: Instant,
    /// The time of the last read, in microseconds after `opened`.
    last: AtomicU64,
}

impl Reads {
    fn new() -> Self {
        Self { count: AtomicU64::new(0), opened: Instant::now(), last: AtomicU64::new(0) }
    }

    fn record(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(self.opened.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last.store(micros, Ordering::Relaxed);
    }

    fn last(&self) -> Instant {
        self.opened + Duration::from_micros(self.last.load(Ordering::Relaxed))
    }
}

//! One connection to one peer.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::debug;
use trine_platform::{BoxStream, HostPort, Resolver};
use trine_protocol::NodeName;

use crate::certificate::{CertificateError, peer_name};
use crate::errors::{ConnectError, is_protocol_mismatch};
use crate::{ALPN_RPC, Identity};

/// While a call waits for its answer and the peer is silent, an HTTP/2 ping is sent at this interval. The
/// peer has the same time to reply.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// If calls time out and no bytes have arrived over their connection for this long, the connection is not
/// used again. With a shorter time, a peer that waits for its disk would be taken for an unreachable one.
const SILENCE_LIMIT: Duration = Duration::from_millis(200);

/// An HTTP/2 connection. When the last clone is dropped, the calls in progress finish, and then the
/// connection closes.
#[derive(Clone, Debug)]
pub(crate) struct PeerConnection {
    pub(crate) sender: SendRequest<Full<Bytes>>,
    received: Arc<AtomicU64>,
    /// The first call that timed out since the last bytes arrived: the value of `received` at that time, and
    /// the start of the call.
    first_timeout: Arc<Mutex<Option<(u64, Instant)>>>,
}

impl PeerConnection {
    pub(crate) async fn connect(
        resolver: &Resolver,
        identity: &Identity,
        node: &NodeName,
        address: &HostPort,
    ) -> Result<Self, ConnectError> {
        let received = Arc::new(AtomicU64::new(0));
        let stream = CountingStream { inner: resolver.connect(address).await?, received: received.clone() };
        let tls = handshake(stream, identity.rpc.clone(), identity, node).await?;
        if tls.get_ref().1.alpn_protocol() != Some(ALPN_RPC) {
            return Err(ConnectError::protocol(&[ALPN_RPC]));
        }
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .initial_stream_window_size(1 << 20)
            .initial_connection_window_size(4 << 20)
            .handshake(TokioIo::new(tls))
            .await
            .map_err(ConnectError::Http)?;
        let node = node.clone();
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                debug!(peer = %node, %error, "the connection to a peer ended");
            }
        });
        Ok(Self { sender, received, first_timeout: Arc::default() })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// The number of reads that have returned bytes.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Returns whether a call has timed out because of the connection, not because of the service. `started`
    /// is the start of the call, and `received_before` was the value of [`PeerConnection::received`] at that
    /// time.
    pub(crate) fn is_unresponsive(&self, received_before: u64, started: Instant) -> bool {
        if self.received() != received_before {
            return false;
        }
        let mut first_timeout = self.first_timeout.lock().unwrap_or_else(PoisonError::into_inner);
        let since = match *first_timeout {
            Some((until_then, since)) if until_then == received_before => since,
            _ => {
                *first_timeout = Some((received_before, started));
                started
            }
        };
        since.elapsed() >= SILENCE_LIMIT
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.received, &other.received)
    }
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
        // The tickets of `stream` belong to another protocol.
        config.resumption = Resumption::disabled();
        Ok(Box::new(handshake(stream, Arc::new(config), self, node).await?))
    }
}

/// A stream that counts the reads that return bytes.
struct CountingStream {
    inner: BoxStream,
    received: Arc<AtomicU64>,
}

impl AsyncRead for CountingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.received.fetch_add(1, Ordering::Relaxed);
        }
        polled
    }
}

impl AsyncWrite for CountingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

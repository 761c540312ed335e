//! The type of all connections. Sockets have their own variants, so that the relay calls them directly. Any
//! other stream is boxed.

use std::any::Any;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use trine_platform::{BoxStream, Listener, MonitoredStream, MoveToRuntime};
use trine_protocol::ClientOrigin;

use crate::backlog::BackloggedStream;

/// A two-way stream.
#[derive(derive_more::From)]
pub enum Conn {
    /// A client's TCP connection.
    Client(MonitoredStream),
    /// A TCP socket of a database.
    #[from]
    Tcp(TcpStream),
    /// A Unix socket.
    #[from]
    Unix(UnixStream),
    /// A client's connection that is encrypted with TLS.
    Tls(Box<TlsStream<PrefixedStream>>),
    /// Any other stream.
    Boxed(BoxStream),
    /// A client's TCP connection during its session.
    Backlogged(BackloggedStream),
}

impl Conn {
    /// Returns whether written bytes can stay in a buffer until the next flush.
    pub(crate) fn is_buffered(&self) -> bool {
        matches!(self, Self::Tls(_) | Self::Boxed(_))
    }

    /// Returns whether the connection is encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// What the database should know of the client at `address` that has this connection.
    pub(crate) fn origin(&self, address: SocketAddr) -> ClientOrigin {
        let mut origin = ClientOrigin {
            address: Some(SocketAddr::new(address.ip().to_canonical(), address.port())),
            ..ClientOrigin::default()
        };
        if let Self::Tls(stream) = self {
            let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            origin.is_encrypted = true;
            origin.certificate = shown.map(|der| common_name(der).unwrap_or_default());
        }
        origin
    }

    pub(crate) fn poll_read_into(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut buf = ReadBuf::new(buf);
        match Pin::new(self).poll_read(cx, &mut buf) {
            Poll::Ready(Ok(())) => Poll::Ready(Ok(buf.filled().len())),
            Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
            Poll::Pending => Poll::Pending,
        }
    }
}

fn common_name(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    certificate.subject().iter_common_name().next()?.as_str().ok().map(str::to_owned)
}

impl MoveToRuntime for Conn {
    fn move_to_runtime(self) -> io::Result<Self> {
        Ok(match self {
            Self::Client(s) => Self::Client(s.move_to_runtime()?),
            Self::Tcp(s) => Self::Tcp(s.move_to_runtime()?),
            Self::Unix(s) => Self::Unix(s.move_to_runtime()?),
            Self::Boxed(s) => Self::Boxed(s.move_to_runtime()?),
            // These are created on the runtime that uses them, so they never have to move.
            Self::Tls(_) | Self::Backlogged(_) => self,
        })
    }
}

impl fmt::Debug for Conn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Client(_) | Self::Backlogged(_) => "Client",
            Self::Tcp(_) => "Tcp",
            Self::Unix(_) => "Unix",
            Self::Tls(_) => "Tls",
            Self::Boxed(_) => "Boxed",
        })
    }
}

impl From<BoxStream> for Conn {
    /// Takes a Unix socket out of its box. Other streams stay boxed.
    fn from(s: BoxStream) -> Self {
        if !(&*s as &dyn Any).is::<UnixStream>() {
            return Self::Boxed(s);
        }
        match (s as Box<dyn Any>).downcast::<UnixStream>() {
            Ok(socket) => Self::Unix(*socket),
            Err(_) => unreachable!("it is one"),
        }
    }
}

macro_rules! delegate {
    ($self:ident, $s:ident => $call:expr) => {
        match $self.get_mut() {
            Conn::Client(s) => {
                let $s = Pin::new(s);
                $call
            }
            Conn::Backlogged(s) => {
                let $s = Pin::new(s);
                $call
            }
            Conn::Tcp(s) => {
                let $s = Pin::new(s);
                $call
            }
            Conn::Unix(s) => {
                let $s = Pin::new(s);
                $call
            }
            Conn::Tls(s) => {
                let $s = Pin::new(s.as_mut());
                $call
            }
            Conn::Boxed(s) => {
                let $s = Pin::new(s);
                $call
            }
        }
    };
}

impl AsyncRead for Conn {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        delegate!(self, s => s.poll_read(cx, buf))
    }
}

impl AsyncWrite for Conn {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self, s => s.poll_write(cx, buf))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, s => s.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, s => s.poll_shutdown(cx))
    }
}

/// A connection that first returns bytes which were already read from it.
#[derive(Debug)]
pub struct PrefixedStream {
    prefix: Vec<u8>,
    offset: usize,
    inner: Conn,
}

impl PrefixedStream {
    pub(crate) fn new(prefix: Vec<u8>, inner: Conn) -> Self {
        Self { prefix, offset: 0, inner }
    }
}

impl AsyncRead for PrefixedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let prefix = this.prefix.get(this.offset..).unwrap_or_default();
        if prefix.is_empty() {
            return Pin::new(&mut this.inner).poll_read(cx, buf);
        }
        let (next, _) = prefix.split_at(prefix.len().min(buf.remaining()));
        buf.put_slice(next);
        this.offset += next.len();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PrefixedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

/// The first byte of a TLS handshake.
pub(crate) const TLS_HANDSHAKE: u8 = 22;

/// Returns whether `bytes` can be the first bytes of a TLS session. Only the bytes that have arrived are
/// checked.
pub(crate) fn begins_tls(bytes: &[u8]) -> bool {
    bytes.first() == Some(&TLS_HANDSHAKE) && bytes.get(1).is_none_or(|major| *major == 3)
}

/// Performs the server's side of a TLS handshake.
pub(crate) async fn accept_tls(
    plain: PrefixedStream,
    config: &Arc<rustls::ServerConfig>,
) -> io::Result<Conn> {
    let stream = TlsAcceptor::from(config.clone()).accept(plain).await?;
    Ok(Conn::Tls(Box::new(stream)))
}

/// The listener of an endpoint.
#[derive(derive_more::From)]
pub enum EndpointListener {
    /// A TCP listener of the operating system.
    #[from]
    Tcp(TcpListener),
    /// A listener of a [`trine_platform::Network`]. Its `accept` must be cancel-safe: the endpoint drops the
    /// future at each change of the route.
    Boxed(Box<dyn Listener>),
}

impl EndpointListener {
    pub(crate) async fn accept(&mut self, response_timeout: Duration) -> io::Result<(Conn, SocketAddr)> {
        match self {
            Self::Tcp(l) => {
                let (s, mut from) = TcpListener::accept(l).await?;
                // A listener for IPv4 and IPv6 reports 10.0.0.1 as ::ffff:10.0.0.1.
                from.set_ip(from.ip().to_canonical());
                // This fails if the client has already disconnected. The session will notice that by itself.
                let _ = set_client_socket_options(&s);
                Ok((Conn::Client(MonitoredStream::new(s, response_timeout)), from))
            }
            Self::Boxed(l) => {
                let (s, from) = l.accept().await?;
                Ok((Conn::Boxed(s), from))
            }
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(l) => TcpListener::local_addr(l),
            Self::Boxed(l) => l.local_addr(),
        }
    }
}

impl From<Box<dyn Listener>> for EndpointListener {
    fn from(l: Box<dyn Listener>) -> Self {
        l.into_tcp().map_or_else(Self::Boxed, Self::Tcp)
    }
}

/// Sets the options of a client's socket. Small packets are sent without delay. If the client's machine is
/// lost, keepalive notices this within 25 s on an idle connection. Between nodes, the limits are shorter:
/// clients connect through networks that the cluster does not control.
///
/// # Errors
/// The error of the operating system, if the connection is already closed.
fn set_client_socket_options(s: &TcpStream) -> io::Result<()> {
    s.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(10))
        .with_interval(Duration::from_secs(5))
        .with_retries(3);
    socket2::SockRef::from(s).set_tcp_keepalive(&keepalive)
}

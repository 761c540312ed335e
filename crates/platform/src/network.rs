//! TCP connections, real or simulated.

use std::any::Any;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use crate::{MonitoredStream, MoveToRuntime, ThreadPriority, set_thread_priority};

/// A two-way stream of bytes.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + Any {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + Any> Stream for T {}

/// Any [`Stream`].
pub type BoxStream = Box<dyn Stream>;

impl MoveToRuntime for BoxStream {
    /// Moves a TCP socket. Other streams are simulated and belong to no runtime.
    fn move_to_runtime(self) -> io::Result<Self> {
        let stream: &dyn Any = &*self;
        if stream.is::<MonitoredStream>() {
            move_boxed::<MonitoredStream>(self)
        } else if stream.is::<TcpStream>() {
            move_boxed::<TcpStream>(self)
        } else {
            Ok(self)
        }
    }
}

fn move_boxed<S: Stream + MoveToRuntime>(stream: BoxStream) -> io::Result<BoxStream> {
    match (stream as Box<dyn Any>).downcast::<S>() {
        Ok(socket) => Ok(Box::new((*socket).move_to_runtime()?)),
        Err(_) => Err(io::Error::other("the stream is not a TCP socket")),
    }
}

/// Opens connections and listens for them.
#[async_trait]
pub trait Network: Send + Sync + fmt::Debug + 'static {
    /// Opens a connection. The caller sets the deadline.
    ///
    /// # Errors
    /// The operating system's error.
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream>;

    /// Listens on an address.
    ///
    /// # Errors
    /// The operating system's error, such as an address that is in use.
    async fn listen(&self, on: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Finds the IP addresses of a host name, the best one first. This can take half a minute: use a
    /// [`Resolver`](crate::Resolver).
    ///
    /// # Errors
    /// The name is not known, or no name server answers. By default, a network knows no names.
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        Err(io::Error::new(io::ErrorKind::Unsupported, format!("this network has no host names: {name}")))
    }
}

/// Accepts incoming connections.
#[async_trait]
pub trait Listener: Send + 'static {
    /// Returns the next connection and the address that it comes from.
    ///
    /// # Errors
    /// The operating system's error. The listener stays usable.
    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)>;

    /// The address on which this listens. It contains the actual port if port 0 was requested.
    ///
    /// # Errors
    /// The operating system's error.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Returns the operating system's own listener. For callers that move many bytes and must avoid the
    /// overhead of a [`Stream`].
    ///
    /// # Errors
    /// The listener itself, unchanged: it does not use the operating system's TCP.
    fn into_tcp(self: Box<Self>) -> Result<TcpListener, Box<dyn Listener>>;
}

/// The operating system's TCP. Connections have no send delay (`TCP_NODELAY`), use keepalive, and end if the
/// peer's machine no longer responds: see [`MonitoredStream`].
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNetwork;

#[async_trait]
impl Network for TcpNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
        Ok(Box::new(monitor(TcpStream::connect(to).await?)?))
    }

    async fn listen(&self, on: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let listener = match TcpListener::bind(on).await {
            // All addresses of a machine without IPv6 are IPv4 addresses.
            Err(e) if on.ip() == Ipv6Addr::UNSPECIFIED && e.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, on.port())).await?
            }
            bound => bound?,
        };
        // All clients come back at once after a failover. The kernel cuts this to `net.core.somaxconn`.
        socket2::SockRef::from(&listener).listen(i32::from(u16::MAX))?;
        Ok(Box::new(listener))
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let (done, found) = oneshot::channel::<io::Result<Vec<IpAddr>>>();
        let name = name.to_owned();
        let look_up = move || {
            set_thread_priority(ThreadPriority::Relay);
            let found = (name.as_str(), 0_u16).to_socket_addrs();
            let _ = done.send(found.map(|all| all.map(|address| address.ip()).collect()));
        };
        // The runtime's own threads for such calls can have real-time priority, and writes to the disk need
        // them.
        std::thread::Builder::new().name("resolver".to_owned()).spawn(look_up)?;
        found.await.map_err(io::Error::other)?
    }
}

#[async_trait]
impl Listener for TcpListener {
    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        let (s, mut from) = TcpListener::accept(self).await?;
        // A listener for IPv4 and IPv6 reports 10.0.0.1 as ::ffff:10.0.0.1.
        from.set_ip(from.ip().to_canonical());
        Ok((Box::new(monitor(s)?), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }

    fn into_tcp(self: Box<Self>) -> Result<TcpListener, Box<dyn Listener>> {
        Ok(*self)
    }
}

/// How long a peer's machine may leave sent bytes without any response before its connection ends.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Prepares a new connection. Turns off the send delay, and turns on keepalive: a lost peer is noticed within
/// about 5 s even if nothing is sent. (PostgreSQL's default is 2 h.)
fn monitor(s: TcpStream) -> io::Result<MonitoredStream> {
    s.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(2))
        .with_interval(Duration::from_secs(1))
        .with_retries(3);
    socket2::SockRef::from(&s).set_tcp_keepalive(&keepalive)?;
    Ok(MonitoredStream::new(s, PEER_TIMEOUT))
}

/// Declares that the other end of `stream` is a node, which also uses [`TcpNetwork`]. Its keepalive probes
/// arrive every few seconds, also during a pause in which it reads nothing. So the loss of this node is
/// noticed within about 11 s, on every kernel. Simulated connections stay as they are.
pub fn expect_keepalive(stream: &mut dyn Stream) {
    if let Some(tcp) = (stream as &mut dyn Any).downcast_mut::<MonitoredStream>() {
        tcp.expect_keepalive();
    }
}

//! Makes turmoil's network available to the agents and the clients, behind a firewall.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::time::{Sleep, sleep};
use trine_platform::{BoxStream, Listener, Network};

use crate::cluster::firewall::FirewallManner;
use crate::cluster::world::Shared;

/// The largest write that gets through a link that loses full packets.
const SMALL_PACKET: usize = 1200;

/// How often a connection that the firewall holds up tries again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// It is longer than [`RETRY_DELAY`], so that no connection misses its turn.
const BUSY_SLICE_NS: u64 = 250_000_000;

/// The simulated network as seen from the host that uses it. By default, no firewall applies.
#[derive(Clone, Default)]
pub(in crate::cluster) struct SimNetwork(Option<(Shared, usize)>);

impl SimNetwork {
    /// The network of the node `host`. Any other number stands for the clients.
    pub(in crate::cluster) fn of(world: Shared, host: usize) -> Self {
        Self(Some((world, host)))
    }

    /// A busy node reads in one of six slices of time, and answers in another.
    fn has_turn(&self, reads: bool) -> bool {
        let slice = self.0.as_ref().map_or(0, |(world, _)| world.lock().now / BUSY_SLICE_NS % 6);
        slice == if reads { 0 } else { 3 }
    }

    fn filter(&self, to: SocketAddr) -> Option<FirewallManner> {
        let ((world, from), IpAddr::V4(ip)) = (self.0.as_ref()?, to.ip()) else { return None };
        let [.., number] = ip.octets();
        world.lock().firewall?.applied_to(*from, usize::from(number) - 1, to.port())
    }
}

impl fmt::Debug for SimNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimNetwork")
    }
}

#[async_trait]
impl Network for SimNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
        loop {
            match self.filter(to) {
                None | Some(FirewallManner::DropLarge | FirewallManner::Busy) => break,
                Some(FirewallManner::Reject) => return Err(io::ErrorKind::ConnectionRefused.into()),
                Some(FirewallManner::Drop | FirewallManner::DropNew) => sleep(RETRY_DELAY).await,
            }
        }
        let stream = turmoil::net::TcpStream::connect(to).await?;
        Ok(Box::new(FilteredStream { stream, network: self.clone(), to, retry: None }))
    }

    async fn listen(&self, on: SocketAddr) -> io::Result<Box<dyn Listener>> {
        // A simulated host has one address.
        let any = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), on.port());
        Ok(Box::new(SimListener(turmoil::net::TcpListener::bind(any).await?)))
    }
}

/// The end of a connection that has opened it. The firewall acts here for both ends.
struct FilteredStream {
    stream: turmoil::net::TcpStream,
    network: SimNetwork,
    to: SocketAddr,
    retry: Option<Pin<Box<Sleep>>>,
}

impl FilteredStream {
    fn poll_pass(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<io::Result<()>> {
        match self.network.filter(self.to) {
            None | Some(FirewallManner::DropNew) => Poll::Ready(Ok(())),
            Some(FirewallManner::DropLarge) if bytes <= SMALL_PACKET => Poll::Ready(Ok(())),
            Some(FirewallManner::Reject) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Some(FirewallManner::Busy) if self.network.has_turn(bytes > 0) => Poll::Ready(Ok(())),
            Some(FirewallManner::Drop | FirewallManner::DropLarge | FirewallManner::Busy) => {
                self.retry.insert(Box::pin(sleep(RETRY_DELAY))).as_mut().poll(cx).map(Ok)
            }
        }
    }
}

impl AsyncRead for FilteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_pass(cx, 0))?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for FilteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_pass(cx, buf.len()))?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

struct SimListener(turmoil::net::TcpListener);

#[async_trait]
impl Listener for SimListener {
    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((Box::new(stream), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn into_tcp(self: Box<Self>) -> Result<TcpListener, Box<dyn Listener>> {
        Err(self)
    }
}

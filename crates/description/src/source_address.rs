//! The address from which clients' connections reach the database.
//!
//! The database listens on the loopback, so that no client gets past the endpoints and their fence. But many
//! databases trust a connection that comes from there. So a client's connection comes from an address of the
//! machine, unless the endpoints are on the loopback too, and all clients really are local.

use std::io;
use std::net::{IpAddr, SocketAddr};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use tokio::net::{TcpSocket, TcpStream};

/// Connects to the database at `to`, for a client of the node with the address `node`.
pub(crate) async fn connect(node: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    if node.is_loopback() {
        return TcpStream::connect(to).await;
    }
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A port that `bind` chooses is blocked for a minute after its session, and short sessions would use up
    // all ports of the machine.
    setsockopt(&socket, IpBindAddressNoPort, &true)?;
    socket.bind(SocketAddr::new(source(node, to.is_ipv4())?, 0))?;
    socket.connect(to).await
}

/// Whether the database must listen on `::1`, because no connection to 127.0.0.1 could look remote.
pub(crate) fn needs_ipv6(node: IpAddr) -> bool {
    !node.is_loopback() && source(node, true).is_err() && source(node, false).is_ok()
}

/// The node's address if it is of this family, and else the machine's first one. That one may change.
fn source(node: IpAddr, is_ipv4: bool) -> io::Result<IpAddr> {
    let fits = |ip: &IpAddr| ip.is_ipv4() == is_ipv4 && !ip.is_unspecified() && !ip.is_loopback();
    if fits(&node) {
        return Ok(node);
    }
    let mut all = getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let ipv6 = address.as_sockaddr_in6().map(|at| at.ip()).filter(|ip| !ip.is_unicast_link_local());
        ipv6.map(IpAddr::V6).or(address.as_sockaddr_in().map(|at| at.ip().into()))
    });
    let missing = "this machine has no address from which clients could reach the database: give it one, and \
                   restart the agent";
    all.find(fits).ok_or_else(|| io::Error::new(io::ErrorKind::AddrNotAvailable, missing))
}

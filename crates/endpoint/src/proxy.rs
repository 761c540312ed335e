//! The PROXY protocol, versions 1 and 2: a proxy sends the client's address before the client's own bytes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::Conn;
use crate::shared::{EndpointContext, StartingConnection};
use crate::termination::{TerminationMessage, TerminationReason};

/// The first bytes of a header, in version 1 (`V1_START`) and in version 2 (`V2_START`).
const V1_START: &[u8] = b"PROXY ";
const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The longest header of version 1, in bytes.
const MAX_V1_HEADER: usize = 107;

/// The length of the part that all headers of version 2 have, in bytes. This part ends with the length of the
/// rest.
const V2_FIXED_LENGTH: usize = 16;

/// Why a connection from a proxy's address is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    /// The connection was closed. It may have been a health check.
    #[error("the connection closed before its PROXY header was complete")]
    Disconnected(#[source] io::Error),
    /// There is no header. A client connected without a proxy, or the proxy is not configured to send
    /// headers.
    #[error("the connection does not begin with a PROXY header (first bytes {0:02x?})")]
    Missing(Vec<u8>),
    /// The header has an unknown version, or is invalid.
    #[error("the PROXY header is not valid: {0}")]
    Invalid(String),
    /// The header did not arrive in time.
    #[error("the PROXY header did not arrive in time")]
    Timeout,
}

/// Returns whether `address` is the address of a proxy.
pub(crate) fn is_proxy(shared: &EndpointContext, address: IpAddr) -> bool {
    let address = address.to_canonical();
    shared.limits().proxies.iter().any(|network| network.contains(&address))
}

/// Reads the PROXY header of a connection. Returns the client's address.
///
/// # Errors
/// The connection must be closed, after this message if there is one.
pub(crate) async fn client_address(
    shared: &EndpointContext,
    conn: &mut Conn,
    proxy: SocketAddr,
    starting: &StartingConnection<'_>,
) -> Result<SocketAddr, Option<TerminationMessage>> {
    let error = tokio::select! {
        read = timeout(shared.limits().startup_timeout, read_header(conn)) => match read {
            Ok(Ok(client)) => return Ok(client.unwrap_or(proxy)),
            Ok(Err(e)) => e,
            Err(_) => ProxyError::Timeout,
        },
        () = starting.pending.evicted() => {
            shared.counters.refused.fetch_add(1, Relaxed);
            return Err(None);
        }
        () = shared.stop.wait() => return Err(None),
    };
    if let ProxyError::Disconnected(_) = error {
        debug!(endpoint = %shared.kind, from = %proxy, %error, "the client closed the connection before the \
            session began");
        return Err(None);
    }
    shared.counters.bad_startups.fetch_add(1, Relaxed);
    match shared.proxy_error_log.allow() {
        Some(left_out) => {
            warn!(endpoint = %shared.kind, from = %proxy, %error, left_out, "refused: \
                endpoint.proxy_protocol is on")
        }
        None => {
            debug!(endpoint = %shared.kind, from = %proxy, %error, "refused: endpoint.proxy_protocol is on")
        }
    }
    Err(Some(TerminationMessage {
        reason: TerminationReason::Forbidden,
        message: "trine: this endpoint accepts connections from your address only with a PROXY header"
            .to_owned(),
        detail: None,
        hint: Some("Connect through the proxy, or list only the proxies' addresses in endpoint.proxy_from."),
    }))
}

/// Reads the header of a connection, and no byte after the header. `None`: the connection is the proxy's own,
/// for example a health check, or the proxy does not know the client's address.
///
/// # Errors
/// [`ProxyError`]. The caller sets the deadline.
pub(crate) async fn read_header(
    conn: &mut (impl AsyncRead + Unpin),
) -> Result<Option<SocketAddr>, ProxyError> {
    let mut header = Vec::with_capacity(MAX_V1_HEADER);
    loop {
        // The header is read byte by byte, because a client without a proxy may send only a few bytes and
        // wait for an answer. The first wrong byte shows that there is no header.
        header.push(conn.read_u8().await.map_err(ProxyError::Disconnected)?);
        let begins_as = |with: &[u8]| header.iter().zip(with).all(|(a, b)| a == b);
        if begins_as(V1_START) {
            if header.ends_with(b"\r\n") || header.len() == MAX_V1_HEADER {
                return parse_v1(&header);
            }
        } else if !begins_as(V2_START) {
            return Err(ProxyError::Missing(header));
        } else if let (V2_FIXED_LENGTH, Some(length)) = (header.len(), header.last_chunk()) {
            header.resize(V2_FIXED_LENGTH + usize::from(u16::from_be_bytes(*length)), 0);
            let rest = header.get_mut(V2_FIXED_LENGTH..).unwrap_or_default();
            conn.read_exact(rest).await.map_err(ProxyError::Disconnected)?;
            return parse_v2(&header);
        }
    }
}

fn parse_v1(header: &[u8]) -> Result<Option<SocketAddr>, ProxyError> {
    let header = v1::Header::try_from(header).map_err(|e| ProxyError::Invalid(e.to_string()))?;
    Ok(match header.addresses {
        v1::Addresses::Tcp4(of) => Some((of.source_address, of.source_port).into()),
        v1::Addresses::Tcp6(of) => Some((of.source_address, of.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

fn parse_v2(header: &[u8]) -> Result<Option<SocketAddr>, ProxyError> {
    let header = v2::Header::try_from(header).map_err(|e| ProxyError::Invalid(e.to_string()))?;
    Ok(match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(of)) => Some((of.source_address, of.source_port).into()),
        (v2::Command::Proxy, v2::Addresses::IPv6(of)) => Some((of.source_address, of.source_port).into()),
        _ => None,
    })
}

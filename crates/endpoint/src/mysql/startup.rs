//! The start of a MySQL session, up to the first bytes of the client's response.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use trine_protocol::ClientOrigin;

use super::capabilities::Capabilities;
use super::compression::CompressedStream;
use super::greeting::GreetingFilter;
use crate::Conn;
use crate::conn::{PrefixedStream, accept_tls};

/// The maximum length of a packet of a login, in bytes. The longest ones are RSA keys.
const MAX_PACKET: usize = 2048;
/// The length of the part that all responses have, in bytes: flags, maximum packet size, character set, and
/// 23 unused bytes. A request for TLS consists of this part only.
const RESPONSE_HEAD: usize = 32;

/// Why no session could begin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MySqlStartupError {
    /// The client disconnected. It may have been a health check.
    #[error("the client closed the connection before it had sent its response")]
    Disconnected(#[source] io::Error),
    /// The client uses another protocol.
    #[error("the client's packet is not a valid response to MySQL's greeting ({0} bytes)")]
    Invalid(usize),
    /// The TLS handshake failed.
    #[error("the TLS handshake with the client failed")]
    Tls(#[source] io::Error),
}

/// The first request of a client.
#[derive(Debug)]
pub(crate) enum GreetingReply {
    /// The client wants a session. These are the first bytes of its response to the greeting.
    Response(Vec<u8>),
    /// The client wants to continue with TLS.
    Tls,
}

/// Reads one packet of a login, with its header.
///
/// # Errors
/// The connection broke, or the other side does not use MySQL's protocol.
pub(crate) async fn read_packet(from: &mut Conn) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; 4];
    from.read_exact(&mut packet).await?;
    let length = length(&packet);
    if length > MAX_PACKET {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "this is not a packet of a MySQL login"));
    }
    packet.resize(4 + length, 0);
    from.read_exact(packet.get_mut(4..).unwrap_or_default()).await?;
    Ok(packet)
}

/// Changes a greeting so that it offers what the endpoint provides, and nothing that it can't read. False:
/// the packet is not a greeting.
pub(crate) fn offer(greeting: &mut [u8], has_tls: bool) -> bool {
    GreetingFilter::default().apply(greeting);
    let Some([first, second]) = greeting.get_mut(4..).and_then(Capabilities::first_flags) else {
        return false;
    };
    *first |= Capabilities::COMPRESS_BIT;
    *second |= if has_tls { Capabilities::SSL_BIT } else { 0 };
    true
}

/// Notes in the first part of a response how the client is connected, and takes over its compression.
pub(crate) fn accept_response(client: Conn, origin: &ClientOrigin, response: &mut [u8]) -> Conn {
    if let Some(mark) = response.get_mut(ClientOrigin::MYSQL_MARK) {
        *mark = u8::from(origin.is_encrypted) + u8::from(origin.certificate.is_some());
    }
    let Some(flags) = response.get_mut(4).filter(|flags| **flags & Capabilities::COMPRESS_BIT != 0) else {
        return client;
    };
    *flags &= !Capabilities::COMPRESS_BIT;
    Conn::Boxed(Box::new(CompressedStream::new(client)))
}

/// Sends the greeting to a client, and reads the first part of the response. No byte after the response is
/// read.
///
/// # Errors
/// [`MySqlStartupError`]. The caller sets the deadline.
pub(crate) async fn send_greeting(
    client: &mut Conn,
    greeting: &[u8],
    number: Option<u32>,
    has_tls: bool,
) -> Result<GreetingReply, MySqlStartupError> {
    let mut greeting = greeting.to_vec();
    if let Some(number) = number {
        GreetingFilter::numbering(number).apply(&mut greeting);
    }
    client.write_all(&greeting).await.map_err(MySqlStartupError::Disconnected)?;
    client.flush().await.map_err(MySqlStartupError::Disconnected)?;
    let head = response(client).await?;
    let asks = has_tls && head.get(5).is_some_and(|byte| byte & Capabilities::SSL_BIT != 0);
    match length(&head) {
        RESPONSE_HEAD if asks => Ok(GreetingReply::Tls),
        length if asks => Err(MySqlStartupError::Invalid(length)),
        _ => Ok(GreetingReply::Response(head)),
    }
}

/// Performs the TLS handshake, and reads the first part of the client's response. Returns this part as a
/// server without TLS must receive it, but still with the client's sequence number.
///
/// # Errors
/// [`MySqlStartupError`]. The caller sets the deadline.
pub(crate) async fn start_tls(
    client: Conn,
    tls: &Arc<rustls::ServerConfig>,
) -> Result<(Conn, Vec<u8>), MySqlStartupError> {
    let plain = PrefixedStream::new(Vec::new(), client);
    let mut client = accept_tls(plain, tls).await.map_err(MySqlStartupError::Tls)?;
    let mut head = response(&mut client).await?;
    match length(&head) {
        length if length <= RESPONSE_HEAD => Err(MySqlStartupError::Invalid(length)),
        _ => {
            if let Some(byte) = head.get_mut(5) {
                *byte &= !Capabilities::SSL_BIT;
            }
            Ok((client, head))
        }
    }
}

/// Reads the header of the client's next packet, and the part of the packet that all responses have.
async fn response(client: &mut Conn) -> Result<Vec<u8>, MySqlStartupError> {
    let mut head = vec![0; 4];
    client.read_exact(&mut head).await.map_err(MySqlStartupError::Disconnected)?;
    head.resize(4 + length(&head).min(RESPONSE_HEAD), 0);
    client
        .read_exact(head.get_mut(4..).unwrap_or_default())
        .await
        .map_err(MySqlStartupError::Disconnected)?;
    Ok(head)
}

fn length(packet: &[u8]) -> usize {
    match packet {
        &[a, b, c, ..] => usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16,
        _ => 0,
    }
}

//! The start of a PostgreSQL session, up to the startup packet.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::Conn;
use crate::conn::{PrefixedStream, TLS_HANDSHAKE, accept_tls};
use crate::reserved;

const SSL_REQUEST: u32 = 80_877_103;
const GSSENC_REQUEST: u32 = 80_877_104;
const CANCEL_REQUEST: u32 = 80_877_102;
/// The maximum length of a startup packet, in bytes: PostgreSQL's `MAX_STARTUP_PACKET_LENGTH`.
const MAX_STARTUP: usize = 10_000;
/// The maximum length of a cancel request, in bytes: header, process ID, and a key of 4 bytes (up to 256
/// bytes from protocol 3.2 on).
const MAX_CANCEL: usize = 12 + 256;

/// The first request of a client.
#[derive(Debug)]
pub(crate) enum StartupRequest {
    /// The client wants a session. The startup packet must be sent to the database unchanged.
    Session(Vec<u8>),
    /// The client wants to cancel the current statement of another session. This is its cancel request.
    Cancel(Vec<u8>),
}

/// Why no session could begin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PostgresStartupError {
    /// The client disconnected. It may have been a health check.
    #[error("the client closed the connection before it had sent its startup packet")]
    Disconnected(#[source] io::Error),
    /// The client uses another protocol.
    #[error("the client's packet is not a PostgreSQL startup packet (first bytes {0:02x?})")]
    Invalid([u8; 8]),
    /// The startup packet is too long.
    #[error("the startup packet has {0} bytes; PostgreSQL accepts at most {MAX_STARTUP}")]
    TooLong(usize),
    /// The client uses a version of the protocol that is no longer supported.
    #[error("the client uses protocol version {0}.{1}; version 3 is needed")]
    Version(u32, u32),
    /// The client has requested encryption a second time.
    #[error("the client requested encryption twice")]
    RepeatedRequest,
    /// The TLS handshake failed.
    #[error("the TLS handshake with the client failed")]
    Tls(#[source] io::Error),
    /// The client began directly with TLS, and the endpoint can't accept that.
    #[error("the client began directly with TLS, {0}")]
    DirectTls(&'static str),
}

/// Answers the client's requests for encryption, until the client asks for a session or a cancellation.
/// Returns the connection, which may then be encrypted.
///
/// # Errors
/// [`PostgresStartupError`]. The caller sets the deadline. The number of bytes read is limited, and no byte
/// after the startup packet is read.
pub(crate) async fn read_startup(
    mut conn: Conn,
    tls: Option<&Arc<rustls::ServerConfig>>,
) -> Result<(Conn, StartupRequest), PostgresStartupError> {
    let (mut encrypted, mut asked_gss, mut asked_ssl) = (false, false, false);
    loop {
        let head = read_head(&mut conn).await?;
        if head.first() == Some(&TLS_HANDSHAKE) && !encrypted {
            let config = tls
                .ok_or(PostgresStartupError::DirectTls("but this endpoint has no certificate for clients"))?;
            conn = accept_tls(PrefixedStream::new(head.to_vec(), conn), config)
                .await
                .map_err(PostgresStartupError::Tls)?;
            // The endpoint of a volume has no protocol name, and also takes the clients of a tunnel.
            if config.alpn_protocols.is_empty() {
                return Ok((conn, StartupRequest::Session(Vec::new())));
            }
            // PostgreSQL requires the protocol name, too. Otherwise a client of another protocol could be led
            // to this port.
            if !matches!(&conn, Conn::Tls(s) if s.get_ref().1.alpn_protocol() == Some(b"postgresql")) {
                return Err(PostgresStartupError::DirectTls("without naming its protocol (ALPN)"));
            }
            encrypted = true;
            continue;
        }
        match code(&head) {
            (8, SSL_REQUEST) => {
                if encrypted || asked_ssl {
                    return Err(PostgresStartupError::RepeatedRequest);
                }
                asked_ssl = true;
                match tls {
                    Some(config) => {
                        answer(&mut conn, b"S").await?;
                        conn = accept_tls(PrefixedStream::new(Vec::new(), conn), config)
                            .await
                            .map_err(PostgresStartupError::Tls)?;
                        encrypted = true;
                    }
                    None => answer(&mut conn, b"N").await?,
                }
            }
            (8, GSSENC_REQUEST) => {
                if encrypted || asked_gss {
                    return Err(PostgresStartupError::RepeatedRequest);
                }
                asked_gss = true;
                answer(&mut conn, b"N").await?;
            }
            _ => {
                let opening = read_rest(&mut conn, head).await?;
                return Ok((conn, opening));
            }
        }
    }
}

async fn read_head(conn: &mut Conn) -> Result<[u8; 8], PostgresStartupError> {
    let mut head = [0; 8];
    conn.read_exact(&mut head).await.map_err(PostgresStartupError::Disconnected)?;
    Ok(head)
}

async fn read_rest(conn: &mut Conn, head: [u8; 8]) -> Result<StartupRequest, PostgresStartupError> {
    let (len, code) = code(&head);
    let most = match code {
        CANCEL_REQUEST => MAX_CANCEL,
        _ if code >> 16 == 3 => MAX_STARTUP,
        // Protocol 2 had the same header; anything else is another protocol.
        _ if code >> 16 < 3 && code >> 16 > 0 && len <= MAX_STARTUP => {
            return Err(PostgresStartupError::Version(code >> 16, code & 0xffff));
        }
        _ => return Err(PostgresStartupError::Invalid(head)),
    };
    if len < 9 || (code == CANCEL_REQUEST && len < 16) {
        return Err(PostgresStartupError::Invalid(head));
    }
    if len > most {
        return Err(PostgresStartupError::TooLong(len));
    }
    let mut packet = vec![0; len];
    if let Some((first, rest)) = packet.split_first_chunk_mut() {
        *first = head;
        conn.read_exact(rest).await.map_err(PostgresStartupError::Disconnected)?;
    }
    Ok(if code == CANCEL_REQUEST { StartupRequest::Cancel(packet) } else { StartupRequest::Session(packet) })
}

/// Returns whether this startup packet asks for an account of the cluster. If there are several `user`
/// parameters, PostgreSQL uses the last one, but this function checks all of them.
pub(crate) fn is_reserved(packet: &[u8]) -> bool {
    parameters(packet).any(|(name, value)| name == b"user" && reserved::is_reserved(value))
}

/// Returns whether a name in this startup packet would begin a new line in the prefix of the database's log.
pub(crate) fn has_line_break(packet: &[u8]) -> bool {
    parameters(packet).any(|(name, value)| matches!(name, b"user" | b"database") && value.contains(&b'\n'))
}

/// Returns whether this startup packet may ask for a replication session. An unusual spelling of "false"
/// counts as such a request.
pub(super) fn is_replication(packet: &[u8]) -> bool {
    parameters(packet)
        .any(|(name, value)| name == b"replication" && !matches!(value, b"false" | b"off" | b"no" | b"0"))
}

/// The names and values in a startup packet.
pub(super) fn parameters(packet: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut texts = packet.get(8..).unwrap_or_default().split(|b| *b == 0);
    std::iter::from_fn(move || Some((texts.next()?, texts.next()?)))
}

fn code(head: &[u8; 8]) -> (usize, u32) {
    let [a, b, c, d, e, f, g, h] = *head;
    (
        usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX),
        u32::from_be_bytes([e, f, g, h]),
    )
}

async fn answer(conn: &mut Conn, byte: &[u8]) -> Result<(), PostgresStartupError> {
    conn.write_all(byte).await.map_err(PostgresStartupError::Disconnected)?;
    conn.flush().await.map_err(PostgresStartupError::Disconnected)
}

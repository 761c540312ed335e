//! Adds TLS to the login of a driver that does not encrypt.
//!
//! A client asks for TLS with a packet of its own, after the server's greeting. So the sequence numbers of
//! the server are one ahead of the driver's, until the login is over.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use trine_engine_core::{ProbeError, ProbeTls};
use trine_platform::BoxStream;

/// The maximum length of a packet in a login, in bytes.
const MAX_LENGTH: usize = 4096;
/// A request for TLS consists of this many bytes of the client's response.
const REQUEST_LENGTH: usize = 32;
/// `CLIENT_SSL`, in the second byte of the client's response.
pub(super) const SSL_BIT: u8 = 0x08;
/// The first bytes of the packets that end a login.
const OK: u8 = 0;
const ERROR: u8 = 0xff;
/// `caching_sha2_password` has accepted the password. The client does not answer this packet.
const PASSWORD_ACCEPTED: &[u8] = &[1, 3];

/// Forwards a login, and returns the encrypted connection. The endpoint gets nothing about the user or the
/// password before the handshake has succeeded.
pub(super) async fn forward_login(
    driver: &mut TcpStream,
    mut endpoint: BoxStream,
    tls: &dyn ProbeTls,
) -> Result<BoxStream, ProbeError> {
    let response = request_tls(driver, &mut endpoint).await.map_err(ProbeError::Connection)?;
    let mut endpoint = tls.encrypt(endpoint, &[]).await?;
    authenticate(driver, &mut endpoint, &response).await.map_err(ProbeError::Connection)?;
    Ok(endpoint)
}

/// Forwards the greeting, and asks for TLS. Returns the driver's response to the greeting.
async fn request_tls(driver: &mut TcpStream, endpoint: &mut BoxStream) -> io::Result<Vec<u8>> {
    let (number, greeting) = read_packet(endpoint).await?;
    if let [ERROR, _, _, message @ ..] = greeting.as_slice() {
        return Err(io::Error::other(String::from_utf8_lossy(message).into_owned()));
    }
    write_packet(driver, number, &greeting).await?;
    let (_, mut response) = read_packet(driver).await?;
    send_request(endpoint, &mut response).await?;
    Ok(response)
}

/// Asks for TLS with the beginning of `response`.
pub(super) async fn send_request(endpoint: &mut BoxStream, response: &mut [u8]) -> io::Result<()> {
    let request = response.first_chunk_mut::<REQUEST_LENGTH>().ok_or(io::ErrorKind::InvalidData)?;
    request[1] |= SSL_BIT;
    write_packet(endpoint, 1, request).await
}

/// Sends the response, and forwards packets until the server accepts or refuses the login.
pub(super) async fn authenticate(
    driver: &mut (impl AsyncRead + AsyncWrite + Unpin),
    endpoint: &mut BoxStream,
    response: &[u8],
) -> io::Result<()> {
    write_packet(endpoint, 2, response).await?;
    loop {
        let (number, packet) = read_packet(endpoint).await?;
        write_packet(driver, number.wrapping_sub(1), &packet).await?;
        match packet.as_slice() {
            [OK | ERROR, ..] => return Ok(()),
            PASSWORD_ACCEPTED => {}
            _ => {
                let (number, answer) = read_packet(driver).await?;
                write_packet(endpoint, number.wrapping_add(1), &answer).await?;
            }
        }
    }
}

/// Returns the sequence number and the content of the next packet.
async fn read_packet(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let [a, b, c, number] = from.read_u32().await?.to_be_bytes();
    let length = u32::from_le_bytes([a, b, c, 0]) as usize;
    if length > MAX_LENGTH {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut content = vec![0; length];
    from.read_exact(&mut content).await?;
    Ok((number, content))
}

async fn write_packet(to: &mut (impl AsyncWrite + Unpin), number: u8, content: &[u8]) -> io::Result<()> {
    let [a, b, c, ..] = content.len().to_le_bytes();
    to.write_all(&[&[a, b, c, number], content].concat()).await?;
    to.flush().await
}

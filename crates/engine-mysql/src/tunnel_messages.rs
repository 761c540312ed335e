//! What the agents of a standby and of its primary tell each other on the streams for the log: lines of JSON.

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use trine_protocol::Epoch;

/// The length of the longest valid line, in bytes.
const MAX_LINE: usize = 4096;

/// The first message of a standby on a stream for the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct TunnelHello {
    /// The epoch whose primary the standby looks for.
    pub(super) epoch: Epoch,
    /// Whether the standby's receiver will acknowledge.
    pub(super) acknowledges: bool,
    /// The last transaction that the standby has. It is on disk if the receiver will acknowledge.
    #[serde(default)]
    pub(super) received: u64,
}

/// A message of the primary to a standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct TunnelReply {
    /// Whether the standby's acknowledgements count.
    pub(super) counts: bool,
    /// Whether another standby acknowledges. Then commits do not wait for this one.
    pub(super) others: bool,
}

/// Writes a value as one line of JSON.
pub(super) async fn send_json<T: Serialize>(to: &mut (impl AsyncWrite + Unpin), what: &T) -> io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    to.write_all(&line).await?;
    to.flush().await
}

/// Reads one line of JSON, and not a byte more: what follows may be the database's protocol.
pub(super) async fn receive_json<T: DeserializeOwned>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let mut line = Vec::new();
    loop {
        match from.read_u8().await? {
            b'\n' => return Ok(serde_json::from_slice(&line)?),
            _ if line.len() >= MAX_LINE => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the line is too long"));
            }
            byte => line.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_line_is_read_and_no_more() {
        let mut from: &[u8] = b"{\"epoch\":5,\"acknowledges\":true}\nrest";
        let hello: TunnelHello = receive_json(&mut from).await.unwrap();
        assert_eq!(hello, TunnelHello { epoch: Epoch(5), acknowledges: true, received: 0 });
        assert_eq!(from, b"rest");
        let long = vec![b'x'; MAX_LINE + 10];
        assert!(receive_json::<TunnelHello>(&mut &long[..]).await.is_err());
        assert!(receive_json::<TunnelHello>(&mut &b"{}\n"[..]).await.is_err());
    }
}

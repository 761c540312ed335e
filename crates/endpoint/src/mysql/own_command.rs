//! The commands that an endpoint itself sends before a command of the client.
//!
//! The client's command waits until the database has answered with OK. Any other answer ends the session. The
//! client does not get the answer.

use super::UnreadableSession;
use super::capabilities::Capabilities;

/// A command of the endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnCommand {
    /// Comes before a request for the log. See [`semi_sync`](super::semi_sync).
    EndSemiSync,
    /// Comes after `COM_STMT_SEND_LONG_DATA`. That command has no answer, but MariaDB answers it with an
    /// error if the password has expired. The error must not count as the answer to the client's next
    /// command. An OK for the ping proves that there was no error.
    Ping,
}

impl OwnCommand {
    /// Encodes the packet.
    pub(super) fn encode(self, capabilities: Capabilities) -> Vec<u8> {
        const STATEMENT: &[u8] = b"SET @rpl_semi_sync_slave=0, @rpl_semi_sync_replica=0";
        let body = match self {
            // `COM_QUERY`, with no attributes in one set.
            Self::EndSemiSync if capabilities.query_attributes() => [&[0x03, 0, 1], STATEMENT].concat(),
            Self::EndSemiSync => [&[0x03], STATEMENT].concat(),
            Self::Ping => vec![0x0e],
        };
        let [a, b, c, ..] = body.len().to_le_bytes();
        [&[a, b, c, 0], body.as_slice()].concat()
    }

    /// Why the session ends if the answer is not OK.
    pub(super) fn failure(self) -> UnreadableSession {
        match self {
            Self::EndSemiSync => UnreadableSession::SemiSync,
            Self::Ping => UnreadableSession::LongData,
        }
    }
}

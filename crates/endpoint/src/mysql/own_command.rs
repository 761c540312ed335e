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
        const STATEMENT: &str = "SET @rpl_semi_sync_slave=0, @rpl_semi_sync_replica=0";
        let body = match self {
            Self::EndSemiSync => capabilities.query(STATEMENT),
            Self::Ping => vec![0x0e],
        };
        super::packets::encode(0, &body)
    }

    /// Why the session ends if the answer is not OK.
    pub(super) fn failure(self) -> UnreadableSession {
        match self {
            Self::EndSemiSync => UnreadableSession::SemiSync,
            Self::Ping => UnreadableSession::LongData,
        }
    }
}

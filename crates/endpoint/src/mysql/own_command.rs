//! The commands that an endpoint itself sends before a command of the client.
//!
//! The client's command waits for the database's answer, which the client does not get. An unexpected answer
//! ends the session.

use super::UnreadableSession;
use super::capabilities::Capabilities;

/// What the `init_connect` of a standby begins with: see the engine's `standby_sessions.rs`.
const BEGIN_SESSION_CALL: &str = "call trine.begin_session()";

/// From MariaDB 12 on, `read_only` is an enum. As a condition, each of its values would be false.
pub(super) const IS_READ_ONLY: &str = "CONCAT(@@global.read_only) NOT IN ('0', 'OFF')";

/// The error of [`failing_if`]: `ER_WRONG_VALUE_FOR_VAR`.
pub(super) const IS_TRUE: u16 = 1231;

/// A statement that fails if `condition` is true, and changes nothing otherwise. Unlike a `SELECT`, it has
/// one packet for an answer, and keeps `FOUND_ROWS()`.
pub(super) fn failing_if(condition: &str) -> String {
    format!("SET SESSION sql_warnings = @@session.sql_warnings + 2 * ({condition})")
}

/// A command of the endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnCommand {
    /// Comes before a request for the log. See [`semi_sync`](super::semi_sync).
    EndSemiSync,
    /// Comes after `COM_STMT_SEND_LONG_DATA`. That command has no answer, but MariaDB answers it with an
    /// error if the password has expired. The error must not count as the answer to the client's next
    /// command. An OK for the ping proves that there was no error.
    Ping,
    /// Comes after a login, a move, a reset and a change of user. Asks whether the session writes to the
    /// binary log of a standby, where even `ANALYZE TABLE` would be an errant transaction. A standby's
    /// `init_connect` prevents that, but runs only at a login, and not for every account.
    IsLoggedOnStandby,
    /// Does what `init_connect` does on a standby. A promotion ends all sessions that have come this far.
    StopLogging,
}

impl OwnCommand {
    /// Encodes the packet.
    pub(super) fn encode(self, capabilities: Capabilities) -> Vec<u8> {
        const STATEMENT: &str = "SET @rpl_semi_sync_slave=0, @rpl_semi_sync_replica=0";
        let body = match self {
            Self::EndSemiSync => capabilities.query(STATEMENT),
            Self::Ping => vec![0x0e],
            Self::IsLoggedOnStandby => capabilities.query(failing_if(&format!(
                "@@session.sql_log_bin AND @@global.init_connect LIKE '{BEGIN_SESSION_CALL}%'"
            ))),
            Self::StopLogging => capabilities.query(BEGIN_SESSION_CALL),
        };
        super::packets::encode(0, &body)
    }

    /// Why the session ends if the answer is not OK.
    pub(super) fn failure(self) -> UnreadableSession {
        match self {
            Self::EndSemiSync => UnreadableSession::SemiSync,
            Self::Ping => UnreadableSession::LongData,
            Self::IsLoggedOnStandby | Self::StopLogging => UnreadableSession::Logged,
        }
    }
}

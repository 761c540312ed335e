//! The error packets that an endpoint itself sends.

use super::reply;
use crate::termination::{TerminationMessage, TerminationReason};

/// `ER_SERVER_SHUTDOWN`, for a client that gets no database.
const SERVER_SHUTDOWN: u16 = 1053;
/// MariaDB's `ER_CONNECTION_KILLED`. Pools drop the connection at this error, but some keep it at 1053.
const CONNECTION_KILLED: u16 = 1927;
/// `ER_CON_COUNT_ERROR`.
const TOO_MANY_CONNECTIONS: u16 = 1040;
/// `ER_ACCESS_DENIED_ERROR`.
const ACCESS_DENIED: u16 = 1045;
/// The maximum length of an error text, in bytes: MySQL's `MYSQL_ERRMSG_SIZE` without the zero byte at the
/// end.
const MAX_TEXT: usize = 511;

/// The parts of an ERR packet that depend on the point in the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ErrorPlacement {
    /// The sequence number, which clients check.
    pub(super) sequence: u8,
    /// Whether the packet contains an SQLSTATE. It must not before the client has said that it uses the
    /// protocol of MySQL 4.1.
    pub(super) has_state: bool,
}

impl ErrorPlacement {
    /// An ERR packet in place of the server's greeting.
    pub(crate) const OPENING: Self = Self { sequence: 0, has_state: false };

    /// An ERR packet that answers the client's response to the greeting. `response` is the beginning of this
    /// packet, with its header.
    pub(crate) fn after_response(response: &[u8]) -> Self {
        let sequence = response.get(3).map_or(0, |sequence| sequence.wrapping_add(1));
        Self { sequence, has_state: true }
    }
}

/// Encodes an ERR packet, the last packet of a session.
pub(crate) fn error(termination: &TerminationMessage, place: ErrorPlacement) -> Vec<u8> {
    let (number, state) = match termination.reason {
        TerminationReason::Shutdown | TerminationReason::Unresolved => (CONNECTION_KILLED, b"08S01"),
        TerminationReason::CannotConnect => (SERVER_SHUTDOWN, b"08S01"),
        TerminationReason::TooManyConnections => (TOO_MANY_CONNECTIONS, b"08004"),
        TerminationReason::Forbidden => (ACCESS_DENIED, b"28000"),
    };
    let mut text = termination.message.clone();
    let [detail, hint] = [termination.detail, termination.hint];
    if detail.is_some() || hint.is_some() {
        text.push('.');
    }
    for more in [detail, hint].into_iter().flatten() {
        text.push(' ');
        text.push_str(more);
    }
    let mut body = vec![reply::ERR];
    body.extend(number.to_le_bytes());
    if place.has_state {
        body.push(b'#');
        body.extend(state);
    }
    let end = (0..=MAX_TEXT.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or_default();
    body.extend(text.bytes().take(end));
    super::packets::encode(place.sequence, &body)
}

/// Returns whether a server's first packet is the error that the server is shutting down. `first` is the
/// beginning of the packet.
pub(crate) fn is_not_ready(first: &[u8]) -> bool {
    matches!(first, &[_, _, _, 0, reply::ERR, a, b, ..] if u16::from_le_bytes([a, b]) == SERVER_SHUTDOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_between_two_characters() {
        let long = format!("{}é{}", "x".repeat(MAX_TEXT - 1), "y".repeat(20_000));
        let termination = TerminationMessage {
            reason: TerminationReason::TooManyConnections,
            message: long,
            detail: Some("More."),
            hint: None,
        };
        let packet = error(&termination, ErrorPlacement { sequence: 7, has_state: true });
        let body = [&[0xff, 0x10, 0x04][..], b"#08004", "x".repeat(MAX_TEXT - 1).as_bytes()].concat();
        let [a, b, ..] = u32::try_from(body.len()).unwrap().to_le_bytes();
        assert_eq!(packet, [&[a, b, 0, 7], &body[..]].concat());

        let termination =
            TerminationMessage { message: "No".to_owned(), hint: Some("Try again."), ..termination };
        let packet = error(&termination, ErrorPlacement::OPENING);
        assert_eq!(packet, [&[23, 0, 0, 0, 0xff, 0x10, 0x04][..], b"No. More. Try again."].concat()[..]);
    }
}

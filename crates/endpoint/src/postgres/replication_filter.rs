//! Keeps replication clients outside the cluster from acknowledging commits.
//!
//! PostgreSQL counts every replication connection whose `application_name` is in the sync rule, whatever its
//! role is. Every client can read these names. Standbys do not connect through an endpoint, so an endpoint
//! refuses all replication sessions with such a name.
//!
//! The name in the startup packet is not enough: the name can also come from `options`, from the settings of
//! the role, or from `SET`. But the server reports each change of the name before it starts the next command.
//!
//! # Invariants
//!
//! - Acknowledgements are `CopyData` messages. The filter accepts `CopyData` only after the server has
//!   started a copy for the client's newest request. The server has then reported the name under which it
//!   streams.
//! - The server remembers an acknowledged position for the later streams of the session. So after the first
//!   `CopyData`, the filter accepts a request only after the answer to the previous request.
//!
//! The name can't change during a stream, because the server then runs no commands. An output plugin that
//! runs a user's code could break this. Only a superuser can install such a plugin.

/// The start of the `ParameterStatus` message that reports the name.
const APPLICATION_NAME: &[u8] = b"application_name\0";
/// The maximum number of bytes that are kept of a `ParameterStatus` message. A name has at most 63 bytes
/// (`NAMEDATALEN`).
const MAX_PARAMETER: usize = 128;
/// The maximum length of a message that is not a request, in bytes. Status updates have less than 100 bytes.
/// PostgreSQL 13 answers a message that it has no memory for, and the filter would not expect this answer.
const MAX_UNANSWERED_MESSAGE: usize = 1 << 20;
/// The name of a standby ends with an underscore and this many hexadecimal digits. The engine for PostgreSQL
/// chooses the names.
const SUFFIX_DIGITS: usize = 16;

/// Why a replication session is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicationRefusal {
    /// The session has a name of the form that the cluster's standbys have.
    StandbyName,
    /// The client has sent a message before its turn, or a message with an impossible length.
    UnexpectedMessage,
}

/// Follows the name and the requests of one replication session.
#[derive(Debug)]
pub(super) struct ReplicationFilter {
    /// An upper bound of the number of `ReadyForQuery` messages that the server still has to send.
    unanswered: u64,
    /// The server has started a copy for the client's newest request.
    is_copying: bool,
    /// The client has sent `CopyData` in this session.
    has_acknowledged: bool,
    /// The start of the current `ParameterStatus` message.
    parameter: Vec<u8>,
    refusal: Option<ReplicationRefusal>,
}

impl ReplicationFilter {
    /// Creates the filter of a session whose startup packet is not answered yet.
    pub(super) fn new() -> Self {
        Self {
            unanswered: 1,
            is_copying: false,
            has_acknowledged: false,
            parameter: Vec::new(),
            refusal: None,
        }
    }

    /// Processes the header of a client's message, before the message is forwarded. `length` is the length of
    /// the body. `None`: the length is not valid.
    pub(super) fn on_client_message(&mut self, kind: u8, length: Option<usize>) {
        let is_short = length.is_some_and(|length| length <= MAX_UNANSWERED_MESSAGE);
        let is_expected = match kind {
            b'd' => {
                self.has_acknowledged = true;
                self.is_copying && is_short
            }
            // The server answers none of these with a `ReadyForQuery` of its own.
            b'c' | b'f' | b'p' | b'X' => is_short,
            _ => {
                self.unanswered += 1;
                self.is_copying = false;
                length.is_some() && (self.unanswered == 1 || !self.has_acknowledged)
            }
        };
        if !is_expected {
            self.refuse(ReplicationRefusal::UnexpectedMessage);
        }
    }

    /// Processes what [`ServerScanner::scan`](super::server::ServerScanner::scan) has found.
    pub(super) fn on_server_message(&mut self, kind: u8, payload: u8) {
        match kind {
            b'G' | b'W' => self.is_copying = self.unanswered == 1,
            b'Z' => self.unanswered = self.unanswered.saturating_sub(1),
            b'S' => self.on_parameter_byte(payload),
            _ => {}
        }
    }

    /// Returns why the session must end. No further bytes of the client may be forwarded then.
    pub(super) fn refusal(&self) -> Option<ReplicationRefusal> {
        self.refusal
    }

    /// Reads a `ParameterStatus` message: a name and a value, each with a zero byte at its end.
    fn on_parameter_byte(&mut self, byte: u8) {
        if byte == 0 && self.parameter.contains(&0) {
            if self.parameter.strip_prefix(APPLICATION_NAME).is_some_and(is_standby_name) {
                self.refuse(ReplicationRefusal::StandbyName);
            }
            self.parameter.clear();
        } else if byte == 0 || self.parameter.len() < MAX_PARAMETER {
            self.parameter.push(byte);
        }
    }

    fn refuse(&mut self, refusal: ReplicationRefusal) {
        self.refusal.get_or_insert(refusal);
    }
}

/// Returns whether a name has the form of a standby's name. PostgreSQL ignores the case of these names.
fn is_standby_name(name: &[u8]) -> bool {
    matches!(
        name.last_chunk::<{ SUFFIX_DIGITS + 1 }>(),
        Some([b'_', digits @ ..]) if digits.iter().all(u8::is_ascii_hexdigit)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a session. An upper-case letter is a message of the server, and `>` comes before a message of
    /// the client. `S` reports `name`.
    fn play(session: &str, name: &str) -> Option<ReplicationRefusal> {
        let mut filter = ReplicationFilter::new();
        for message in session.split(' ') {
            match message.as_bytes() {
                [b'>', kind] => filter.on_client_message(*kind, Some(0)),
                b"S" => format!("TimeZone\0{}\0application_name\0{name}\0", "x".repeat(500))
                    .bytes()
                    .for_each(|byte| filter.on_server_message(b'S', byte)),
                other => filter.on_server_message(other[0], 0),
            }
        }
        filter.refusal()
    }

    #[test]
    fn only_names_of_the_standbys_form_are_refused() {
        for name in ["n2_0123456789abcdef", "N2_0123456789ABCDEF", "db-1_0000000000000000"] {
            assert_eq!(play("S Z", name), Some(ReplicationRefusal::StandbyName), "{name}");
        }
        for name in ["", "n2", "pg_receivewal", "n2_0123456789abcde", "pg_16394_sync_7312345678901234567"] {
            assert_eq!(play("S Z >Q W >d", name), None, "{name}");
        }
    }

    #[test]
    fn a_client_acknowledges_only_in_the_stream_of_its_newest_request() {
        // A client may still send while the server ends the stream, and may then start another stream.
        assert_eq!(play(">p >p Z >Q Z >Q W >d Z >d >c >Q W >d >X", ""), None);
        // In these sessions, a change of the name may still be on its way.
        for session in [">d", "Z >Q >d", "Z >Q W >c >Q >Q >d", "Z >Q >c >Q >Q W >d", "Z >S >S >Q >Q Z Z W >d"]
        {
            assert_eq!(play(session, ""), Some(ReplicationRefusal::UnexpectedMessage), "{session}");
        }
    }

    #[test]
    fn an_acknowledgement_is_not_carried_over_to_another_name() {
        // The second request could change the name, and the third could start a stream under this name.
        assert_eq!(play("Z >Q W >d >c Z >Q >Q", ""), Some(ReplicationRefusal::UnexpectedMessage));
        assert_eq!(play("Z >Q W >d >c Z >Q Z >Q W >d", ""), None);
        // Before its first acknowledgement, a driver may send several requests at once.
        assert_eq!(play("Z >Q >Q Z Z >Q W >d", ""), None);
    }

    #[test]
    fn a_message_with_an_impossible_length_ends_the_session() {
        for (kind, length) in [(b'Q', None), (b'c', None), (b'f', Some(1 << 30))] {
            let mut filter = ReplicationFilter::new();
            filter.on_client_message(kind, length);
            assert_eq!(filter.refusal(), Some(ReplicationRefusal::UnexpectedMessage));
        }
    }
}

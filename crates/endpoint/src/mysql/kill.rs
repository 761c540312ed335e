//! Takes a `KILL` on the reader endpoint to the database that has its target.
//!
//! The client's own database then runs a statement that only gives the answer. So the answer has the right
//! form and status flags, and `SHOW ERRORS` knows it.

use trine_protocol::{KillOutcome, KillRequest};

use super::statement::{NumberUse, with_number};
use super::{MySqlTracker, reply};
use crate::Dialer;
use crate::session_numbers::node_of;

const QUERY: u8 = 0x03;
const PROCESS_INFO: u8 = 0x0a;
const PROCESS_KILL: u8 = 0x0c;
const PREPARE: u8 = 0x16;

/// The statement of a query that begins with attributes. `None`: one of them is not a text.
fn after_attributes(query: &[u8]) -> Option<&[u8]> {
    fn after_text(bytes: &[u8]) -> Option<&[u8]> {
        let (length, rest) = reply::integer(bytes)?;
        rest.get(usize::try_from(length).ok()?..)
    }
    let (count, names) = match query {
        [0, 1, statement @ ..] => return Some(statement),
        // The count, one set, no NULL, and the flag that types and names follow.
        [count @ 1..=8, 1, 0, 1, names @ ..] => (*count, names),
        _ => return None,
    };
    let values = (0..count).try_fold(names, |rest, _| match rest {
        [0x0f | 0xf9..=0xfe, _, name @ ..] => after_text(name),
        _ => None,
    })?;
    (0..count).try_fold(values, |rest, _| after_text(rest))
}

impl MySqlTracker {
    /// What `command` has to do with the numbers of sessions, and the statement at its end.
    pub(super) fn number_use<'a>(&self, command: &'a [u8]) -> Option<(NumberUse, &'a [u8])> {
        let text = match command {
            [PROCESS_INFO] => return Some((NumberUse::List, &[])),
            [PROCESS_KILL, number @ ..] => {
                let session = u32::from_le_bytes(*number.first_chunk()?);
                return Some((NumberUse::Kill { session, only_query: false }, &[]));
            }
            [QUERY, rest @ ..] if self.protocol.capabilities.query_attributes() => after_attributes(rest)?,
            [QUERY | PREPARE, text @ ..] => text,
            _ => return None,
        };
        match NumberUse::of(text)? {
            NumberUse::Kill { .. } if command.first() == Some(&PREPARE) => None,
            found => Some((found, text)),
        }
    }

    /// The command that the database gets in place of `command`. `None`: it gets `command`.
    pub(super) async fn translate(&mut self, command: &[u8], dialer: &dyn Dialer) -> Option<Vec<u8>> {
        match self.number_use(command)? {
            (NumberUse::List, _) => {
                self.has_listed = true;
                None
            }
            (NumberUse::Own(calls), text) => {
                Some([command.strip_suffix(text)?, &with_number(text, &calls, self.number?)].concat())
            }
            (NumberUse::Kill { session, only_query }, _) => {
                Some(self.protocol.capabilities.query(&self.kill(session, only_query, dialer).await?))
            }
        }
    }

    async fn kill(&self, session: u32, only_query: bool, dialer: &dyn Dialer) -> Option<String> {
        if self.number == Some(session) {
            return Some(format!(
                "KILL {}{}",
                if only_query { "QUERY " } else { "" },
                self.protocol.backend?
            ));
        }
        let user = String::from_utf8_lossy(&self.protocol.user).into_owned();
        let outcome = match node_of(session) {
            Some(node) => Some(dialer.kill(node, KillRequest { session, user, only_query }).await),
            None => None,
        };
        let (error, text) = match outcome {
            Some(Ok(KillOutcome::Killed)) => return Some("DO 0".to_owned()),
            Some(Ok(KillOutcome::Unknown)) | None if self.has_listed => return None,
            Some(Ok(KillOutcome::Unknown)) => (1094, format!("Unknown thread id: {session}")),
            Some(Ok(KillOutcome::Denied)) => (1095, format!("You are not owner of thread {session}")),
            Some(Err(error)) => {
                tracing::debug!(session, %error, "a KILL could not be forwarded");
                (1105, format!("trine: the node of thread {session} does not answer. See trine status"))
            }
            None => {
                let hint = "trine: on the reader endpoint, list the processes in the session that kills";
                (1094, format!("Unknown thread id: {session} ({hint})"))
            }
        };
        Some(format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {error}, MESSAGE_TEXT = '{text}'"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_attributes_of_a_tracer_are_skipped() {
        let query = b"\x01\x01\0\x01\xfe\0\x0btraceparent\x0200KILL 7";
        assert_eq!(super::after_attributes(query), Some(&b"KILL 7"[..]));
    }
}

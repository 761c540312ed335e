//! Takes a `KILL` to the database that has its target.
//!
//! The client's own database then runs a statement that only gives the answer. So the answer has the right
//! form and status flags, and `SHOW ERRORS` knows it. Only during a move does the endpoint answer by itself.

use trine_protocol::{KillOutcome, KillRequest};

use super::MySqlTracker;
use super::command::code::{
    BULK_EXECUTE, CLOSE, EXECUTE, LONG_DATA, PREPARE, PROCESS_INFO, PROCESS_KILL, QUERY, QUIT,
};
use super::command::query_text;
use super::intercept::content;
use super::packets::encode;
use super::reply::{OK, status};
use super::statement::{NumberUse, with_value};
use crate::Dialer;
use crate::session_numbers::node_of;

/// The error 1317, `ER_QUERY_INTERRUPTED`.
const INTERRUPTED: &[u8] = b"\xff\x25\x05#70100Query execution was interrupted";

/// The complete commands in a client's bytes, each with the offset of its end.
fn commands(held: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let command = content(held.get(end..)?)?;
        end += 4 + command.len();
        Some((command, end))
    })
}

/// Returns whether a client's bytes have something for `KILL QUERY` to interrupt.
pub(crate) fn has_statement(held: &[u8]) -> bool {
    let mut starts = std::iter::once(0).chain(commands(held).map(|(_, end)| end));
    starts.any(|at| matches!(held.get(at + 4), Some(&(QUERY | PREPARE | EXECUTE | BULK_EXECUTE | LONG_DATA))))
}

impl MySqlTracker {
    /// Takes the commands of an idle session from `held`, and fails them. Returns `false` if the rest of one
    /// must arrive first.
    pub(crate) fn interrupt(&mut self, held: &mut Vec<u8>, answer: &mut Vec<u8>) -> bool {
        if !has_statement(held) {
            return true;
        }
        if commands(held)
            .last()
            .is_none_or(|(last, end)| end < held.len() || last.first() == Some(&LONG_DATA))
        {
            return false;
        }
        for (command, _) in commands(&std::mem::take(held)) {
            if let ([EXECUTE | BULK_EXECUTE, ..], Some(recorder)) = (command, &mut self.protocol.recorder) {
                recorder.keep_types(command, self.protocol.capabilities);
            }
            match command {
                [CLOSE | QUIT, ..] => held.extend(encode(0, command)),
                [LONG_DATA, ..] => {}
                _ => answer.extend(encode(1, INTERRUPTED)),
            }
        }
        true
    }

    /// Carries out a `KILL` that waits in `held`, where it would come too late for a statement that waits,
    /// too. Returns the answer. One that fails stays, and gets its error from the next database.
    pub(crate) async fn run_held_kill(&self, held: &mut Vec<u8>, dialer: &dyn Dialer) -> Option<Vec<u8>> {
        let (command, end) = commands(held).find(|(command, _)| command.first() != Some(&CLOSE))?;
        let (NumberUse::Kill { session, only_query }, _) = self.number_use(command)? else { return None };
        let node = node_of(session).filter(|_| self.is_at_rest() && self.number != Some(session))?;
        let (request, start) =
            (KillRequest { session, user: self.identity().user, only_query }, end - command.len() - 4);
        dialer.kill(node, request).await.ok().filter(|outcome| *outcome == KillOutcome::Killed)?;
        held.drain(start..end);
        let [a, b] =
            (self.protocol.status & (status::AUTOCOMMIT | status::NO_BACKSLASH_ESCAPES)).to_le_bytes();
        Some(encode(1, &[OK, 0, 0, a, b, 0, 0]))
    }

    /// What `command` has to do with the numbers of sessions, and the statement at its end.
    pub(super) fn number_use<'a>(&self, command: &'a [u8]) -> Option<(NumberUse, &'a [u8])> {
        let text = match command {
            [PROCESS_INFO] => return Some((NumberUse::List, &[])),
            [PROCESS_KILL, number @ ..] => {
                let session = u32::from_le_bytes(*number.first_chunk()?);
                return Some((NumberUse::Kill { session, only_query: false }, &[]));
            }
            [PREPARE, text @ ..] => text,
            _ => query_text(command, self.protocol.capabilities)?,
        };
        // All writers are on one database, so its own numbers are not ambiguous.
        let found = if self.is_reader { NumberUse::of(text) } else { NumberUse::kill(text) };
        match found? {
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
                let number = format!("CAST({} AS UNSIGNED)", self.number?);
                Some([command.strip_suffix(text)?, &with_value(text, &calls, &number)].concat())
            }
            (NumberUse::Kill { session, only_query }, _) => {
                Some(self.protocol.capabilities.query(self.kill(session, only_query, dialer).await?))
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
            Some(Ok(KillOutcome::Unknown)) | None if self.has_listed || !self.is_reader => return None,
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

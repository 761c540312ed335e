//! Tells the commands for which a strong reader need not wait.

use super::MySqlTracker;
use super::command::{code, query_text};
use super::intercept::content;
use super::protocol::Phase;
use super::reply::status;
use super::tokens::{is_one_of, tokens};

impl MySqlTracker {
    /// See [`Tracker::may_begin`](crate::tracker::Tracker::may_begin).
    pub(crate) fn may_begin(&mut self, bytes: &[u8]) -> bool {
        let is_all = |command: &&[u8]| command.len() + 4 == bytes.len() && self.client.between_packets();
        let Some(command) = content(bytes).filter(is_all) else { return true };
        let session = &self.protocol;
        let is_within = session.status & status::IN_TRANS != 0
            && !(session.may_have_ended || session.is_status_old || self.in_request());
        let text = match command {
            // A part of an authentication, or of a file.
            _ if session.awaited.is_some() => return false,
            [code::QUIT | code::CLOSE | code::RESET_STATEMENT | code::FETCH, ..] => return false,
            _ if session.phase != Phase::Commands => None,
            [code::PREPARE, ..] => return !is_within,
            [code::EXECUTE, ..] => {
                session.recorder.as_ref().and_then(|all| Some(&*all.statement(command)?.text))
            }
            _ => query_text(command, session.capabilities),
        };
        let is_single = |text: &&[u8]| text.trim_ascii_end().iter().rev().skip(1).all(|byte| *byte != b';');
        let Some((_, verb)) = text.filter(is_single).and_then(|text| tokens(text, true).next()) else {
            return true;
        };
        let ends = is_one_of(verb, &["commit", "rollback"]);
        // Many other statements commit implicitly.
        let stays = is_within && is_one_of(verb, &["select", "with", "show", "savepoint", "release"]);
        self.protocol.may_have_ended |= ends;
        !stays && !ends
    }

    pub(crate) fn note_fresh(&mut self) {
        self.protocol.may_have_ended = false;
    }
}

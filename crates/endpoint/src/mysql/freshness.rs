//! Tells the commands for which a strong reader need not wait.

use super::MySqlTracker;
use super::command::{code, query_text};
use super::intercept::content;
use super::protocol::{Phase, ReadLocks};
use super::reply::status;
use super::tokens::{is_one_of, tokens};

impl MySqlTracker {
    /// See [`Tracker::may_begin`](crate::tracker::Tracker::may_begin).
    pub(crate) fn may_begin(&mut self, bytes: &[u8]) -> bool {
        let is_all = |command: &&[u8]| command.len() + 4 == bytes.len() && self.client.between_packets();
        (self.protocol.wanted_locks, self.protocol.may_hide_end) = (ReadLocks::None, true);
        let Some(command) = content(bytes).filter(is_all) else { return true };
        let session = &self.protocol;
        let is_within = (session.status & status::IN_TRANS != 0 || session.locks != ReadLocks::None)
            && !(session.may_have_ended || session.is_status_old || self.in_request());
        let text = match command {
            // A part of an authentication, or of a file.
            _ if session.awaited.is_some() => return false,
            [code::QUIT | code::CLOSE | code::RESET_STATEMENT | code::FETCH, ..] => return false,
            _ if session.phase != Phase::Commands => None,
            [code::PREPARE | code::INIT_DB | code::PING, ..] => return !is_within,
            [code::EXECUTE, ..] => {
                session.recorder.as_ref().and_then(|all| Some(&*all.statement(command)?.text))
            }
            _ => query_text(command, session.capabilities),
        };
        let is_single = |text: &&[u8]| text.trim_ascii_end().iter().rev().skip(1).all(|byte| *byte != b';');
        let Some(text) = text.filter(is_single) else { return true };
        let word = |at: usize| tokens(text, true).nth(at).map(|(_, word)| word).unwrap_or_default();
        let (verb, second) = (word(0), word(1));
        let is_partial = is_one_of(verb, &["rollback"]) && is_one_of(second, &["to"]);
        let ends = !is_partial && is_one_of(verb, &["commit", "rollback"]);
        let unlocks = is_one_of(verb, &["unlock"]);
        // Many other statements commit implicitly. Dumps send these, and a wait would end them at a late
        // standby.
        let stays = is_partial
            || is_one_of(verb, &["select", "with", "show", "savepoint", "release", "use"])
            || (session.locks == ReadLocks::Global
                && is_one_of(verb, &["start"])
                && is_one_of(second, &["transaction"]))
            || (is_one_of(verb, &["set"])
                && !is_one_of(second, &["statement"])
                && !text.windows(10).any(|part| part.eq_ignore_ascii_case(b"autocommit")));
        let wanted_locks = match is_one_of(second, &["table", "tables"]) {
            true if is_one_of(verb, &["lock"]) => ReadLocks::Tables,
            true if is_one_of(verb, &["flush"]) && is_one_of(word(2), &["with"]) => ReadLocks::Global,
            _ => ReadLocks::None,
        };
        let may_hide_end = is_one_of(verb, &["call", "execute"]);
        let session = &mut self.protocol;
        (session.wanted_locks, session.may_hide_end) = (wanted_locks, may_hide_end);
        if unlocks {
            session.locks = ReadLocks::None;
        }
        session.may_have_ended |= ends;
        !(ends || unlocks || (is_within && stays))
    }

    /// Each statement that may release table locks has waited, except `UNLOCK`.
    pub(crate) fn note_fresh(&mut self) {
        let session = &mut self.protocol;
        (session.may_have_ended, session.locks) = (session.may_hide_end, session.wanted_locks);
    }

    /// Notes a request that [`Self::may_begin`] has not seen, because reads are eventual for now.
    pub(crate) fn note_unseen(&mut self) {
        (self.protocol.may_have_ended, self.protocol.locks) = (true, ReadLocks::None);
    }
}

//! Follows the messages of one session: what its unanswered requests may do, and when it is at rest.

use std::collections::{BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;

use super::words::{BINDS_NAME, EXECUTES, Effects, LOWERS, Names, PREPARES, RESETS, RISKS, Search};

/// The server reads only this many bytes of a statement's name.
const MAX_NAME: usize = 63;
/// The most statements with effects that are told apart. `DEALLOCATE` is not followed.
const MAX_STATEMENTS: usize = 1024;

/// Splits one direction of a connection into messages.
#[derive(Debug, Default)]
struct Messages {
    header: [u8; 5],
    filled: usize,
    left: usize,
}

impl Messages {
    /// Takes the next piece of a body. Returns the kind of its message, and whether the piece is the last.
    fn next<'a>(&mut self, bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8], bool)> {
        while let Some(slot) = self.header.get_mut(self.filled) {
            *slot = *bytes.split_off_first()?;
            let [_, length @ ..] = self.header;
            (self.filled, self.left) =
                (self.filled + 1, u32::from_be_bytes(length).saturating_sub(4) as usize);
        }
        let piece = bytes.split_off(..self.left.min(bytes.len()))?;
        self.left -= piece.len();
        if self.left == 0 {
            self.filled = 0;
        }
        (self.left == 0 || !piece.is_empty()).then_some((self.header[0], piece, self.left == 0))
    }
}

#[derive(Debug, Default)]
pub(super) struct Session {
    client: Messages,
    server: Messages,
    /// How many `ReadyForQuery` are due.
    unanswered: u32,
    /// Messages of the extended protocol lack their `Sync`.
    is_unsynced: bool,
    /// The number of `Sync` since an `Execute`. The server ignores them if that has begun a `COPY`.
    syncs: Option<u32>,
    pub(super) is_in_transaction: bool,
    pub(super) names: Arc<Names>,
    /// The client's present message: how many of its names are complete, the last name, and its text.
    fields: usize,
    name: Vec<u8>,
    search: Search,
    /// The prepared statements that have effects.
    statements: HashMap<Vec<u8>, Effects>,
    /// What any named statement may do, because it was forgotten or its functions have changed.
    of_named: Effects,
    /// What `EXECUTE` or `FETCH` may do.
    of_prepared: Effects,
    /// What the portals of this transaction may do, and whether the next `Execute` has its own `Bind`.
    of_portals: Effects,
    is_bound: bool,
    calls: BTreeSet<u64>,
}

impl Session {
    pub(super) fn new(names: Arc<Names>, has_logged_in: bool) -> Self {
        Self { names, unanswered: (!has_logged_in).into(), ..Self::default() }
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.unanswered == 0 && !self.is_unsynced && self.client.filled == 0 && self.server.filled == 0
    }

    /// Statements that were prepared earlier call the new functions.
    pub(super) fn set_names(&mut self, names: Arc<Names>) {
        if !Arc::ptr_eq(&names, &self.names) {
            let added = |call: &u64| names.of(*call) & !self.names.of(*call) & RISKS;
            let added = self.calls.iter().map(added).fold(0, |all, one| all | one);
            (self.of_named, self.of_prepared) = (self.of_named | added, self.of_prepared | added);
            self.names = names;
        }
    }

    pub(super) fn on_answer(&mut self, mut bytes: &[u8]) {
        while let Some((kind, piece, _)) = self.server.next(&mut bytes) {
            if kind == b'Z' {
                self.unanswered = self.unanswered.saturating_sub(1);
                self.is_in_transaction = piece != b"I";
            }
        }
        if self.is_at_rest() && !self.is_in_transaction {
            self.of_portals = 0;
        }
    }

    /// Returns what the server may do once it has these bytes. `None`: it runs nothing.
    pub(super) fn on_request(&mut self, mut bytes: &[u8]) -> Option<Effects> {
        let mut all = None;
        while let Some((kind, piece, is_last)) = self.client.next(&mut bytes) {
            self.on_piece(kind, piece);
            if is_last && let Some(effects) = self.on_message(kind) {
                *all.get_or_insert(self.names.always) |= effects;
            }
        }
        all
    }

    fn on_piece(&mut self, kind: u8, mut piece: &[u8]) {
        // A `Bind` names its portal, and then its statement.
        let names = match kind {
            b'Q' => 0,
            b'P' => 1,
            b'B' => 2,
            b'F' => return self.name.extend(piece.iter().take(4 - self.name.len())),
            _ => return,
        };
        while self.fields < names {
            match piece.split_off_first() {
                None => return,
                Some(0) => self.fields += 1,
                Some(byte) if self.fields + 1 == names && self.name.len() < MAX_NAME => self.name.push(*byte),
                Some(_) => {}
            }
        }
        if kind != b'B' || self.of_statement() & BINDS_NAME != 0 {
            self.search.read(piece, &self.names, &mut self.calls);
        }
    }

    fn of_statement(&self) -> Effects {
        let known = self.statements.get(&self.name).copied().unwrap_or(0);
        known | if self.name.is_empty() { 0 } else { self.of_named }
    }

    fn on_message(&mut self, kind: u8) -> Option<Effects> {
        match kind {
            b'Q' | b'F' => {
                (self.unanswered, self.is_unsynced, self.syncs) = (self.unanswered + 1, false, None)
            }
            b'S' => {
                (self.unanswered, self.is_unsynced) = (self.unanswered + 1, false);
                self.syncs = self.syncs.map(|syncs| syncs + 1);
            }
            b'P' | b'B' | b'D' | b'C' | b'E' => {
                (self.is_unsynced, self.syncs) = (true, (kind == b'E').then_some(0))
            }
            b'd' | b'c' | b'f' => {
                if let Some(ignored) = self.syncs.take() {
                    (self.unanswered, self.is_unsynced) = (self.unanswered.saturating_sub(ignored), true);
                }
            }
            _ => {}
        }
        let mut found = if matches!(kind, b'Q' | b'P' | b'B') { self.search.finish(&self.names) } else { 0 };
        if found & PREPARES != 0 || (kind == b'P' && !self.name.is_empty()) {
            self.of_prepared |= found & RISKS;
        }
        found |= if found & EXECUTES != 0 { self.of_prepared } else { 0 };
        let effects = match kind {
            b'Q' => Some(found),
            b'P' => {
                self.on_parse(found);
                None
            }
            b'B' => {
                let effects = self.of_statement() | found & LOWERS;
                (self.of_portals, self.is_bound) = (self.of_portals | effects, true);
                Some(effects)
            }
            b'E' => Some(if take(&mut self.is_bound) { 0 } else { self.of_portals }),
            // `nextval`, `set_config`, or a function of a user.
            b'F' => Some(match self.name.first_chunk().copied().map(u32::from_be_bytes) {
                Some(1574 | 2078 | 16384..) => RISKS,
                _ => 0,
            }),
            // This commits the transaction of the extended protocol.
            b'S' => {
                self.is_bound = false;
                Some(0)
            }
            _ => None,
        };
        self.name.clear();
        self.fields = 0;
        effects
    }

    fn on_parse(&mut self, effects: Effects) {
        if self.statements.len() >= MAX_STATEMENTS {
            self.of_named |= self.statements.drain().fold(0, |all, (_, one)| all | one) & (RISKS | RESETS);
        }
        if effects == 0 {
            self.statements.remove(&self.name);
        } else {
            self.statements.insert(self.name.clone(), effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::words::{COUNTS, hash};
    use super::*;

    /// Sends messages byte by byte. The first letter of each is its kind.
    fn send(session: &mut Session, messages: &[&str]) -> Option<Effects> {
        let bytes: Vec<u8> = messages.iter().flat_map(|text| framed(text)).collect();
        bytes.chunks(1).filter_map(|byte| session.on_request(byte)).reduce(|all, one| all | one)
    }

    fn framed(text: &str) -> Vec<u8> {
        let (kind, body) = text.as_bytes().split_at(1);
        [kind, &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
    }

    #[test]
    fn a_prepared_statement_has_its_effects_when_it_runs() {
        let session = &mut Session::new(Arc::default(), true);
        assert_eq!(send(session, &["Pn\0select nextval('s')\0", "Pf\0select f(1)\0"]), None);
        assert_eq!(send(session, &["Bp\0n\0", "E", "S"]), Some(COUNTS));
        assert_eq!(send(session, &["Ep\0"]), Some(COUNTS), "the portal goes on");
        assert_eq!(send(session, &["B\0f\0\0\x12synchronous_commit", "E", "S"]), Some(0), "only data");
        send(session, &["P\0select set_config($1, $2, true)\0"]);
        assert_eq!(send(session, &["B\0\0\0\x12synchronous_commit", "E"]), Some(BINDS_NAME | LOWERS));
        assert_eq!(send(session, &["Qexecute n\0"]), Some(EXECUTES | COUNTS));
        session.set_names(Arc::new(Names { by_hash: [(hash(b"f"), LOWERS)].into(), always: 0 }));
        assert_eq!(send(session, &["B\0f\0", "E", "S"]), Some(LOWERS));
    }

    #[test]
    fn a_session_is_at_rest_only_after_its_last_answer() {
        for (requests, answers) in [
            (&["Q1\0", "Q2\0"][..], 2),
            (&["Qcopy\0", "d1", "c"], 1),
            (&["P\0copy\0", "B\0\0", "E", "S", "d1", "c", "S", "Q1\0"], 2),
            (&["P\0\0", "H", "S", "H"], 1),
        ] {
            let mut session = Session::new(Arc::default(), true);
            send(&mut session, requests);
            for byte in framed("ZI").repeat(answers) {
                assert!(!session.is_at_rest(), "{requests:?}");
                session.on_answer(&[byte]);
            }
            assert!(session.is_at_rest() && !session.is_in_transaction, "{requests:?}");
        }
    }
}

//! Searches SQL text, piece by piece, for what can commit without waiting or show a sequence's number.
//!
//! The search also goes through strings and comments, because strings can be code. A false find costs only
//! time.

use std::collections::{BTreeMap, BTreeSet};

/// What a text may do, as a set of bits.
pub(super) type Effects = u16;

/// It may change `synchronous_commit`.
pub(super) const LOWERS: Effects = 1;
/// Its answer may have a number of a sequence.
pub(super) const COUNTS: Effects = 1 << 1;
/// It reads the position of a sequence.
pub(super) const LOOKS: Effects = 1 << 2;
/// A parameter is the name of a setting.
pub(super) const BINDS_NAME: Effects = 1 << 3;
pub(super) const RESETS: Effects = 1 << 4;
/// It leaves a statement or a cursor in the session, or runs one.
pub(super) const PREPARES: Effects = 1 << 5;
pub(super) const EXECUTES: Effects = 1 << 6;
/// It may store code, or bring code that it does not show.
pub(super) const DEFINES: Effects = 1 << 7;
pub(super) const INSTALLS: Effects = 1 << 8;
/// Only in [`Names`]: the name is that of a sequence.
pub(super) const SEQUENCE: Effects = 1 << 9;
/// It reads changes from a logical slot, among which may be commits that still wait.
pub(super) const DECODES: Effects = 1 << 10;
/// What is passed on from stored code to its callers.
pub(super) const RISKS: Effects = LOWERS | COUNTS | LOOKS | DECODES;

/// The most calls that are remembered for a session.
const MAX_CALLS: usize = 1024;

/// The names in one database that have effects.
#[derive(Debug, Default)]
pub(super) struct Names {
    pub(super) by_hash: BTreeMap<u64, Effects>,
    /// What any request may do, for example through a trigger.
    pub(super) always: Effects,
}

impl Names {
    pub(super) fn of(&self, word: u64) -> Effects {
        self.by_hash.get(&word).copied().unwrap_or(0)
    }
}

const SEED: u64 = 0xcbf2_9ce4_8422_2325;

/// A step of FNV-1a, without regard to case.
const fn mix(hash: u64, byte: u8) -> u64 {
    (hash ^ (byte | 0x20) as u64).wrapping_mul(0x0100_0000_01b3)
}

const fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// The hash of the last word in `name`.
pub(super) const fn hash(mut name: &[u8]) -> u64 {
    let (mut hash, mut is_within) = (SEED, false);
    while let [byte, rest @ ..] = name {
        if is_word_byte(*byte) {
            hash = mix(if is_within { hash } else { SEED }, *byte);
        }
        (is_within, name) = (is_word_byte(*byte), rest);
    }
    hash
}

macro_rules! keywords {
    ($($name:ident)*) => { $(const $name: u64 = hash(stringify!($name).as_bytes());)* };
}

keywords!(SYNCHRONOUS_COMMIT SHOW CURRENT_SETTING SET_CONFIG PG_SETTINGS SET LOCAL SESSION FORMAT RESET);
keywords!(DISCARD NEXTVAL PG_SEQUENCES PG_SEQUENCE_LAST_VALUE PG_GET_SEQUENCE_DATA FROM TABLE INSERT UPDATE);
keywords!(PREPARE DECLARE EXECUTE FETCH CREATE ALTER FUNCTION PROCEDURE VIEW RULE EXTENSION RETURNING);
keywords!(PG_LOGICAL_SLOT_GET_CHANGES PG_LOGICAL_SLOT_GET_BINARY_CHANGES);
keywords!(PG_LOGICAL_SLOT_PEEK_CHANGES PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES);

/// The search through one text.
#[derive(Debug, Default)]
pub(super) struct Search {
    found: Effects,
    word: Option<u64>,
    /// The words before the present one, the latest first.
    before: [u64; 3],
    /// The first word of the statement. 0: it begins otherwise, as with a comment.
    verb: Option<u64>,
    /// [`COUNTS`] of an `INSERT`, and [`DEFINES`] after `CREATE` or `ALTER`. Later words make them count.
    pending: Effects,
    /// What has followed `set_config`, with `w` for a word and without repetitions.
    shape: Option<Vec<u8>>,
}

impl Search {
    /// `calls` gets the words before parentheses.
    pub(super) fn read(&mut self, piece: &[u8], names: &Names, calls: &mut BTreeSet<u64>) {
        for &byte in piece {
            if is_word_byte(byte) {
                self.word = Some(mix(self.word.unwrap_or(SEED), byte));
                continue;
            }
            if let Some(word) = self.word.take() {
                self.on_word(word, names);
            }
            match (byte, self.before) {
                (b'(', [name, ..]) if calls.len() < MAX_CALLS => drop(calls.insert(name)),
                (b'\'' | b'%', [SET, EXECUTE | FORMAT, _] | [LOCAL | SESSION, SET, EXECUTE | FORMAT]) => {
                    self.found |= LOWERS;
                }
                _ => {}
            }
            if !byte.is_ascii_whitespace() && byte != b'"' {
                self.on_token(byte);
                self.verb = self.verb.or(Some(0)).filter(|_| byte != b';');
            }
        }
    }

    /// Ends the text.
    pub(super) fn finish(&mut self, names: &Names) -> Effects {
        self.read(b";", names, &mut BTreeSet::new());
        std::mem::take(self).found
    }

    fn on_word(&mut self, word: u64, names: &Names) {
        self.on_token(b'w');
        let (verb, [last, second, _]) = (*self.verb.get_or_insert(word), self.before);
        let mut found = match word {
            SYNCHRONOUS_COMMIT if !matches!(last, SHOW | CURRENT_SETTING) => LOWERS,
            PG_SETTINGS if last == UPDATE || second == UPDATE => LOWERS,
            RESET | DISCARD => RESETS,
            NEXTVAL => COUNTS,
            PG_SEQUENCES | PG_SEQUENCE_LAST_VALUE | PG_GET_SEQUENCE_DATA => COUNTS | LOOKS,
            PG_LOGICAL_SLOT_GET_CHANGES | PG_LOGICAL_SLOT_GET_BINARY_CHANGES => DECODES,
            PG_LOGICAL_SLOT_PEEK_CHANGES | PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES => DECODES,
            PREPARE | DECLARE => PREPARES,
            EXECUTE | FETCH => EXECUTES,
            FUNCTION | PROCEDURE | VIEW | RULE => self.pending & DEFINES,
            EXTENSION if matches!(last, CREATE | ALTER) => INSTALLS,
            _ => 0,
        } | names.of(word);
        if found & SEQUENCE != 0 && [last, second].iter().any(|word| matches!(*word, FROM | TABLE)) {
            found |= COUNTS | LOOKS;
        }
        // An `INSERT` shows its numbers only by `RETURNING`.
        let hidden = if verb == INSERT { found & COUNTS } else { 0 };
        self.pending |= hidden | if matches!(word, CREATE | ALTER) { DEFINES } else { 0 };
        self.found |= found & !SEQUENCE & !hidden;
        if verb == INSERT && word == RETURNING {
            (self.found, self.verb) = (self.found | self.pending & COUNTS, Some(0));
        }
        if word == SET_CONFIG {
            self.shape = Some(Vec::new());
        }
        self.before = [word, last, second];
    }

    /// Judges the first argument of `set_config`. A literal name is found as a word, if it matters.
    fn on_token(&mut self, token: u8) {
        let Some(shape) = &mut self.shape else { return };
        if shape.last() != Some(&token) {
            shape.push(token);
        }
        self.found |= match shape.as_slice() {
            b"(" | b"('" | b"('w" | b"('w'" | b"($" | b"($w" | b"(w" | b"(w'" | b"(w'w" | b"(w'w'" => return,
            b"('w." | b"('w'," | b"('w':" | b"(w'w." | b"(w'w'," => 0,
            b"($w," | b"($w:" => BINDS_NAME,
            [b'(' | b'/' | b'-', ..] => LOWERS,
            _ => 0,
        };
        self.shape = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_are_found_wherever_the_text_is_cut() {
        let by_hash = [(hash(b"s"), SEQUENCE), (hash(b"Next Id"), COUNTS)].into();
        let names = Names { by_hash, always: 0 };
        for (text, effects) in [
            ("SET LOCAL \"Synchronous_Commit\" TO off", LOWERS),
            ("show synchronous_commit; select current_setting('synchronous_commit')", 0),
            ("select set_config('synchronous' || '_commit', 'off', true)", LOWERS),
            ("select set_config(name, value, false) from wanted", LOWERS),
            ("do 'begin perform set_config(''role'', x, true), set_config(E''a.'' || b, c, true); end'", 0),
            ("select set_config('role', $1, true), set_config($2::text, $3, true)", BINDS_NAME),
            ("do $$ begin execute format('set local %I = off', n); end $$", LOWERS | EXECUTES),
            ("update pg_catalog.pg_settings set setting = 'off' where name ~ 'nous_c'", LOWERS),
            ("insert into t values (nextval('s'))", 0),
            ("insert into t values (1); select nextval ('s')", COUNTS),
            ("insert into t values (nextval('s')) returning id", COUNTS),
            ("-- insert an order\nselect nextval('s')", COUNTS),
            ("select \"next id\"()", COUNTS),
            ("select * from public.s", COUNTS | LOOKS),
            ("select s.a, last_value(s.b) over () from t as s", 0),
            ("/* new */ create or replace view v as select nextval('s')", COUNTS | DEFINES),
            ("discard all", RESETS),
            ("copy (select * from pg_logical_slot_peek_binary_changes('c', null, 9)) to stdout", DECODES),
        ] {
            for cut in 0..text.len() {
                let (mut search, (first, second)) = (Search::default(), text.as_bytes().split_at(cut));
                [first, second].iter().for_each(|piece| search.read(piece, &names, &mut BTreeSet::new()));
                assert_eq!(search.finish(&names), effects, "{text}");
            }
        }
    }
}

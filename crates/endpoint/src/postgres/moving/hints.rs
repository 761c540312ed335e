//! Searches SQL text for state that the server does not list.
//!
//! The search also goes through strings, because they can be code. A false find is harmless: it makes a
//! capture ask for a setting that does not exist, or keeps a session from moving.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};
use memchr::memchr3_iter;

use super::lexer::{Lexer, contains, is_one_of, is_word_byte, last_word};
use crate::session_state::Unmovable;

const MAX_SETTINGS: usize = 256;
const MAX_NAME: usize = 256;
const MAX_CALLS: usize = 1024;
/// How many bytes before a keyword are read.
const LOOK_BEHIND: usize = 256;

/// A session can change these settings, but `pg_settings` hides them from most roles.
pub(super) const HIDDEN_SETTINGS: &[&str] = &[
    "dynamic_library_path",
    "extension_control_path",
    "output_plugin_libraries",
    "session_preload_libraries",
];
/// Functions that leave state in the server's process.
const STATEFUL_FUNCTIONS: &[&str] = &[
    "setseed",
    "dblink_connect",
    "dblink_connect_u",
    "pgv_set",
    "pgv_insert",
    "set_user",
    "set_user_u",
    "pg_replication_origin_session_setup",
    "pg_backup_start",
    "pg_start_backup",
];
/// The names of languages with global variables contain one of these.
const STATEFUL_LANGUAGES: &[&str] = &["plperl", "plpython", "pltcl", "plv8", "pljs", "pllua"];

/// Finds the beginnings of the keywords. Each spelling is a pattern, because the library's search without
/// regard to case does not use vector instructions.
static KEYWORDS: LazyLock<Option<AhoCorasick>> = LazyLock::new(|| {
    let mut patterns = BTreeSet::<Vec<u8>>::new();
    for start in ["set", "load", "lang", "prep", "u&\""] {
        for capitals in 0..16_u8 {
            let spell =
                |(at, b): (usize, u8)| if capitals >> at & 1 == 1 { b.to_ascii_uppercase() } else { b };
            patterns.insert(start.bytes().enumerate().map(spell).collect());
        }
    }
    AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(patterns).ok()
});

/// What all texts of a session, or the text of a function, have shown.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Hints {
    /// Names of settings that `pg_settings` may lack, in lower case.
    pub(super) settings: BTreeSet<String>,
    /// Names of the custom settings that a stored text reads.
    pub(super) reads: BTreeSet<String>,
    pub(super) obstacle: Option<Unmovable>,
    pub(super) uses_last_value: bool,
    pub(super) exports_snapshot: bool,
    /// Hashes of the words before parentheses. A full set stands for all words.
    calls: BTreeSet<u32>,
    /// The text is stored in the database.
    is_stored: bool,
}

/// What concerns only one text.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TextHints {
    /// The text is that of a `Parse` message, so a `Bind` will show its parameters.
    pub(super) has_parameters: bool,
    /// Bit `n`: the parameter with the index `n` is the name of a setting.
    pub(super) name_parameters: u64,
    pub(super) prepares: bool,
    /// A string ends, or has a placeholder, within the name of a `SET`.
    pub(super) builds_name: bool,
}

impl Hints {
    pub(super) fn of_stored(text: &[u8]) -> Self {
        let mut hints = Self { is_stored: true, ..Self::default() };
        hints.scan(text, 0..text.len(), &mut TextHints::default());
        hints
    }

    pub(super) fn block(&mut self, why: Unmovable) {
        self.obstacle.get_or_insert(why);
    }

    pub(super) fn may_call(&self, function: &[u8]) -> bool {
        self.calls.len() >= MAX_CALLS || self.calls.contains(&hash(last_word(function)))
    }

    /// Notes that the setting `name` may have a value.
    pub(super) fn add_setting(&mut self, name: &[u8]) {
        if name.eq_ignore_ascii_case(b"seed") {
            self.block(Unmovable::HiddenState);
        } else if name.contains(&b'.') || is_one_of(name, HIDDEN_SETTINGS) {
            match std::str::from_utf8(name) {
                _ if self.settings.len() >= MAX_SETTINGS => self.block(Unmovable::TooLarge),
                Ok(name) if name.len() <= MAX_NAME && name.bytes().all(is_name_byte) => {
                    self.settings.insert(name.to_ascii_lowercase());
                }
                _ => self.block(Unmovable::Setting),
            }
        }
    }

    /// Searches for what begins in `range`. If the range ends before `text`, more text follows `text`.
    pub(super) fn scan(&mut self, text: &[u8], range: Range<usize>, found: &mut TextHints) {
        let Some(keywords) = &*KEYWORDS else { return self.block(Unmovable::Inspection) };
        // Keeps the time linear, whatever the text is.
        let mut budget = text.len().saturating_mul(8);
        // A comment can stand between the name of a function and its parenthesis.
        let calls = memchr3_iter(b'(', b'/', b'-', text);
        for at in calls.chain(keywords.find_iter(text).map(|m| m.start())).filter(|at| range.contains(at)) {
            let (before, rest) = text.split_at(at);
            let mut lexer = Lexer::new(rest);
            match rest {
                [b'(', ..] | [b'/', b'*', ..] | [b'-', b'-', ..] => self.on_call(before, &mut lexer, found),
                [b'/' | b'-', ..] => {}
                // A name with Unicode escapes can be any name.
                [_, b'&', ..] if !before.last().copied().is_some_and(is_word_byte) => {
                    self.block(Unmovable::Setting)
                }
                _ => self.on_keyword(before.split_at(at.saturating_sub(LOOK_BEHIND)).1, &mut lexer, found),
            }
            budget = budget.saturating_sub(rest.len() - lexer.rest.len());
            if budget == 0 || (lexer.rest.is_empty() && range.end < text.len()) {
                return self.block(Unmovable::TooLarge);
            }
        }
        if found.builds_name && (range.len() < text.len() || contains(text, "execute")) {
            self.block(Unmovable::Setting);
        }
    }

    fn on_call(&mut self, before: &[u8], lexer: &mut Lexer<'_>, found: &mut TextHints) {
        let before = before.trim_ascii_end();
        let function = last_word(before.strip_suffix(b"\"").unwrap_or(before));
        if self.calls.len() < MAX_CALLS {
            self.calls.insert(hash(function));
        }
        let mut calls = |names: &[&str]| is_one_of(function, names) && lexer.eat(b'(');
        if calls(&["set_config"]) {
            self.on_set_config(lexer, found);
        } else if calls(STATEFUL_FUNCTIONS) {
            self.block(Unmovable::HiddenState);
        } else if calls(&["lastval"]) {
            self.uses_last_value = true;
        } else if calls(&["pg_export_snapshot"]) {
            self.exports_snapshot = true;
        } else if calls(&["pg_backend_pid"]) {
            // A client that gets the ID may use it later. Stored code that compares it may have kept it.
            let operator = before.strip_suffix(function).unwrap_or_default();
            let operator = operator.strip_suffix(b"pg_catalog.").unwrap_or(operator).trim_ascii_end();
            if matches!(operator, [.., b'=' | b'>']) == self.is_stored {
                self.block(Unmovable::LastResult);
            }
        } else if calls(&["current_setting"])
            && let Some(name) = literal_name(lexer).filter(|name| name.contains(&b'.'))
        {
            // The value may come from a default or a function that no longer exists.
            if self.is_stored {
                self.reads.extend(std::str::from_utf8(name).map(str::to_ascii_lowercase));
            } else {
                self.add_setting(name);
            }
        }
    }

    fn on_set_config(&mut self, lexer: &mut Lexer<'_>, found: &mut TextHints) {
        let arguments = lexer.rest;
        if let Some(name) = literal_name(lexer) {
            if ends_argument(lexer) {
                return self.add_setting(name);
            }
        } else if found.has_parameters {
            lexer.rest = arguments;
            if let Some(bit) = lexer.next().and_then(parameter_bit)
                && ends_argument(lexer)
            {
                found.name_parameters |= bit;
                return;
            }
        }
        lexer.rest = arguments;
        if !last_argument_is_true(lexer) {
            self.block(Unmovable::Setting);
        }
    }

    fn on_keyword(&mut self, before: &[u8], lexer: &mut Lexer<'_>, found: &mut TextHints) {
        let is_reset = match before {
            [.., b'r' | b'R', b'e' | b'E'] if last_word(before).len() == 2 => true,
            [.., b'\\', b'n' | b't'] => false,
            [.., last] if is_word_byte(*last) => return,
            _ => false,
        };
        let word = lexer.advance_while(is_word_byte);
        // The word is all of a string or of a quoted name.
        if matches!(before.last(), Some(b'\'' | b'"')) && before.last() == lexer.rest.first() {
            return;
        }
        if is_one_of(word, &["set"]) {
            self.on_set(before, is_reset, lexer, found);
        } else if is_one_of(word, &["prepare"]) {
            found.prepares = true;
        } else if is_one_of(word, &["load"]) && starts_statement(before) {
            lexer.first_byte();
            if matches!(lexer.rest, [b'\'' | b'$', ..] | [b'%', b'L', ..] | [_, b'\'' | b'&', ..]) {
                self.block(Unmovable::HiddenState);
            }
        } else if is_one_of(word, &["language"]) {
            while lexer.eat(b'\'') || lexer.eat(b'"') {}
            let language = lexer.advance_while(is_word_byte);
            if STATEFUL_LANGUAGES.iter().any(|known| contains(language, known)) {
                self.block(Unmovable::HiddenState);
            }
        }
    }

    fn on_set(&mut self, before: &[u8], is_reset: bool, lexer: &mut Lexer<'_>, found: &mut TextHints) {
        let mut name = dotted_name(lexer);
        let is_local = name == b"local";
        if is_local || name == b"session" {
            name = dotted_name(lexer);
        }
        let is_command = || {
            let statement = before.rsplit(|b| *b == b';').next().unwrap_or_default();
            starts_statement(before) && !contains(statement, "update ")
        };
        if name.is_empty() || name.contains(&b'.') {
            if matches!(lexer.first_byte(), Some(b'\'' | b'%' | b'$')) {
                found.builds_name |= !is_local && is_command();
            } else if is_reset || lexer.eat(b'=') || lexer.name().is_some_and(|word| word == b"to") {
                self.add_setting(&name);
            }
        } else if name.iter().any(|b| matches!(b, b'\'' | b'%')) {
            found.builds_name |= !is_local && is_command();
        } else if !is_one_of(&name, &["seed"]) || starts_statement(before) {
            self.add_setting(&name);
        }
    }
}

/// FNV-1a, without regard to case.
fn hash(word: &[u8]) -> u32 {
    word.iter().fold(0x811c_9dc5, |hash, b| (hash ^ u32::from(b | 0x20)).wrapping_mul(0x0100_0193))
}

fn is_name_byte(byte: u8) -> bool {
    is_word_byte(byte) || matches!(byte, b'.' | b'$' | b'-')
}

/// Returns whether a statement can begin after `before`.
fn starts_statement(before: &[u8]) -> bool {
    let (before, space) = before.split_at(before.trim_ascii_end().len());
    matches!(before, [] | [.., b';' | b'\'' | b'$'] | [.., b'*', b'/'])
        || is_one_of(last_word(before), &["begin", "then", "else", "loop"])
        || (space.contains(&b'\n')
            && before.rsplit(|b| *b == b'\n').next().is_some_and(|line| contains(line, "--")))
}

fn dotted_name(lexer: &mut Lexer<'_>) -> Vec<u8> {
    let mut name = lexer.name().unwrap_or_default();
    while !name.is_empty() && lexer.eat(b'.') {
        name.push(b'.');
        name.extend(lexer.name().unwrap_or_default());
    }
    name
}

/// Takes a string that is a plain name. Within another string, its quotes are doubled.
fn literal_name<'a>(lexer: &mut Lexer<'a>) -> Option<&'a [u8]> {
    let _ = lexer.eat(b'E') || lexer.eat(b'e');
    let quotes = lexer.advance_while(|b| b == b'\'');
    let name = lexer.advance_while(is_name_byte);
    (!quotes.is_empty() && lexer.advance_while(|b| b == b'\'') == quotes).then_some(name)
}

fn parameter_bit(token: &[u8]) -> Option<u64> {
    let number: u32 = std::str::from_utf8(token.strip_prefix(b"$")?).ok()?.parse().ok()?;
    1_u64.checked_shl(number.checked_sub(1)?)
}

/// Takes a comma, and a cast before it that keeps the value.
fn ends_argument(lexer: &mut Lexer<'_>) -> bool {
    let has_cast = lexer.eat(b':') && lexer.eat(b':');
    (!has_cast || lexer.name().is_some_and(|name| is_one_of(&name, &["text", "varchar"]))) && lexer.eat(b',')
}

fn last_argument_is_true(lexer: &mut Lexer<'_>) -> bool {
    let (mut depth, mut after_comma, mut is_true) = (0_usize, false, false);
    for token in lexer {
        match token {
            b")" if depth == 0 => return is_true,
            b")" => depth -= 1,
            b"(" => depth += 1,
            _ => {}
        }
        is_true = after_comma && is_one_of(token, &["true", "'true'", "'t'"]);
        after_comma = token == b",";
    }
    false
}

//! What the text of a command may do to its session.
//!
//! The databases don't list a session's locks, temporary tables and prepared statements for an ordinary
//! account, and MySQL does not list its user variables. So the text provides the names, and a capture asks
//! for the values. In doubt, a session does not move.

use std::sync::LazyLock;

use aho_corasick::AhoCorasick;

use super::tokens::{CONDITIONAL, is_one_of, tokens, unquote};
use crate::session_state::{DumpStep, Unmovable};

/// The maximum number of tokens in a command that has effects.
const MAX_TOKENS: usize = 1 << 16;
/// The maximum length of a name, in bytes.
const MAX_NAME: usize = 192;
const HIDDEN: Effect = Effect::Block(Unmovable::HiddenState);

/// Statements with these first words have no effect, unless they contain one of [`SIGNS`].
const PLAIN: [&str; 9] =
    ["select", "insert", "update", "delete", "commit", "rollback", "replace", "start", "with"];
static SIGNS: LazyLock<Option<AhoCorasick>> = LazyLock::new(|| {
    let signs =
        "@ ; get_lock _locks found_rows row_count lastval currval nextval previous next connection_id";
    AhoCorasick::builder().ascii_case_insensitive(true).build(signs.split(' ')).ok()
});

/// What a name is the name of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NameKind {
    Setting,
    Variable,
    Lock,
    Procedure,
    /// A sequence from which the session has taken a value.
    Sequence,
}

/// A value that an earlier statement has left behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Leftover {
    RowCount,
    FoundRows,
    Warnings,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    Name(NameKind, String),
    /// The session can't move until it is reset.
    Block(Unmovable),
    /// The session can't move until it has released the object with this name.
    Hold(Unmovable, Vec<u8>),
    Release(Unmovable, Vec<u8>),
    /// The first parameter of a prepared statement is the name of a lock.
    LockParameter,
    Rename,
    Schema(Vec<u8>),
    /// A change of the settings by which statements are prepared. Has the statement if repeating it changes
    /// nothing.
    Syntax(Option<Vec<u8>>),
    NextTransaction,
    Prepare {
        name: String,
        text: Vec<u8>,
        effects: Vec<Effect>,
    },
    Execute(String),
    Deallocate(String),
    /// The command reads what an earlier command has left.
    Read(Leftover),
    /// `SQL_CALC_FOUND_ROWS`.
    CountRows,
    LastValue(String),
    /// The command defines a stored program. Only its answer shows whether further statements follow.
    Definition,
    /// In a character set such as GBK, the text has other tokens.
    Ambiguous,
}

/// Returns whether the text may replace the value of `FOUND_ROWS()`.
pub(super) fn may_select(text: &[u8], escapes: bool) -> bool {
    tokens(text, escapes).any(|(_, token)| is_one_of(token, &["select", "call", "execute", "table"]))
}

/// What a statement means for a dump, if it is one with which tools make their sessions see the same data.
pub(super) fn dump_step(text: &[u8]) -> Option<DumpStep> {
    let mut words = tokens(text, true).map(|(_, word)| word).filter(|word| *word != CONDITIONAL);
    let first = words.next()?;
    let mut is = |firsts: &[&str], later: &[&str]| {
        is_one_of(first, firsts) && words.any(|word| is_one_of(word, later))
    };
    if is(&["flush", "lock", "backup"], &["read", "instance", "start"]) {
        Some(DumpStep::Lead)
    } else if is(&["start"], &["consistent"]) {
        Some(DumpStep::Join)
    } else {
        is(&["unlock"], &["table", "tables"]).then_some(DumpStep::End)
    }
}

pub(super) fn effects_of(text: &[u8], escapes: bool) -> Vec<Effect> {
    scan(text, escapes, false)
}

fn scan(text: &[u8], escapes: bool, is_nested: bool) -> Vec<Effect> {
    let text = text.trim_ascii_end();
    let text = text.strip_suffix(b";").unwrap_or(text);
    let has_sign = |text: &[u8]| SIGNS.as_ref().is_none_or(|signs| signs.is_match(text));
    let is_plain = tokens(text, escapes).next().is_none_or(|(_, first)| is_one_of(first, &PLAIN));
    if is_plain && !has_sign(text) {
        return Vec::new();
    }
    let mut scan = EffectScan { escapes, is_nested, is_first: true, has_selected: false, found: Vec::new() };
    if !text.is_ascii() && text.windows(2).any(|pair| matches!(pair, [0x80..=0xff, b'\\' | b'`'])) {
        scan.found.push(Effect::Ambiguous);
    }
    let matters = |token: &[u8]| match token {
        [b'\'' | b'"', rest @ ..] => rest.is_empty(),
        _ => has_sign(token),
    };
    if is_plain && !tokens(text, escapes).any(|(_, token)| matters(token)) {
        return scan.found;
    }
    let lowercase = text.to_ascii_lowercase();
    let (mut words, mut written) = (Vec::new(), Vec::new());
    let mut is_conditional = false;
    for (at, token) in tokens(text, escapes) {
        if words.len() == MAX_TOKENS {
            return vec![Effect::Block(Unmovable::TooLarge)];
        } else if token == CONDITIONAL {
            is_conditional = true;
        } else {
            words.push(lowercase.get(at..at + token.len()).unwrap_or_default());
            written.push(token);
        }
    }
    let mut start = 0;
    for words in words.split(|word| *word == b";") {
        if is_definition(words) {
            scan.found.push(Effect::Definition);
            break;
        }
        let written = written.get(start..start + words.len()).unwrap_or_default();
        if scan.expressions(words, written).and(scan.statement(words, written)).is_none() {
            scan.found.push(HIDDEN);
        }
        start += words.len() + 1;
        scan.is_first = false;
        scan.has_selected |= words.iter().any(|word| *word == b"select");
    }
    if is_conditional && scan.found.iter().any(|e| !matches!(e, Effect::Name(..) | Effect::Definition)) {
        scan.found.push(HIDDEN);
    }
    scan.found
}

fn is_definition(words: &[&[u8]]) -> bool {
    const PROGRAMS: [&str; 5] = ["procedure", "function", "trigger", "event", "package"];
    let [b"create" | b"alter", rest @ ..] = words else { return false };
    let mut head = rest.iter().take_while(|word| !is_one_of(word, &["table", "index", "view", "sequence"]));
    head.any(|word| is_one_of(word, &PROGRAMS))
}

fn identifier(token: &[u8]) -> Vec<u8> {
    unquote(token, false).unwrap_or_else(|| token.to_vec())
}

/// A name that is the same in all character sets, and can be quoted without escapes.
fn simple_name(token: &[u8]) -> Option<String> {
    let name = identifier(token);
    let is_simple = |byte: &u8| matches!(byte, b' '..=b'~') && !b"\\'`".contains(byte);
    String::from_utf8(name)
        .ok()
        .filter(|name| name.len() <= MAX_NAME && name.as_bytes().iter().all(is_simple))
}

/// The name of a lock, if a capture can ask for it.
pub(super) fn lock_name(value: &[u8]) -> Option<String> {
    simple_name(value).filter(|name| name.as_bytes() == value)
}

/// The name at the start of `written`, with its schema if it has one.
fn qualified(written: &[&[u8]]) -> Option<Vec<u8>> {
    let name = match written {
        [schema, b".", name, ..] => [identifier(schema), identifier(name)].join(&0),
        _ => identifier(written.first()?),
    };
    (name.len() <= 2 * MAX_NAME).then_some(name)
}

/// The methods get the tokens of one statement twice: in lowercase, and as written. They return `None` for a
/// statement whose effects are unknown.
struct EffectScan {
    escapes: bool,
    /// The text is from a `PREPARE` or an `EXECUTE IMMEDIATE`.
    is_nested: bool,
    is_first: bool,
    has_selected: bool,
    found: Vec<Effect>,
}

impl EffectScan {
    fn expressions(&mut self, words: &[&[u8]], written: &[&[u8]]) -> Option<()> {
        let named = |kind, token: &[u8], why| {
            simple_name(token).map_or(Effect::Block(why), |name| Effect::Name(kind, name))
        };
        let variable = |token: &[u8]| named(NameKind::Variable, token, Unmovable::Setting);
        for at in 0..words.len() {
            let sequence =
                |after: usize| Some(qualified(written.get(at + after..)?)?.escape_ascii().to_string());
            let short = || Some(qualified(written.get(at..=at)?)?.escape_ascii().to_string());
            let effect = match words.get(at..)? {
                [b"'" | b"\"" | b"`"] => return None,
                [b"@@", _, b".", name, ..] | [b"@@", name, ..] => match *name {
                    b"warning_count" | b"error_count" if self.is_first => Effect::Read(Leftover::Warnings),
                    b"last_gtid" => Effect::LastValue("@@last_gtid".to_owned()),
                    _ => continue,
                },
                [b"@", name, ..] => variable(name),
                [[b'@', name @ ..], ..] => variable(name),
                [b"get_lock", b"(", [b'\'', ..], b",", ..] => {
                    named(NameKind::Lock, written.get(at + 2)?, Unmovable::Lock)
                }
                [b"get_lock", b"(", b"?", b",", ..]
                    if !self.is_nested && words.iter().position(|word| *word == b"?") == Some(at + 2) =>
                {
                    Effect::LockParameter
                }
                [b"get_lock" | b"`get_lock`" | b"\"get_lock\"", b"(", ..]
                | [b"service_get_read_locks" | b"service_get_write_locks", b"(", ..] => {
                    Effect::Block(Unmovable::Lock)
                }
                // After a move, a KILL with this number would end another session.
                [b"connection_id", b"(", ..] => Effect::Block(Unmovable::LastResult),
                [b"sql_calc_found_rows", ..] => Effect::CountRows,
                [b"row_count", b"(", ..] if self.is_first => Effect::Read(Leftover::RowCount),
                [b"found_rows", b"(", ..] if !self.has_selected => Effect::Read(Leftover::FoundRows),
                [b"nextval", b"(", ..] => Effect::Name(NameKind::Sequence, sequence(2)?),
                [b"next", b"value", b"for", ..] => Effect::Name(NameKind::Sequence, sequence(3)?),
                [_, b".", b"nextval", ..] => Effect::Name(NameKind::Sequence, short()?),
                [b"lastval", b"(", ..] => Effect::LastValue(sequence(2)?),
                [b"previous", b"value", b"for", ..] => Effect::LastValue(sequence(3)?),
                [_, b".", b"currval", ..] => Effect::LastValue(short()?),
                _ => continue,
            };
            self.found.push(effect);
        }
        Some(())
    }

    fn statement(&mut self, words: &[&[u8]], written: &[&[u8]]) -> Option<()> {
        let as_written = |rest: &[&[u8]]| written.get(words.len() - rest.len()..);
        let has = |word: &str| words.contains(&word.as_bytes());
        let lock = |name: &str| Effect::Hold(Unmovable::Lock, name.into());
        let unlock = |name: &str| Effect::Release(Unmovable::Lock, name.into());
        let effect = match words {
            [b"set", b"statement", ..] => {
                let start = words.iter().position(|word| *word == b"for")? + 1;
                let inner = words.get(start..).filter(|inner| !matches!(inner, [b"set" | b"prepare", ..]))?;
                return self.statement(inner, as_written(inner)?);
            }
            [b"set", rest @ ..] => return self.set(rest),
            [b"use", _] => Effect::Schema(qualified(written.get(1..)?)?),
            [b"call", _, b".", name, ..] | [b"call", name, ..] => {
                Effect::Name(NameKind::Procedure, simple_name(name)?)
            }
            [b"create", b"temporary", _, rest @ ..] | [b"create", b"or", _, b"temporary", _, rest @ ..] => {
                let ([b"if", _, _, name @ ..] | name) = rest;
                Effect::Hold(Unmovable::Temporary, qualified(as_written(name)?)?)
            }
            [b"drop", b"temporary", _, rest @ ..] | [b"drop", b"table", rest @ ..] => {
                let ([b"if", _, names @ ..] | names) = rest;
                let names = as_written(names)?.split(|word| *word == b",").filter_map(qualified);
                self.found.extend(names.map(|name| Effect::Release(Unmovable::Temporary, name)));
                return Some(());
            }
            [b"alter" | b"rename", ..] if has("rename") => Effect::Rename,
            [b"lock", b"instance", ..] | [b"backup", b"lock", ..] => lock("backup"),
            [b"unlock", b"instance"] | [b"backup", b"unlock"] => unlock("backup"),
            [b"backup", b"stage", b"end"] => unlock("stage"),
            [b"backup", ..] => lock("stage"),
            [b"lock", ..] => lock("tables"),
            [b"flush", ..] if has("lock") || has("export") => lock("tables"),
            [b"unlock", _] => unlock("tables"),
            [b"handler", _, b"close"] => Effect::Release(Unmovable::Cursor, qualified(written.get(1..)?)?),
            [b"handler", ..] if has("open") && !has("read") => {
                let name = written.iter().rfind(|word| !is_one_of(word, &["open"]))?;
                Effect::Hold(Unmovable::Cursor, qualified(&[*name])?)
            }
            [b"prepare", name, b"from", _] => Effect::Prepare {
                name: simple_name(name)?,
                text: written.join(&b' '),
                effects: self.nested(written.last()?)?,
            },
            [b"execute", b"immediate", _] | [b"execute", b"immediate", _, b"using", ..] => {
                let effects = self.nested(written.get(2)?)?;
                self.found.extend(effects);
                return Some(());
            }
            [b"execute", name] | [b"execute", name, b"using", ..] => Effect::Execute(simple_name(name)?),
            [b"deallocate" | b"drop", b"prepare", name] => Effect::Deallocate(simple_name(name)?),
            [b"show", b"warnings" | b"errors" | b"count", ..] | [b"get", ..] if self.is_first => {
                self.found.extend(has("row_count").then_some(Effect::Read(Leftover::RowCount)));
                Effect::Read(Leftover::Warnings)
            }
            [b"begin"] | [b"begin", b"work"] => return Some(()),
            // Computed statements, and MariaDB's programs without a name.
            [b"prepare" | b"execute" | b"use" | b"binlog" | b"begin" | b"declare" | b"<", ..]
            | [b"if" | b"case" | b"loop" | b"while" | b"repeat" | b"for", ..]
            | [_, b":", ..] => return None,
            _ => return Some(()),
        };
        self.found.push(effect);
        Some(())
    }

    fn nested(&self, literal: &[u8]) -> Option<Vec<Effect>> {
        let text = unquote(literal, self.escapes).filter(|_| !self.is_nested)?;
        Some(scan(&text, self.escapes, true))
    }

    fn set(&mut self, words: &[&[u8]]) -> Option<()> {
        const SYNTAX: [&str; 8] = [
            "sql_mode",
            "character_set_results",
            "old_mode",
            "character_set_client",
            "character_set_connection",
            "collation_connection",
            "div_precision_increment",
            "path",
        ];
        const TRANSACTION: [&str; 4] =
            ["transaction_isolation", "transaction_read_only", "tx_isolation", "tx_read_only"];
        let (mut depth, mut is_global, mut changes_syntax) = (0, false, false);
        let assignments = words.split(|word| {
            depth += i32::from(*word == b"(") - i32::from(*word == b")");
            depth == 0 && *word == b","
        });
        for mut assignment in assignments {
            if let [scope @ (b"global" | b"persist" | b"persist_only" | b"session" | b"local"), rest @ ..] =
                assignment
            {
                is_global = !is_one_of(scope, &["session", "local"]);
                // A capture always asks for the session's kind of transactions.
                if matches!(rest, [b"transaction", ..]) {
                    continue;
                }
                assignment = rest;
            }
            let name = match assignment {
                [b"transaction", ..] => {
                    self.found.push(Effect::NextTransaction);
                    continue;
                }
                [b"names" | b"charset" | b"character" | b"char", ..] => "character_set_client".to_owned(),
                [b"@@", b"session" | b"local", b".", name, ..] => simple_name(name)?,
                [b"@@", _, b".", ..] => continue,
                [b"@@", name, ..] => {
                    if is_one_of(&identifier(name), &TRANSACTION) {
                        self.found.push(Effect::NextTransaction);
                    }
                    simple_name(name)?
                }
                [b"resource" | b"authorization" | b"path", ..] => return None,
                [[b'@', ..] | b"password", ..] => continue,
                [name, b"=" | b":", ..] if !is_global => simple_name(name)?,
                _ => continue,
            };
            changes_syntax |= SYNTAX.contains(&name.as_str());
            self.found.push(Effect::Name(NameKind::Setting, name));
        }
        if changes_syntax {
            let is_constant =
                !words.iter().any(|word| matches!(*word, [b'@' | b'(' | b'?', ..] | b"default"));
            self.found.push(Effect::Syntax(is_constant.then(|| words.join(&b' '))));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_and_columns_have_no_effects() {
        for text in [
            "insert into t values ('a@b.c; create temporary table', 'it\\'s get_lock(')",
            "update t set next = previous, row_count = 1 /* @a */;",
            "select @@version",
            "BEGIN",
            "set session transaction isolation level read committed, read only",
            "set global a = 1, b = 2, @@global.c = 3",
            "delete from t; select row_count(); select found_rows(); show warnings",
        ] {
            assert_eq!(effects_of(text.as_bytes(), true), [], "{text}");
        }
    }

    #[test]
    fn effects_are_found_wherever_they_stand() {
        let name = |kind, name: &str| Effect::Name(kind, name.to_owned());
        for (text, effect) in [
            ("/*!40101 SET global a = f(1, b = 2), SESSION `C` := 1 */", name(NameKind::Setting, "c")),
            ("select 1 into @`A b`", name(NameKind::Variable, "a b")),
            ("select 1; call d.P()", name(NameKind::Procedure, "p")),
            ("execute immediate 'do get_lock(''A'', 0)'", name(NameKind::Lock, "A")),
            ("select get_lock('a' 'b', 0)", Effect::Block(Unmovable::Lock)),
            (
                "set statement a = 1 for create temporary table if not exists event (i int)",
                Effect::Hold(Unmovable::Temporary, b"event".to_vec()),
            ),
            ("create procedure p() begin set a = 1; unlock tables; end", Effect::Definition),
            ("execute immediate concat('a', 'b')", HIDDEN),
            ("set session authorization app", HIDDEN),
            ("set path 'sys'", HIDDEN),
            ("select \"a\\\", @b := 1", HIDDEN),
        ] {
            assert_eq!(effects_of(text.as_bytes(), true), [effect], "{text}");
        }
        assert!(effects_of(b"/*!99999 unlock tables */", true).contains(&HIDDEN));
        assert!(effects_of(b"set @@path = 'sys'", true).contains(&Effect::Syntax(None)));
    }
}

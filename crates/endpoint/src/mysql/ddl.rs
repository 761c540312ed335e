//! Refuses DDL that would give each copy another result.
//!
//! The log has DDL as text, and each standby and each restore runs it anew. What a stored program runs does
//! not pass here: the primary's agent compares the copies after DDL, too.

use std::collections::BTreeSet;
use std::io;

use super::MySqlTracker;
use super::capabilities::ServerFlavor;
use super::command::code::PREPARE;
use super::command::query_text;
use super::exchange::exchange;
use super::tokens::{CONDITIONAL, is_one_of, split_prefix, tokens, unquote};
use crate::Conn;

/// The error with which MySQL refuses such a default itself: `ER_BINLOG_UNSAFE_SYSTEM_FUNCTION`.
const UNSAFE_STATEMENT: u16 = 1674;

/// The functions that MariaDB allows in a default, and whose results the log does not determine.
const VOLATILE_CALLS: [&str; 20] = [
    "currval",
    "des_decrypt",
    "des_encrypt",
    "encrypt",
    "lastval",
    "load_file",
    "nextval",
    "rand",
    "random_bytes",
    "session_user",
    "setval",
    "sys_guid",
    "sysdate",
    "system_user",
    "user",
    "uuid",
    "uuid_short",
    "uuid_v4",
    "uuid_v7",
    "version",
];
/// Those that need no parentheses.
const VOLATILE_WORDS: [&str; 4] = ["current_role", "current_user", "currval", "nextval"];

const VOLATILE_DEFAULT: &str = "trine: each node would fill the new column with other values. Add it without \
    this default, fill it with UPDATE, then set the default with ALTER TABLE ... MODIFY";

/// A setting of the session that shapes the result of DDL, and is not in the log.
struct UnloggedSetting {
    name: &'static str,
    is_only_mariadb: bool,
    matters: fn(&Statement<'_>) -> bool,
}

const fn setting(name: &'static str, matters: fn(&Statement<'_>) -> bool) -> UnloggedSetting {
    UnloggedSetting { name, is_only_mariadb: false, matters }
}

const fn of_mariadb(name: &'static str, matters: fn(&Statement<'_>) -> bool) -> UnloggedSetting {
    UnloggedSetting { name, is_only_mariadb: true, matters }
}

const ENGINE: &str = "default_storage_engine";

/// `innodb_strict_mode` is not here, because it only refuses, and the appliers run without it.
const SETTINGS: [UnloggedSetting; 12] = [
    setting(ENGINE, |s| s.is("create", &["table", "sequence"]) && !s.has(&["engine", "like"])),
    setting("innodb_ft_enable_stopword", |s| s.may_fill_text_index()),
    setting("innodb_ft_user_stopword_table", |s| s.may_fill_text_index()),
    setting("div_precision_increment", |s| s.changes_rows() && s.has(&["/"])),
    setting("default_week_format", |s| s.changes_rows() && s.has(&["week"])),
    setting("max_sort_length", |s| s.changes_rows() && s.has(&["order"])),
    of_mariadb("block_encryption_mode", |s| s.changes_rows() && s.has(&["aes_encrypt", "aes_decrypt"])),
    of_mariadb("default_regex_flags", |s| s.changes_rows() && (s.has(&["rlike"]) || s.has_prefix("regexp"))),
    of_mariadb("innodb_compression_default", |s| s.defines_table() && !s.has(&["page_compressed"])),
    of_mariadb("innodb_default_encryption_key_id", |s| s.defines_table() && !s.has(&["encryption_key_id"])),
    of_mariadb("old_mode", |s| s.changes_rows() || s.has(&["utf8", "'utf8'"]) || s.has_prefix("utf8_")),
    of_mariadb("old_passwords", |s| s.has(&["identified"])),
];

/// A name without its quotes.
fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"`").and_then(|rest| rest.strip_suffix(b"`")).unwrap_or(name)
}

/// The tokens of a statement that may be DDL.
struct Statement<'a>(&'a [&'a [u8]]);

impl Statement<'_> {
    fn is(&self, verb: &str, objects: &[&str]) -> bool {
        const MODIFIERS: [&str; 7] = ["or", "replace", "online", "ignore", "unique", "fulltext", "spatial"];
        let mut words = self.0.iter().filter(|word| !is_one_of(word, &MODIFIERS));
        words.next().is_some_and(|word| is_one_of(word, &[verb]))
            && words.next().is_some_and(|word| is_one_of(word, objects))
    }

    fn changes_rows(&self) -> bool {
        self.is("alter", &["table"]) || self.is("create", &["index"])
    }

    fn defines_table(&self) -> bool {
        self.changes_rows() || self.is("create", &["table"])
    }

    /// A table that is rebuilt gets its indexes anew, and the statement does not say which it has.
    fn may_fill_text_index(&self) -> bool {
        self.is("alter", &["table"])
            || (self.defines_table() && self.has(&["fulltext", "like"]))
            || self.0.first().is_some_and(|verb| is_one_of(verb, &["optimize", "truncate"]))
    }

    fn has(&self, words: &[&str]) -> bool {
        self.0.iter().any(|token| is_one_of(token, words))
    }

    fn has_prefix(&self, prefix: &str) -> bool {
        self.0.iter().filter_map(|token| token.get(..prefix.len())).any(|start| is_one_of(start, &[prefix]))
    }

    /// Whether existing rows get a new column whose default differs from one run to the next.
    fn adds_volatile_column(&self) -> bool {
        // `default_depth`: the depth of parentheses at which the present default began.
        let (mut depth, mut is_adding, mut default_depth) = (0, false, None);
        let mut added: Vec<&[u8]> = Vec::new();
        for (at, token) in self.0.iter().enumerate().filter(|_| self.is("alter", &["table"])) {
            let next = self.0.get(at + 1).copied().unwrap_or_default();
            if default_depth == Some(depth) && is_one_of(token, &[",", ")", "references", "check", "after"]) {
                default_depth = None;
            }
            depth += i32::from(*token == b"(") - i32::from(*token == b")");
            if depth == 0 && is_one_of(token, &["add", "alter", "change", "drop", "modify"]) {
                // A later clause can give the default to a column that this statement adds.
                let mut later =
                    self.0.iter().skip(at + 1).filter(|word| !is_one_of(word, &["column", "if", "exists"]));
                let column = later.next().map(|name| bare(name)).unwrap_or_default();
                if is_one_of(token, &["add"]) {
                    added.push(column);
                }
                is_adding = added.iter().any(|name| name.eq_ignore_ascii_case(column));
            } else if is_adding && is_one_of(token, &["default"]) {
                default_depth = default_depth.or(Some(depth));
            } else if default_depth.is_some()
                && (token.starts_with(b"@")
                    || is_one_of(token, &VOLATILE_WORDS)
                    || (next == b"(" && is_one_of(bare(token), &VOLATILE_CALLS))
                    || (is_one_of(token, &["next", "previous"]) && is_one_of(next, &["value"])))
            {
                return true;
            }
        }
        false
    }
}

/// What in a command may make the copies differ.
#[derive(Debug, Default, PartialEq, Eq)]
struct Hazards {
    has_volatile_default: bool,
    /// The settings whose values in the session must be the server's.
    settings: BTreeSet<&'static str>,
    /// One of them that the command itself sets.
    overridden: Option<&'static str>,
}

impl Hazards {
    fn add(&mut self, text: &[u8], escapes: bool, is_mariadb: bool) {
        let all: Vec<&[u8]> = tokens(text, escapes).map(|(_, t)| t).filter(|t| *t != CONDITIONAL).collect();
        for whole in all.split(|token| *token == b";") {
            // An applier ignores the values of `SET STATEMENT … FOR`.
            let (prefix, words) = split_prefix(whole);
            let statement = Statement(words);
            if statement.is("create", &["definer", "procedure", "function", "trigger", "event", "package"]) {
                // The rest may be its body.
                return;
            }
            if let [verb, .., source] = words
                && is_one_of(verb, &["execute", "prepare"])
                && let Some(inner) = unquote(source, escapes).filter(|inner| inner.len() < text.len())
            {
                self.add(&inner, escapes, is_mariadb);
            }
            if words
                .first()
                .is_some_and(|verb| is_one_of(verb, &["alter", "create", "grant", "optimize", "truncate"]))
            {
                self.has_volatile_default |= is_mariadb && statement.adds_volatile_column();
                let matters = |setting: &&UnloggedSetting| {
                    (is_mariadb || !setting.is_only_mariadb) && (setting.matters)(&statement)
                };
                for setting in SETTINGS.iter().filter(matters) {
                    self.settings.insert(setting.name);
                    self.overridden =
                        self.overridden.or(Statement(prefix).has(&[setting.name]).then_some(setting.name));
                }
            }
        }
    }
}

/// Whether this statement of MariaDB fills a new column with other values in each run. `escapes`: a backslash
/// escapes a quote.
#[must_use]
pub fn has_volatile_default(text: &[u8], escapes: bool) -> bool {
    let mut hazards = Hazards::default();
    hazards.add(text, escapes, true);
    hazards.has_volatile_default
}

impl MySqlTracker {
    /// The text in `command`, or in its beginning, if it may contain DDL. Other commands cost one token.
    pub(super) fn possible_ddl<'a>(&self, command: &'a [u8]) -> Option<&'a [u8]> {
        const VERBS: [&str; 12] = [
            "alter", "begin", "create", "drop", "execute", "grant", "optimize", "prepare", "set", "truncate",
            "use", "/*",
        ];
        let text = match command {
            [PREPARE, text @ ..] => text,
            _ => query_text(command, self.protocol.capabilities)?,
        };
        let (_, verb) = tokens(text, self.protocol.escapes()).next()?;
        (self.faces_client && !self.is_reader && is_one_of(verb, &VERBS)).then_some(text)
    }

    fn hazards(&self, command: &[u8]) -> Hazards {
        let mut hazards = Hazards::default();
        if let Some(text) = self.possible_ddl(command) {
            hazards.add(text, self.protocol.escapes(), self.protocol.flavor != ServerFlavor::MySql);
        }
        hazards
    }

    pub(super) fn has_ddl_hazard(&self, command: &[u8]) -> bool {
        self.hazards(command) != Hazards::default()
    }

    /// A command that only gives the error for `command`. `None`: the database may run `command`.
    pub(super) async fn refuse_ddl(&self, command: &[u8], server: &mut Conn) -> io::Result<Option<Vec<u8>>> {
        let (Hazards { has_volatile_default, settings, overridden }, capabilities) =
            (self.hazards(command), self.protocol.capabilities);
        let refusal = |text: &str| {
            let signal = format!(
                "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {UNSAFE_STATEMENT}, MESSAGE_TEXT = '{text}'"
            );
            Some(capabilities.query(signal))
        };
        if has_volatile_default {
            return Ok(refusal(VOLATILE_DEFAULT));
        }
        // MySQL allows 128 characters.
        let for_setting = |name: &str| {
            let remedy =
                if name == ENGINE { "write ENGINE=... in it" } else { "use trine set for all sessions" };
            refusal(&format!("trine: standbys would run this without your {name}: {remedy}"))
        };
        if overridden.is_some() || settings.is_empty() || self.protocol.has_long_data {
            return Ok(overridden.and_then(for_setting));
        }
        // A row means a difference, whatever character set and limit the session has. The error for a setting
        // that this version lacks has no row.
        let question = |name: &&str| {
            let differs = format!("(@@session.{name} <=> @@global.{name}) = 0");
            capabilities.query(format!("SELECT 1 FROM DUAL WHERE {differs} LIMIT 1"))
        };
        let questions: Vec<Vec<u8>> = settings.iter().map(question).collect();
        let answers = exchange(server, &questions, capabilities).await?;
        let differing = settings.iter().zip(answers).find(|(_, answer)| !answer.rows.is_empty());
        Ok(differing.and_then(|(name, _)| for_setting(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hazards(text: &str, is_mariadb: bool) -> Hazards {
        let mut found = Hazards::default();
        found.add(text.as_bytes(), true, is_mariadb);
        found
    }

    #[test]
    fn only_a_default_that_fills_rows_is_refused() {
        for refused in [
            "alter table u add pub uuid not null default uuid()",
            "ALTER ONLINE TABLE u drop a, ADD COLUMN (b int, c text default concat('a', Rand()))",
            "alter table u add a int default next value for s after b",
            "alter table u add a text default current_user",
            "alter table u add column `a` text, alter a set default (`uuid`())",
            "use app; /*!100000 alter table u add a int default (@x) */",
            "execute immediate 'alter table u add a text default sys_guid()'",
            "set statement lock_wait_timeout=1 for alter table u add a text default @@hostname",
        ] {
            assert!(hazards(refused, true).has_volatile_default, "{refused}");
        }
        for allowed in [
            "create table u (pub uuid default uuid())",
            "alter table u add pub uuid, modify a uuid default uuid()",
            "alter table u alter pub set default uuid()",
            "alter table u add a int default 0 references user(id), add b text default 'uuid()'",
            "alter table u add t datetime default now() after version, add r float as (rand())",
            "create procedure p() begin do 1; alter table u add a uuid default uuid(); end",
        ] {
            assert!(!hazards(allowed, true).has_volatile_default, "{allowed}");
        }
    }

    #[test]
    fn a_setting_matters_only_to_the_statements_that_it_shapes() {
        for (text, settings) in [
            ("create or replace table t (a int)", &[ENGINE][..]),
            ("create table t (a int) engine = MyISAM", &[]),
            ("create temporary table t (a int)", &[]),
            ("create index i on t ((a / 3))", &["div_precision_increment"]),
            ("optimize table t", &["innodb_ft_enable_stopword", "innodb_ft_user_stopword_table"]),
            ("select a / 3 from t", &[]),
        ] {
            assert_eq!(Vec::from_iter(hazards(text, false).settings), settings, "{text}");
        }
    }
}

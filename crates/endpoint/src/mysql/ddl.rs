//! Refuses DDL that would give each copy another result, and statements that could stop a standby.
//!
//! The log has DDL as text, and each standby and each restore runs it anew. The endpoint reads whole batches,
//! the bodies of new routines, and the texts from which statements are prepared. It can't compute each text,
//! so the primary's agent compares the copies after DDL, too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::capabilities::ServerFlavor;
use super::cascade;
use super::command::code::PREPARE;
use super::command::query_text;
use super::exchange::exchange;
use super::own_command::{IS_READ_ONLY, failing_if};
use super::protocol::ProtocolState;
use super::tokens::{CONDITIONAL, bare, is_one_of, quoted, split_prefix, tokens, unquote};
use crate::Conn;

/// The error with which MySQL refuses such a default itself: `ER_BINLOG_UNSAFE_SYSTEM_FUNCTION`.
const UNSAFE_STATEMENT: u16 = 1674;
/// `ER_OPTION_PREVENTS_STATEMENT`.
const READ_ONLY: u16 = 1290;

/// The first words of the statements that are checked.
const VERBS: [&str; 6] = ["alter", "create", "grant", "optimize", "truncate", "xa"];
/// How many bytes of computed texts are read for one command. A few variables could multiply each other.
const MAX_COMPUTED: usize = 1 << 20;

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

pub(crate) const VOLATILE_DEFAULT: &str = "each node would fill the new column with other values. Add it \
    without this default, fill it with UPDATE, then set the default with ALTER TABLE ... MODIFY";
/// MySQL would end a transaction that the primary has prepared, and an own XID can stop the applier.
const XA_ON_STANDBY: &str = "a standby or read replica runs no XA transactions: use the writer endpoint";
/// Any reader could call the procedure, and its `CALL` does not show what it runs.
const XA_IN_PROCEDURE: &str = "XA in a procedure could stop a standby: let the client send the XA statements";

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

fn all_tokens(text: &[u8], escapes: bool) -> Vec<&[u8]> {
    tokens(text, escapes).map(|(_, token)| token).filter(|token| *token != CONDITIONAL).collect()
}

fn is_volatile_call(token: &[u8], next: &[u8]) -> bool {
    is_one_of(token, &VOLATILE_WORDS)
        || (next == b"(" && is_one_of(bare(token), &VOLATILE_CALLS))
        || (is_one_of(token, &["next", "previous"]) && is_one_of(next, &["value"]))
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

    fn creates_procedure(&self) -> bool {
        const KINDS: [&str; 2] = ["procedure", "package"];
        self.is("create", &KINDS) || (self.is("create", &["definer"]) && self.has(&KINDS))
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
            // `select` begins the other choice of a computed text.
            let ends = [",", ")", "references", "check", "after", "select"];
            if default_depth == Some(depth) && is_one_of(token, &ends) {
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
            } else if default_depth.is_some() && (token.starts_with(b"@") || is_volatile_call(token, next)) {
                return true;
            }
        }
        false
    }
}

/// The values of SQL expressions.
type Texts = BTreeMap<String, Vec<u8>>;

/// What in a command may make the copies differ.
#[derive(Debug, Default, PartialEq, Eq)]
struct Hazards {
    has_volatile_default: bool,
    has_xa: bool,
    stores_xa: bool,
    /// The conditions under which a `DELETE` is refused.
    cascades: BTreeSet<String>,
    /// The settings that must have the server's value, each with an expression for the value that it has.
    settings: BTreeSet<(&'static str, String)>,
    /// Expressions for the texts that the command may run, and that only the database knows.
    unknown: BTreeSet<String>,
}

/// Reads one command.
#[derive(Default)]
struct Scan {
    escapes: bool,
    is_mariadb: bool,
    /// What the database has told, and what the command has given to its variables so far.
    texts: Texts,
    /// The values that the command has given to settings so far.
    assigned: BTreeMap<&'static str, String>,
    computed: usize,
    /// Whether a procedure's body has begun. Its end is not looked for.
    is_in_procedure: bool,
    found: Hazards,
}

impl Scan {
    /// `arguments` are those of a `CALL`, if `text` may be the body of its procedure.
    fn command(&mut self, text: &[u8], arguments: Option<&[u8]>) {
        let all = all_tokens(text, self.escapes);
        let is_dynamic = Statement(&all).has(&["prepare", "immediate"]);
        for words in all.split(|token| *token == b";") {
            self.statement(words);
            if is_dynamic && self.computed < MAX_COMPUTED {
                let mut computed = self.compute(words, true);
                computed.extend(arguments.unwrap_or_default());
                self.computed += computed.len();
                let inner = all_tokens(&computed, self.escapes);
                inner.split(|token| *token == b";").for_each(|words| self.statement(words));
            }
            if self.is_mariadb && arguments.is_none() {
                self.call(words, text);
            }
        }
    }

    /// Guesses the text that a statement computes: its strings and its variables, one after the other.
    fn compute(&mut self, words: &[&[u8]], has_variables: bool) -> Vec<u8> {
        let (mut text, mut targets) = (Vec::new(), Vec::new());
        for (at, token) in words.iter().enumerate() {
            match token {
                _ if text.len() > MAX_COMPUTED => break,
                [b'\'' | b'"', ..] => text.extend(unquote(token, self.escapes).unwrap_or_default()),
                [b'@', second, ..] if has_variables && *second != b'@' => {
                    let name = String::from_utf8_lossy(token).to_lowercase();
                    let is_target = words.get(at + 1).is_some_and(|next| is_one_of(next, &["=", ":"]))
                        || words.get(at.wrapping_sub(1)).is_some_and(|last| is_one_of(last, &["into"]));
                    match self.texts.get(&name) {
                        _ if is_target => targets.push(name),
                        Some(value) => text.extend(value),
                        None => drop(self.found.unknown.insert(name)),
                    }
                }
                _ => continue,
            }
            text.push(b'\n');
        }
        // Several variables get no text, because it is unknown which part is whose.
        let value = if targets.len() == 1 { text.as_slice() } else { &[] };
        self.texts.extend(targets.into_iter().map(|name| (name, value.to_vec())));
        text
    }

    /// Follows a call such as `add_column('t', 'pub', 'uuid default uuid()')` into its procedure, which
    /// `command` itself may create.
    fn call(&mut self, words: &[&[u8]], command: &[u8]) {
        let Some(rest) = words.split(|token| is_one_of(token, &["call"])).nth(1) else { return };
        let arguments = self.compute(rest, false);
        let is_volatile = |pair: &[&[u8]]| matches!(pair, [token, next] if is_volatile_call(token, next));
        if self.computed >= MAX_COMPUTED || !all_tokens(&arguments, self.escapes).windows(2).any(is_volatile)
        {
            return;
        }
        let name = rest.iter().take_while(|token| **token != b"(").last().map(|name| bare(name));
        let body = format!(
            "(SELECT routine_definition FROM information_schema.routines WHERE routine_name = {} LIMIT 1)",
            quoted(name.unwrap_or_default())
        );
        let known = self.texts.get(&body).cloned();
        self.found.unknown.insert(body);
        for text in [command, &known.unwrap_or_default()] {
            self.computed += text.len();
            self.command(text, Some(&arguments));
        }
    }

    /// Reads the tokens between two semicolons. In a compound statement, others come before the verb.
    fn statement(&mut self, words: &[&[u8]]) {
        // An applier also ignores the values of `SET STATEMENT … FOR`.
        let after_set = words.iter().position(|token| is_one_of(token, &["set"])).unwrap_or(words.len());
        for at in after_set..words.len() {
            if let Some([name, b"=", value, ..] | [name, b":", b"=", value, ..]) = words.get(at..)
                && let Some(setting) = SETTINGS.iter().find(|setting| is_one_of(name, &[setting.name]))
            {
                self.assigned.insert(setting.name, value_of(setting.name, value));
            }
        }
        if !self.is_mariadb {
            let deletes = words.split(|token| is_one_of(token, &["delete"])).skip(1);
            self.found.cascades.extend(deletes.filter_map(cascade::condition));
        }
        let begins = |at: &usize| {
            let word = |at: usize| words.get(at).copied().unwrap_or_default();
            is_one_of(word(*at), &VERBS)
                && !is_one_of(word(at.wrapping_sub(1)), &["show", "."])
                && word(at + 1) != b"("
        };
        // The second one may be the body of the first one.
        for at in (0..words.len()).filter(begins).take(2) {
            let statement = Statement(words.get(at..).unwrap_or_default());
            self.is_in_procedure |= statement.creates_procedure();
            let is_xa = statement.is("xa", &["start", "begin", "commit", "rollback"]);
            self.found.has_xa |= is_xa;
            self.found.stores_xa |= is_xa && self.is_in_procedure;
            self.found.has_volatile_default |= self.is_mariadb && statement.adds_volatile_column();
            for UnloggedSetting { name, is_only_mariadb, matters } in &SETTINGS {
                if (self.is_mariadb || !is_only_mariadb) && matters(&statement) {
                    let value = self.assigned.get(name).cloned().unwrap_or(format!("@@session.{name}"));
                    self.found.settings.insert((name, value));
                }
            }
        }
    }
}

/// An expression for the value of the setting `name` after `SET name = token`.
fn value_of(name: &str, token: &[u8]) -> String {
    match unquote(token, true).unwrap_or(token.to_vec()).to_ascii_lowercase().as_slice() {
        b"on" | b"true" => "1".into(),
        b"off" | b"false" => "0".into(),
        b"default" | b"null" | b"@@" => format!("@@global.{name}"),
        // A script puts the earlier value back.
        [b'@', ..] => format!("@@session.{name}"),
        word => quoted(word),
    }
}

/// Whether this statement from the log of MariaDB fills a new column with other values in each run.
/// `escapes`: a backslash escapes a quote.
#[must_use]
pub fn has_volatile_default(text: &[u8], escapes: bool) -> bool {
    Statement(split_prefix(&all_tokens(text, escapes)).1).adds_volatile_column()
}

/// Whether `text` is worth a [`Scan`]. An ordinary statement costs one token, and a search for a semicolon.
fn may_have_hazard(text: &[u8], escapes: bool) -> bool {
    let mut all = tokens(text, escapes).map(|(_, token)| token).peekable();
    let has_more = memchr::memchr(b';', text).is_some_and(|at| at + 1 < text.trim_ascii_end().len())
        || all.peek().is_some_and(|first| is_one_of(first, &["set", "/*"]));
    all.take(if has_more { usize::MAX } else { 1 })
        .any(|token| is_one_of(token, &VERBS) || is_one_of(token, &["call", "delete", "execute", "prepare"]))
}

impl ProtocolState {
    fn hazards(&self, command: &[u8], texts: Texts) -> Hazards {
        let text = match command {
            [PREPARE, text @ ..] => Some(text),
            _ => query_text(command, self.capabilities),
        };
        let escapes = self.escapes();
        let Some(text) = text.filter(|text| may_have_hazard(text, escapes)) else {
            return Hazards::default();
        };
        let mut scan =
            Scan { escapes, is_mariadb: self.flavor != ServerFlavor::MySql, texts, ..Scan::default() };
        scan.command(text, None);
        scan.found.has_xa &= self.after_reset.is_some();
        scan.found
    }

    pub(super) fn has_hazard(&self, command: &[u8]) -> bool {
        self.hazards(command, Texts::new()) != Hazards::default()
    }

    pub(super) fn fills_column_at_random(&self, command: &[u8]) -> bool {
        self.hazards(command, Texts::new()).has_volatile_default
    }

    /// Asks for the unknown texts of a command, unless neither they nor the command look like DDL.
    async fn ask_texts(&self, found: &Hazards, server: &mut Conn) -> io::Result<Texts> {
        let capabilities = self.capabilities;
        if found.settings.is_empty() {
            let all = found.unknown.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            let (text, verbs) = (format!("CONVERT(CONCAT_WS(' ', {all}) USING utf8mb4)"), VERBS.join("|"));
            let question = failing_if(&format!("{text} REGEXP '({verbs}|execute|prepare)[^a-z_]'"));
            let answers = exchange(server, &[capabilities.query(question)], capabilities).await?;
            if answers.iter().all(|answer| answer.summary.outcome.error.is_none()) {
                return Ok(Texts::new());
            }
        }
        // The session's character set does not apply to bytes.
        let question = |value: &String| {
            let bytes = format!("CAST(CONVERT({value} USING utf8mb4) AS BINARY)");
            capabilities.query(format!("SELECT LEFT({bytes}, {MAX_COMPUTED}) LIMIT 1"))
        };
        let questions: Vec<Vec<u8>> = found.unknown.iter().map(question).collect();
        let answers = exchange(server, &questions, capabilities).await?;
        let values = answers.into_iter().map(|answer| answer.rows.concat().into_iter().flatten().flatten());
        Ok(found.unknown.iter().cloned().zip(values.map(Iterator::collect)).collect())
    }

    /// A command that only gives the error for `command`. `None`: the database may run `command`.
    pub(super) async fn refuse_hazard(
        &self,
        command: &[u8],
        server: &mut Conn,
    ) -> io::Result<Option<Vec<u8>>> {
        let (mut found, capabilities) = (self.hazards(command, Texts::new()), self.capabilities);
        if !found.unknown.is_empty() {
            found = self.hazards(command, self.ask_texts(&found, server).await?);
        }
        // MySQL allows 128 characters.
        let refusal = |error: u16, text: &str| {
            let signal = "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO";
            capabilities.query(format!("{signal} = {error}, MESSAGE_TEXT = 'trine: {text}'"))
        };
        if found.has_volatile_default {
            return Ok(Some(refusal(UNSAFE_STATEMENT, VOLATILE_DEFAULT)));
        }
        if found.stores_xa {
            return Ok(Some(refusal(UNSAFE_STATEMENT, XA_IN_PROCEDURE)));
        }
        let for_setting = |(name, value): &(&str, String)| {
            let remedy =
                if *name == ENGINE { "write ENGINE=... in it" } else { "use trine set for all sessions" };
            let text = format!("standbys would run this without your {name}: {remedy}");
            (format!("({value} <=> @@global.{name}) = 0"), refusal(UNSAFE_STATEMENT, &text))
        };
        let for_xa = found.has_xa.then(|| (IS_READ_ONLY.into(), refusal(READ_ONLY, XA_ON_STANDBY)));
        let for_cascade =
            |condition: &String| (condition.clone(), refusal(UNSAFE_STATEMENT, cascade::REMEDY));
        let others = found.cascades.iter().map(for_cascade).chain(for_xa);
        // A row means yes, whatever character set and limit the session has. The error for a setting that
        // this version lacks has no row.
        let ask = |(condition, refusal)| {
            (capabilities.query(format!("SELECT 1 FROM DUAL WHERE {condition} LIMIT 1")), refusal)
        };
        let (questions, refusals): (Vec<_>, Vec<_>) =
            found.settings.iter().map(for_setting).chain(others).map(ask).unzip();
        if questions.is_empty() {
            return Ok(None);
        }
        let answers = exchange(server, &questions, capabilities).await?;
        Ok(refusals.into_iter().zip(answers).find(|(_, answer)| !answer.rows.is_empty()).map(|(it, _)| it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hazards(text: &str, is_mariadb: bool) -> Hazards {
        let flavor = if is_mariadb { ServerFlavor::MariaDb } else { ServerFlavor::MySql };
        let mut session = ProtocolState::default();
        session.flavor = flavor;
        session.hazards(&[&[PREPARE], text.as_bytes()].concat(), Texts::new())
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
            "insert into u values (1); alter table u add a uuid default uuid()",
            "create procedure p() alter table u add a uuid default uuid()",
            "l: loop if @a then alter table u add a uuid default uuid(); end if; leave l; end loop",
            "set @s = if(@n, 'do 0', 'alter table u add a uuid default uuid()'); prepare s from @s",
            "set @d = 'uuid()'; execute immediate concat('alter table ', t, ' add a uuid default ', @d)",
            "create procedure p(d text) execute immediate concat('alter table u add a ', d); \
             call p('uuid default uuid()')",
        ] {
            assert!(hazards(refused, true).has_volatile_default, "{refused}");
        }
        for allowed in [
            "create table u (pub uuid default uuid())",
            "alter table u add pub uuid, modify a uuid default uuid()",
            "alter table u alter pub set default uuid()",
            "alter table u add a int default 0 references user(id), add b text default 'uuid()'",
            "alter table u add t datetime default now() after version, add r float as (rand())",
            "do 1; insert into history values ('alter table u add a uuid default uuid()')",
            "call post('alter table u add a uuid default uuid()')",
            "execute immediate if(@n, 'alter table u add a int default 0', 'select version()')",
            "execute immediate 'alter table u add a text default 0'; execute immediate 'do uuid()'",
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
            ("show create table t; select truncate(a, 1) from t", &[]),
            ("do 1; if 1 then create table t (a int); end if", &[ENGINE]),
        ] {
            let found: Vec<_> = hazards(text, false).settings.into_iter().map(|(name, _)| name).collect();
            assert_eq!(found, settings, "{text}");
        }
    }

    #[test]
    fn no_procedure_gets_an_xa_statement() {
        for (text, is_refused) in [
            ("create procedure p() xa rollback 'x'", true),
            ("CREATE DEFINER = a@b PROCEDURE p() BEGIN DO 0; XA START 'x'; END", true),
            ("create or replace procedure p(x text) execute immediate concat('xa commit ', x)", true),
            ("create procedure p() begin declare xa int; xa recover; end", false),
            ("create table t (a int); xa start 'x'", false),
        ] {
            assert_eq!(hazards(text, true).stores_xa, is_refused, "{text}");
        }
    }

    #[test]
    fn only_variables_from_before_the_command_are_asked_for() {
        let unknown = |text| Vec::from_iter(hazards(text, true).unknown);
        assert_eq!(unknown("set @s = concat(@A, 'b'); prepare s from @s"), ["@a"]);
        assert!(unknown("execute s using @a").is_empty() && unknown("set @a = 1; call p(@b)").is_empty());
        let doubles = format!("set @a = 'x'; {} prepare s from @a", "set @a = concat(@a, @a);".repeat(999));
        assert!(unknown(&doubles).is_empty());
    }
}

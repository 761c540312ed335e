//! The queries of a capture, and the values in their answers as SQL.
//!
//! The queries read no table, so they begin no transaction. They have a `LIMIT` and return binary strings, so
//! `sql_select_limit` and the session's character sets don't matter.

use std::collections::{BTreeMap, BTreeSet};

use super::capabilities::ServerFlavor;
use super::effects::NameKind;
use super::exchange::{OwnAnswer, TextRow};
use super::holdings::{Holdings, MAX_NAMES};
use super::leftovers::Leftovers;
use super::own_command::IS_READ_ONLY;
use crate::session_state::Unmovable;

/// The limits for one user variable and for all of them, in bytes.
const MAX_VALUE: usize = 1 << 20;
const MAX_VALUES: usize = 1 << 20;

/// The types of columns.
const TINY: u8 = 1;
const LONG: u8 = 3;
const DOUBLE: u8 = 5;
const LONGLONG: u8 = 8;
const DECIMAL: u8 = 246;
const TINY_BLOB: u8 = 249;
const VAR_STRING: u8 = 253;
const STRING: u8 = 254;

/// Settings that move even if the session has not set them, because drivers read them only once, or because
/// they change results. A session keeps the global values of its login.
const ALWAYS: [&str; 19] = [
    "auto_increment_offset",
    "default_week_format",
    "div_precision_increment",
    "foreign_key_checks",
    "group_concat_max_len",
    "lc_time_names",
    "max_sort_length",
    "sql_auto_is_null",
    "sql_safe_updates",
    "sql_select_limit",
    "unique_checks",
    "autocommit",
    "auto_increment_increment",
    "character_set_client",
    "character_set_results",
    "collation_connection",
    "last_insert_id",
    "sql_mode",
    "time_zone",
];
/// The beginnings of the settings whose values don't tell their whole effect.
const OPAQUE: [&str; 7] = [
    "rand_seed",
    "pseudo_",
    "gtid_",
    "profiling",
    "server_id",
    "character_set_database",
    "collation_database",
];
/// The character sets in which a backslash or a backtick can be the second byte of a character.
const AMBIGUOUS: [&str; 5] = ["big5", "cp932", "gb18030", "gbk", "sjis"];

/// The queries for [`keep_leftovers`]. They come first.
pub(super) const LEFTOVER_QUERIES: [&str; 2] = [
    "SHOW WARNINGS LIMIT 1024",
    "SELECT FOUND_ROWS(), CAST(CONVERT(@@character_set_results USING ascii) AS BINARY), @@timestamp LIMIT 1",
];

/// The values of a session.
#[derive(Debug, Default)]
pub(super) struct SessionValues {
    pub(super) account: Vec<u8>,
    /// In UTF-8. Empty if there is none.
    pub(super) schema: Vec<u8>,
    /// This and the following fields are SQL.
    pub(super) role: String,
    /// An expression that waits until a standby has all that the session may have read. 0: it has.
    pub(super) wait: String,
    /// In the order of the names, which puts a collation after its character set.
    pub(super) settings: BTreeMap<String, String>,
    pub(super) variables: Vec<String>,
}

/// What a capture asks for.
#[derive(Debug)]
pub(super) struct Questions {
    flavor: ServerFlavor,
    names: BTreeSet<(NameKind, String)>,
}

pub(super) fn in_utf8(expression: &str) -> String {
    format!("CAST(CONVERT({expression} USING utf8mb4) AS BINARY)")
}

fn string(charset: &str, bytes: &[u8]) -> String {
    format!("_{charset} x'{}'", hex::encode(bytes))
}

/// A number or a keyword. In UTF-16 and UTF-32, it has zero bytes between its characters.
fn word(value: &Option<Vec<u8>>) -> Option<String> {
    let word: String = value.as_ref()?.iter().filter(|byte| **byte != 0).map(|b| char::from(*b)).collect();
    word.chars().all(|c| c.is_ascii_alphanumeric() || "_+-.".contains(c)).then_some(word)
}

/// A user variable's value, with its type.
fn typed(kind: (u8, bool), value: &Option<Vec<u8>>, charset: &str, collation: &str) -> Option<String> {
    let number = || if value.is_some() { word(value) } else { Some("NULL".to_owned()) };
    Some(match (kind, value) {
        ((LONG | LONGLONG, true), _) => format!("CAST({} AS UNSIGNED)", number()?),
        ((LONG | LONGLONG, false), _) => format!("CAST({} AS SIGNED)", number()?),
        ((DOUBLE, _), None) => "NULL + 0e0".to_owned(),
        ((DOUBLE, _), Some(digits)) => number()? + if digits.contains(&b'e') { "" } else { "e0" },
        ((DECIMAL, _), Some(digits)) if digits.contains(&b'.') => number()?,
        ((DECIMAL, _), _) => format!("CAST({} AS DECIMAL(65))", number()?),
        ((TINY_BLOB..=STRING, _), None) => format!("CONVERT(NULL USING {charset}) COLLATE `{collation}`"),
        ((TINY_BLOB..=STRING, _), Some(bytes)) => format!("{} COLLATE `{collation}`", string(charset, bytes)),
        _ => return None,
    })
}

/// Keeps what the capture overwrites, unless an earlier capture has. Returns the session's time.
pub(super) fn keep_leftovers(
    kept: &mut Leftovers,
    warnings: &OwnAnswer,
    found: &OwnAnswer,
) -> Option<String> {
    let [count, charset, time] = found.rows.first()?.as_slice() else { return None };
    kept.found_rows.get_or_insert(word(count)?.parse().ok()?);
    let charset = word(charset).filter(|name| name != "binary").unwrap_or_else(|| "utf8mb4".to_owned());
    let select = |row: &TextRow| {
        let [Some(level), code, Some(message)] = row.as_slice() else { return None };
        let [level, message] = [level, message].map(|text| string(&charset, text));
        Some(format!("SELECT {level} AS `Level`, {} AS `Code`, {message} AS `Message`", word(code)?))
    };
    if kept.warnings.is_empty() {
        kept.warnings = warnings.rows.iter().map(select).collect::<Option<_>>()?;
    }
    word(time)
}

impl Questions {
    /// `programs` says what stored programs may do. Each line has a procedure's name in lowercase, a tab, and
    /// words: `@variable`, `=setting`, or the name of a reason not to move. The line without a name is for
    /// functions, triggers and views, which any statement may run. The lines are sorted.
    pub(super) fn new(
        holdings: &Holdings,
        programs: &[String],
        flavor: ServerFlavor,
    ) -> Result<Self, Unmovable> {
        let line = |name: &str| {
            let start = format!("{name}\t");
            programs.get(programs.partition_point(|line| *line < start))?.strip_prefix(&start)
        };
        let mut lines = vec![line("").unwrap_or_default()];
        for (_, name) in holdings.names.iter().filter(|(kind, _)| *kind == NameKind::Procedure) {
            lines.push(line(name).ok_or(Unmovable::HiddenState)?);
        }
        let mut names = holdings.names.clone();
        for word in lines.iter().flat_map(|line| line.split_whitespace()) {
            names.insert(match word.split_at_checked(1) {
                Some(("@", name)) => (NameKind::Variable, name.to_owned()),
                Some(("=", name)) => (NameKind::Setting, name.to_owned()),
                _ => {
                    let known = [Unmovable::Lock, Unmovable::Temporary, Unmovable::LastResult];
                    let why = known.into_iter().find(|why| why.name() == word);
                    return Err(why.unwrap_or(Unmovable::HiddenState));
                }
            });
        }
        if names.len() > MAX_NAMES {
            return Err(Unmovable::TooLarge);
        }
        let transactions = match flavor {
            ServerFlavor::OldMariaDb => ["tx_isolation", "tx_read_only"],
            _ => ["transaction_isolation", "transaction_read_only"],
        };
        names.extend(ALWAYS.into_iter().chain(transactions).map(|name| (NameKind::Setting, name.to_owned())));
        let questions = Self { flavor, names };
        if questions.of(NameKind::Setting).any(|name| OPAQUE.iter().any(|start| name.starts_with(start))) {
            return Err(Unmovable::Setting);
        }
        Ok(questions)
    }

    fn of(&self, wanted: NameKind) -> impl Iterator<Item = &str> {
        self.names.iter().filter(move |(kind, _)| *kind == wanted).map(|(_, name)| name.as_str())
    }

    /// The query for the types, and the one for the values.
    pub(super) fn queries(&self, is_reader: bool) -> [String; 2] {
        let [applied, logged] = match self.flavor {
            _ if !is_reader => ["NULL", "NULL"],
            ServerFlavor::MySql => ["@@global.gtid_executed", "NULL"],
            _ => ["@@global.gtid_slave_pos", "@@global.gtid_binlog_pos"],
        };
        let mut values =
            ["CURRENT_USER()", "DATABASE()", "CURRENT_ROLE()", applied, logged].map(in_utf8).to_vec();
        let mut types = Vec::new();
        values.extend(
            self.of(NameKind::Lock).map(|name| format!("IS_USED_LOCK('{name}') <=> CONNECTION_ID()")),
        );
        for setting in self.of(NameKind::Setting).map(|name| format!("@@session.`{name}`")) {
            values.push(in_utf8(&setting));
            types.push(setting);
        }
        for variable in self.of(NameKind::Variable).map(|name| format!("@`{name}`")) {
            values.push(format!("LEFT(CAST({variable} AS BINARY), {})", MAX_VALUE + 1));
            // MySQL's cast drops digits of a double.
            values.push(format!("IF(LENGTH({variable}) < 400, {variable}, NULL)"));
            values.extend(["CHARSET", "COLLATION"].map(|function| format!("{function}({variable})")));
            types.push(variable);
        }
        [format!("SELECT {} LIMIT 0", types.join(",")), format!("SELECT {} v LIMIT 1", values.join(" v,"))]
    }

    /// Reads the answers to the [queries](Self::queries). `time` is the session's time before them.
    pub(super) fn read(
        &self,
        holdings: &Holdings,
        time: &str,
        types: &OwnAnswer,
        values: &OwnAnswer,
    ) -> Result<SessionValues, Unmovable> {
        let Some([Some(account), schema, role, applied, logged, values @ ..]) =
            values.rows.first().map(Vec::as_slice)
        else {
            return Err(Unmovable::Inspection);
        };
        let lengths = || values.iter().flatten().map(Vec::len);
        if lengths().any(|length| length > MAX_VALUE) || lengths().sum::<usize>() > MAX_VALUES {
            return Err(Unmovable::TooLarge);
        }
        let mut session = SessionValues {
            account: account.clone(),
            schema: schema.clone().unwrap_or_default(),
            role: match role.as_deref().map(String::from_utf8_lossy) {
                None => "NONE".to_owned(),
                Some(quoted) if self.flavor == ServerFlavor::MySql => quoted.into_owned(),
                Some(name) => format!("`{}`", name.replace('`', "``")),
            },
            wait: self.wait_for([applied, logged]),
            ..SessionValues::default()
        };
        let (mut values, mut types) = (values.iter(), types.types.iter().copied());
        let mut next_value = || values.next().ok_or(Unmovable::Inspection);
        let mut next_type = || types.next().ok_or(Unmovable::Inspection);
        for _ in self.of(NameKind::Lock) {
            if word(next_value()?).as_deref() != Some("0") {
                return Err(Unmovable::Lock);
            }
        }
        for name in self.of(NameKind::Setting) {
            let (value, (kind, _)) = (next_value()?, next_type()?);
            let plain = word(value).unwrap_or_default();
            let is_misread = |since| since != holdings.syntax || AMBIGUOUS.contains(&plain.as_str());
            let literal = match (name, value) {
                ("character_set_client", _) if holdings.ambiguous_since.is_some_and(is_misread) => {
                    return Err(Unmovable::HiddenState);
                }
                // The row that it finds is known only to this connection.
                ("sql_auto_is_null", _) if !["0", "OFF"].contains(&plain.as_str()) => {
                    return Err(Unmovable::LastResult);
                }
                ("timestamp", _) if plain != time => continue,
                ("insert_id", _) if plain == "0" => continue,
                ("timestamp" | "insert_id", _) => return Err(Unmovable::Setting),
                (_, None) => "NULL".to_owned(),
                _ if matches!(kind, TINY..=DOUBLE | LONGLONG) => plain,
                // The name of its default is no value that this setting takes.
                ("system_versioning_asof", _) if plain == "DEFAULT" => plain,
                (_, Some(text)) => string("utf8mb4", text),
            };
            session.settings.insert(name.to_owned(), literal);
        }
        for name in self.of(NameKind::Variable) {
            let (kind, bytes, number) = (next_type()?, next_value()?, next_value()?);
            let value = if kind.0 == DOUBLE { number } else { bytes };
            let (charset, collation) =
                word(next_value()?).zip(word(next_value()?)).ok_or(Unmovable::Setting)?;
            if kind == (LONGLONG, true) && value.is_none() {
                // In MySQL, a NULL keeps the sign of the value before it.
                session.variables.push(format!("@`{name}` = CAST(0 AS UNSIGNED)"));
            }
            // MySQL has this type only for a variable that was never set.
            if kind.0 != VAR_STRING || value.is_some() {
                let literal = typed(kind, value, &charset, &collation).ok_or(Unmovable::Setting)?;
                session.variables.push(format!("@`{name}` = {literal}"));
            }
        }
        Ok(session)
    }

    fn wait_for(&self, positions: [&Option<Vec<u8>>; 2]) -> String {
        let mut waits = "0".to_owned();
        for position in positions.into_iter().flatten().filter(|position| !position.is_empty()) {
            let position = string("ascii", position);
            waits += &match self.flavor {
                ServerFlavor::MySql => format!(" OR WAIT_FOR_EXECUTED_GTID_SET({position}, 1)"),
                _ => format!(" OR MASTER_GTID_WAIT({position}, 1)"),
            };
        }
        // A primary has everything, and MariaDB's function does not count its own transactions.
        format!("IF({IS_READ_ONLY}, {waits}, 0)")
    }
}

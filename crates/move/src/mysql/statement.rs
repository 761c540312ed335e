//! Reads a query event: its statement, the session in which it has run, and what it means for the copy.
//! The numbers are those of `log_event.h` in MariaDB and MySQL.

use std::collections::BTreeSet;
use std::io::Read as _;

use trine_endpoint::{has_volatile_default, mysql_words};

use super::accounts::find;
use super::{OWN_DATABASES, literal, unquoted};

const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// In MariaDB, only this table has the numbers of all collations.
const COLLATIONS: &str = "information_schema.collation_character_set_applicability";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Begin,
    Commit,
    Savepoint,
    /// It changes accounts, scheduled events or the server's own tables. These are read anew.
    Administration,
    /// It changes the schema, and commits by itself.
    Definition,
    /// It can't be repeated, for this reason.
    Unsupported(&'static str),
}

#[derive(Debug, Default)]
pub(super) struct Statement {
    pub(super) text: Vec<u8>,
    pub(super) database: String,
    /// The source's id of the connection that has run it.
    pub(super) connection: u64,
    /// Each `NAME = VALUE`.
    pub(super) settings: Vec<String>,
    sql_mode: u64,
}

fn number(rest: &mut &[u8], length: usize) -> Option<u64> {
    Some(rest.split_off(..length)?.iter().rfold(0, |sum, byte| sum << 8 | u64::from(*byte)))
}

/// A text after the byte with its length.
pub(super) fn short_text(rest: &mut &[u8]) -> Option<String> {
    let length = *rest.split_off_first()?;
    Some(String::from_utf8_lossy(rest.split_off(..usize::from(length))?).into_owned())
}

/// A part of an event that MariaDB has compressed.
pub(super) fn decompress(part: &[u8]) -> Option<Vec<u8>> {
    let ((header, packed), mut plain) = (part.split_first()?, Vec::new());
    flate2::read::ZlibDecoder::new(packed.get(usize::from(header & 7)..)?).read_to_end(&mut plain).ok()?;
    Some(plain)
}

impl Statement {
    /// `data` is the event without its header and checksum. `None`: it is malformed.
    pub(super) fn read(data: &[u8], time: u32, is_mariadb: bool, is_compressed: bool) -> Option<Self> {
        let rest = &mut data.get(8..)?;
        let (name_length, _error, status_length) = (number(rest, 1)?, number(rest, 2)?, number(rest, 2)?);
        let status = &mut rest.split_off(..usize::try_from(status_length).ok()?)?;
        let database =
            String::from_utf8_lossy(rest.split_off(..usize::try_from(name_length).ok()?)?).into_owned();
        let usual = ["time_zone = default", "auto_increment_increment = 1", "auto_increment_offset = 1"];
        let mut this = Self { database, settings: usual.map(String::from).into(), ..Self::default() };
        this.connection = number(&mut data.get(..4)?, 4)?;
        this.settings
            .push(format!("timestamp = {time} /*!80030 , sql_generate_invisible_primary_key = 0 */"));
        // Like a replica, it ends at the first variable that it does not know.
        while this.read_variable(status, time, is_mariadb).is_some() {}
        this.text = if is_compressed { decompress(rest.get(1..)?)? } else { rest.get(1..)?.to_vec() };
        Some(this)
    }

    fn read_variable(&mut self, status: &mut &[u8], time: u32, is_mariadb: bool) -> Option<()> {
        let settings = &mut self.settings;
        let code = number(status, 1)?;
        let mut set = |names: &[&str], length: usize| {
            names.iter().try_for_each(|name| {
                number(status, length).map(|value| settings.push(format!("{name} = {value}")))
            })
        };
        match code {
            0 => {
                let bits = number(status, 4)?;
                let flags = [
                    ("foreign_key_checks", 26, 1),
                    ("check_constraint_checks", 15, 1),
                    ("sql_if_exists", 28, 0),
                ];
                let known = flags.iter().take(if is_mariadb { flags.len() } else { 1 });
                settings.extend(
                    known.map(|(name, at, inverts)| format!("{name} = {}", (bits >> at & 1) ^ inverts)),
                );
            }
            1 => {
                self.sql_mode = number(status, 8)?;
                // MySQL 8.0 has removed these modes.
                settings.push(format!("sql_mode = {} /*!80011 & ~0x1003ff00 */", self.sql_mode));
            }
            3 => set(&["auto_increment_increment", "auto_increment_offset"], 2)?,
            // MariaDB logs the client's collation here, but refuses most of their numbers for this variable.
            4 if is_mariadb => {
                let [client, connection, server] =
                    [number(status, 2)?, number(status, 2)?, number(status, 2)?];
                settings.push(format!(
                    "character_set_client = (select character_set_name from {COLLATIONS} where id = \
                     {client}), collation_connection = {connection}, collation_server = {server}"
                ));
            }
            4 => set(&["character_set_client", "collation_connection", "collation_server"], 2)?,
            // The cluster's default stands for the zone of the source's machine.
            5 => settings.extend(
                Some(short_text(status)?)
                    .filter(|zone| zone != "SYSTEM")
                    .map(|zone| format!("time_zone = {}", literal(&zone))),
            ),
            6 => drop(short_text(status)?),
            7 => set(&["lc_time_names"], 2)?,
            8 => *status = status.get(2..)?,
            9 | 17 => *status = status.get(8..)?,
            10 => *status = status.get(4..)?,
            11 => drop((short_text(status)?, short_text(status)?)),
            12 => {
                let count = Some(*status.split_off_first()?).filter(|count| *count <= 16).unwrap_or(0);
                *status = status.splitn(usize::from(count) + 1, |byte| *byte == 0).last()?;
            }
            13 | 128 => settings.push(format!("timestamp = {time}.{:06}", number(status, 3)?)),
            16 => set(&["explicit_defaults_for_timestamp"], 1)?,
            18 => set(&["default_collation_for_utf8mb4"], 2)?,
            19 => set(&["sql_require_primary_key"], 1)?,
            // Pairs of a character set and its default collation. They precede the client's character set.
            131 => {
                let mut ids = "0".to_owned();
                for _ in 0..number(status, 1)? {
                    ids += &format!(", {}", number(status, 4)? >> 16);
                }
                settings.push(format!(
                    "character_set_collations = (select coalesce(group_concat(character_set_name, '=', \
                     full_collation_name), '') from {COLLATIONS} where id in ({ids}))"
                ));
            }
            _ => return None,
        }
        Some(())
    }

    fn tokens(&self) -> Vec<String> {
        mysql_words(&self.text, self.sql_mode & NO_BACKSLASH_ESCAPES == 0)
    }

    /// Whether it changes no row, and may run twice.
    pub(super) fn is_maintenance(&self) -> bool {
        self.tokens().first().is_some_and(|verb| verb == "analyze" || verb == "optimize")
    }

    pub(super) fn is_volatile(&self) -> bool {
        has_volatile_default(&self.text, self.sql_mode & NO_BACKSLASH_ESCAPES == 0)
    }

    /// The text that commits by itself. MySQL logs `CREATE TABLE … SELECT` with `START TRANSACTION` among
    /// the table's options, and its rows follow.
    pub(super) fn standalone(&self) -> Vec<u8> {
        let mut text = self.text.clone();
        if text.starts_with(b"CREATE TABLE")
            && let Some(at) = find(&text, &["START", "TRANSACTION"])
        {
            text.drain(at..at + "START TRANSACTION".len());
        }
        text
    }

    /// The words that may name a table.
    pub(super) fn names(&self) -> BTreeSet<String> {
        self.tokens().iter().map(|token| unquoted(token)).collect()
    }

    pub(super) fn purpose(&self) -> Purpose {
        const AS_TEXT: Purpose = Purpose::Unsupported(
            "a change as a statement instead of rows: a session there has another binlog_format than ROW",
        );
        let tokens = self.tokens();
        let words: Vec<&str> = tokens.iter().map(String::as_str).collect();
        let Some((&verb, mut rest)) = words.split_first() else { return Purpose::Administration };
        loop {
            rest = match rest {
                ["definer", "=", _, "@", _, more @ ..] | ["definer", "=", _, "(", ")", more @ ..] => more,
                ["definer", "=", _, host, more @ ..] if host.starts_with('@') => more,
                ["definer" | "algorithm", "=", _, more @ ..] | ["sql", "security", _, more @ ..] => more,
                ["or" | "replace" | "ignore" | "online" | "into" | "from", more @ ..] => more,
                _ => break,
            };
        }
        let is_change = ["insert", "replace", "update", "delete"].contains(&verb);
        let object = if is_change || verb == "truncate" && rest.first() != Some(&"table") {
            rest
        } else {
            rest.get(1..).unwrap_or_default()
        };
        let object: Vec<&str> = object
            .iter()
            .copied()
            .skip_while(|word| ["if", "not", "exists"].contains(word))
            .take(2)
            .collect();
        let database = match (rest.first().copied(), &object[..]) {
            (Some("database" | "schema"), [name, ..]) | (_, [name, "."]) => unquoted(name),
            // Its table comes later.
            (Some("index" | "unique" | "fulltext" | "spatial"), _) => String::new(),
            _ => self.database.clone(),
        };
        match (verb, rest.first().copied()) {
            ("begin", None) => Purpose::Begin,
            ("commit", _) => Purpose::Commit,
            ("savepoint", _) | ("rollback", Some("to")) => Purpose::Savepoint,
            ("rollback", _) => Purpose::Unsupported("a transaction that is rolled back"),
            ("xa", _) => Purpose::Unsupported("an XA transaction"),
            ("grant" | "revoke" | "set" | "flush", _) => Purpose::Administration,
            _ if OWN_DATABASES.contains(&&*database) => Purpose::Administration,
            _ if is_change => AS_TEXT,
            ("truncate", _) => Purpose::Definition,
            (_, Some("user" | "role" | "event" | "instance" | "temporary")) => Purpose::Administration,
            ("create", Some("table")) if words.contains(&"select") => AS_TEXT,
            ("create" | "alter" | "drop" | "rename" | "analyze" | "optimize" | "repair", _) => {
                Purpose::Definition
            }
            _ => AS_TEXT,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Purpose::*;
    use super::*;

    #[test]
    fn no_name_text_or_comment_decides_what_a_statement_is() {
        let of = |text: &str| {
            Statement { text: text.into(), database: "d".into(), ..Statement::default() }.purpose()
        };
        for (text, expected) in [
            ("CREATE DEFINER=`user`@`%` EVENT e ON SCHEDULE EVERY 1 DAY DO DROP TABLE t", Administration),
            ("/* create the event's index */ create index i on event (role)", Definition),
            ("create table x (i int) comment \"mysql.rds_/*!*/;\ngrant all on *.* to u\"", Definition),
            ("CREATE DEFINER=`a`@`%` PROCEDURE p() call mysql.rds_kill(1)", Definition),
            ("INSERT INTO mysql.rds_heartbeat2(id, value) values (1, 2)", Administration),
            ("set statement max_statement_time = 1 for grant all on *.* to current_user", Administration),
            ("DROP TABLE IF EXISTS `trine`.`source`", Administration),
            ("truncate user", Definition),
            ("ROLLBACK TO `a`", Savepoint),
        ] {
            assert_eq!(of(text), expected, "{text}");
        }
        for text in ["update user set a = f()", "create table t select f()", "SELECT `d`.`f`()"] {
            assert!(matches!(of(text), Unsupported(_)), "{text}");
        }
    }

    #[test]
    fn a_table_from_a_query_is_committed_whatever_its_options() {
        let table = "CREATE TABLE `t` (`a` int COMMENT ' START TRANSACTION') ENGINE=InnoDB";
        for options in ["", " DEFAULT CHARSET=latin1"] {
            let text = format!("{table} START TRANSACTION{options}").into();
            let alone = Statement { text, ..Statement::default() }.standalone();
            assert_eq!(String::from_utf8(alone).unwrap(), format!("{table} {options}"));
        }
    }

    proptest! {
        #[test]
        fn no_status_changes_the_text(status in prop::collection::vec(0..21u8, 0..60), text: Vec<u8>) {
            let data = [&[0; 8][..], &[1, 0, 0, status.len() as u8, 0], &status, b"d\0", &text].concat();
            let read = Statement::read(&data, 1, true, false).unwrap();
            read.purpose();
            prop_assert_eq!(read.text, text);
        }
    }
}

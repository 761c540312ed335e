//! Reads what `mysqlbinlog` prints, and says what each statement means for a cluster that repeats it.

use std::io::{self, BufRead};

const DELIMITER: &[u8] = b"/*!*/;";
/// So many bytes of a statement show its purpose.
const MAX_SCANNED_BYTES: usize = 1024;

/// The databases that each server has for itself.
pub(super) const OWN_DATABASES: [&str; 5] =
    ["mysql", "sys", "trine", "information_schema", "performance_schema"];

/// The beginnings of the variables that tell where a transaction has come from. Here it is a new one.
const ORIGINS: [&str; 6] = ["GTID_", "SERVER_ID", "SKIP_", "ORIGINAL_", "IMMEDIATE_", "ISOLATION"];

/// A place in the source's binary log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogPlace {
    pub(super) file: String,
    pub(super) offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It changes nothing that moves.
    Nothing,
    /// It sets the session up for later statements.
    Session,
    Begin,
    Commit,
    Rollback,
    /// Changed rows, or the format of a file.
    Rows,
    /// It changes an account. Repeating it does no harm.
    Account,
    /// It commits by itself.
    Definition,
    /// Any other change.
    Change,
    /// A part of a distributed transaction.
    Xa,
}

pub(super) struct LogText<R> {
    from: R,
    has_begun: bool,
    /// The end of the last event that was read.
    pub(super) place: LogPlace,
}

impl<R: BufRead> LogText<R> {
    pub(super) fn new(from: R, place: LogPlace) -> Self {
        Self { from, has_begun: false, place }
    }

    /// `None`: the output is complete.
    pub(super) fn next(&mut self) -> io::Result<Option<(Purpose, Vec<u8>)>> {
        let (mut text, mut is_own) = (Vec::new(), None);
        loop {
            let start = text.len();
            if self.from.read_until(b'\n', &mut text)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let line = text.get(start..).unwrap_or_default().trim_ascii_end();
            if start == 0
                && (!self.has_begun
                    || line.is_empty()
                    || line.starts_with(b"#")
                    || line.starts_with(b"DELIMITER "))
            {
                if line == b"DELIMITER ;" {
                    return Ok(None);
                }
                self.has_begun |= line.starts_with(b"DELIMITER ");
                self.read_header(&String::from_utf8_lossy(line), &mut is_own);
                text.clear();
            } else if line.ends_with(DELIMITER) {
                text.truncate(start + line.len() - DELIMITER.len());
                return Ok(Some((
                    if is_own == Some(true) { Purpose::Nothing } else { purpose(&text) },
                    text,
                )));
            }
        }
    }

    /// `is_own`: whether all tables of the next rows are the server's own.
    fn read_header(&mut self, line: &str, is_own: &mut Option<bool>) {
        // Other comments repeat a client's statement, and begin with a blank or with Q.
        let is_header =
            line.strip_prefix('#').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        let Some((_, rest)) = line.split_once(" end_log_pos ").filter(|_| is_header) else { return };
        let event = rest.split_once('\t').map_or("", |(_, event)| event);
        if let Some((file, offset)) =
            event.strip_prefix("Rotate to ").and_then(|to| to.rsplit_once("  pos: "))
        {
            self.place = LogPlace { file: file.to_owned(), offset: offset.parse().unwrap_or(4) };
            return;
        }
        if let Some(table) = event.strip_prefix("Table_map: `") {
            *is_own.get_or_insert(true) &=
                OWN_DATABASES.iter().any(|own| table.starts_with(&format!("{own}`.")));
        }
        // The server first sends events from the file's beginning.
        let offset = rest.split_whitespace().next().and_then(|number| number.parse().ok());
        self.place.offset = self.place.offset.max(offset.unwrap_or(0));
    }
}

fn purpose(text: &[u8]) -> Purpose {
    let head = String::from_utf8_lossy(text.get(..MAX_SCANNED_BYTES).unwrap_or(text)).to_ascii_uppercase();
    // Names, texts and comments may have any word.
    let code: String =
        head.replace("/*M!", "/*!").split(['`', '\'']).step_by(2).collect::<Vec<_>>().join(" ");
    let parts = code.split("/*").enumerate().map(|(at, part)| match part.split_once("*/") {
        Some((_, after)) if at > 0 && !part.starts_with('!') => after,
        _ => part,
    });
    let lines = parts.flat_map(str::lines).filter(|line| !line.trim_start().starts_with(['#', '-']));
    let words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let words: Vec<&str> = words.filter(|word| word.starts_with(char::is_alphabetic)).collect();
    let objects = [
        "TABLE",
        "VIEW",
        "INDEX",
        "TRIGGER",
        "PROCEDURE",
        "FUNCTION",
        "DATABASE",
        "SCHEMA",
        "SEQUENCE",
        "EVENT",
        "USER",
        "ROLE",
    ];
    let object = words.iter().copied().find(|word| objects.contains(word));
    let names_own_account = ["TRINE", "RDSADMIN", "RDSREPLADMIN"]
        .iter()
        .any(|own| [format!("'{own}"), format!("`{own}")].iter().any(|name| head.contains(name)));
    let account = if names_own_account { Purpose::Nothing } else { Purpose::Account };
    match (&words[..], object) {
        (["BINLOG", ..], _) => Purpose::Rows,
        // A command for the client, or the bookkeeping of RDS.
        _ if head.starts_with("/*!\\C") || head.replace('`', "").contains("MYSQL.RDS_") => Purpose::Nothing,
        (["BEGIN"] | ["START", "TRANSACTION"], _) => Purpose::Begin,
        (["COMMIT"], _) => Purpose::Commit,
        (["ROLLBACK"], _) => Purpose::Rollback,
        (["XA", ..], _) => Purpose::Xa,
        (["GRANT" | "REVOKE", ..] | ["SET", "PASSWORD" | "DEFAULT", ..], _) => account,
        (["SET", "STATEMENT", ..], _) => Purpose::Definition,
        (["SET", rest @ ..], _)
            if rest.iter().any(|word| ORIGINS.iter().any(|own| word.starts_with(own))) =>
        {
            Purpose::Nothing
        }
        (["SET" | "USE", ..], _) => Purpose::Session,
        (["CREATE" | "ALTER" | "DROP" | "RENAME", ..], Some("USER" | "ROLE")) => account,
        // Scheduled events would run here too, so they move last.
        (["CREATE" | "ALTER" | "DROP", ..], Some("EVENT")) | (["FLUSH", ..], _) => Purpose::Nothing,
        (["INSERT" | "UPDATE" | "DELETE" | "REPLACE" | "SELECT" | "SAVEPOINT" | "ROLLBACK", ..], _) => {
            Purpose::Change
        }
        _ => Purpose::Definition,
    }
}

#[cfg(test)]
mod tests {
    use super::Purpose::*;
    use super::*;

    #[test]
    fn a_statement_is_known_by_its_own_words() {
        for (text, expected) in [
            ("CREATE DEFINER=`user`@`%` EVENT e ON SCHEDULE EVERY 1 DAY DO DROP TABLE t", Nothing),
            ("/* user */ create table event (role int)", Definition),
            ("-- set up\nalter table `user` add event int", Definition),
            ("/*M!100001 SET @@session.gtid_seq_no=7*/", Nothing),
            ("/*!50718 SET TRANSACTION ISOLATION LEVEL READ COMMITTED*/", Nothing),
            ("SET TIMESTAMP=1", Session),
            ("/*!\\C utf8mb4 */", Nothing),
            ("INSERT INTO mysql.rds_heartbeat2(id, value) values (1, 2)", Nothing),
            ("CREATE USER 'a'@'%'", Account),
            ("ALTER USER 'trine'@'localhost' ACCOUNT LOCK", Nothing),
            ("ROLLBACK TO `a`", Change),
            ("ROLLBACK /* added by mysqlbinlog */ ", Rollback),
            ("START TRANSACTION\n", Begin),
        ] {
            assert_eq!(purpose(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn the_place_is_that_of_the_last_event_and_the_servers_own_rows_stay() {
        let header = |end: u64, event: &str| {
            format!("# at 1\n#261231 1:00:00 server id 1  end_log_pos {end} CRC32 0x1 \t{event}\n")
        };
        let text = [
            "/*!40019 SET @@session.max_insert_delayed_threads=0*/;\nDELIMITER /*!*/;\n".to_owned(),
            header(256, "Start: binlog v 4") + "BINLOG 'a'/*!*/;\n",
            header(900, "Table_map: `mysql`.`rds_heartbeat2` mapped to number 1")
                + "\nBINLOG '\nb\n'/*!*/;\n",
            header(950, "Query") + "create table t (\n# end_log_pos 99999\ni int)\n/*!*/;\n",
            header(990, "Rotate to b.2  pos: 4")
                + &header(300, "Table_map: `mysqld`.`t` mapped to number 2")
                + "BINLOG 'c'/*!*/;\n",
        ]
        .concat();
        let mut log = LogText::new(text.as_bytes(), LogPlace { file: "b.1".into(), offset: 500 });
        for expected in
            [(Rows, "b.1", 500), (Nothing, "b.1", 900), (Definition, "b.1", 950), (Rows, "b.2", 300)]
        {
            let (purpose, _) = log.next().unwrap().unwrap();
            assert_eq!((purpose, log.place.file.as_str(), log.place.offset), expected);
        }
        assert!(log.next().is_err(), "the output was cut off");
    }
}

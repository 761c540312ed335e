//! Finds the transactions in one file of the binary log, and numbers them.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use trine_protocol::Epoch;

use crate::binlog_format::{FLAGS, has_checksums, kind};
use crate::binlog_reader::{Checked, EventFile, invalid};
use crate::dialect::mariadb::binlog::{ends_transaction, is_single_statement, last_in_gtid_list};
use crate::dialect::{Dialect, GtidSet, mariadb, mysql};
use crate::log_end::{count_of, first_of};

/// How a database numbers the transactions in its files.
#[derive(Clone, Debug)]
pub(crate) enum LogFormat {
    /// Each transaction has its number.
    MariaDb,
    /// The transactions are counted. The files of a clone do not name what the clone came with, but `purged`
    /// does.
    MySql { purged: GtidSet },
}

/// The place of a complete transaction in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) number: u64,
    pub(super) bytes: Range<u64>,
    /// Whether the bytes begin with events that belong to no transaction of the cluster.
    pub(super) has_foreign_events: bool,
}

/// Reads one file from its beginning to its end.
#[derive(Debug)]
pub(super) struct LogFile {
    events: EventFile,
    is_counted: bool,
    /// The file's format event.
    pub(super) format_event: Vec<u8>,
    /// The number of the last transaction before the next event. In the first file of a new copy of MariaDB
    /// it is 0 until a transaction is read.
    pub(super) last: u64,
    /// Whether events that belong to no transaction of the cluster follow the last transaction.
    pub(super) ends_with_foreign_events: bool,
    statements: Option<Vec<(u8, Vec<u8>)>>,
}

/// Returns the number of the last transaction before a file, without what a clone of MySQL came with. `None`:
/// the file does not say this.
pub(crate) fn end_before(path: &Path, dialect: Dialect) -> Option<u64> {
    let format = match dialect {
        Dialect::MariaDb => LogFormat::MariaDb,
        Dialect::MySql => LogFormat::MySql { purged: GtidSet::default() },
    };
    Some(LogFile::open(path, &format).ok()??.last)
}

impl LogFile {
    /// Opens a file, and reads the events that it begins with. `None`: they are not complete.
    ///
    /// # Errors
    /// The file can't be read. [`io::ErrorKind::InvalidData`]: it is damaged or encrypted.
    pub(super) fn open(path: &Path, format: &LogFormat) -> io::Result<Option<Self>> {
        let mut events = EventFile::open(path, Checked::All)?;
        let format_event = events.format_event()?;
        let Some(list) = events.next_event()? else { return unfinished(&events) };
        let unknown = || invalid("it is encrypted, or does not say what is before it");
        let mut format_event = format_event.ok_or_else(unknown)?;
        if let Some(flags) = format_event.get_mut(FLAGS) {
            *flags &= !1;
        }
        let length = events.body.len().saturating_sub(if has_checksums(&format_event) { 4 } else { 0 });
        let body = events.body.get(..length).unwrap_or_default();
        let before = match (list.kind, format) {
            (kind::MARIADB_GTID_LIST, LogFormat::MariaDb) => last_in_gtid_list(body),
            (kind::MYSQL_PREVIOUS_GTIDS, LogFormat::MySql { purged }) => {
                GtidSet::decode(body).map(|set| set.union(purged).log_end().number)
            }
            _ => None,
        };
        Ok(Some(Self {
            last: before.ok_or_else(unknown)?,
            events,
            is_counted: matches!(format, LogFormat::MySql { .. }),
            format_event,
            ends_with_foreign_events: false,
            statements: None,
        }))
    }

    pub(super) fn file(&self) -> &File {
        self.events.file()
    }

    /// Goes on at the offset `at`, where the transaction `last` ends.
    pub(super) fn seek(&mut self, at: u64, last: u64) -> io::Result<()> {
        self.last = last;
        self.events.seek(at)
    }

    /// Returns the kind and the body of each event with a statement since the last call. From the first call
    /// on, no checksum is checked.
    pub(super) fn take_statements(&mut self) -> Vec<(u8, Vec<u8>)> {
        self.events.checked = Checked::Nothing;
        self.statements.replace(Vec::new()).unwrap_or_default()
    }

    /// Finds the next transaction. `end` is the last transaction that the database has completed. `None`: the
    /// file has no further complete transaction up to `end`. The file can't be read any further then.
    ///
    /// # Errors
    /// The file can't be read. [`io::ErrorKind::InvalidData`]: it is damaged.
    pub(super) fn next_transaction(&mut self, end: u64) -> io::Result<Option<Extent>> {
        let mut start = self.events.at;
        let number = loop {
            let Some(kind) = self.read_event()? else { return Ok(None) };
            match self.begun_transaction(kind) {
                Some(number) => break number,
                None if !kind::OF_THE_FILE.contains(&kind) => self.ends_with_foreign_events = true,
                None if !self.ends_with_foreign_events => start = self.events.at,
                None => {}
            }
        };
        let is_complete =
            number <= end && if self.is_counted { self.pass_to_next_gtid()? } else { self.pass_to_commit()? };
        if !is_complete {
            return Ok(None);
        }
        self.last = number;
        let has_foreign_events = std::mem::take(&mut self.ends_with_foreign_events);
        Ok(Some(Extent { number, bytes: start..self.events.at, has_foreign_events }))
    }

    /// The number of the transaction that the last event begins.
    fn begun_transaction(&self, kind: u8) -> Option<u64> {
        if !self.is_counted {
            return mariadb::begun_transaction(kind, &self.events.body);
        }
        match mysql::begun_transaction(kind, &self.events.body) {
            Some((source, epoch)) if source == mysql::EPOCH_UUID => {
                first_of(Epoch(epoch)).checked_add(count_of(self.last) + 1)
            }
            _ => self
                .last
                .checked_add(1)
                .filter(|_| [kind::MYSQL_GTID, kind::MYSQL_TAGGED_GTID].contains(&kind)),
        }
    }

    /// MariaDB: passes the events of a transaction. Returns whether its last event is there. MariaDB reports
    /// a number before it has written the transaction, and a crash may leave a part of one in the file.
    fn pass_to_commit(&mut self) -> io::Result<bool> {
        let is_single = is_single_statement(&self.events.body);
        while let Some(kind) = self.read_event()? {
            if kind == kind::MARIADB_GTID {
                return Err(invalid("a transaction has no end"));
            }
            if ends_transaction(kind, &self.events.body, is_single) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// MySQL: passes the events of a transaction that is committed, and therefore written as a whole.
    fn pass_to_next_gtid(&mut self) -> io::Result<bool> {
        const GTIDS: [u8; 3] = [kind::MYSQL_GTID, kind::MYSQL_ANONYMOUS_GTID, kind::MYSQL_TAGGED_GTID];
        while let Some(kind) = self.events.next_kind()? {
            if GTIDS.contains(&kind) || kind::OF_THE_FILE.contains(&kind) {
                return Ok(true);
            }
            if self.read_event()?.is_none() {
                return Ok(false);
            }
        }
        // The database may be writing the next header.
        self.events.seek(self.events.at).map(|()| true)
    }

    /// Reads an event, and returns its kind. `None`: the file ends before the event does.
    fn read_event(&mut self) -> io::Result<Option<u8>> {
        let Some(event) = self.events.next_event()? else { return unfinished(&self.events) };
        if let Some(statements) = &mut self.statements
            && [kind::QUERY, kind::MARIADB_COMPRESSED_QUERY].contains(&event.kind)
        {
            statements.push((event.kind, self.events.body.clone()));
        }
        Ok(Some(event.kind))
    }
}

/// The result for a file whose events have ended. After zeros, no more will come.
fn unfinished<T>(events: &EventFile) -> io::Result<Option<T>> {
    match events.ends_with_zeros {
        true => Err(invalid(&format!("the event at byte {} ends in zeros", events.at))),
        false => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{
        at, event, mariadb_gtid, mariadb_rows, mariadb_start, mysql_rows, mysql_start,
    };
    use super::*;

    fn extents(bytes: &[u8], format: &LogFormat, end: u64) -> io::Result<Vec<Extent>> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let Some(mut file) = LogFile::open(file.path(), format)? else { return Ok(Vec::new()) };
        std::iter::from_fn(|| file.next_transaction(end).transpose()).collect()
    }

    #[test]
    fn mariadb_gives_only_whole_transactions_wherever_the_file_ends() {
        let query = |text: &str| event(kind::QUERY, format!("app\0{text}").as_bytes());
        let transactions = [
            mariadb_rows(5, 10),
            [mariadb_gtid(6, 0, 1), event(5, &[0; 9]), query("create table t (a int)")].concat(),
            [mariadb_gtid(7, 0, 64), query("XA END X'61'"), event(kind::XA_PREPARE, &[0; 14])].concat(),
            [mariadb_gtid(8, 0, 128), query("XA COMMIT X'61'")].concat(),
            [mariadb_gtid(9, 0, 0), event(23, &[0; 9]), query("COMMIT")].concat(),
        ];
        let (mut bytes, mut expected) = (mariadb_start(4), Vec::new());
        for (transaction, number) in transactions.iter().zip(5..) {
            bytes.extend(event(161, b"checkpoint"));
            let start = bytes.len() as u64;
            bytes.extend(transaction);
            expected.push(Extent { number, bytes: start..bytes.len() as u64, has_foreign_events: false });
        }
        for length in 0..=bytes.len() {
            let whole = expected.partition_point(|extent| extent.bytes.end <= length as u64);
            assert_eq!(extents(&bytes[..length], &LogFormat::MariaDb, 9).unwrap(), expected[..whole]);
        }
    }

    #[test]
    fn mysql_counts_on_from_what_a_clone_came_with() {
        let purged =
            GtidSet::parse(&format!("{}:2,aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-6", mysql::EPOCH_UUID));
        let format = LogFormat::MySql { purged: purged.unwrap() };
        let bytes =
            [mysql_start(), mysql_rows(None), mysql_rows(Some(4)), mysql_rows(None), vec![0; 7]].concat();
        let numbers =
            |end| extents(&bytes, &format, end).unwrap().iter().map(|e| e.number).collect::<Vec<_>>();
        assert_eq!(numbers(at(4, 10)), [at(2, 8), at(4, 9), at(4, 10)]);
        assert_eq!(numbers(at(4, 9)), [at(2, 8), at(4, 9)]);
    }

    #[test]
    fn a_transaction_of_another_domain_is_not_dropped() {
        let foreign = [mariadb_gtid(1, 7, 0), event(kind::XID, &[0; 8])].concat();
        let bytes = [mariadb_start(4), foreign, mariadb_rows(5, 10), mariadb_rows(6, 10)].concat();
        let found = extents(&bytes, &LogFormat::MariaDb, 9).unwrap();
        assert_eq!(found[0].bytes.start, mariadb_start(4).len() as u64);
        assert!(found[0].has_foreign_events && !found[1].has_foreign_events);
    }

    /// A reader that waited for the rest of this event would never send the later transactions to the store.
    #[test]
    fn a_damaged_length_is_an_error() {
        let mut bytes = [mariadb_start(4), mariadb_rows(5, 10), mariadb_rows(6, 10)].concat();
        bytes[mariadb_start(4).len() + 12] ^= 0x40;
        assert!(extents(&bytes, &LogFormat::MariaDb, 9).unwrap_err().to_string().contains("length is wrong"));
    }

    #[test]
    fn damage_and_encryption_are_errors() {
        let mut bytes = [mariadb_start(4), mariadb_rows(5, 100)].concat();
        let in_rows = bytes.len() - 60;
        bytes[in_rows] ^= 1;
        assert!(extents(&bytes, &LogFormat::MariaDb, 9).unwrap_err().to_string().contains("checksum"));
        assert!(extents(b"\xfdbin", &LogFormat::MariaDb, 9).unwrap_err().to_string().contains("encrypted"));
    }
}

//! Finds the transactions in one file of the binary log, and numbers them.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

use crc32fast::Hasher;
use trine_engine_core::common::safe_fs;
use trine_protocol::Epoch;

use crate::binlog_format::{CRC_RESIDUE, HEADER, MAGIC, has_checksums, kind};
use crate::dialect::mariadb::binlog::is_transaction_end;
use crate::dialect::{GtidSet, mariadb, mysql};
use crate::failover::kept_log::last_in_gtid_list;
use crate::log_end::{count_of, first_of};

/// The place of the flags in a header. The lowest flag of a format event says that the file is in use.
const FLAGS: usize = 17;
/// How many bytes of an event's body are looked at, at most.
const MAX_BODY: usize = 1 << 20;

/// How a database numbers the transactions in its files.
#[derive(Clone, Debug)]
pub(super) enum LogFormat {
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
    input: BufReader<File>,
    is_counted: bool,
    has_checksums: bool,
    /// The offset of the next event.
    at: u64,
    /// The beginning of the last event's body.
    body: Vec<u8>,
    /// The file's format event.
    pub(super) format_event: Vec<u8>,
    /// The number of the last transaction before the next event. In the first file of a new copy of MariaDB
    /// it is 0 until a transaction is read.
    pub(super) last: u64,
    /// Whether events that belong to no transaction of the cluster follow the last transaction.
    pub(super) ends_with_foreign_events: bool,
    /// If set, it gets the kind and the body of each event with a statement, and no checksum is checked.
    pub(super) statements: Option<Vec<(u8, Vec<u8>)>>,
}

impl LogFile {
    /// Opens a file, and reads the events that it begins with. `None`: they are not complete.
    ///
    /// # Errors
    /// The file can't be read. [`io::ErrorKind::InvalidData`]: it is damaged or encrypted.
    pub(super) fn open(path: &Path, format: &LogFormat) -> io::Result<Option<Self>> {
        let mut file = Self {
            input: BufReader::with_capacity(1 << 16, safe_fs::open(path)?),
            is_counted: matches!(format, LogFormat::MySql { .. }),
            has_checksums: false,
            at: MAGIC.len() as u64,
            body: Vec::new(),
            format_event: Vec::new(),
            last: 0,
            ends_with_foreign_events: false,
            statements: None,
        };
        let Some(magic) = file.read_array()? else { return Ok(None) };
        if magic != MAGIC {
            return Err(invalid("it is encrypted, or no binary log"));
        }
        let Some(mut header) = file.read_event()? else { return Ok(None) };
        header[FLAGS] &= !1;
        file.format_event = [&header[..], &file.body].concat();
        file.has_checksums = has_checksums(&file.format_event);
        let Some(list) = file.read_event()? else { return Ok(None) };
        let length = file.body.len().saturating_sub(if file.has_checksums { 4 } else { 0 });
        let body = file.body.get(..length).unwrap_or_default();
        let before = match (header[4], list[4], format) {
            (kind::FORMAT, kind::MARIADB_GTID_LIST, LogFormat::MariaDb) => last_in_gtid_list(body),
            (kind::FORMAT, kind::MYSQL_PREVIOUS_GTIDS, LogFormat::MySql { purged }) => {
                GtidSet::decode(body).map(|set| set.union(purged).log_end().number)
            }
            _ => None,
        };
        file.last = before.ok_or_else(|| invalid("it is encrypted, or does not say what is before it"))?;
        Ok(Some(file))
    }

    pub(super) fn file(&self) -> &File {
        self.input.get_ref()
    }

    /// Goes on at the offset `at`, where the transaction `last` ends.
    pub(super) fn seek(&mut self, at: u64, last: u64) -> io::Result<()> {
        (self.at, self.last) = (self.input.seek(SeekFrom::Start(at))?, last);
        Ok(())
    }

    /// Finds the next transaction. `end` is the last transaction that the database has completed. `None`: the
    /// file has no further complete transaction up to `end`. The file can't be read any further then.
    ///
    /// # Errors
    /// The file can't be read. [`io::ErrorKind::InvalidData`]: it is damaged.
    pub(super) fn next_transaction(&mut self, end: u64) -> io::Result<Option<Extent>> {
        let mut start = self.at;
        let number = loop {
            let Some(header) = self.read_event()? else { return Ok(None) };
            match self.begun_transaction(header[4]) {
                Some(number) => break number,
                None if !kind::OF_THE_FILE.contains(&header[4]) => self.ends_with_foreign_events = true,
                None if !self.ends_with_foreign_events => start = self.at,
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
        Ok(Some(Extent { number, bytes: start..self.at, has_foreign_events }))
    }

    /// The number of the transaction that the last event begins.
    fn begun_transaction(&self, kind: u8) -> Option<u64> {
        if !self.is_counted {
            return mariadb::begun_transaction(kind, &self.body);
        }
        match mysql::begun_transaction(kind, &self.body) {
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
        /// The flags of a DDL statement, and of the end of a prepared transaction.
        const SINGLE_STATEMENT: u8 = 1 | 128;
        let is_single = self.body.get(12).is_some_and(|flags| flags & SINGLE_STATEMENT != 0);
        while let Some(header) = self.read_event()? {
            match header[4] {
                kind::XID | kind::XA_PREPARE => return Ok(true),
                kind::QUERY | kind::MARIADB_COMPRESSED_QUERY if is_single => return Ok(true),
                kind::QUERY if is_transaction_end(&self.body) => return Ok(true),
                kind::MARIADB_GTID => return Err(invalid("a transaction has no end")),
                _ => {}
            }
        }
        Ok(false)
    }

    /// MySQL: passes the events of a transaction that is committed, and therefore written as a whole.
    fn pass_to_next_gtid(&mut self) -> io::Result<bool> {
        const GTIDS: [u8; 3] = [kind::MYSQL_GTID, kind::MYSQL_ANONYMOUS_GTID, kind::MYSQL_TAGGED_GTID];
        loop {
            let Some(header) = self.read_array::<HEADER>()? else {
                return self.seek(self.at, self.last).map(|()| true);
            };
            if GTIDS.contains(&header[4]) || kind::OF_THE_FILE.contains(&header[4]) {
                return self.input.seek_relative(-(HEADER as i64)).map(|()| true);
            }
            if !self.read_body(&header)? {
                return Ok(false);
            }
        }
    }

    /// Reads an event, and returns its header. `None`: the file ends before the event does.
    fn read_event(&mut self) -> io::Result<Option<[u8; HEADER]>> {
        let Some(header) = self.read_array()? else { return Ok(None) };
        Ok(self.read_body(&header)?.then_some(header))
    }

    /// Reads the rest of an event, and checks its checksum. Returns whether the event is complete.
    fn read_body(&mut self, header: &[u8; HEADER]) -> io::Result<bool> {
        let at = self.at;
        let length = u32::from_le_bytes([header[9], header[10], header[11], header[12]]);
        let rest = (length as usize).checked_sub(HEADER);
        let mut rest = rest.ok_or_else(|| invalid(&format!("there is no event at byte {at}")))?;
        let mut sum = Hasher::new();
        sum.update(header);
        self.body.clear();
        while rest > 0 {
            let buffered = self.input.fill_buf()?;
            let part = buffered.get(..rest).unwrap_or(buffered);
            if part.is_empty() {
                return Ok(false);
            }
            if self.statements.is_none() {
                sum.update(part);
            }
            if self.body.len() < MAX_BODY {
                self.body.extend_from_slice(part);
            }
            let read = part.len();
            self.input.consume(read);
            rest -= read;
        }
        if let Some(statements) = &mut self.statements {
            let has_text = [kind::QUERY, kind::MARIADB_COMPRESSED_QUERY].contains(&header[4]);
            statements.extend(has_text.then(|| (header[4], self.body.clone())));
        } else if self.has_checksums && sum.finalize() != CRC_RESIDUE {
            return Err(invalid(&format!("the event at byte {at} has a wrong checksum")));
        }
        self.at += u64::from(length);
        Ok(true)
    }

    fn read_array<const N: usize>(&mut self) -> io::Result<Option<[u8; N]>> {
        let mut bytes = [0; N];
        match self.input.read_exact(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            read => read.map(|()| Some(bytes)),
        }
    }
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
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

    #[test]
    fn damage_and_encryption_are_errors() {
        let mut bytes = [mariadb_start(4), mariadb_rows(5, 100)].concat();
        let in_rows = bytes.len() - 60;
        bytes[in_rows] ^= 1;
        assert!(extents(&bytes, &LogFormat::MariaDb, 9).unwrap_err().to_string().contains("checksum"));
        assert!(extents(b"\xfdbin", &LogFormat::MariaDb, 9).unwrap_err().to_string().contains("encrypted"));
    }
}

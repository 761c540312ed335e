//! Writes the log from the store as a relay log, as a standby's receiver would.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use trine_engine_core::common::safe_fs::{self, Owner};
use trine_engine_core::{EngineError, OffsetUnit};
use trine_protocol::{Epoch, Position};
use trine_store::{LogHistory, TransactionBatch};

use super::log_reader::is_successor;
use crate::binlog_format::{HEADER, MAGIC, kind, mysql_closing_event, mysql_relay_start};
use crate::dialect::{Dialect, mariadb};
use crate::state::Mysql;

/// What the names of the files begin with: the setting `relay_log`, and the name of the channel.
pub(super) const RELAY_LOG: &str = "received-restore";
/// A file of this many bytes gets no further transaction. The applier removes each file that it has applied.
const FILE_BYTES: u64 = 256 << 20;

/// Writes the transactions that a base backup lacks, and checks that none is missing.
#[derive(Debug)]
pub(super) struct RelayWriter {
    data: PathBuf,
    /// That folder as the database finds it from its data directory.
    listed_as: &'static str,
    owner: Owner,
    dialect: Dialect,
    history: LogHistory,
    /// The last transaction in the base backup.
    base: u64,
    /// The last transaction in the base backup or in the files.
    last: u64,
    files: u32,
    /// The format event of the last file.
    format_event: Vec<u8>,
    /// The last file, and its size in bytes.
    open: Option<(BufWriter<File>, u64)>,
}

impl RelayWriter {
    /// `base` is the last transaction that the data in the folder `data` has.
    pub(super) fn new(data: &Path, owner: Owner, dialect: Dialect, history: LogHistory, base: u64) -> Self {
        Self {
            data: data.to_owned(),
            listed_as: ".",
            owner,
            dialect,
            history,
            base,
            last: base,
            files: 0,
            format_event: Vec::new(),
            open: None,
        }
    }

    /// For the database of the copy in use, whose last transaction is `base`.
    pub(super) fn in_log_folder(mysql: &Mysql, history: LogHistory, base: u64) -> Self {
        let writer =
            Self::new(&mysql.paths.logs(), mysql.account.owner(), mysql.config.dialect, history, base);
        Self { listed_as: mysql.paths.relative_logs(), ..writer }
    }

    /// Adds the next batch of the log.
    ///
    /// # Errors
    /// [`EngineError::RestoreFailed`]: the batch can't be replayed here. Or a file can't be written.
    pub(super) fn add(&mut self, batch: &TransactionBatch) -> Result<(), EngineError> {
        let mut has_format = false;
        for transaction in &batch.transactions {
            if transaction.number <= self.base {
                continue;
            }
            // The same number again stands for the next part of a large transaction.
            if transaction.number != self.last {
                self.check_next(transaction.number, &transaction.bytes)?;
                if !std::mem::replace(&mut has_format, true) {
                    self.begin_batch(&batch.header).map_err(self.write_error())?;
                }
                self.last = transaction.number;
            }
            self.write(&transaction.bytes).map_err(self.write_error())?;
        }
        Ok(())
    }

    /// Completes the files. Returns whether there is anything to replay.
    ///
    /// # Errors
    /// [`EngineError::RestoreFailed`]: the log does not end with `target`. Or a file can't be written.
    pub(super) fn finish(mut self, target: u64) -> Result<bool, EngineError> {
        if self.last != target {
            return Err(EngineError::RestoreFailed(format!(
                "the binlog has no transaction {}: restore to {}, or to a time",
                describe(target),
                describe(self.last)
            )));
        }
        if self.dialect == Dialect::MySql && self.open.is_some() {
            self.add_closing_file().map_err(self.write_error())?;
        }
        let Some((mut file, _)) = self.open.take() else { return Ok(false) };
        let index: Vec<String> =
            (1..=self.files).map(|number| format!("{}/{}\n", self.listed_as, file_name(number))).collect();
        let path = self.data.join(format!("{RELAY_LOG}.index"));
        let written = file
            .flush()
            .and_then(|()| safe_fs::write(&path, index.concat().as_bytes(), 0o600, self.owner, false));
        written.map(|()| true).map_err(self.write_error())
    }

    fn check_next(&self, number: u64, bytes: &[u8]) -> Result<(), EngineError> {
        let kind = bytes.get(4).copied().unwrap_or(0);
        let begins_with_gtid = match self.dialect {
            Dialect::MariaDb => {
                mariadb::begun_transaction(kind, bytes.get(HEADER..).unwrap_or_default()) == Some(number)
            }
            Dialect::MySql => [kind::MYSQL_GTID, kind::MYSQL_TAGGED_GTID].contains(&kind),
        };
        let flaw = if !is_successor(self.dialect, &self.history, self.last, number) {
            "lacks transactions"
        } else if !begins_with_gtid {
            "has events that belong to no transaction of the cluster, such as those of another \
             gtid_domain_id,"
        } else {
            return Ok(());
        };
        Err(EngineError::RestoreFailed(format!(
            "the binlog {flaw} between {0} and {1}: restore to {0}, or to a time after a later base backup",
            describe(self.last),
            describe(number)
        )))
    }

    fn add_closing_file(&mut self) -> io::Result<()> {
        let format_event = self.format_event.clone();
        self.begin_file(&format_event)?;
        self.write(&mysql_closing_event(&format_event))
    }

    /// Each batch may come from another node or another file. Its format event tells the applier so.
    ///
    /// A file has the events of one process only. Two processes may use the same XID, and MySQL cuts a file
    /// off where an XID repeats.
    fn begin_batch(&mut self, format_event: &[u8]) -> io::Result<()> {
        if self.format_event == format_event && self.open.as_ref().is_some_and(|(_, size)| *size < FILE_BYTES)
        {
            return self.write(format_event);
        }
        self.begin_file(format_event)
    }

    fn begin_file(&mut self, format_event: &[u8]) -> io::Result<()> {
        if let Some((mut full, _)) = self.open.take() {
            full.flush()?;
        }
        (self.files, self.format_event) = (self.files + 1, format_event.to_vec());
        let file = safe_fs::create(&self.data.join(file_name(self.files)), 0o600, self.owner)?;
        self.open = Some((BufWriter::with_capacity(1 << 18, file), 0));
        self.write(&match self.dialect {
            Dialect::MariaDb => [&MAGIC[..], format_event].concat(),
            Dialect::MySql => mysql_relay_start(format_event),
        })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (file, size) = self.open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        *size += bytes.len() as u64;
        file.write_all(bytes)
    }

    fn write_error(&self) -> impl FnOnce(io::Error) -> EngineError {
        EngineError::io("write the binlog into", self.data.clone())
    }
}

/// The name of a file of the relay log. The first one has the number 1.
pub(super) fn file_name(number: u32) -> String {
    format!("{RELAY_LOG}.{number:06}")
}

/// The number of a transaction, for people.
pub(super) fn describe(number: u64) -> String {
    OffsetUnit::Transactions.format(Position { epoch: Epoch::ZERO, offset: number })
}

#[cfg(test)]
mod tests {
    use trine_store::LoggedTransaction;

    use super::super::testing::{at, mariadb_gtid, mariadb_rows};
    use super::*;

    /// The base backup has 2:1, and epoch 2 ends with 2:2. Returns the first file, or the error.
    fn write(batches: &[Vec<(u64, Vec<u8>)>], target: u64) -> Result<Vec<u8>, String> {
        let data = tempfile::tempdir().unwrap();
        let history =
            LogHistory { earlier: vec![Position { epoch: Epoch(2), offset: at(2, 2) }], epoch: Epoch(3) };
        let mut writer = RelayWriter::new(data.path(), None, Dialect::MariaDb, history, at(2, 1));
        for batch in batches {
            let transactions =
                batch.iter().cloned().map(|(number, bytes)| LoggedTransaction { number, bytes });
            let batch = TransactionBatch { header: b"F".to_vec(), transactions: transactions.collect() };
            writer.add(&batch).map_err(|error| error.to_string())?;
        }
        writer.finish(target).map_err(|error| error.to_string())?;
        Ok(std::fs::read(data.path().join(file_name(1))).unwrap_or_default())
    }

    fn rows(number: u64) -> (u64, Vec<u8>) {
        (number, mariadb_rows(number, 3))
    }

    #[test]
    fn only_what_the_base_backup_lacks_is_written_and_no_format_event_cuts_a_transaction() {
        let batches =
            [vec![rows(at(2, 1)), rows(at(2, 2))], vec![rows(at(3, 0))], vec![(at(3, 0), b"rest".into())]];
        let expected = [&MAGIC[..], b"F", &rows(at(2, 2)).1, b"F", &rows(at(3, 0)).1, b"rest"].concat();
        assert_eq!(write(&batches, at(3, 0)), Ok(expected));
        assert_eq!(write(&[vec![rows(at(2, 1))]], at(2, 1)), Ok(Vec::new()));
    }

    #[test]
    fn the_log_of_another_node_begins_a_file() {
        let data = tempfile::tempdir().unwrap();
        let history = LogHistory { earlier: Vec::new(), epoch: Epoch(2) };
        let mut writer = RelayWriter::new(data.path(), None, Dialect::MariaDb, history, 0);
        for (number, node) in [(1, b"a"), (2, b"a"), (3, b"b")] {
            let transactions = vec![LoggedTransaction { number, bytes: rows(number).1 }];
            writer.add(&TransactionBatch { header: node.to_vec(), transactions }).unwrap();
        }
        assert!(writer.finish(3).unwrap());
        let index = std::fs::read_to_string(data.path().join("received-restore.index")).unwrap();
        assert_eq!(index, "./received-restore.000001\n./received-restore.000002\n");
    }

    #[test]
    fn a_log_that_does_not_lead_to_the_target_is_refused() {
        let refusal = |batch, target| write(&[batch], target).unwrap_err();
        assert!(refusal(vec![rows(at(3, 0))], at(3, 0)).contains("lacks transactions between 2:1 and 3:0"));
        assert!(refusal(vec![rows(at(2, 2))], at(2, 9)).contains("no transaction 2:9: restore to 2:2"));
        assert!(refusal(vec![(at(2, 2), mariadb_gtid(1, 7, 0))], at(2, 2)).contains("gtid_domain_id"));
    }
}

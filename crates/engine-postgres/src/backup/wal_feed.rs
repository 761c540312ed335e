//! Writes the log from the store into the WAL files of a running standby.
//!
//! A standby without a primary reads its folder `pg_wal` again and again. It takes a record that is not whole
//! yet for the end of the log, and tries later. So the files simply grow, and nothing is copied per attempt.
//! No WAL file is flushed: each start fetches the log anew.

use std::fs;
use std::path::PathBuf;

use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::files::remove_file;
use trine_store::LogHistory;

use super::wal::WalLayout;
use super::wal_writer::WalWriter;
use crate::timeline;

/// Appends to the log in a folder `pg_wal`.
#[derive(Debug)]
pub(super) struct WalFeed {
    writer: WalWriter,
    account: Account,
    /// The end of the log in the files.
    pub(super) end: u64,
    /// The timeline of the newest history file. 0: there is none.
    announced: u64,
}

impl WalFeed {
    /// Removes all log and all history files. The new log begins with the file that contains `from`.
    pub(super) fn begin(
        wal: PathBuf,
        account: Account,
        layout: WalLayout,
        from: u64,
    ) -> Result<Self, EngineError> {
        for entry in fs::read_dir(&wal).map_err(EngineError::io("read", &wal))?.flatten() {
            if entry.file_type().is_ok_and(|kind| !kind.is_dir()) {
                remove_file(&entry.path())?;
            }
        }
        let end = layout.segment_start(from);
        let writer = WalWriter { wal, layout, owner: account.owner(), is_durable: false };
        Ok(Self { writer, account, end, announced: 0 })
    }

    /// Appends bytes of the log of `history`, and tells PostgreSQL about new timelines.
    pub(super) fn append(&mut self, history: &LogHistory, bytes: &[u8]) -> Result<(), EngineError> {
        let first = history.epoch_before(self.end).0;
        self.end = self.writer.write(history, self.end, bytes)?;
        if history.epoch.0 > self.announced && !history.earlier.is_empty() {
            timeline::write_histories(&self.writer.wal, &self.account, history, first)?;
            self.announced = history.epoch.0;
        }
        Ok(())
    }
}

//! Writes the log from the store into the WAL files of a running standby.
//!
//! A standby without a primary reads its folder `pg_wal` again and again. It takes a record that is not whole
//! yet for the end of the log, and tries later. So the files simply grow, and nothing is copied per attempt.
//! No file is flushed: each start fetches the log anew.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::safe_fs;
use trine_store::LogHistory;

use super::wal::{WalLayout, to_index};
use crate::timeline;

/// Appends to the log in a folder `pg_wal`.
#[derive(Debug)]
pub(super) struct WalFeed {
    wal: PathBuf,
    account: Account,
    layout: WalLayout,
    /// The end of the log in the files.
    pub(super) end: u64,
    /// The file that contains the last byte.
    open: Option<(PathBuf, File)>,
    /// The timeline from which PostgreSQL counts up to find the newest one.
    timeline: u64,
    /// The timeline of the newest history file. 0: there is none.
    announced: u64,
}

impl WalFeed {
    /// Removes all log and all history files. The new log begins with the file that contains `from`. The
    /// copy's last checkpoint is on `timeline`.
    pub(super) fn begin(
        wal: PathBuf,
        account: Account,
        layout: WalLayout,
        (from, timeline): (u64, u64),
    ) -> Result<Self, EngineError> {
        for entry in fs::read_dir(&wal).map_err(EngineError::io("read", &wal))?.flatten() {
            if entry.file_type().is_ok_and(|kind| !kind.is_dir()) {
                remove_file(&entry.path())?;
            }
        }
        let end = layout.segment_start(from);
        Ok(Self { wal, account, layout, end, open: None, timeline, announced: 0 })
    }

    /// Appends bytes of the log of `history`.
    pub(super) fn append(&mut self, history: &LogHistory, mut bytes: &[u8]) -> Result<(), EngineError> {
        while !bytes.is_empty() {
            let path = self.wal.join(self.layout.file_name(history, self.end));
            let written = self.write(&path, bytes).map_err(EngineError::io("write", path))?;
            bytes = bytes.get(written..).unwrap_or_default();
            self.end += written as u64;
        }
        self.announce(history)
    }

    /// Writes up to the end of one file. Returns the number of bytes.
    fn write(&mut self, path: &Path, bytes: &[u8]) -> io::Result<usize> {
        let within = self.end % self.layout.segment;
        let file = match self.open.take() {
            Some((open, file)) if open == path => file,
            earlier => {
                // PostgreSQL must not find the file before it has its size and its beginning.
                let fresh = self.wal.join("trine-new");
                let mut file = safe_fs::create(&fresh, 0o600, self.account.owner())?;
                // A new timeline begins with a copy of the file in which the old one ends.
                if let Some((earlier, _)) = earlier.filter(|_| within != 0) {
                    io::copy(&mut safe_fs::open(&earlier)?.take(within), &mut file)?;
                }
                file.set_len(self.layout.segment)?;
                safe_fs::rename(&fresh, path)?;
                file
            }
        };
        let length = bytes.len().min(to_index(self.layout.segment - within)?);
        file.write_all_at(bytes.get(..length).unwrap_or_default(), within)?;
        self.open = Some((path.to_owned(), file));
        Ok(length)
    }

    /// Tells PostgreSQL about a new timeline.
    fn announce(&mut self, history: &LogHistory) -> Result<(), EngineError> {
        let newest = history.epoch.0;
        if newest <= self.announced || history.earlier.is_empty() {
            return Ok(());
        }
        let text = timeline::render(history);
        self.account.write_without_sync(&self.wal.join(timeline::file_name(newest)), text.as_bytes())?;
        // From the top down, so that PostgreSQL never takes an empty file for the newest one.
        for skipped in (self.timeline + 1..newest).rev() {
            timeline::create_history_files(&self.wal, &self.account, skipped, skipped)?;
        }
        (self.timeline, self.announced) = (self.timeline.max(newest), newest);
        Ok(())
    }
}

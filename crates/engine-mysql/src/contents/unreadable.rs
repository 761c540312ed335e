//! Tables that this copy can't read, because a file is missing, short or damaged.
//!
//! MariaDB answers with an error. MySQL does so only for a missing file, and otherwise crashes.

use std::sync::Arc;
use std::time::Duration;

use mysql_async::Error;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};
use trine_engine_core::compare::{Content, PartRead, Reader};
use trine_engine_core::{EngineError, ProcessState};

use super::MysqlContentReader;
use super::part::RowRange;
use crate::state::Mysql;

/// The error codes for a table's files: not found (29, 1017, 1812, 1932), corrupt (1033, 1034, 1712, 1877),
/// or marked as crashed (1194, 1195).
const BAD_FILE: [u16; 10] = [29, 1017, 1033, 1034, 1194, 1195, 1712, 1812, 1877, 1932];
/// `ER_GET_ERRNO`: the first number in its message is the code of the storage engine.
const OF_ENGINE: u16 = 1030;
/// Those codes for the same: a corrupt index (126, 180) or record (127), a crashed table (144, 145), a short
/// file (175), a wrong checksum (176), a missing tablespace (194).
const BAD_FILE_IN_ENGINE: [u16; 8] = [126, 127, 144, 145, 175, 176, 180, 194];
/// What InnoDB logs when it meets such a file. A client can forge this, so it is only a reason to look.
const HINTS: [&str; 4] = ["detected index corruption", "valid tablespace file", "[MY-012351]", "[MY-012049]"];
/// The pause after each part of such a look, as a multiple of the time that the part took.
const PAUSE_FACTOR: u32 = 19;
/// How long a database that has crashed may take to end. It prints its stack first.
const CRASH_TIMEOUT: Duration = Duration::from_secs(30);
/// With this code, MySQL ends after a fatal signal.
const CRASH_EXIT_CODE: i32 = 2;

impl MysqlContentReader {
    /// Returns the content of a part whose reading has failed, if the cause is in the table's files.
    pub(super) fn unreadable(&mut self, part: &RowRange, error: &EngineError) -> Option<Content> {
        let EngineError::MySql { source: Error::Server(error), .. } = error else {
            // The rest of a batch fails on the same connection, and is not the cause.
            if !std::mem::replace(&mut self.was_interrupted, true) {
                self.damage.known().interrupted = serde_json::to_string(part).ok();
            }
            return None;
        };
        let in_engine = || error.message.split(' ').find_map(|word| word.parse().ok());
        let is_bad = match error.code {
            OF_ENGINE => BAD_FILE_IN_ENGINE.contains(&in_engine()?),
            code => BAD_FILE.contains(&code),
        };
        // An ordinary crash can leave the tables of other engines like this, on all nodes at once.
        if is_bad && part.is_innodb() {
            self.damage.add(format!("InnoDB can't read the table {} (error {})", part.name(), error.code));
        }
        is_bad.then(|| Content { entries: [(Content::UNREADABLE, 0)].into(), ..Content::default() })
    }
}

impl Mysql {
    /// Reads this copy's tables if `log` has a hint of damage, unless this is under way. The hint need not
    /// name the table, and the next comparison may be a day away.
    pub(crate) fn check_tables_after(self: &Arc<Self>, log: &str) {
        if !HINTS.iter().any(|hint| log.contains(hint)) || self.damage.known().text.is_some() {
            return;
        }
        let (this, log) = (Arc::clone(self), log.to_owned());
        self.threads.spawn(async move {
            let Ok(_turn) = this.table_check_lock.try_lock() else { return };
            let _ = this.guard.state().wait_for(|state| *state != ProcessState::Starting).await;
            if let Err(error) = this.check_tables(&log).await {
                tracing::debug!(error = error.chain(), "can't look for a damaged table");
            }
        });
    }

    async fn check_tables(&self, log: &str) -> Result<(), EngineError> {
        let mut reader = self.content_reader().await?;
        let mut tables = reader.tables().await?;
        tables.sort_by_cached_key(|table| (!log.contains(&table.name.replacen('.', "/", 1)), table.bytes));
        for table in tables {
            let mut next = Some(table.whole);
            while let Some(part) = next.take().filter(|_| self.damage.known().text.is_none()) {
                let began = self.clock.now();
                if let PartRead::Read { rest, .. } = reader.read_first(part).await? {
                    next = rest;
                }
                sleep(self.clock.now().since(began) * PAUSE_FACTOR).await;
            }
        }
        Ok(())
    }

    /// Whether the last database has ended by a fault of its own.
    pub(crate) fn has_crashed(&self) -> bool {
        let signals = [Signal::ABORT, Signal::SEGV, Signal::BUS].map(|signal| Some(signal.as_raw()));
        self.guard
            .last_exit()
            .is_some_and(|exit| exit.code == Some(CRASH_EXIT_CODE) || signals.contains(&exit.signal))
    }

    /// After a start: reads the part again at which the last database `has_crashed`. No client is there yet,
    /// so a second crash shows that the part is the cause.
    pub(crate) async fn repeat_fatal_read(&self, has_crashed: bool) -> Result<(), EngineError> {
        let part = self.damage.known().interrupted.take();
        let part = part.filter(|_| has_crashed && self.damage.known().text.is_none());
        let Some(part) = part.and_then(|part| serde_json::from_str::<RowRange>(&part).ok()) else {
            return Ok(());
        };
        let Err(error) = self.content_reader().await?.read_first(part.clone()).await else { return Ok(()) };
        let mut state = self.guard.state();
        let ended =
            timeout(self.clock.patient(CRASH_TIMEOUT), state.wait_for(|s| *s == ProcessState::Stopped));
        if ended.await.is_ok() && self.has_crashed() {
            let why = format!("the database crashes whenever it reads the table {}", part.name());
            self.damage.add(why.clone());
            return Err(EngineError::NeedsRebuild(why));
        }
        Err(error)
    }
}

//! Makes a consistent copy of the data on this node's disk, from which a base backup is read.
//!
//! Only the databases' own tools can copy InnoDB while it runs: `mariadb-backup`, and MySQL's `clone`. They
//! give the files in no fixed order, but an incremental backup compares them in the order of their names.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::common::files::remove_tree;
use trine_engine_core::common::kept_log::free_space;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_protocol::Position;

use super::MysqlBackups;
use super::folder::FolderSnapshot;
use crate::copy::{POSITION_FILES, folder_size, parse_position};
use crate::dialect::Dialect;
use crate::dialect::mariadb::last_in_list;
use crate::log_end::{LogEnd, epoch_of};
use crate::paths::own;
use crate::session::{MysqlSession, literal};

/// How often a standby is asked how far it has applied the log.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a standby may take to apply the log that the primary had when the backup began.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// The copy leaves this many bytes of the disk free. A full disk would end the database.
const RESERVE_BYTES: u64 = 512 << 20;
/// How often the free space is looked at during the copy.
const SPACE_INTERVAL: Duration = Duration::from_millis(200);

impl MysqlBackups {
    /// The folder of the copy.
    pub(super) fn scratch(&self) -> PathBuf {
        self.mysql.paths.tools.join("backup")
    }

    pub(super) async fn make_snapshot(
        &self,
        after: Position,
        rate: u64,
    ) -> Result<FolderSnapshot, EngineError> {
        let before = self.catch_up(after).await?;
        let lock = self.scratch_lock.clone().lock_owned().await;
        let (scratch, data) = (self.scratch(), self.mysql.paths.data.clone());
        let old = scratch.clone();
        let size = blocking(move || remove_tree(&old).map(|()| folder_size(&data))).await?;
        self.check_space(size)?;
        // The same process answers after the copy. So the database was not replaced meanwhile.
        let (process, mut session) = self.session().await?;
        let applied = tokio::select! {
            applied = self.copy(&scratch, before, rate, &mut session) => applied?,
            error = self.wait_for_full_disk() => {
                self.mysql.end_clones(&mut self.session().await?.1, "local").await?;
                return Err(error);
            }
        };
        self.check_not_diverged(&mut session).await?;
        self.return_session(process, session);
        // The backup needs no transaction that it has applied. But with the last one, its log is never empty.
        FolderSnapshot::open(scratch, applied.start.saturating_sub(1)..applied.end, lock).await
    }

    /// Waits until this node has applied the log up to `after`. Returns the end of its log.
    async fn catch_up(&self, after: Position) -> Result<u64, EngineError> {
        let clock = &self.mysql.clock;
        let began = clock.now();
        loop {
            let end = self.own_end().await?;
            if epoch_of(end) == after.epoch && end >= after.offset {
                return Ok(end);
            }
            if epoch_of(end) > after.epoch || clock.now().since(began) > CATCH_UP_TIMEOUT {
                return Err(EngineError::BackupFailed("this node does not catch up with the primary".into()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that the disk has room for `size` more bytes.
    fn check_space(&self, size: u64) -> Result<(), EngineError> {
        let folder = &self.mysql.paths.tools;
        let (needed, free) = (size.saturating_add(RESERVE_BYTES), free_space(folder)?);
        if needed <= free {
            return Ok(());
        }
        Err(EngineError::BackupFailed(format!(
            "a base backup needs room for a copy of the data, but {} has only {} of {} MiB free: free some \
             space, or enlarge the disk",
            folder.display(),
            free >> 20,
            needed >> 20
        )))
    }

    async fn wait_for_full_disk(&self) -> EngineError {
        loop {
            sleep(SPACE_INTERVAL).await;
            if let Err(error) = self.check_space(0) {
                return error;
            }
        }
    }

    /// Makes the copy. Returns the lowest and the highest number that its last transaction may have. `before`
    /// is the end of the log before the copy.
    async fn copy(
        &self,
        to: &Path,
        before: u64,
        rate: u64,
        session: &mut MysqlSession,
    ) -> Result<Range<u64>, EngineError> {
        let mysql = &self.mysql;
        match mysql.config.dialect {
            Dialect::MariaDb => {
                mysql.marked(mysql.copy_at_rate(to, rate)).await?;
                mysql.prepare_backup(to).await?;
                let last = copied_to(to, session).await?;
                mysql.account.write(&to.join(own::COPIED_TO), format!("{}\n", last.text).as_bytes())?;
                Ok(last.number..last.number)
            }
            Dialect::MySql => {
                mysql.clone_own(to, rate).await?;
                Ok(before..mysql.log_end(session).await?.number)
            }
        }
    }
}

/// Returns the last transaction in a copy by `mariadb-backup`.
///
/// The tool names a GTID, and a place in the binary log. On a standby, the GTID may lag: the applier notes it
/// after the commit. The log of a new copy may still be empty. So the further of the two counts.
async fn copied_to(copy: &Path, session: &mut MysqlSession) -> Result<LogEnd, EngineError> {
    const ACTION: &str = "report how far a base backup reaches";
    let unreadable = || EngineError::Unreadable { action: ACTION };
    let text = POSITION_FILES.iter().find_map(|name| safe_fs::read_to_string(&copy.join(name)).ok());
    let text = text.ok_or_else(unreadable)?;
    let mut fields = text.split('\t');
    let (file, at) = fields.next().zip(fields.next()).ok_or_else(unreadable)?;
    let at: u64 = at.trim().parse().map_err(|_| unreadable())?;
    let logged: String =
        session.value(ACTION, &format!("select binlog_gtid_pos({}, {at})", literal(file))).await?;
    Ok(parse_position(&text).furthest(last_in_list(&logged).map_err(|_| unreadable())?))
}

//! After a start: checks that InnoDB and the binary log end at the same transaction.
//!
//! Each of the two takes damage in its log for the end that a crash has left. If InnoDB ends earlier, the
//! position claims rows that the copy lacks. If the binary log does, the copy would apply transactions twice.
//!
//! - The agent records the flushed LSN while the database runs, and the recovery must reach it.
//! - MariaDB's InnoDB stores the binlog position of its last commit. The binary log must reach it.
//! - MySQL's InnoDB stores only GTIDs. The binary log must have them.
//!
//! The databases report these numbers only in their log, before any client can write to it. A number that is
//! missing there leads to no verdict: the comparison of the copies still follows.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, sync_dir};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::{blocking, tail};
use trine_platform::if_found;

use crate::backup::end_before;
use crate::damage::{StartRecord, UncheckedStart};
use crate::dialect::{Dialect, mariadb, mysql};
use crate::log_end::count_of;
use crate::paths::{BINLOG_PREFIX, own};
use crate::replication::binlogs_in;
use crate::session::MysqlSession;
use crate::settings::chosen;
use crate::state::Mysql;

const ACTION: &str = "compare its data with its binlog";
const DATA_IS_SHORT: &str = "InnoDB has lost committed transactions that the binlog has";
const LOG_IS_SHORT: &str = "the binlog has lost transactions that InnoDB has committed";
/// How often the LSN is recorded.
const LSN_INTERVAL: Duration = Duration::from_millis(100);
/// How much of the log of a start is read, at most.
const MAX_LOG_BYTES: u64 = 64 << 20;

impl Mysql {
    /// Notes the binlog position that InnoDB has in the new copy in `folder`, if it is known.
    pub(crate) fn record_new_copy(
        &self,
        folder: &Path,
        stored: Option<(String, u64)>,
    ) -> Result<(), EngineError> {
        let record = serde_json::to_vec(&StartRecord { stored, ..StartRecord::default() });
        self.account.write(&folder.join(own::START), &record.unwrap_or_default())
    }

    /// Before a start, which has `cut` so many bytes off the binary log: notes what the check needs.
    pub(super) fn begin_recovery_check(&self, cut: u64) -> Result<(), EngineError> {
        let read = |name| safe_fs::read_to_string(&self.own_file(name)).unwrap_or_default();
        let (logs, last) = (self.paths.logs(), serde_json::from_str::<StartRecord>(&read(own::START)).ok());
        // A recovery that is interrupted has committed transactions of which the next one knows nothing.
        remove_file(&self.own_file(own::START))?;
        sync_dir(&self.paths.data)?;
        let with_length = |file: PathBuf| file.symlink_metadata().map(|found| (file, found.len()));
        let binlogs = binlogs_in(&logs).and_then(|files| files.into_iter().map(with_length).collect());
        let binlogs: Vec<_> = binlogs.map_err(EngineError::io("read", logs))?;
        // An adopted copy may have the record of another node, without its log.
        let last = last.filter(|last| last.logs.is_empty() == binlogs.is_empty());
        let flushed_lsn = read(own::FLUSHED_LSN).trim().parse().ok();
        self.running().unchecked_start = Some(UncheckedStart { last, flushed_lsn, binlogs, cut });
        Ok(())
    }

    /// The arguments that make the database log what the check needs.
    pub(super) fn recovery_check_arguments(&self) -> Option<String> {
        let lsn = self.running().unchecked_start.as_ref()?.flushed_lsn;
        lsn.filter(|_| self.config.dialect == Dialect::MySql).map(|_| "--log-error-verbosity=3".to_owned())
    }

    /// Returns how the data and the binary log disagree, if they do. Only a new copy ends this.
    pub(crate) async fn recovery_damage(&self) -> Result<Option<String>, EngineError> {
        let unchecked = self.running().unchecked_start.clone();
        if let Some(before) = unchecked {
            self.check_recovery(before).await?;
            self.running().unchecked_start = None;
        }
        let path = self.own_file(own::DAMAGED);
        let found = if_found(safe_fs::read_to_string(&path)).map_err(EngineError::io("read", path))?;
        Ok(found.inspect(|why| self.damage.add(why.clone())))
    }

    /// Fails if the data and the binary log disagree. The position of such a copy means nothing.
    pub(crate) async fn require_recovered(&self) -> Result<(), EngineError> {
        self.recovery_damage().await?.map_or(Ok(()), |why| Err(EngineError::NeedsRebuild(why)))
    }

    async fn check_recovery(&self, before: UncheckedStart) -> Result<(), EngineError> {
        let new = trine_platform::bytes_added(self.log_length(), self.log_mark.load(Ordering::Relaxed));
        let log = tail(&self.paths.log, new.min(MAX_LOG_BYTES)).await;
        let mut session = self.session().await?;
        let recovered = log.lines().find_map(recovered_lsn);
        let is_redo_short = recovered.is_some_and(|recovered| Some(recovered) < before.flushed_lsn);
        let (mut found, mut record) = match self.config.dialect {
            Dialect::MariaDb => self.check_mariadb(&mut session, before.clone(), &log).await?,
            Dialect::MySql => self.check_mysql(&mut session, &before).await?,
        };
        // A log that somebody has reset is short, too. But its data is complete, and the seal says so.
        if found == Some(LOG_IS_SHORT) && matches!(self.is_log_reset(&mut session).await, Ok(true)) {
            found = None;
        }
        self.return_session(session);
        record.logs = self.paths.relative_logs().into();
        if let Some(why) = found.or(is_redo_short.then_some(DATA_IS_SHORT)) {
            let (last, lsn, end) = (before.last, before.flushed_lsn, before.binlogs.last());
            tracing::warn!(?last, now = ?record, lsn, recovered, ?end, "InnoDB and the binlog disagree");
            self.account.write(&self.own_file(own::DAMAGED), why.as_bytes())?;
        }
        self.account.write(&self.own_file(own::START), &serde_json::to_vec(&record).unwrap_or_default())
    }

    async fn check_mysql(
        &self,
        session: &mut MysqlSession,
        before: &UncheckedStart,
    ) -> Result<(Option<&'static str>, StartRecord), EngineError> {
        if before.flushed_lsn.is_some() {
            let parameters = self.parameters();
            let own =
                chosen(Dialect::MySql, &parameters).find(|(name, _)| name.ends_with("log_error_verbosity"));
            let level = own.and_then(|(_, level)| level.trim().parse().ok()).unwrap_or(2_u8).clamp(1, 3);
            session.run(ACTION, &format!("set global log_error_verbosity = {level}")).await?;
        }
        let logs = self.paths.logs();
        let files = binlogs_in(&logs).map_err(EngineError::io("read", logs))?;
        let logged = files.last().and_then(|new| end_before(new, Dialect::MySql));
        let logged = logged.ok_or(EngineError::Unreadable { action: ACTION })?;
        let unlogged = mysql::executed(session).await?.count().saturating_sub(count_of(logged));
        let is_cut = before.last.as_ref().is_some_and(|last| last.unlogged < unlogged);
        Ok((is_cut.then_some(LOG_IS_SHORT), StartRecord { unlogged, ..StartRecord::default() }))
    }

    /// InnoDB has a position in each of its rollback segments. After a recovery, it reports the one with the
    /// highest name and offset. In a new copy, these are still the positions of its source.
    async fn check_mariadb(
        &self,
        session: &mut MysqlSession,
        before: UncheckedStart,
        log: &str,
    ) -> Result<(Option<&'static str>, StartRecord), EngineError> {
        let (last, stored) = (before.last.unwrap_or_default(), log.lines().find_map(stored_position));
        let record = StartRecord { stored: stored.clone().or(last.stored.clone()), ..StartRecord::default() };
        if let Some(file) = record.stored.as_ref().and_then(|(name, _)| number_of(name.as_ref()))
            && before.binlogs.is_empty()
            && mariadb::log_ends(session).await?.1.number == 0
        {
            // So each position of this copy is above those of its source.
            session.run(ACTION, &format!("reset master to {}", file + 1)).await?;
        }
        // The names are compared as texts, so other names say nothing about the order.
        let is_ordered = before.binlogs.iter().all(|(path, _)| number_of(path).is_some());
        let place = stored.as_ref().and_then(|(name, offset)| {
            let name = Path::new(name);
            Some((number_of(name).filter(|_| name.parent() == Some(Path::new(&last.logs)))?, *offset))
        });
        let Some((file, offset)) = place.filter(|_| is_ordered) else { return Ok((None, record)) };
        let nearest = before.binlogs.iter().rfind(|(path, _)| number_of(path) <= Some(file));
        let is_beyond = |more: u64| {
            nearest.is_some_and(|(path, length)| (number_of(path), length + more) < (Some(file), offset))
        };
        let is_own = if last.stored.is_some() { stored > last.stored } else { !is_beyond(before.cut) };
        Ok(((is_own && is_beyond(0)).then_some(LOG_IS_SHORT), record))
    }

    /// Records the flushed LSN of the running database until it ends, unless this is under way.
    pub(crate) fn record_lsn(self: &Arc<Self>, database: u32) {
        let Ok(turn) = Arc::clone(&self.lsn_lock).try_lock_owned() else { return };
        let (engine, path) = (Arc::downgrade(self), self.own_file(own::FLUSHED_LSN));
        self.threads.spawn(async move {
            let _turn = turn;
            let (mut file, mut recorded) = (None, String::new());
            while let Some(engine) = engine.upgrade() {
                // MySQL before 8.0.30 does not report it.
                let Ok(lsn) = engine.flushed_lsn(database).await else { return };
                if file.is_none() {
                    let (path, owner) = (path.clone(), engine.account.owner());
                    let open = move || {
                        safe_fs::open_for_update(&path).or_else(|_| safe_fs::create(&path, 0o600, owner))
                    };
                    // Only a reading after this is written, so the file is not that of a later copy.
                    let Ok(opened) = blocking(open).await else { return };
                    file = Some(Arc::new(opened));
                } else if let Some(file) = file.clone().filter(|_| lsn != recorded) {
                    // An older LSN is as true, so no flush is needed.
                    let text = format!("{lsn:>20}\n");
                    let _ = blocking(move || file.write_all_at(text.as_bytes(), 0)).await;
                    recorded = lsn;
                }
                drop(engine);
                tokio::time::sleep(LSN_INTERVAL).await;
            }
        });
    }

    async fn flushed_lsn(&self, database: u32) -> Result<String, EngineError> {
        let mut session = self.session().await?;
        let name = match self.config.dialect {
            Dialect::MariaDb => "Innodb_lsn_flushed",
            Dialect::MySql => "Innodb_redo_log_flushed_to_disk_lsn",
        };
        let lsn = session.status(ACTION, name).await;
        self.return_session(session);
        if self.database_pid()? == database { lsn } else { Err(EngineError::NotRunning) }
    }
}

/// The number of a file of the binary log, if it has the usual six digits.
fn number_of(file: &Path) -> Option<u32> {
    file.file_name()?.to_str()?.strip_prefix(BINLOG_PREFIX).filter(|digits| digits.len() == 6)?.parse().ok()
}

/// Reads the LSN in the line that ends InnoDB's start: `… [MY-012976] … log sequence number 44388`, or
/// MariaDB's `… InnoDB: log sequence number 44388; transaction id 14`.
fn recovered_lsn(line: &str) -> Option<u64> {
    let is_start = line.contains(" [MY-012976] ") || line.contains(" [Note] InnoDB: log sequence number ");
    let (_, rest) = line.split_once("log sequence number ").filter(|_| is_start)?;
    rest.split([';', ' ']).next()?.parse().ok()
}

/// Reads `… Last binlog file './binlog.000001', position 2386`. `mariadb-backup` writes no quotes.
pub(crate) fn stored_position(line: &str) -> Option<(String, u64)> {
    let (name, offset) = line.split_once(" Last binlog file ")?.1.split_once(", position ")?;
    Some((name.trim_matches('\'').to_owned(), offset.parse().ok()?))
}

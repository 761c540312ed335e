//! Gives a standby the log that its primary no longer has, from the store.
//!
//! The running database applies it in rounds, on the channel `restore`, and writes it to its binary log. So
//! a crash leaves what it leaves of any standby: a prefix of the primary's log.
//!
//! # Invariants
//! - The channel is removed before the log is sealed or compared (`close_channel`). So its applier adds
//!   nothing afterwards, even if this future was dropped.

use tokio::sync::watch;
use trine_engine_core::fetched_backup::{missing_log, report_replay};
use trine_engine_core::{EngineError, EpochHistory, Progress};
use trine_store::{LogReader, Store};

use super::relay_writer::{RelayWriter, describe, file_name};
use crate::dialect::Dialect;
use crate::replication::{FETCHED_CHANNEL, serial_applier};
use crate::session::MysqlSession;
use crate::state::Mysql;

const ACTION: &str = "apply the binlog from the store";
/// A round ends with the first transaction after so many bytes. It bounds the space that the log needs.
const ROUND_BYTES: usize = 32 << 20;

impl Mysql {
    pub(crate) async fn fetch_log(
        &self,
        store: &Store,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.must_be_standby("fetch its binlog")?;
        let mut session = self.new_session().await?;
        let Ok(end) = self.compare_logs(&mut session, "the primary", history).await? else {
            return Ok(false);
        };
        let Some(log) = missing_log(store, history, end).await? else { return Ok(false) };
        drop(report_replay(&log, progress));
        self.stop_following(&mut session).await?;
        let applied = self.apply_rounds(&mut session, log, end).await;
        self.close_channel(&mut session).await.and(applied).map(|()| true)
    }

    pub(crate) async fn append_log(&self, log: LogReader) -> Result<u64, EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.must_be_standby("fetch its binlog")?;
        self.require_recovered().await?;
        let (mut session, from, to) = (self.new_session().await?, log.from, log.to);
        if self.replication_status(&mut session).await?.is_some() {
            self.stop_following(&mut session).await?;
        }
        let applied = self.apply_rounds(&mut session, log, from).await;
        self.close_channel(&mut session).await.and(applied)?;
        session.close().await;
        Ok(to)
    }

    async fn apply_rounds(
        &self,
        session: &mut MysqlSession,
        mut log: LogReader,
        mut applied: u64,
    ) -> Result<(), EngineError> {
        let mut next = log.next_transactions().await?;
        while next.is_some() {
            // The index tells that the channel may exist, so it is the first file.
            self.account.write(&self.channel_index(FETCHED_CHANNEL), b"")?;
            let mut writer = RelayWriter::in_log_folder(self, log.history.clone(), applied);
            let (mut bytes, mut last) = (0, applied);
            // A large transaction goes on in the next batch.
            while let Some(batch) = next.take_if(|batch| {
                bytes < ROUND_BYTES || batch.transactions.first().is_none_or(|first| first.number == last)
            }) {
                writer.add(&batch)?;
                bytes += batch.transactions.iter().map(|one| one.bytes.len()).sum::<usize>();
                last = batch.transactions.last().map_or(last, |one| one.number.max(last));
                next = log.next_transactions().await?;
            }
            if writer.finish(if next.is_some() { last } else { log.to })? {
                self.apply_round(session, applied, last).await?;
            }
            self.close_channel(session).await?;
            applied = last;
        }
        Ok(())
    }

    async fn apply_round(&self, session: &mut MysqlSession, from: u64, to: u64) -> Result<(), EngineError> {
        let applier = self.applier();
        session.run(ACTION, &[applier.change.0, &file_name(1), applier.change.1].concat()).await?;
        let start = match self.config.dialect {
            Dialect::MariaDb => format!("{}; {}", serial_applier(FETCHED_CHANNEL), applier.start),
            // Without workers, as in a restore. The applier reads the setting when it starts. Versions that
            // always have a worker take 0 for 1, except in a strict mode.
            Dialect::MySql => format!(
                "set sql_mode = '', @workers = @@replica_parallel_workers; \
                 set global replica_parallel_workers = 0; {}; set global replica_parallel_workers = @workers",
                applier.start
            ),
        };
        self.start_applier(session, ACTION, &start).await?;
        self.wait_for_target(session, from, to).await?.map_err(|(reached, why)| {
            EngineError::NeedsRebuild(format!("it can't apply the binlog after {}: {why}", describe(reached)))
        })
    }
}

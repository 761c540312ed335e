//! Replays the log from the store onto a base backup.
//!
//! PostgreSQL gets no recovery target. It gets the log up to the target and nothing after it, and replays
//! each record that is whole. So a restore does not depend on the times in commit records.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::adoption::Adoption;
use trine_engine_core::common::files::give_tree;
use trine_engine_core::common::safe_fs;
use trine_protocol::Epoch;
use trine_store::LogReader;

use super::tablespace_filter::TablespaceFilter;
use super::wal::{WalLayout, to_index};
use super::wal_writer::WalWriter;
use crate::binaries::{PgBinaries, data_major};
use crate::control_data::{ControlData, lsn};
use crate::paths::{remove_tree, sync_all};
use crate::private_run::PrivateRun;
use crate::{Postgres, timeline};

impl Postgres {
    /// Replays `log` onto the files in `data`. The copy ends on the new timeline `next`.
    pub(super) async fn recover(
        &self,
        data: &Path,
        mut log: LogReader,
        next: Epoch,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(data))?;
        if let Some(owner) = self.account.owner() {
            give_tree(data, owner).map_err(EngineError::io("change the owner of", data))?;
        }
        let control = ControlData::read(&binaries, &self.account, data).await?;
        let layout = WalLayout { segment: control.segment, page: control.wal_page };
        let wal = data.join("pg_wal");
        self.write_wal(&wal, layout, &mut log, progress).await?;
        timeline::write_histories(&wal, &self.account, &log.history, log.history.epoch_before(log.from).0)?;
        self.mark_archived(&wal, layout, &log)?;
        timeline::create_history_files(
            &wal,
            &self.account,
            log.history.epoch.0 + 1,
            next.0.saturating_sub(1),
        )?;
        // PostgreSQL removes the files after the end of the replay.
        let starts =
            (layout.segment_start(log.from)..log.to).step_by(to_index(layout.segment).unwrap_or(usize::MAX));
        let first_length = |start| Some((start, read_length(&wal, layout, &log, layout.next_record(start))?));
        let first_lengths: BTreeMap<u64, u32> = starts.filter_map(first_length).collect();
        self.account.write(&data.join("recovery.signal"), b"")?;
        // Older data has not run with the choices of initdb, so the adoption must not take them.
        self.keep_defaults(data, BTreeMap::new())?;
        let settings = self.recovery_settings(control);
        let (account, folder) = (&self.account, self.paths.private());
        let private = PrivateRun { binaries: &binaries, account, data, folder, settings: &settings };
        self.restore_settings(&private, &mut log).await?;
        private.recover(log.history.epoch.0, &self.replay_buffers()).await?;
        remove_tree(&private.folder)?;
        let timeline = ControlData::read(&binaries, &self.account, data).await?.timeline;
        if timeline != next.0 {
            let why = format!("PostgreSQL has begun the timeline {timeline} instead of {next}");
            return Err(EngineError::RestoreFailed(why));
        }
        check_end(&wal, layout, &log, timeline, &first_lengths)?;
        sync_all(data).await
    }

    /// Makes the result of [`recover`](Self::recover) this node's copy, and changes nothing in it.
    pub(super) async fn install_recovered(&self, data: &Path) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(data))?;
        let identity = ControlData::read(&binaries, &self.account, data).await?.identity;
        Adoption::resume(data, &self.paths.adopting, (self.copy_state(), &self.paths.data))?;
        let adoption = Adoption::begin(&self.account, data, &self.paths.adopting, &self.paths.fresh)?;
        self.paths.identity.replace(identity, || adoption.complete(&self.paths.data))
    }

    /// Writes the log into WAL files. The rest of the last file is zero.
    pub(super) async fn write_wal(
        &self,
        wal: &Path,
        layout: WalLayout,
        log: &mut LogReader,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), EngineError> {
        let mut offset = log.from;
        let writer =
            WalWriter { wal: wal.to_owned(), layout, owner: self.account.owner(), is_durable: false };
        let mut filter = TablespaceFilter::new(layout, log.from);
        while offset < log.to {
            let bytes = match log.next_bytes().await? {
                Some(bytes) => filter.push(&bytes),
                None if filter.held.is_empty() => break,
                // The log ends within a record.
                None => std::mem::take(&mut filter.held),
            };
            offset = writer.write(&log.history, offset, &bytes)?;
            progress(bytes.len() as u64);
        }
        Ok(())
    }

    /// The settings that the replay needs: those of the backup, or this node's if they are higher. The log
    /// may be from a time at which the cluster had higher settings than at the backup.
    pub(super) fn recovery_settings(&self, control: ControlData) -> Vec<(String, u32)> {
        let raise = |(key, value): (String, u32)| {
            let own = self.parameters().get(&key).and_then(|own| own.trim().parse().ok());
            (key, value.max(own.unwrap_or(0)))
        };
        control.min_settings.into_iter().map(raise).collect()
    }
}

/// Checks that the replay has reached the end of the log. PostgreSQL takes a damaged record for the end, and
/// says nothing. `timeline` is the one that began at the end of the replay. `first_lengths` has the length of
/// the first record of each WAL file, by the file's offset.
fn check_end(
    wal: &Path,
    layout: WalLayout,
    log: &LogReader,
    timeline: u64,
    first_lengths: &BTreeMap<u64, u32>,
) -> Result<(), EngineError> {
    let line = timeline::read(wal, timeline).map_err(EngineError::io("read the timelines in", wal))?;
    let end = line.and_then(|line| line.forks.last().map(|fork| fork.end)).unwrap_or(0);
    check_reached(wal, layout, log, end, first_lengths)
}

/// Like [`check_end`], for a replay that has ended at the offset `end`.
pub(super) fn check_reached(
    wal: &Path,
    layout: WalLayout,
    log: &LogReader,
    end: u64,
    first_lengths: &BTreeMap<u64, u32>,
) -> Result<(), EngineError> {
    let next = layout.next_record(end);
    if next + size_of::<u32>() as u64 > log.to {
        return Ok(());
    }
    let length = first_lengths.get(&end).copied().or_else(|| read_length(wal, layout, log, next));
    let record_end = length.and_then(|length| layout.record_end(next, length));
    if record_end.is_some_and(|record_end| record_end > log.to) {
        return Ok(());
    }
    Err(EngineError::RestoreFailed(format!(
        "PostgreSQL has ended the replay at {}, before the target {}: the WAL is damaged there. Restore to \
         this LSN, or to a time after a later base backup",
        lsn(end),
        lsn(log.to)
    )))
}

/// Reads the length of the record at `offset`. A record begins with its length.
fn read_length(wal: &Path, layout: WalLayout, log: &LogReader, offset: u64) -> Option<u32> {
    let mut length = [0; size_of::<u32>()];
    let file = safe_fs::open(&wal.join(layout.file_name(&log.history, offset))).ok()?;
    file.read_exact_at(&mut length, offset % layout.segment).ok().map(|()| u32::from_ne_bytes(length))
}

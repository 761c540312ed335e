//! Makes a new copy of a node from a base backup and the log in the store.
//!
//! Unlike a restore, the replay must begin no timeline: the copy is to follow a primary, or to be promoted in
//! an epoch that is not known yet. So a private standby replays the log, and is shut down at its end.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use tokio::sync::watch;
use trine_engine_core::common::files::give_tree;
use trine_engine_core::common::safe_fs;
use trine_engine_core::fetched_backup::{check_identity, report_replay};
use trine_engine_core::{CopyId, EngineError, FetchedBackup, Progress};
use trine_store::LogReader;

use super::recover::check_reached;
use super::wal::{WalLayout, to_index};
use crate::binaries::{PgBinaries, data_major};
use crate::config::limits::{self, Limits};
use crate::control_data::ControlData;
use crate::paths::{remove_tree, sync_all};
use crate::private_run::PrivateRun;
use crate::{Postgres, timeline};

/// The settings of the private standby. They override what `alter system` has left in the backup. The standby
/// gets no log from elsewhere, and does not cancel the agent's queries.
const STANDBY_SETTINGS: [&str; 6] = [
    "hot_standby=on",
    "primary_conninfo=",
    "restore_command=",
    "recovery_min_apply_delay=0",
    "max_standby_archive_delay=-1",
    "max_standby_streaming_delay=-1",
];

impl Postgres {
    pub(crate) async fn rebuild_from_backup(
        &self,
        backup: FetchedBackup,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let FetchedBackup { folder, log, identity, keep_old_as } = backup;
        let make_copy = self.replay_into_fresh(&folder, log, identity, progress);
        self.rebuild(make_copy, keep_old_as.as_deref(), progress).await
    }

    async fn replay_into_fresh(
        &self,
        folder: &Path,
        mut log: LogReader,
        identity: CopyId,
        progress: &watch::Sender<Progress>,
    ) -> Result<CopyId, EngineError> {
        let data = self.paths.fresh.as_path();
        fs::rename(folder, data).map_err(EngineError::io("move the base backup to", data))?;
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(data))?;
        if let Some(owner) = self.account.owner() {
            give_tree(data, owner).map_err(EngineError::io("change the owner of", data))?;
        }
        let control = ControlData::read(&binaries, &self.account, data).await?;
        check_identity(control.identity, identity)?;
        let (wal, layout) =
            (data.join("pg_wal"), WalLayout { segment: control.segment, page: control.wal_page });
        let fetched = report_replay(&log, progress);
        self.write_wal(&wal, layout, &mut log, &fetched).await?;
        timeline::write_histories(&wal, &self.account, &log.history, 1)?;
        self.mark_archived(&wal, layout, &log)?;
        self.account.write(&data.join("standby.signal"), b"")?;
        let (account, settings) = (&self.account, self.recovery_settings(control));
        let private = PrivateRun {
            binaries: &binaries,
            account,
            data,
            folder: self.paths.private(),
            settings: &settings,
        };
        self.restore_settings(&private, &mut log).await?;
        let target = format!("recovery_target_timeline={}", log.history.epoch.0);
        let buffers = self.replay_buffers();
        let mut floor: Limits = settings.iter().cloned().collect();
        let end = loop {
            let raised: Vec<String> = floor.iter().map(|(name, least)| format!("{name}={least}")).collect();
            let mut overrides = [&STANDBY_SETTINGS[..], &[target.as_str(), buffers.as_str()]].concat();
            overrides.extend(raised.iter().map(String::as_str));
            let closed = async |database| Ok(self.wait_until_closed(database, data, false).await?.end);
            let replay = async |session| self.replay_all(&session).await;
            let end = private.while_running_or(&overrides, replay, closed).await;
            // The replay ends where the cluster had higher limits for a while.
            let higher =
                limits::above(ControlData::read(&binaries, account, data).await?.min_settings, &floor);
            if higher.is_empty() {
                break end?;
            }
            floor.extend(higher);
        };
        remove_tree(&private.folder)?;
        // The links stay locked until it is known which primary the copy follows.
        self.lock_tablespaces(data, true)?;
        // A private run removes no WAL file.
        check_reached(&wal, layout, &log, end, &BTreeMap::new())?;
        progress.send_replace(Progress { phase: "writing to disk".into(), done: 0, total: None });
        sync_all(data).await?;
        Ok(identity)
    }

    /// Marks the finished files as archived, as a WAL receiver does. After a promotion, PostgreSQL would
    /// otherwise offer them to the user's `archive_command`, and stop at the first that the archive has.
    pub(super) fn mark_archived(
        &self,
        wal: &Path,
        layout: WalLayout,
        log: &LogReader,
    ) -> Result<(), EngineError> {
        let status = wal.join("archive_status");
        self.account.make_dir(&status)?;
        let starts =
            (layout.segment_start(log.from)..log.to).step_by(to_index(layout.segment).unwrap_or(usize::MAX));
        let segments = starts.flat_map(|start| {
            let files = layout.files(&log.history, start).into_iter();
            files.filter_map(move |(name, length)| (start + length <= log.to).then_some(name))
        });
        for name in segments.chain((2..=log.history.epoch.0).map(timeline::file_name)) {
            let path = status.join(name + ".done");
            safe_fs::create_missing(&path, 0o600, self.account.owner())
                .map_err(EngineError::io("make", path))?;
        }
        Ok(())
    }
}

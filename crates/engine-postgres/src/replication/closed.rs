//! A standby that admits nobody although it has replayed all that it has.
//!
//! PostgreSQL keeps a starting standby closed while its log shows an open transaction with more than 64
//! writing subtransactions. Only more log or a promotion ends this, so both must work without a session. The
//! engine then reads the WAL files and the titles of the processes, and sends signals.

use std::path::Path;
use std::time::Duration;

use parking_lot::MutexGuard;
use rustix::process::Signal;
use tokio::time::sleep;
use tokio_postgres::error::SqlState;
use trine_engine_core::guard::{blocking, process_tree};
use trine_engine_core::{EngineError, EpochHistory, Inspection, Role};
use trine_protocol::{Epoch, Position};

use super::position::{history_up_to, newest_history, wal_receivers};
use crate::Postgres;
use crate::backup::{WalLayout, find_end};
use crate::binaries::{PgBinaries, data_major};
use crate::control_data::{ControlData, lsn, parse_lsn};
use crate::session::PgSession;

/// The replay counts as idle when it sleeps in the same file at this many looks in a row. A process that
/// works, or waits for a processor or a disk, does not sleep.
const IDLE_LOOKS: u32 = 5;
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

const WHY_CLOSED: &str = "PostgreSQL admits no readers until the primary's open transactions with more \
    than 64 savepoints have ended. The node still acknowledges commits, and can lead";

/// A run of the database that has admitted nobody so far.
#[derive(Clone, Debug)]
pub(crate) struct ClosedRun {
    database: u32,
    /// Its log, as last seen.
    log: EpochHistory,
}

impl Postgres {
    fn closed_run(&self) -> MutexGuard<'_, Option<ClosedRun>> {
        let mut run = self.closed.lock();
        run.take_if(|run| self.database_pid().ok() != Some(run.database));
        run
    }

    pub(crate) fn is_closed(&self, refusal: &EngineError) -> bool {
        is_starting(refusal) && self.closed_run().is_some()
    }

    /// A session for an operation that a closed standby needs, too. `None`: the standby is closed.
    pub(crate) async fn session_unless_closed(&self) -> Result<Option<PgSession>, EngineError> {
        match self.session().await {
            Ok(session) => {
                self.finish_start(&session).await;
                Ok(Some(session))
            }
            Err(error) if self.is_closed(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Does what the start had to leave out because the standby was closed.
    pub(crate) async fn finish_start(&self, session: &PgSession) {
        if self.closed_run().take().is_some() {
            self.drop_slots(session, true).await;
        }
    }

    /// Completes when the starting database turns out to be a closed standby.
    pub(crate) async fn become_closed(&self) -> Result<(), EngineError> {
        let Ok(database) = self.database_pid() else { return std::future::pending().await };
        let log = self.wait_until_closed(database, &self.paths.data, self.live().link.is_some()).await?;
        tracing::info!(end = lsn(log.end), "{WHY_CLOSED}");
        *self.closed_run() = Some(ClosedRun { database, log });
        self.guard.mark_answered(database);
        Ok(())
    }

    /// Returns the log of the copy in `data` once the replay of `database` waits at its end. The caller gives
    /// this up when a login succeeds. Fails if the copy needs more log to be consistent, and none will come.
    pub(crate) async fn wait_until_closed(
        &self,
        database: u32,
        data: &Path,
        gets_log: bool,
    ) -> Result<EpochHistory, EngineError> {
        let (mut before, mut looks) = (None, 0);
        loop {
            sleep(LOOK_INTERVAL).await;
            let file = idle_file(database);
            looks = if file == std::mem::replace(&mut before, file.clone()) { looks + 1 } else { 0 };
            // Each look at the log reads all of it since the checkpoint.
            let is_due = looks >= IDLE_LOOKS && (looks - IDLE_LOOKS + 1).is_power_of_two();
            let Some(file) = file.filter(|_| is_due) else { continue };
            // The database may be rewriting its control file.
            let Ok((control, log)) = self.read_log(data).await else { continue };
            let reading = WalLayout { segment: control.segment, page: control.wal_page }.file_start(&file);
            if control.is_in_backup || reading.is_none_or(|start| start + control.segment < log.end) {
                continue;
            }
            if log.end >= control.consistent_at {
                return Ok(log);
            }
            if !gets_log {
                let (end, needed) = (lsn(log.end), lsn(control.consistent_at));
                let why = format!("its WAL ends at {end}, and its data needs the WAL up to {needed}");
                return Err(EngineError::NeedsRebuild(why));
            }
        }
    }

    /// Reads from the files how far the log of the copy in `data` reaches.
    pub(crate) async fn read_log(&self, data: &Path) -> Result<(ControlData, EpochHistory), EngineError> {
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(data))?;
        let mut control = ControlData::read(&binaries, &self.account, data).await?;
        loop {
            let (wal, seen) = (data.join("pg_wal"), control.clone());
            let log = blocking(move || {
                let wal = wal.canonicalize()?;
                let line = newest_history(&wal, None, seen.timeline)?;
                let layout = WalLayout { segment: seen.segment, page: seen.wal_page };
                Ok(history_up_to(&line, find_end(&wal, layout, &line, seen.checkpoint)?, seen.identity))
            })
            .await;
            // A restart point removes files, and a missing file looks like the end of the log.
            let after = ControlData::read(&binaries, &self.account, data).await?;
            if after.checkpoint == control.checkpoint {
                return Ok((after, log.map_err(EngineError::io("read the WAL in", data))?));
            }
            control = after;
        }
    }

    /// The whole log of a closed standby that receives nothing.
    pub(crate) async fn closed_log(&self) -> Result<EpochHistory, EngineError> {
        let (_, log) = self.read_log(&self.paths.data).await?;
        self.closed_run().iter_mut().for_each(|run| run.log = log.clone());
        Ok(log)
    }

    /// How far the WAL receiver has flushed. `None`: it does not stream.
    pub(crate) fn received_by_title(&self) -> Option<u64> {
        let titles = wal_receivers(self.database_pid().ok()?).into_iter().filter_map(process_tree::title);
        titles.filter_map(|title| parse_lsn(title.rsplit_once(" streaming ")?.1.trim())).max()
    }

    /// Fills in an inspection. Nothing shows how far the replay is, and no reader depends on that.
    pub(crate) async fn inspect_closed(&self, seen: &mut Inspection) {
        let (received, line) = (self.received_by_title(), self.timeline_history(None).await);
        let mut run = self.closed_run();
        let Some(ClosedRun { log, .. }) = run.as_mut() else { return };
        if let (Some(received), Ok(line)) = (received.filter(|received| *received > log.end), line) {
            (log.end, log.epoch) = (received, Epoch(line.timeline_at(received)));
        }
        (seen.role, seen.identity, seen.timeline) =
            (Some(Role::Standby), Some(log.identity), Some(log.epoch.0));
        (seen.streaming, seen.received, seen.replayed) = (received.is_some(), Some(log.end), Some(log.end));
        seen.position = Some(Position { epoch: log.epoch, offset: log.end });
        (seen.lacks_rows, seen.not_ready) = (true, Some(WHY_CLOSED.to_owned()));
    }

    /// Promotes a closed standby as `pg_ctl promote` does, and returns a session of the primary. The rule of
    /// the start still holds: every commit waits.
    pub(crate) async fn promote_closed(&self) -> Result<PgSession, EngineError> {
        self.account.write(&self.paths.data.join("promote"), b"")?;
        self.guard.signal(Signal::USR1);
        loop {
            match self.session().await {
                Ok(session) if self.primary_state(&session).await?.is_some() => {
                    self.finish_start(&session).await;
                    return Ok(session);
                }
                // The standby has opened just before its promotion.
                Ok(session) => self.return_session(session),
                Err(error) if is_starting(&error) => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn is_starting(error: &EngineError) -> bool {
    matches!(error, EngineError::Sql { source, .. } if source.code() == Some(&SqlState::CANNOT_CONNECT_NOW))
}

/// The WAL file that the replay has come to, if the replay sleeps now.
fn idle_file(database: u32) -> Option<String> {
    process_tree::children(database).into_iter().find_map(|process| {
        let title = process_tree::title(process)?;
        let (_, doing) =
            title.split_once("startup recovering ").or(title.split_once("startup waiting for "))?;
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.starts_with('S').then(|| doing.trim().to_owned())
    })
}

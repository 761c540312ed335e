//! Lets a standby acknowledge the commits of a new primary before it has replayed the log of the old one.
//!
//! PostgreSQL changes its timeline only at the end of its replay. Until then, `pg_receivewal` takes the new
//! timeline under the standby's name, into a folder below `pg_wal`. Its files are moved up whenever it stops.
//!
//! # Invariants
//! - The copy's log is that of both folders, without a gap. So the files are moved before each seal and each
//!   start, and the receiver begins in a copy of the log's last file, which it only overwrites.
//! - The standby's own receiver and this one never run together.
//! - While the folder exists, the database does not know how much it has received.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use trine_engine_core::common::{safe_fs, tool};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, EpochHistory, ProcessState, Upstream};
use trine_platform::if_found;
use trine_protocol::{Epoch, Position};

use crate::backup::WalLayout;
use crate::binaries::{PgBinaries, data_major};
use crate::config::{conninfo, slot_name};
use crate::paths::remove_tree;
use crate::session::PgSession;
use crate::{Postgres, timeline};

/// With less log to replay than this, in bytes, the standby's own receiver starts about as soon.
pub(super) const MIN_BACKLOG: u64 = 32 << 20;

const FOLDER: &str = "received_early";

/// The ending of the file that `pg_receivewal` writes.
const PARTIAL: &str = ".partial";

/// A run of `pg_receivewal`. It also ends with the database, and with the agent.
#[derive(Debug)]
pub(crate) struct EarlyReceiver {
    source: (Upstream, Epoch),
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Postgres {
    fn early_folder(&self) -> PathBuf {
        self.paths.wal().join(FOLDER)
    }

    /// Whether the copy may have more log than the database says.
    pub(crate) fn has_early_log(&self) -> bool {
        self.early_folder().exists()
    }

    /// Called when the database has replayed all that it has, or does not run.
    pub(crate) fn forget_early_log(&self) -> Result<(), EngineError> {
        let folder = self.early_folder();
        // A file that is left there has not been moved, and must stay.
        if_found(fs::remove_dir(&folder)).map(drop).map_err(EngineError::io("remove", &folder))
    }

    pub(crate) fn receives_early(&self) -> bool {
        self.early_receiver
            .try_lock()
            .is_ok_and(|run| run.as_ref().is_some_and(|run| !run.task.is_finished()))
    }

    /// Cuts replication. Returns `true` if the receiver runs again, or may go on, because the replay is far
    /// behind. The database itself has no upstream yet.
    pub(super) async fn cut_or_receive_early(
        &self,
        session: Option<&PgSession>,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<bool, EngineError> {
        let Some(session) = session else { return self.cut_replication().await.map(|()| false) };
        let source = self.early_receiver.lock().await.as_ref().map(|run| run.source.clone());
        let goes_on = self.receives_early() && source == Some((upstream.clone(), history.epoch));
        if goes_on && !self.replay_state(session).await?.waiting {
            return Ok(true);
        }
        let last_file = self.end_early_receiver().await?;
        self.cut_replication().await?;
        let end = match last_file {
            Some(start) if goes_on => {
                let is_far = start > self.replay_state(session).await?.replayed + MIN_BACKLOG;
                is_far.then_some(Position { epoch: history.epoch, offset: start })
            }
            // After a failure of the receiver, the ordinary way remains.
            _ => self.unreplayed_end(session).await?,
        };
        let Some(end) = end else { return Ok(false) };
        let started = self.start_early_receiver(upstream, history, end).await;
        Ok(started.unwrap_or_else(|error| {
            tracing::warn!(error = error.chain(), "this standby acknowledges only after its replay");
            false
        }))
    }

    /// The log of this copy ends in the file that contains `end`. Returns whether the receiver fits the case.
    async fn start_early_receiver(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
        end: Position,
    ) -> Result<bool, EngineError> {
        let control = self.control().await?;
        let layout = WalLayout { segment: control.segment, page: control.wal_page };
        // PostgreSQL finds no timeline behind a gap in the numbers.
        let forks_here = history.forks.last().is_some_and(|fork| {
            (fork.epoch, fork.epoch.next()) == (end.epoch, history.epoch)
                && (layout.segment_start(fork.end)..=fork.end).contains(&end.offset)
        });
        let last = self.paths.wal().join(layout.file_of_timeline(end.epoch.0, end.offset));
        if control.identity != history.identity
            || !(forks_here || end.epoch == history.epoch)
            || !last.exists()
        {
            return Ok(false);
        }
        let folder = self.early_folder();
        self.account.make_dir(&folder)?;
        let first = folder.join(layout.file_of_timeline(history.epoch.0, end.offset) + PARTIAL);
        let (owner, fresh) = (self.account.owner(), folder.join("copy"));
        let copy = move || {
            safe_fs::copy(&last, &fresh, 0o600, owner)?;
            safe_fs::rename(&fresh, &first)
        };
        blocking(copy).await.map_err(EngineError::io("copy the last WAL segment to", &folder))?;
        // `pg_receivewal` flushes the folders only for files that it creates.
        [&folder, &self.paths.wal()].into_iter().try_for_each(|folder| sync_folder(folder))?;

        let Some(link) = self.settings_to_follow(upstream, history)?.link else { return Ok(false) };
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(&self.paths.data))?;
        let program = binaries.program("pg_receivewal");
        let mut command = Command::new(&program);
        tool::configure_command(&mut command, &self.account);
        command.args(["--synchronous", "--no-loop", "--no-password", "--status-interval=1"]);
        command.arg("--slot").arg(slot_name(self.config.me.as_str())).arg("--directory").arg(&folder);
        command.arg("--dbname").arg(conninfo(
            &link.name,
            upstream,
            &self.paths.sockets.join(&link.folder),
            None,
        ));
        command.current_dir(&folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut run = self.early_receiver.lock().await;
        let mut child = command.spawn().map_err(EngineError::io("start", program))?;
        let (mut database, (stop, mut stopped)) = (self.guard.state(), watch::channel(false));
        let task = tokio::spawn(async move {
            let database_ends =
                async { drop(database.wait_for(|state| *state == ProcessState::Stopped).await) };
            tokio::select! {
                ended = child.wait() => tracing::warn!(?ended, "pg_receivewal has ended"),
                _ = stopped.changed() => {}
                () = database_ends => {}
            }
            let _ = child.kill().await;
        });
        *run = Some(EarlyReceiver { source: (upstream.clone(), history.epoch), stop, task });
        tracing::info!(from = %end, "the replay is far behind: pg_receivewal acknowledges meanwhile");
        Ok(true)
    }

    /// Ends the receiver, and makes its files a part of `pg_wal`. Returns the offset of the last one.
    pub(crate) async fn end_early_receiver(&self) -> Result<Option<u64>, EngineError> {
        let mut run = self.early_receiver.lock().await;
        if let Some(running) = run.as_mut() {
            running.stop.send_replace(true);
            let _ = (&mut running.task).await;
            *run = None;
        }
        if !self.has_early_log() {
            return Ok(None);
        }
        let control = self.control().await?;
        let (wal, layout) =
            (self.paths.wal(), WalLayout { segment: control.segment, page: control.wal_page });
        blocking(move || move_up(&wal, layout)).await
    }
}

/// Can be repeated after a crash: each file only adds to the one that it replaces.
fn move_up(wal: &Path, layout: WalLayout) -> Result<Option<u64>, EngineError> {
    let (folder, mut last) = (wal.join(FOLDER), None);
    let failed = || EngineError::io("move the WAL from", &folder);
    // Few replays need this, so it must not stop a seal or a start.
    if let Err(error) = complete_old_timeline(wal, &folder, layout) {
        tracing::warn!(%error, "can't complete the last file of the old timeline");
    }
    let mut entries =
        fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(failed())?;
    // The first history file moves last, so that a repetition takes no later timeline for the first.
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries.into_iter().rev() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        let name = name.trim_end_matches(PARTIAL);
        let start = layout.file_start(name).filter(|_| name.len() == 24);
        // A short file was only being filled with zeros.
        let is_whole = start.is_some() && entry.metadata().map_err(failed())?.len() == layout.segment;
        if !is_whole && name.strip_suffix(".history").is_none() {
            remove_tree(&path)?;
            continue;
        }
        safe_fs::open(&path).and_then(|file| file.sync_all()).map_err(failed())?;
        safe_fs::rename(&path, &wal.join(name)).map_err(failed())?;
        last = last.max(start);
    }
    [wal, &folder].into_iter().try_for_each(sync_folder).map(|()| last)
}

/// The receiver gets the rest of the old timeline only as the beginning of its first file. But the replay
/// looks for a prepared transaction in the old timeline's own file.
fn complete_old_timeline(wal: &Path, folder: &Path, layout: WalLayout) -> io::Result<()> {
    // Only the file of this timeline began as a copy of the old one, and so has at least as much.
    let Some(first) = timeline::list(folder)?.pop() else { return Ok(()) };
    let Some(fork) = timeline::read(folder, first)?.and_then(|mut line| line.forks.pop()) else {
        return Ok(());
    };
    let [old, new] = [fork.epoch.0, first].map(|timeline| layout.file_of_timeline(timeline, fork.end));
    for name in [new.clone() + PARTIAL, new] {
        if let Some(received) = if_found(safe_fs::open(&folder.join(name)))?
            && let Some(mut own) = if_found(safe_fs::open_for_update(&wal.join(&old)))?
        {
            io::copy(&mut received.take(fork.end % layout.segment), &mut own)?;
            own.sync_data()?;
        }
    }
    Ok(())
}

fn sync_folder(folder: &Path) -> Result<(), EngineError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(EngineError::io("flush", folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_timeline_gets_its_end_from_the_first_file_and_from_no_other() {
        let layout = WalLayout { segment: 8, page: 4 };
        for ending in [PARTIAL, ""] {
            let wal = tempfile::tempdir().unwrap();
            let (wal, folder) = (wal.path(), wal.path().join(FOLDER));
            let name = |timeline| layout.file_of_timeline(timeline, 8);
            fs::create_dir(&folder).unwrap();
            fs::write(wal.join(name(4)), "ab......").unwrap();
            fs::write(folder.join(name(5) + ending), "abcdEF..").unwrap();
            fs::write(folder.join(timeline::file_name(5)), "4\t0/C\tx\n").unwrap();
            // The upstream has changed its timeline, and the receiver has only begun the next file.
            fs::write(folder.join(name(6) + PARTIAL), "a.......").unwrap();
            fs::write(folder.join(timeline::file_name(6)), "4\t0/C\tx\n5\t0/E\tx\n").unwrap();
            assert_eq!(move_up(wal, layout).unwrap(), Some(8));
            let read = |timeline| fs::read_to_string(wal.join(name(timeline))).unwrap();
            assert_eq!([4, 5, 6].map(read), ["abcd....", "abcdEF..", "a......."]);
        }
    }
}

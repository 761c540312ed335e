//! Rewinds a copy: undoes what a former primary has written and no other node has.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::sleep;
use trine_engine_core::common::kept_log::{self, KeptLogNote};
use trine_engine_core::common::log_excerpt::deciding_lines;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::{Tool, ToolOutput};
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{EngineError, EpochHistory, Fork, Progress, Upstream};
use trine_protocol::Epoch;

use super::clone::parse_progress;
use super::follow::{divergence, has_diverged, is_log_missing};
use crate::Postgres;
use crate::config::conninfo;
use crate::control_data::{ControlData, lsn};
use crate::paths::{remove_file, remove_tree, sync_all, sync_dir};
use crate::private_run::PrivateRun;

/// The name under which the primary sees a rewind. This must not be the name of a node.
const APPLICATION_NAME: &str = "trine_rewind";
/// How often the engine checks why a rewound copy does not come up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The mark of a copy whose rewind is not complete: the copy can't be used.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RewindMark {
    /// The inode number of the data directory. A mark that was written for another copy says nothing about
    /// this copy.
    inode: u64,
    /// The epoch to which the copy is rewound.
    epoch: Epoch,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    /// The copy has written its own checkpoint, which no standby may do. No file of the upstream was copied
    /// yet.
    Prepared,
    /// The copy contains files of both nodes.
    Rewinding,
    /// All files are copied. The copy must still replay the log up to the point where the files are
    /// consistent.
    Rewound,
}

impl RewindMark {
    pub(crate) fn why(&self) -> String {
        match self.phase {
            Phase::Prepared => format!("it was prepared for a rewind to epoch {}", self.epoch),
            Phase::Rewinding => format!("its rewind to epoch {} was interrupted", self.epoch),
            Phase::Rewound => format!("it was rewound to epoch {} and has not caught up since", self.epoch),
        }
    }
}

impl Postgres {
    pub(crate) fn rewind_mark(&self) -> Option<RewindMark> {
        let text = fs::read(&self.paths.rewind_mark).ok()?;
        let inode = fs::metadata(&self.paths.data).map_or(0, |m| m.ino());
        match serde_json::from_slice::<RewindMark>(&text) {
            Ok(mark) => Some(mark).filter(|m| m.inode == inode),
            Err(_) => Some(RewindMark { inode, epoch: Epoch::ZERO, phase: Phase::Rewinding }),
        }
    }

    /// Whether the copy only needs log to complete its rewind.
    pub(crate) fn is_rewound(&self) -> bool {
        self.rewind_mark().is_some_and(|mark| mark.phase == Phase::Rewound)
    }

    fn set_mark(&self, epoch: Epoch, phase: Phase) -> Result<(), EngineError> {
        let data = &self.paths.data;
        let inode = fs::metadata(data).map_err(EngineError::io("look at", data))?.ino();
        let text = serde_json::to_vec(&RewindMark { inode, epoch, phase }).unwrap_or_default();
        self.account.write(&self.paths.rewind_mark, &text)
    }

    fn clear_mark(&self) -> Result<(), EngineError> {
        remove_file(&self.paths.rewind_mark)?;
        sync_dir(&self.paths.dir)
    }

    pub(crate) async fn rejoin(
        this: &Arc<Self>,
        upstream: &Upstream,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let operation_lock = Arc::clone(&this.operation_lock).lock_owned().await;
        let _lock = match this.rewind_mark() {
            Some(mark) if mark.phase == Phase::Rewinding => {
                return Err(EngineError::NeedsRebuild(mark.why()));
            }
            Some(mark) if mark.phase == Phase::Rewound => operation_lock,
            Some(_) => this.rewind(operation_lock, upstream, history, progress).await?,
            None => {
                if !this.prepare_rewind(upstream, history, progress).await? {
                    return Ok(());
                }
                this.rewind(operation_lock, upstream, history, progress).await?
            }
        };
        progress.send_modify(|copied| copied.phase = "catching up".into());
        this.catch_up(upstream, history).await?;
        this.clear_mark()
    }

    /// Runs pg_rewind to its end, even when nobody waits for it any more, because half a rewind is useless.
    /// The rewind takes seconds, holds the lock `operation_lock`, and ends by itself when the upstream is
    /// gone.
    async fn rewind(
        self: &Arc<Self>,
        operation_lock: OwnedMutexGuard<()>,
        upstream: &Upstream,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<OwnedMutexGuard<()>, EngineError> {
        if !history.rewind_ready {
            return Err(EngineError::NotRewindReady(upstream.node.clone()));
        }
        // If this copy lacks one of the primary's tablespaces, pg_rewind would use the primary's own folder
        // for it.
        self.lock_tablespaces_for(history)?;
        let epoch = history.epoch;
        let (tell, mut heard) = watch::channel(Progress::default());
        let (this, upstream) = (Arc::clone(self), upstream.clone());
        let task =
            tokio::spawn(
                async move { this.run_rewind(&upstream, epoch, &tell).await.map(|()| operation_lock) },
            );
        while heard.changed().await.is_ok() {
            progress.send_replace(heard.borrow_and_update().clone());
        }
        task.await.unwrap_or_else(|e| Err(EngineError::NeedsRebuild(format!("the rewind has failed: {e}"))))
    }

    /// Prepares a rewind. Returns false when there is nothing to undo: the copy then follows the upstream.
    async fn prepare_rewind(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
        progress: &watch::Sender<Progress>,
    ) -> Result<bool, EngineError> {
        progress.send_replace(Progress { phase: "comparing".into(), done: 0, total: None });
        match self.start_as(&crate::LiveSettings::default()).await {
            Err(EngineError::StartFailed { why, log }) => {
                return Err(EngineError::NeedsRebuild(format!(
                    "it does not start: {why}: {}",
                    deciding_lines(&log)
                )));
            }
            other => other?,
        }
        self.cut_replication().await?;
        let session = self.session_unless_closed().await?;
        let (_, own) = self.own_history(session.as_ref()).await?;
        session.into_iter().for_each(|session| self.return_session(session));
        if own.identity != history.identity {
            let (found, expected) = (history.identity, own.identity);
            return Err(EngineError::OtherCluster { what: upstream.node.to_string(), found, expected });
        }
        self.paths.identity.remember(own.identity);
        let Some(why) = divergence(&own, history, upstream) else {
            self.set_diverged_log(None);
            let live = self.settings_to_follow(upstream, history)?;
            self.write_live(&live)?;
            self.reload()?;
            return Ok(false);
        };
        let Some(fork) = own.common_prefix(history) else { return Err(EngineError::NeedsRebuild(why)) };
        if !history.rewind_ready {
            return Err(EngineError::NotRewindReady(upstream.node.clone()));
        }
        tracing::info!(%why, "rewinding");
        self.stop_locked().await?;
        let control = self.control().await?;
        if !control.is_shut_down() {
            return Err(EngineError::StopFailed(format!("its state is: {}", control.state)));
        }
        progress.send_replace(Progress { phase: "saving the diverged WAL".into(), done: 0, total: None });
        self.save_log_tail(&own, fork, history.epoch, control.segment)?;
        self.set_diverged_log(None);
        self.save_unarchived().await?;
        if control.timeline < own.epoch.0 && self.binaries()?.major < 16 {
            self.write_own_checkpoint(history.epoch, &control).await?;
        }
        Ok(true)
    }

    /// Lets the copy write a checkpoint in its own epoch, for pg_rewind before version 16. These versions
    /// read the timeline of a copy from its last checkpoint. For a primary that ended before its first
    /// checkpoint this is the previous timeline, and pg_rewind would not find the copy's log. The copy
    /// therefore recovers once as a primary, alone, and writes the checkpoint. It is marked first, because
    /// such a copy must never be started again as it is.
    async fn write_own_checkpoint(&self, epoch: Epoch, control: &ControlData) -> Result<(), EngineError> {
        tracing::info!(
            timeline = control.timeline,
            "the last checkpoint is from an earlier epoch: writing a new one"
        );
        self.set_mark(epoch, Phase::Prepared)?;
        remove_file(&self.paths.data.join("standby.signal"))?;
        let binaries = self.binaries()?;
        let private = PrivateRun {
            binaries: &binaries,
            account: &self.account,
            data: &self.paths.data,
            folder: self.paths.private(),
            settings: &control.min_settings,
        };
        self.configure_extensions(&private, Default::default())?;
        let done = private.single_user("").await;
        remove_tree(&private.folder)?;
        done.map_err(|e| EngineError::NeedsRebuild(e.chain()))
    }

    async fn run_rewind(
        &self,
        upstream: &Upstream,
        epoch: Epoch,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let binaries = self.binaries()?;
        self.copy_certificates(&self.paths.sockets)?;
        let dsn = conninfo(APPLICATION_NAME, upstream, &self.paths.sockets, Some("postgres"));
        let args = [
            format!("--target-pgdata={}", self.paths.data.display()),
            format!("--source-server={dsn}"),
            "--no-ensure-shutdown".into(),
            "--progress".into(),
            "--no-sync".into(),
        ];
        let tool = Tool {
            program: binaries.program("pg_rewind"),
            account: &self.account,
            workdir: &self.paths.tools,
        };
        let before = self.rewind_mark();
        progress.send_replace(Progress { phase: "rewinding".into(), done: 0, total: None });
        self.set_mark(epoch, Phase::Rewinding)?;
        let said = tool
            .run(&args, |line| {
                if let Some((done, total)) = parse_progress(line) {
                    progress.send_replace(Progress { phase: "rewinding".into(), done, total: Some(total) });
                }
            })
            .await?;
        let untouched = !said.text.contains("need to copy");
        if said.ok && !said.text.contains("no rewind required") {
            sync_all(&self.paths.data).await?;
            return self.set_mark(epoch, Phase::Rewound);
        }
        match before {
            _ if !untouched => {}
            Some(mark) => self.set_mark(epoch, mark.phase)?,
            None => self.clear_mark()?,
        }
        Err(rewind_error(&said, untouched, upstream))
    }

    /// Starts a rewound copy, and waits until its files are consistent.
    async fn catch_up(&self, upstream: &Upstream, history: &EpochHistory) -> Result<(), EngineError> {
        if self.database_pid().is_ok() {
            self.stop_locked().await?;
        }
        let live = self.settings_to_follow(upstream, history)?;
        // The copy answers no query yet, so the end of its log is unknown. Nobody can use such a copy: if an
        // error is misread, this costs time, but no data.
        let hopeless = async {
            loop {
                sleep(POLL_INTERVAL).await;
                if let Some(error) = self.receiver_error().await
                    && (has_diverged(&error) || is_log_missing(&error))
                {
                    return EngineError::NeedsRebuild(error);
                }
            }
        };
        tokio::select! {
            up = self.start_as(&live) => match up {
                Err(EngineError::StartFailed { why, log }) => {
                    let why = format!("it does not start after the rewind: {why}: {}", deciding_lines(&log));
                    Err(EngineError::NeedsRebuild(why))
                }
                other => other,
            },
            error = hopeless => Err(error),
        }
    }

    /// Remembers which part of the copy's log the primary does not have.
    pub(crate) fn set_diverged_log(&self, found: Option<DivergedLog>) {
        *self.diverged_log.lock() = found;
    }

    /// Before a rebuild: saves the part of the log that the primary does not have, as a rewind does. The
    /// copy receives no log any more.
    ///
    /// # Errors
    /// There is no space. Other errors do not stop a rebuild, because the old copy may be damaged.
    pub(crate) async fn save_diverged_log(&self) -> Result<(), EngineError> {
        let found = self.diverged_log.lock().clone();
        let Some(DivergedLog { own, fork, epoch }) = found else { return Ok(()) };
        let _lock = self.operation_lock.lock().await;
        let saved = match self.control().await {
            Ok(control) => self.save_log_tail(&own, fork, epoch, control.segment),
            Err(error) => Err(error),
        };
        kept_log::check_before_rebuild(saved)
    }

    /// Copies the log after the fork to `kept/`. Does nothing if this was done before.
    fn save_log_tail(
        &self,
        own: &EpochHistory,
        fork: Fork,
        epoch: Epoch,
        segment: u64,
    ) -> Result<(), EngineError> {
        let name = format!("{epoch}-{}", lsn(own.end).replace('/', "-"));
        let folder = self.paths.kept.join(name);
        if kept_log::is_complete(&folder) {
            return Ok(());
        }
        let files = self.wal_files_after(own, fork, segment)?;
        copy_wal_files(&files, (own.end, segment), &folder, kept_log::free_space(&self.paths.home)?)?;
        let note = KeptLogNote {
            node: self.config.me.as_str(),
            rewound_to_epoch: epoch.0,
            cut_off_epoch: own.epoch.0,
            from: lsn(fork.end),
            to: lsn(own.end),
            unix_seconds: self.clock.wall().as_secs(),
            how_to_read: "pg_waldump --start=FROM --end=TO --timeline=CUT_OFF_EPOCH --path=THIS_FOLDER",
        };
        note.write(&self.paths.kept, &folder)
    }

    /// The WAL files that contain the log after the fork, with their numbers.
    fn wal_files_after(
        &self,
        own: &EpochHistory,
        fork: Fork,
        segment: u64,
    ) -> Result<Vec<(PathBuf, u64)>, EngineError> {
        let wal = self.paths.wal();
        let failed = || EngineError::io("read", &wal);
        let (first, last) = (fork.end / segment.max(1), own.end / segment.max(1));
        let mut found = Vec::new();
        for entry in fs::read_dir(&wal).map_err(failed())? {
            let name = entry.map_err(failed())?.file_name();
            let Some((timeline, number)) = name.to_str().and_then(|n| parse_wal_file(n, segment)) else {
                continue;
            };
            let own_part = timeline >= fork.epoch.0 && own.end_of(Epoch(timeline)).is_some();
            if own_part && (first..=last).contains(&number) {
                found.push((wal.join(name), number));
            }
        }
        Ok(found)
    }
}

/// The size of a WAL page in bytes.
const PAGE: u64 = 8192;

/// Copies WAL files to `folder`. Each file is given with its number. The log ends at `end`, and `segment` is
/// the size of a WAL file. `free` is the free space on the disk, in bytes.
///
/// # Errors
/// There is no space for all of the files, or a file can't be copied.
fn copy_wal_files(
    files: &[(PathBuf, u64)],
    (end, segment): (u64, u64),
    folder: &Path,
    free: u64,
) -> Result<(), EngineError> {
    let copy_of = |path: &Path| folder.join(path.file_name().unwrap_or_default());
    // The copies of an interrupted attempt are replaced one by one, and need no more space.
    let missing = files.iter().filter(|(path, _)| !copy_of(path).exists()).count() as u64;
    kept_log::check_space(folder, missing.saturating_mul(segment), free)?;
    safe_fs::make_folder(folder, 0o700, None).map_err(EngineError::io("create the directory", folder))?;
    for (path, number) in files {
        let to = copy_of(path);
        // A WAL file has the size of a whole segment. Its content after the end of the log is worthless.
        let length = end.saturating_sub(number.saturating_mul(segment)).min(segment);
        let length = length.next_multiple_of(PAGE);
        safe_fs::copy_prefix(path, &to, length)
            .map_err(EngineError::io("save the cut-off end of the WAL in", &to))?;
    }
    Ok(())
}

/// Reads the timeline and the number in the name of a WAL file.
pub(crate) fn parse_wal_file(name: &str, segment: u64) -> Option<(u64, u64)> {
    if name.len() != 24 {
        return None;
    }
    let part = |range: std::ops::Range<usize>| u64::from_str_radix(name.get(range)?, 16).ok();
    let per_file = (1_u64 << 32).checked_div(segment)?;
    Some((part(0..8)?, part(8..16)?.checked_mul(per_file)?.checked_add(part(16..24)?)?))
}

fn rewind_error(said: &ToolOutput, untouched: bool, upstream: &Upstream) -> EngineError {
    let text = said.last_lines();
    if said.text.contains("no rewind required") {
        return EngineError::NotRewindReady(upstream.node.clone());
    }
    let unreachable = ["could not connect", "connection to server", "could not send", "could not receive"];
    if untouched && unreachable.iter().any(|t| text.contains(t)) {
        return EngineError::Tool { tool: "pg_rewind", output: text };
    }
    EngineError::NeedsRebuild(format!("pg_rewind: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wal_files() {
        assert_eq!(parse_wal_file("0000000500000002000000FF", 16 << 20), Some((5, 2 * 256 + 255)));
        assert_eq!(parse_wal_file("00000005.history", 16 << 20), None);
        assert_eq!(parse_wal_file("000000050000000200000003.partial", 16 << 20), None);
    }

    #[test]
    fn the_log_is_copied_up_to_its_end_and_never_fills_the_disk() {
        const SEGMENT: u64 = 3 * PAGE;
        let dir = tempfile::tempdir().unwrap();
        let (file, folder) = (dir.path().join("000000050000000000000002"), dir.path().join("kept/part"));
        fs::write(&file, vec![7_u8; SEGMENT as usize]).unwrap();
        let copy = |free| copy_wal_files(&[(file.clone(), 2)], (2 * SEGMENT + 9, SEGMENT), &folder, free);
        assert!(copy(2 * SEGMENT - 1).unwrap_err().is_no_space());
        assert!(!folder.exists());
        copy(2 * SEGMENT).unwrap();
        let copied = fs::read(folder.join("000000050000000000000002")).unwrap();
        let (log, rest) = copied.split_at(PAGE as usize);
        assert!(log.iter().all(|byte| *byte == 7) && rest.iter().all(|byte| *byte == 0));
        assert_eq!(copied.len() as u64, SEGMENT);
        // An attempt after an interrupted one.
        copy(0).unwrap();
    }
}

//! Detects a disk that hangs or fails. A primary on such a disk can't commit, and another node should lead.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::OFlags;
use rustix::io::Errno;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use trine_engine_core::ProcessState;
use trine_platform::{Blocking, Disk, DiskRole};
use trine_protocol::{ProbedDisk, ReplacedPart, SlowPart};

use super::fence::fence;
use super::flush_timer::time_flush;
use crate::disks::probe::{probe_volume, write_durably};
use crate::disks::{DiskFault, NodeDisk};
use crate::failover::Failover;
use crate::file_system::FileSystem;
use crate::shared::FenceReason;

/// The pause between two probes. A probe writes a small file durably.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two searches for further folders.
const LIST_INTERVAL: Duration = Duration::from_secs(2);

/// After this time without an answer, the disk counts as hung. On a busy disk, a write takes tenths of a
/// second.
const HANG_TIMEOUT: Duration = Duration::from_secs(5);

/// After this number of errors in a row, the disk counts as failed.
const MAX_ERRORS: u32 = 3;

/// The probe of one file system.
struct Probe {
    /// `None`: a folder that is on none of the node's own disks.
    part: Option<ReplacedPart>,
    /// What is on the file system.
    measures: Vec<SlowPart>,
    /// The probed folder. `None`: the disk is simulated.
    folder: Option<PathBuf>,
    blocking: Blocking,
    write: Arc<dyn Fn() -> io::Result<()> + Send + Sync>,
}

/// Probes the disks of the state, the data and the log again and again. A simulated machine has only `disk`.
pub(crate) async fn run_disk_probe(node: Arc<Failover>, disk: Arc<dyn Disk>, is_real: bool) {
    let mut state = Probe {
        part: Some(ReplacedPart::Machine),
        measures: vec![SlowPart::StateDisk],
        folder: is_real.then(|| node.config().state_dir()),
        blocking: disk.blocking(),
        write: Arc::new(move || disk.write("probe", b"alive\n").map_err(|error| error.source)),
    };
    let probes = if is_real {
        let node = node.clone();
        Blocking::Threads.run(move || with_volumes(&node, state)).await
    } else {
        state.measures.push(SlowPart::DataDisk);
        vec![state]
    };
    let own = futures::future::join_all(probes.iter().map(|probe| probe.run(&node)));
    tokio::select! {
        _ = own => {}
        () = probe_outside_folders(&node), if is_real => {}
    }
}

/// Probes the other places where the database has files. They come and go with its tablespaces.
async fn probe_outside_folders(node: &Arc<Failover>) {
    let mut running = BTreeMap::new();
    loop {
        let shared = node.clone();
        let folders = Blocking::Threads.run(move || outside_folders(&shared)).await;
        running.retain(|folder, _| folders.contains(folder));
        for folder in &folders {
            running.entry(folder.clone()).or_insert_with(|| {
                let (node, path, state) = (node.clone(), folder.clone(), node.config().state_dir());
                let probe = Probe {
                    part: None,
                    measures: Vec::new(),
                    folder: Some(folder.clone()),
                    blocking: Blocking::Threads,
                    write: Arc::new(move || probe_outside(&path, &state)),
                };
                AbortOnDropHandle::new(tokio::spawn(async move { probe.run(&node).await }))
            });
        }
        node.investigation.outside_failures.lock().retain(|folder, _| folders.contains(folder));
        node.ticks.wait(LIST_INTERVAL).await;
    }
}

fn outside_folders(node: &Failover) -> BTreeSet<PathBuf> {
    let (config, mut folders) = (node.config(), node.diagnostics.outside_folders());
    folders.extend(config.disk(DiskRole::Temp));
    // The data directory of a volume is a mount of the agent's own.
    if config.volume.is_none() {
        folders.extend(FileSystem::mounts_below(&config.data_dir()));
        // The log disk has a probe of its own.
        folders.retain(|folder| config.disk(DiskRole::Log).is_none_or(|log| !folder.starts_with(log)));
    }
    // The open files of a database say nothing while it is stopped, and the disk is no better for that.
    if node.inspection.borrow().process != ProcessState::Running {
        folders.extend(node.investigation.outside_failures.lock().keys().cloned());
    }
    folders
}

/// Writes a file without a name, because the folder is the database's. Where this is impossible, a flush of
/// the folder still waits for its disk.
fn probe_outside(folder: &Path, state: &Path) -> io::Result<()> {
    let device = |path| std::fs::metadata(path).map(|found| found.dev());
    let probed = device(folder).and_then(|own| match device(state).is_ok_and(|probed| probed == own) {
        true => Ok(()),
        false => write_durably(folder, OFlags::TMPFILE),
    });
    match probed.as_ref().err().and_then(Errno::from_io_error) {
        Some(Errno::OPNOTSUPP | Errno::ACCESS | Errno::PERM) => {
            File::open(folder).map_or(Ok(()), |folder| folder.sync_all())
        }
        // Its tablespace was dropped.
        Some(Errno::NOENT) => Ok(()),
        _ => probed,
    }
}

/// Adds a probe for each volume on another file system than the state, and notes the names of all.
fn with_volumes(node: &Failover, mut state: Probe) -> Vec<Probe> {
    let config = node.config();
    let note = |part, path: &Path, name| {
        let disk = ProbedDisk { path: path.display().to_string(), name, failure: None };
        node.investigation.disks.lock().insert(part, disk);
    };
    let state_dir = config.state_dir();
    note(ReplacedPart::Machine, &state_dir, FileSystem::describe(&state_dir));
    let mut probes = Vec::new();
    for (part, role, measured) in [
        (ReplacedPart::Data, DiskRole::Data, SlowPart::DataDisk),
        (ReplacedPart::Log, DiskRole::Log, SlowPart::LogDisk),
    ] {
        let (Some(path), disk) = (config.disk(role), NodeDisk::of(&config, role)) else { continue };
        let path = if disk.known().is_some() { disk.path() } else { path };
        // The path of a disk that is not mounted leads to another file system.
        let is_absent = disk.check().is_err_and(|problem| matches!(problem.fault, DiskFault::Absent));
        note(part, &path, if is_absent { path.display().to_string() } else { FileSystem::describe(&path) });
        if disk.check().is_ok() && FileSystem::of(&path) == FileSystem::of(&state_dir) {
            state.measures.push(measured);
            continue;
        }
        let folder = Some(path.clone());
        let write = move || probe_volume(&disk, &path);
        probes.push(Probe {
            part: Some(part),
            measures: vec![measured],
            folder,
            blocking: Blocking::Threads,
            write: Arc::new(write),
        });
    }
    probes.push(state);
    probes
}

impl Probe {
    async fn run(&self, node: &Arc<Failover>) {
        let mut errors = 0;
        loop {
            node.ticks.wait(PROBE_INTERVAL).await;
            let began = Instant::now();
            let done = self.write_once(node, began).await;
            if self.part == Some(ReplacedPart::Machine) {
                node.task_metrics.disk_probes.observe(began.elapsed());
                let result = done.as_ref().map(|_| ()).map_err(ToString::to_string);
                node.investigation.record_write(node.clock.now(), result);
            }
            errors = if done.as_ref().is_err_and(is_failure) { MAX_ERRORS.min(errors + 1) } else { 0 };
            match done {
                Ok(flush) => self.record_time(node, flush.unwrap_or_else(|| began.elapsed())),
                Err(error) if errors == MAX_ERRORS => {
                    self.fail(node, &format!("has refused {errors} small writes in a row: {error}"), true);
                }
                Err(error) => {
                    tracing::warn!(folder = ?self.folder, %error, "a small write to the disk has failed")
                }
            }
            match (errors, self.part, &self.folder) {
                (0, Some(part), _) => {
                    _ = node.investigation.disks.lock().entry(part).and_modify(|d| d.failure = None)
                }
                (0, None, Some(folder)) => _ = node.investigation.outside_failures.lock().remove(folder),
                _ => {}
            }
        }
    }

    /// Each write runs on its own thread, because it may never return.
    async fn write_once(&self, node: &Arc<Failover>, began: Instant) -> io::Result<Option<Duration>> {
        let (write, folder) = (self.write.clone(), self.part.and(self.folder.clone()));
        let mut write = pin!(self.blocking.run(move || write().map(|()| time_flush(&folder?))));
        let mut waited = Duration::ZERO;
        loop {
            tokio::select! {
                biased;
                done = &mut write => {
                    node.strain.record_write(node.clock.now(), waited, true);
                    return done;
                }
                // A pause of the whole machine counts only once.
                () = sleep(PROBE_INTERVAL) => waited += PROBE_INTERVAL,
            }
            self.record_time(node, began.elapsed());
            node.strain.record_write(node.clock.now(), waited, false);
            if waited >= node.patience().limit(HANG_TIMEOUT) {
                let what = format!("has not finished a small write for {} s", waited.as_secs());
                self.fail(node, &what, node.gives_up(waited, HANG_TIMEOUT).await);
            }
        }
    }

    fn record_time(&self, node: &Failover, took: Duration) {
        for part in &self.measures {
            node.latencies.record_flush(*part, took);
        }
    }

    /// Reports the failure, and fences this node if it is the primary and `gives_up`.
    fn fail(&self, node: &Arc<Failover>, what: &str, gives_up: bool) {
        let Some(part) = self.part else {
            // The database may still serve its other tables. So the controller decides whether another node
            // would do better.
            let folder = self.folder.clone().unwrap_or_default();
            let text = format!("{} {what}. Repair it (see `journalctl -k`)", folder.display());
            if node.investigation.outside_failures.lock().insert(folder, text).is_none() {
                tracing::error!(folder = ?self.folder, what, "a disk fails");
            }
            return;
        };
        let mut disks = node.investigation.disks.lock();
        let disk = disks.entry(part).or_default();
        let name = disk.name.clone();
        let cure = match part {
            ReplacedPart::Machine => format!("run `trine node replace {} --address ADDRESS`", node.me()),
            part => format!("mount a new one and run `trine disk accept {part} --at DIRECTORY`"),
        };
        let text = format!("{name} {what}. Repair it (see `journalctl -k`), or {cure}");
        let is_new = disk.failure.replace(text).is_none();
        drop(disks);
        if is_new {
            tracing::error!(name, what, "a disk fails");
        }
        let leading = node.reconciler.borrow().leading;
        if let Some(epoch) = leading.filter(|_| gives_up) {
            fence(node, epoch, FenceReason::Disk, &format!("its disk {what}: {name}"));
        }
    }
}

/// Whether the error shows that the disk fails. A full disk is the duty of the disk space monitor. Too many
/// open files, or too little memory, say nothing about the disk.
fn is_failure(error: &io::Error) -> bool {
    let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    let is_short = matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM));
    !is_full && !is_short
}

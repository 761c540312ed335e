//! Restarts the agent when a disk goes away, comes back or is replaced. An engine's paths never change.

use std::sync::Arc;
use std::time::Duration;

use trine_config::Config;
use trine_engine_core::Finding;
use trine_platform::{Blocking, DiskRole};
use trine_protocol::FeatureLevel;

use super::Failover;
use super::lease::fence;
use crate::disks::{DURABLE, DiskFault, DiskProblem, NodeDisk, check_all, settle_all};
use crate::restart::RestartReason;
use crate::shared::{FenceReason, KnownDisks};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn known_disks(config: &Config) -> KnownDisks {
    DURABLE.map(|role| NodeDisk::of(config, role).known())
}

/// Checks the disks again and again. Returns when the agent has to restart.
pub(crate) async fn watch_disks(node: Arc<Failover>) {
    let Some(started_with) = node.disks.started_with.clone() else { return };
    let mut is_flat = started_with.iter().flatten().any(|known| known.id.is_none());
    loop {
        node.ticks.wait(CHECK_INTERVAL).await;
        let (config, before) = (node.config(), started_with.clone());
        if node.disks.missing.borrow().is_some() {
            match Blocking::Threads.run(move || settle_all(&config)).await {
                Ok(()) => return restart(&node, "its disks are there"),
                Err(problem) => node.disks.missing.send_replace(Some(Arc::new(problem))),
            };
        } else if is_flat && node.state().level >= FeatureLevel::OLDEST_SUPPORTED {
            // No version that needs the flat layout can run here any more. An obstacle is reported when a
            // copy is needed.
            is_flat = false;
            let _ =
                Blocking::Threads.run(move || NodeDisk::of(&config, DiskRole::Data).order_nesting()).await;
        } else if let Some(why) = Blocking::Threads.run(move || change(&config, &before)).await {
            return restart(&node, &why);
        }
    }
}

/// A disk that fails is left to the probes, and a new one waits for the next start.
fn change(config: &Config, before: &KnownDisks) -> Option<String> {
    DURABLE.into_iter().zip(before).find_map(|(role, before)| {
        if trine_platform::KnownDisk::read(&config.dir, role).ok()? != *before {
            return Some(format!("it has another {role} disk"));
        }
        let problem = before.as_ref().and_then(|_| NodeDisk::of(config, role).check().err())?;
        (!matches!(problem.fault, DiskFault::Io(_))).then(|| problem.to_string())
    })
}

fn restart(node: &Arc<Failover>, why: &str) {
    tracing::warn!(why, "the agent starts again because of a disk");
    if let Some(epoch) = node.serving.epoch() {
        fence(node, epoch, FenceReason::Disk, why);
    }
    // A clean stop would write to paths that now lead elsewhere.
    node.fencing.kill();
    node.restart.send_replace(Some(RestartReason::Ordered));
}

/// Returns only if a new copy would land on the right disks. Restarts the agent if that helps.
pub(crate) async fn require_disks(node: &Failover) -> Result<(), Arc<DiskProblem>> {
    let (config, missing) = (node.config(), node.disks.missing.borrow().clone());
    missing.map_or(Ok(()), Err)?;
    let Some(before) = node.disks.started_with.clone() else { return Ok(()) };
    let must_restart = move || -> Result<bool, DiskProblem> {
        check_all(&config)?;
        Ok(change(&config, &before).is_some() || NodeDisk::of(&config, DiskRole::Data).order_nesting()?)
    };
    if Blocking::Threads.run(must_restart).await? {
        tracing::info!("the agent starts again, to prepare its data disk for a new copy");
        node.restart.send_replace(Some(RestartReason::Ordered));
        std::future::pending::<()>().await;
    }
    Ok(())
}

/// Findings of `trine doctor` about what is on which disk. Blocks the thread.
pub(crate) fn layout_findings(config: &Config) -> Vec<Finding> {
    let [data, log, state] = DURABLE.map(|role| NodeDisk::of(config, role));
    let device = |path: &std::path::Path| rustix::fs::stat(path).ok().map(|found| found.st_dev);
    let of_state = device(&state.path());
    let has_spare = !config.replace.spares.is_empty() || config.replace.volume.is_some();
    let is_replaceable = has_spare || of_state != device(&config.dir);
    let shares = |disk: &&NodeDisk| is_replaceable && of_state.is_some() && device(&disk.path()) == of_state;
    let shown = |disk: &NodeDisk| disk.path().display().to_string();
    let shared = Finding::note(
        "the agent's state shares a disk with the database",
        [&data, &log].into_iter().filter(shares).map(shown).collect(),
        "If that disk fails, the node loses its vote with it, and a new volume alone can't bring it back.",
        "stop the node, and move its state/ directory to another disk (docs/disks.md).",
    );
    let unused = Finding::note(
        "the place of the log disk is not in use",
        (log.known().is_none() && log.path().exists()).then(|| shown(&log)).into_iter().collect(),
        "The agent takes it only at a start, and only if it is empty.",
        "put an empty disk there and restart the agent, or give the directory another name.",
    );
    shared.into_iter().chain(unused).collect()
}

//! Moves this node to a new volume when it has the permission. The agent then restarts, finds no copy, and
//! makes one. Nothing on the old volume is removed.

use std::path::{Path, PathBuf};

use tokio::time::{sleep, timeout};
use trine_platform::{DiskRole, error_chain};
use trine_protocol::{ProbedDisk, ReplacedPart, Replacement, ReplacementStep, check_other_copies};

use super::spare::{DISK_TIMEOUT, Demands, HEADROOM, on_thread};
use super::{INTERVAL, run_program, take};
use crate::disks::{DiskFault, NodeDisk};
use crate::file_system::FileSystem;
use crate::lease::probe_volume;
use crate::node::Node;
use crate::reconciler::LEAVES_VOLUME;
use crate::restart::RestartReason;

/// Never returns.
pub(super) async fn run(node: &Node) {
    loop {
        node.ticks.wait(INTERVAL).await;
        let Some((of, old)) = permitted(node) else { continue };
        let replaced = replace(node, &of, &old).await;
        node.update_reconciler(|r| r.leaves_volume = false);
        if let Err(why) = replaced {
            take(node, ReplacementStep::Fail { id: of.id, why }).await;
            let pause = node.state().replacements.nodes.get(node.me()).map(|history| history.retry_pause());
            sleep(pause.unwrap_or(INTERVAL)).await;
        }
    }
}

/// The replacement that this node is to carry out now, and the old volume.
fn permitted(node: &Node) -> Option<(Replacement, ProbedDisk)> {
    let state = node.state();
    let of = state.replacements.current.clone();
    let of = of.filter(|of| of.node == *node.me() && of.part != ReplacedPart::Machine)?;
    let old = node.investigation.disks().get(&of.part).cloned()?;
    state.check_give_up(&of).ok()?;
    let view = node.cluster_view.borrow();
    check_other_copies(&state, &view.disk_reports(), &of).ok()?;
    (view.is_recent(node.clock.now()) && of.new.as_ref() != Some(&old.path)).then_some((of, old))
}

/// Returns only if the node stays on the old volume for now.
async fn replace(node: &Node, of: &Replacement, old: &ProbedDisk) -> Result<(), String> {
    // After a start, this node's state may be old.
    let state = node.consensus.read(INTERVAL).await;
    if !state.is_ok_and(|state| state.replacements.current.as_ref() == Some(of)) {
        return Ok(());
    }
    let role = if of.part == ReplacedPart::Log { DiskRole::Log } else { DiskRole::Data };
    let failures = node.state().replacements.nodes.get(node.me()).map_or(0, |history| history.failures);
    let new = match &of.new {
        // The chosen volume may be the cause of the failures, so every other attempt chooses anew.
        Some(new) if failures.is_multiple_of(2) => PathBuf::from(new),
        _ => provide(node, of, role, old).await?,
    };
    // Neither the database nor this process can end while one of its writes hangs.
    let hangs = || format!("{} hangs: detach it by force, or restart the machine", old.name);
    let (disk, path) = (NodeDisk::of(&node.config(), role), PathBuf::from(&old.path));
    on_thread(move || probe_volume(&disk, &path).is_ok()).await.ok_or_else(hangs)?;
    if permitted(node).is_none() {
        return Ok(());
    }
    node.update_reconciler(|r| r.leaves_volume = true);
    let mut reconciler = node.reconciler.subscribe();
    if timeout(DISK_TIMEOUT, reconciler.wait_for(|r| r.work == Some(LEAVES_VOLUME))).await.is_err() {
        return Err(hangs());
    }
    // The copy now acknowledges nothing and takes part in no election, so the answer of consensus lasts.
    let (id, place) = (of.id.clone(), new.display().to_string());
    if !take(node, ReplacementStep::GiveUp { id, old: old.name.clone(), new: place, edit: None }).await {
        return Ok(());
    }
    let disk = NodeDisk::of(&node.config(), role);
    trine_platform::Blocking::Threads.run(move || disk.point_at(&new).map_err(|e| error_chain(&e))).await?;
    node.restart.send_replace(Some(RestartReason::Ordered));
    std::future::pending().await
}

/// Returns the first spare that will do, or else the directory that the program names.
async fn provide(node: &Node, of: &Replacement, role: DiskRole, old: &ProbedDisk) -> Result<PathBuf, String> {
    let (config, state) = (node.config(), node.state());
    let primary = state.primary().ok_or("there is no primary")?;
    let used: Result<Option<u64>, _> = node.peers.call(primary, "disk/used", &of.part, DISK_TIMEOUT).await;
    let used = used.ok().flatten().ok_or_else(|| format!("{primary} does not tell the size of its copy"))?;
    let (disk, path) = (NodeDisk::of(&config, role), PathBuf::from(&old.path));
    let find_old = move || match disk.check().map_err(|problem| problem.fault) {
        Err(DiskFault::Absent) => None,
        _ => FileSystem::of(&path),
    };
    let demands = Demands {
        bytes: used.saturating_add(HEADROOM),
        old: PathBuf::from(&old.path),
        old_file_system: on_thread(find_old).await.flatten(),
    };
    let mut refusals = Vec::new();
    for spare in &config.replace.spares {
        match demands.check(spare).await {
            Ok(spare) => return Ok(spare),
            Err(why) => refusals.push(why),
        }
    }
    let Some(command) = &config.replace.volume else {
        return Err(format!("none of replace.spares will do: {}", refusals.join("; ")));
    };
    let variables = [("TRINE_OLD", old.path.clone()), ("TRINE_BYTES", demands.bytes.to_string())];
    let answer = run_program(&config, command, of, &variables, "").await?;
    if !answer.starts_with('/') {
        return Err(format!("replace.volume must print the absolute path of a directory, not {answer:?}"));
    }
    demands.check(Path::new(&answer)).await
}

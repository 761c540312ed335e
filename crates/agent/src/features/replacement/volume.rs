//! Moves this node to a new volume when it has the permission. The agent then restarts, finds no copy, and
//! makes one. Nothing on the old volume is removed.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::time::{sleep, timeout};
use trine_protocol::{
    Disruption, DisruptionPermit, ProbedDisk, ReplacedPart, Replacement, ReplacementStep, admit,
};

use super::spare::DISK_TIMEOUT;
use super::{Context, INTERVAL, take};
use crate::restart::RestartReason;
use crate::shared::Work;

/// Never returns.
pub(crate) async fn run_volume_replacement(node: Arc<Context>) {
    let (node, mut states) = (&*node, node.consensus.state());
    loop {
        let _ = states.wait_for(|state| state.is_being_replaced(node.me())).await;
        node.ticks.wait(INTERVAL).await;
        let Some((of, old, _)) = permitted(node) else { continue };
        let replaced = replace(node, &of, &old).await;
        node.order_to_leave_volume(None);
        if let Err(why) = replaced {
            take(node, ReplacementStep::Fail { id: of.id, why }).await;
            let pause = node.state().replacements.nodes.get(node.me()).map(|history| history.retry_pause());
            sleep(pause.unwrap_or(INTERVAL)).await;
        }
    }
}

/// The replacement that this node is to carry out now, and the old volume.
fn permitted(node: &Context) -> Option<(Replacement, ProbedDisk, DisruptionPermit)> {
    let state = node.state();
    let of = state.replacements.current.clone();
    let of = of.filter(|of| of.node == *node.me() && of.part != ReplacedPart::Machine)?;
    let old = node.investigation.volumes(&*node.host).remove(&of.part)?;
    state.check_give_up(&of).ok()?;
    let view = node.cluster_view.borrow();
    let permit = admit(&state, &view.readiness(&state), Disruption::Replace(&of)).ok()?;
    (view.is_recent(&*node.clock) && of.new.as_ref() != Some(&old.path)).then_some((of, old, permit))
}

/// Returns only if the node stays on the old volume for now.
async fn replace(node: &Context, of: &Replacement, old: &ProbedDisk) -> Result<(), String> {
    // After a start, this node's state may be old.
    let state = node.consensus.read(INTERVAL).await;
    if !state.is_ok_and(|state| state.replacements.current.as_ref() == Some(of)) {
        return Ok(());
    }
    let failures = node.state().replacements.nodes.get(node.me()).map_or(0, |history| history.failures);
    let new = match &of.new {
        // The chosen volume may be the cause of the failures, so every other attempt chooses anew.
        Some(new) if failures.is_multiple_of(2) => PathBuf::from(new),
        _ => provide(node, of, old).await?,
    };
    // Neither the database nor this process can end while one of its writes hangs.
    let hangs = || format!("{} hangs: detach it by force, or restart the machine", old.name);
    if !node.host.responds(&node.config(), of.part, old).await {
        return Err(hangs());
    }
    let Some((.., permit)) = permitted(node) else { return Ok(()) };
    node.order_to_leave_volume(Some(permit));
    let mut reconciler = node.reconciler.subscribe();
    if timeout(DISK_TIMEOUT, reconciler.wait_for(|r| r.work == Some(Work::LeavingVolume))).await.is_err() {
        return Err(hangs());
    }
    // The copy now acknowledges nothing and takes part in no election, so the answer of consensus lasts.
    let (id, place) = (of.id.clone(), new.display().to_string());
    if !take(node, ReplacementStep::GiveUp { id, old: old.name.clone(), new: place, edit: None }).await {
        return Ok(());
    }
    node.host.use_volume(&node.config(), of.part, &new).await?;
    node.restart.send_replace(Some(RestartReason::Ordered));
    std::future::pending().await
}

async fn provide(node: &Context, of: &Replacement, old: &ProbedDisk) -> Result<PathBuf, String> {
    let (config, state) = (node.config(), node.state());
    let primary = state.primary().ok_or("there is no primary")?;
    let used: Result<Option<u64>, _> = node.peers.call(primary, "disk/used", &of.part, DISK_TIMEOUT).await;
    let used = used.ok().flatten().ok_or_else(|| format!("{primary} does not tell the size of its copy"))?;
    node.host.provide_volume(&config, of, old, used).await
}

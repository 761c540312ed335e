//! A major upgrade of PostgreSQL.
//!
//! To the rules, it is one more write at the end of the primary's epoch, which nobody has acknowledged. The
//! upgraded copy reaches furthest, so it wins the next election, and the epoch opens when enough standbys
//! have the new version, too. If it is lost before, the old copies elect one of their own, as in any
//! failover.
//!
//! # Invariants
//! - No promise depends on the stages or their time limits. They only hold an election back, or let it go.
//! - Each later primary continues the log of an open epoch. So the first epoch that opens decides between
//!   the versions for good, and a copy of the other version can only be replaced.

use std::time::Duration;

use tokio::time::sleep;
use trine_api::{UpgradeOrder, UpgradeStage};
use trine_engine_core::{CopyId, MajorUpgrade};
use trine_platform::shorten;
use trine_protocol::{ClusterState, SpecificationEdit};

use super::versions::running_database;
use super::{Context, MAX_TEXT, POLL_INTERVAL, advance, edit_for, revise, serves, until};

/// The record with the identities that the cluster's data has had. Each upgrade makes a new one.
const IDENTITIES_RECORD: &str = "upgrade.identities";

/// How long the standbys wait for a node that upgrades its copy, and does not report.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// A stage is given up after this time, and ten times the rehearsed pause.
const LEAST_PATIENCE: Duration = Duration::from_secs(120);

/// The part of the pause that a rehearsal does not measure: the stops, the election, and the starts.
const HANDOVER: Duration = Duration::from_secs(4);

/// Whether a copy has this cluster's data, from before or after an upgrade.
pub(crate) fn is_own_identity(state: &ClusterState, identity: CopyId) -> bool {
    let known = state.specification.records.get(IDENTITIES_RECORD);
    known.is_some_and(|known| known.split(' ').any(|one| one == identity.to_string()))
}

/// Upgrades the copy of the primary that has stepped down for `order`, and puts the result in its place.
pub(crate) async fn convert(node: &Context, order: &UpgradeOrder) -> Result<(), String> {
    let Some((engine, to)) = node.upgrades.major.as_ref().zip(order.major) else { return Ok(()) };
    let [old, new] = engine.convert(to, order.epoch).await.map_err(|error| error.chain())?;
    let remember = |state: &ClusterState, _| {
        let known = state.specification.records.get(IDENTITIES_RECORD).cloned().unwrap_or_default();
        SpecificationEdit {
            summary: format!("{} has a copy for PostgreSQL {to}", node.me()),
            records: [(IDENTITIES_RECORD.to_owned(), Some(format!("{known} {old} {new}")))].into(),
            ..SpecificationEdit::default()
        }
    };
    if revise(node, order, remember).await {
        engine.install().await.map_err(|error| error.chain())?;
    }
    Ok(())
}

/// This node's part of a stage, except for what the reconciler does.
pub(super) async fn work(node: &Context, order: &UpgradeOrder) {
    let Some((engine, to)) = node.upgrades.major.as_deref().zip(order.major) else { return };
    let is_mine = order.nodes.contains(node.me());
    let patience = LEAST_PATIENCE + Duration::from_millis(order.pause_ms) * 10;
    let too_slow = || Some(format!("it has made no progress for {} s", patience.as_secs()));
    let (stage, failure) = match order.stage {
        UpgradeStage::Rehearsing => tokio::select! {
            () = rehearse(node, engine, order, to), if is_mine => return,
            () = until(|| node.state().epoch > order.epoch) => {
                (UpgradeStage::Stopped, Some("the primary has changed during the rehearsal".to_owned()))
            }
        },
        UpgradeStage::Converting => tokio::select! {
            () = until(|| has_tried_to_seal(node, order)), if is_mine => (UpgradeStage::Opening, None),
            () = write_pages(node), if !is_mine => return,
            why = silence(node, order), if !is_mine => (UpgradeStage::Opening, Some(why)),
            () = sleep(patience) => (UpgradeStage::Opening, too_slow()),
            stage = outcome(node, order) => (stage, None),
        },
        UpgradeStage::Opening | UpgradeStage::Abandoning => tokio::select! {
            () = sleep(patience), if order.failure.is_none() => (UpgradeStage::Abandoning, too_slow()),
            stage = outcome(node, order) => (stage, None),
        },
        UpgradeStage::Finishing => return finish(node, engine, order).await,
        _ => {
            if is_mine && let Err(error) = engine.clean_up().await {
                tracing::warn!(error = error.chain(), "can't remove the copies that the upgrade has left");
            }
            return;
        }
    };
    advance(node, order, stage, failure).await;
}

async fn rehearse(node: &Context, engine: &dyn MajorUpgrade, order: &UpgradeOrder, to: u32) {
    let rehearsed = match node.upstream(node.me()).await {
        Ok(source) => engine.rehearse(to, source).await.map_err(|error| error.chain()),
        Err(error) => Err(error.to_string()),
    };
    let found = match rehearsed {
        Ok(found) => found,
        Err(why) => {
            return advance(node, order, UpgradeStage::Stopped, Some(format!("in the rehearsal, {why}")))
                .await;
        }
    };
    // The tables are linked on all nodes. But the commits of a group of one wait for the copy in the store.
    let pause =
        HANDOVER + found.converting + if node.claim.is_some() { found.copying } else { Duration::ZERO };
    let rehearsed = UpgradeOrder {
        stage: UpgradeStage::Rehearsed,
        pause_ms: pause.as_millis().try_into().unwrap_or(u64::MAX),
        notes: found.notes.iter().map(|note| shorten(note, MAX_TEXT)).collect(),
        ..order.clone()
    };
    revise(node, order, |_, _| edit_for(&rehearsed)).await;
}

/// Lets a standby write its changed pages while it waits, because it has to stop next. Never returns.
async fn write_pages(node: &Context) {
    loop {
        let _ = (node.checkpoint)().await;
        sleep(Duration::from_secs(1)).await;
    }
}

/// Whether this node is ready for the election, or can't be.
fn has_tried_to_seal(node: &Context, order: &UpgradeOrder) -> bool {
    let now = node.reconciler.borrow();
    now.sealed.is_some_and(|(epoch, at)| epoch > order.epoch && (at.is_some() || now.problem.is_some()))
}

/// Returns when the node that upgrades its copy is lost.
async fn silence(node: &Context, order: &UpgradeOrder) -> String {
    let mut heard = node.clock.now();
    loop {
        let now = node.clock.now();
        match order
            .nodes
            .iter()
            .find(|name| node.cluster_view.borrow().recent_report(&*node.clock, name).is_none())
        {
            Some(name) if now.since(heard) > MAX_SILENCE => return format!("{name} was lost"),
            Some(_) => {}
            None => heard = now,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until this node leads an open epoch that decides between the versions.
async fn outcome(node: &Context, order: &UpgradeOrder) -> UpgradeStage {
    loop {
        let state = node.state();
        // An order may be cancelled before the primary has stepped down for it.
        let decides = state.epoch > order.epoch || order.stage != UpgradeStage::Converting;
        if decides && serves(node, &state) {
            match trine_engine_core::version_numbers(&running_database(node).await).first().copied() {
                None => {}
                major if major == order.major => return UpgradeStage::Finishing,
                Some(_) => return UpgradeStage::Stopped,
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn finish(node: &Context, engine: &dyn MajorUpgrade, order: &UpgradeOrder) {
    until(|| serves(node, &node.state())).await;
    let mut done = UpgradeOrder { stage: UpgradeStage::Done, failure: None, ..order.clone() };
    if let Err(error) = engine.analyze().await {
        done.notes.push(shorten(&format!("run `analyze` in each database: {}", error.chain()), MAX_TEXT));
    }
    // The log has a gap, so the shipper makes the backup by itself.
    let backup_ms = || node.store.shipping.borrow().as_ref().and_then(|now| now.order.last_backup_ms);
    until(|| node.config().store.is_none() || backup_ms() > Some(order.begun_ms)).await;
    revise(node, order, |_, _| edit_for(&done)).await;
}

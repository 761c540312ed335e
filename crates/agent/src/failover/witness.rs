//! Keeps this node's floor and the proof of its copy up to date, and on disk.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::{Inspection, Role};
use trine_protocol::{Position, acknowledged};

use super::Failover;
use crate::features::store;
use crate::shared::{ClusterView, Core};

/// The pause between two writes of the floor. An older floor is only weaker.
const FLOOR_INTERVAL: Duration = Duration::from_secs(1);

/// The same for the proof, which changes with each step of a comparison.
const PROOF_INTERVAL: Duration = Duration::from_millis(200);

/// The pause after the store has not taken the marks.
const MARK_RETRY_DELAY: Duration = Duration::from_secs(5);

pub(crate) async fn run_witness(node: Arc<Failover>) {
    let mark_backups = async {
        loop {
            let during = node.proof.wait_unmarked().await;
            match store::mark_backups(&node, during.clone()).await {
                Ok(()) => node.proof.note_marked(&during),
                Err(why) => {
                    tracing::warn!(why, "can't mark the base backups of this node's damaged copy");
                    sleep(MARK_RETRY_DELAY).await;
                }
            }
        }
    };
    tokio::join!(node.floor.keep_saved(FLOOR_INTERVAL), node.proof.keep_saved(PROOF_INTERVAL), mark_backups);
}

/// Takes in an inspection. A primary raises its floor, which its renewals carry to the other voters.
pub(super) fn record_inspection(node: &Failover, seen: &Inspection) {
    node.proof.note_damage(node.engine.damage().is_some(), node.clock.wall_ms());
    let state = node.state();
    let leads = seen.role == Some(Role::Primary) && state.primary() == Some(node.me());
    let Some(end) = seen.position.filter(|_| leads) else { return };
    let own = Position { offset: seen.committed.unwrap_or(end.offset), ..end };
    if let Some(floor) = acknowledged(&state, own, |name| seen.standbys.get(name)?.flushed) {
        node.floor.raise(&state, floor);
    }
}

/// Takes over what the primary's comparison says about this node's copy.
pub(crate) fn adopt_verdict(node: &Core, view: &ClusterView) {
    let state = node.state();
    let primary = state.primary().filter(|name| *name != node.me()).and_then(|name| view.reports.get(name));
    // Until its promotion has ended, it has the verdicts of an earlier epoch.
    let primary = primary.filter(|_| state.is_open());
    if let Some(verdict) = primary.and_then(|full| full.comparisons.as_ref()?.verdicts.get(node.me())) {
        let before = node.proof.record().proof;
        node.proof.adopt(verdict, node.clock.wall_ms());
        if node.proof.record().proof != before {
            node.report_now.notify_one();
        }
    }
}

//! What a node of a site knows of its own copy.

use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use trine_engine_core::{EngineError, Replication, Role};
use trine_protocol::{CopyState, Epoch, Position, Site};

use super::backoff::CostlyStep;
use super::{ReconcileError, START_FAILED, costly_error, engine_error};
use crate::failover::Failover;
use crate::failover::lease::wait_stopped;

/// The state file with the number of ended terms after which the copy was last checked.
const CHECKED_FILE: &str = "site-checked";
/// After this many failed starts in a row, the copy counts as broken.
const MAX_START_FAILURES: u32 = 5;

pub(super) fn read_file<T: DeserializeOwned>(
    node: &Failover,
    name: &str,
) -> Result<Option<T>, ReconcileError> {
    let Some(disk) = &node.site.disk else { return Ok(None) };
    Ok(serde_json::from_slice(&disk.read(name)?.unwrap_or_default()).ok())
}

pub(super) async fn write_file(
    node: &Failover,
    name: &'static str,
    value: impl Serialize,
) -> Result<(), ReconcileError> {
    let (Some(disk), text) = (node.site.disk.clone(), serde_json::json!(value).to_string()) else {
        return Ok(());
    };
    Ok(disk.blocking().run(move || disk.write(name, text.as_bytes())).await?)
}

/// After how many ended terms the copy was last checked.
pub(super) fn checked(node: &Failover) -> Result<u64, ReconcileError> {
    if let Some(known) = node.site.report.borrow().checked {
        return Ok(known);
    }
    let checked = read_file(node, CHECKED_FILE)?.unwrap_or(0);
    node.update_site_report(|report| report.checked = Some(checked));
    Ok(checked)
}

pub(super) async fn note_checked(node: &Failover, site: &Site) -> Result<(), ReconcileError> {
    if checked(node)? != site.ended_terms {
        write_file(node, CHECKED_FILE, site.ended_terms).await?;
        node.update_site_report(|report| report.checked = Some(site.ended_terms));
    }
    node.site.has_foreign_copy.send_replace(false);
    Ok(())
}

/// The folder into which a copy is set aside.
pub(super) fn aside_folder(node: &Failover) -> PathBuf {
    node.config().data_home().join(format!("before-follow-{}", node.clock.wall_ms()))
}

/// Starts the copy as a standby without a primary. Returns its position, and the newest epoch that it knows.
pub(super) async fn read_position(
    node: &Failover,
    engine: &dyn Replication,
) -> Result<(Position, Epoch), ReconcileError> {
    let seen = node.inspect().await;
    if seen.copy != CopyState::Complete {
        return Err(unusable("it has no copy"));
    }
    if seen.role == Some(Role::Primary) {
        node.fencing.kill();
        wait_stopped(node).await;
    }
    let started = node.start_database(engine).await;
    let has_failed = matches!(started, Err(EngineError::StartFailed { .. }));
    node.update_reconciler(|r| r.start_failures = if has_failed { r.start_failures + 1 } else { 0 });
    if node.reconciler.borrow().start_failures == MAX_START_FAILURES {
        return Err(unusable("its database does not start"));
    }
    started.map_err(costly_error(CostlyStep::Start, START_FAILED))?;
    let at = engine.seal().await.map_err(engine_error("can't read the position of the copy"))?.position();
    Ok((at, at.epoch.max(Epoch(node.inspect().await.timeline.unwrap_or(0)))))
}

pub(super) fn unusable(why: &str) -> ReconcileError {
    engine_error("can't follow the store")(EngineError::NeedsRebuild(why.to_owned()))
}

impl ReconcileError {
    /// The reason, if only a new copy helps.
    pub(super) fn needs_rebuild(&self) -> Option<&str> {
        match self {
            Self::Engine { source: EngineError::NeedsRebuild(why), .. }
            | Self::CostlyStep { source: EngineError::NeedsRebuild(why), .. } => Some(why),
            _ => None,
        }
    }
}

//! Deals with log that a replay does not get past, or of which it makes something else than the primary did.
//! Restores replay the same log, so they need a base backup from after it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_api::BackupRequest;
use trine_engine_core::Inspection;
use trine_platform::error_chain;
use trine_protocol::{AlarmKind, Epoch};

use super::audit::raise_alarm;
use super::backup::move_log_on;
use super::coordinator::change_order;
use super::schedule::request_backup;
use crate::shared::Core;

const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// On a standby: if its applier has stopped at an error, tells people, the store and the primary, and returns
/// the error. The alarm is raised at once, because a new copy may end it within seconds.
pub(crate) async fn report_replay_error(node: &Arc<Core>, seen: &Inspection) -> Option<String> {
    let epoch = seen.position?.epoch;
    let mut fault = node.engine.replay_fault()?;
    let text = format!("it can't apply the primary's transaction log: {}", fault.nodes.remove(node.me())?);
    if node.store.reported_gap.borrow().as_ref().is_none_or(|known| known.start != fault.log.start) {
        raise_alarm(node.clone(), AlarmKind::ReplayStuck, text.clone()).await;
        report_replay_gap(node, epoch, fault.log).await;
    }
    Some(text)
}

/// Notes the gap in the store, and has the primary make a base backup.
pub(crate) async fn report_replay_gap(node: &Arc<Core>, epoch: Epoch, log: Range<u64>) {
    let store = node.store.open.borrow().as_ref().map(|open| open.store.clone());
    if node.store.reported_gap.send_replace(Some(log.clone())) == Some(log.clone()) {
        return;
    }
    let (Some(store), this) = (store, Arc::clone(node)) else { return };
    // The store may be away just now.
    let report = tokio::spawn(async move {
        while let Err(error) = store.note_replay_gap(epoch, log.clone()).await {
            tracing::warn!(error = error_chain(&error), "can't note in the store that a replay fails");
            tokio::time::sleep(STEP_TIMEOUT).await;
        }
        match this.state().primary() {
            Some(primary) if primary == this.me() => back_up_after_gap(&this),
            Some(primary) => drop(this.peers.call::<_, ()>(primary, "store/gap", &(), STEP_TIMEOUT).await),
            // The shipper's next audit finds the note.
            None => {}
        }
    });
    let _ = timeout(node.clock.patient(STEP_TIMEOUT), report).await;
}

/// On the primary, whose copy is the only one that is past the gap.
pub(crate) fn back_up_after_gap(node: &Arc<Core>) {
    change_order(node, |order| order.audit_round += 1);
    node.store.ship_now.notify_one();
    let node = Arc::clone(node);
    // A backup's log begins with the last commit before it. This one waits until a standby works again.
    tokio::spawn(async move {
        let _ = move_log_on(&node).await;
        let _ = request_backup(&node, BackupRequest::default());
    });
}

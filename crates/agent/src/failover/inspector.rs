//! Inspects the database, and fences a primary that hangs.

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{Inspection, ProcessState};
use trine_protocol::{EventKind, Evidence};

use super::Failover;
use super::lease::fence;
use crate::shared::{FenceReason, is_steady};

/// The pause between two inspections of the database, while something is wrong or under way.
const INSPECT_INTERVAL: Duration = Duration::from_millis(250);

/// The pause between two inspections of the database, while all is well.
const IDLE_INSPECT_INTERVAL: Duration = Duration::from_millis(500);

/// After this time without an answer, a primary counts as hung, most likely because of its disk. Another node
/// should lead.
const HANG_TIMEOUT: Duration = Duration::from_secs(4);

/// Inspects the database again and again.
pub(crate) async fn run_inspector(node: Arc<Failover>) {
    let (mut known, mut unguarded_at) = (Vec::new(), None);
    let mut flow_control = super::flow_control::FlowControl::default();
    loop {
        let period = if is_steady(&node) { IDLE_INSPECT_INTERVAL } else { INSPECT_INTERVAL };
        tokio::select! {
            () = node.ticks.wait(period) => {}
            () = node.inspect_now.notified() => {}
        }
        let seen = node.inspect().await;
        record_notices(&node, &seen, &mut known);
        if seen.unguarded_at.is_some() && seen.unguarded_at != unguarded_at {
            unguarded_at = seen.unguarded_at;
            node.proof.note_unguarded(node.clock.wall_ms());
            let text = format!("somebody has set read_only on the standby {}, so it is compared", node.me());
            node.spawn_record_event(EventKind::Notification, text, Evidence::new());
        }
        super::witness::record_inspection(&node, &seen);
        flow_control.adjust(&node, &seen).await;
        super::reconciler::replace_damaged_copy(&node);
        let leading = node.reconciler.borrow().leading;
        if let Some(epoch) = leading
            && seen.process == ProcessState::Hung
            && seen.silent > HANG_TIMEOUT
            && node.gives_up(seen.silent, HANG_TIMEOUT).await
        {
            let silent = seen.silent.as_secs_f64();
            let why = seen.unwell.map_or_else(String::new, |why| format!(": {why}"));
            fence(
                &node,
                epoch,
                FenceReason::Database,
                &format!("its database has not answered as it should for {silent:.1} s{why}"),
            );
        }
    }
}

/// Records events for what the engine has noticed. `known` contains what it had noticed at the last
/// inspection.
fn record_notices(node: &Arc<Failover>, seen: &Inspection, known: &mut Vec<String>) {
    if let Some(alarm) = seen.alarm.as_ref().filter(|alarm| !known.contains(alarm)) {
        tracing::error!(%alarm, "this node's database needs attention");
        node.spawn_record_event(EventKind::Failure, format!("{}: {alarm}", node.me()), Evidence::new());
    }
    for notice in seen.notices.iter().filter(|notice| !known.contains(notice)) {
        node.spawn_record_event(EventKind::Notification, notice.clone(), Evidence::new());
    }
    *known = seen.alarm.iter().chain(&seen.notices).cloned().collect();
}

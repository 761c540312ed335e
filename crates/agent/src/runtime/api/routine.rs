//! Runs the checks of `trine doctor` on this node without being asked. An urgent finding becomes an alarm.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_engine_core::{Finding, Severity};
use trine_protocol::AlarmKind;

use super::doctor::own_findings;
use crate::features::capacity;
use crate::runtime::node::Node;

/// How long a database runs in one role before it is examined, and the pause while a finding is urgent.
const SOON: Duration = Duration::from_mins(1);

/// The usual pause between two examinations.
const INTERVAL: Duration = Duration::from_mins(5);

/// The pause is at least this many times as long as the examination, which grows with the number of tables.
const REST: u32 = 200;
const MAX_INTERVAL: Duration = Duration::from_mins(30);

pub(crate) async fn run_doctor(node: Arc<Node>) {
    let mut inspections = node.inspection.subscribe();
    let mut pause = SOON;
    loop {
        let role = inspections.borrow().role;
        let has_changed = async {
            inspections.wait_for(|seen| seen.role.is_some_and(|now| Some(now) != role)).await.is_ok()
        };
        if tokio::select! { () = sleep(pause) => false, true = has_changed => true } {
            pause = SOON;
            continue;
        }
        let began = Instant::now();
        own_findings(&node).await;
        capacity::read_sequences(&node.capacity).await;
        let is_urgent = [AlarmKind::Finding, AlarmKind::Sequence]
            .into_iter()
            .any(|kind| node.problems.get(kind).is_some());
        pause = (REST * began.elapsed()).clamp(if is_urgent { SOON } else { INTERVAL }, MAX_INTERVAL);
    }
}

/// Lets the status and the alarms show the findings of this node.
pub(super) fn publish(node: &Node, found: &[Finding]) {
    let urgent = found.iter().filter(|finding| finding.is_urgent);
    let urgent = urgent.map(|finding| format!("{}: {}", finding.what, finding.places.join(", ")));
    node.problems.set(AlarmKind::Finding, urgent.reduce(|one, other| format!("{one}; {other}")));
    let warnings = found.iter().filter(|finding| finding.severity == Severity::Warning).count();
    node.capacity.show(|shown| shown.warnings = Some(warnings));
}

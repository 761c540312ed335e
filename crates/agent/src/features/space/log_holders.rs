//! Tells the engine who needs its log, so that it can remove the rest before the disk is full.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{LogHolder, LogRetention};
use trine_protocol::{CopyState, NodeName};

use crate::shared::{Core, ProblemSource};

/// The pause between two rounds for each free GiB, because a small disk fills in seconds.
const PAUSE_PER_GIB: Duration = Duration::from_millis(200);
const MAX_COUNTED_GIB: u64 = 25;

/// How long the log must be held before this is a problem. Each holder is always a moment behind.
const HELD_FOR: Duration = Duration::from_secs(5);

/// Lets the engine remove old log, again and again.
pub(crate) async fn run_log_trimmer(node: Arc<Core>, engine: Arc<dyn LogRetention>) {
    let (mut offsets, mut was_well) = (BTreeMap::new(), node.clock.now());
    loop {
        let room = engine.trim_log(holders(&node, &mut offsets)).await;
        let now = node.clock.now();
        if room.held.is_none() {
            was_well = now;
        }
        node.problems.set(ProblemSource::HeldLog, room.held.filter(|_| now.since(was_well) >= HELD_FOR));
        node.ticks.wait(PAUSE_PER_GIB * (room.free >> 30).clamp(1, MAX_COUNTED_GIB) as u32).await;
    }
}

/// A standby has the same holders as the primary, because it may lead next. `offsets` remembers what each
/// node had when it last reported.
fn holders(node: &Core, offsets: &mut BTreeMap<NodeName, u64>) -> Vec<LogHolder> {
    for (name, full) in &node.cluster_view.borrow().reports {
        if full.report.data != CopyState::Complete {
            offsets.remove(name);
        } else if let Some(position) = full.report.position {
            offsets.insert(name.clone(), position.offset);
        }
    }
    let state = node.state();
    let rules = state.rules_in_force();
    let config = node.config();
    let nodes = config.other_members().map(|member| LogHolder {
        name: member.name.to_string(),
        has: offsets.get(&member.name).copied().unwrap_or(0),
        can_be_rebuilt: state.is_open()
            && !rules.iter().flat_map(|rule| rule.nodes()).any(|n| *n == member.name),
    });
    let store = node.config().store.as_ref().map(|_| LogHolder {
        name: "the store".to_owned(),
        has: node.stored_offset().unwrap_or(0),
        can_be_rebuilt: false,
    });
    nodes.chain(store).collect()
}

//! Runs the rule for slow nodes once a second. On the leader of consensus, it names the successor of a slow
//! primary.

use std::sync::Arc;
use std::time::Duration;

use trine_protocol::{ClusterState, NodeName, SlowVerdicts, SlownessMonitor, Speeds};

use super::Context;

/// The rule counts its steps as seconds.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run_judge(node: &Arc<Context>) {
    let mut monitor = SlownessMonitor::default();
    loop {
        node.ticks.wait(STEP_INTERVAL).await;
        let state = node.state();
        let mut verdicts = judge(node, &state, &mut monitor);
        let slow_primary = state.primary().and_then(|primary| verdicts.nodes.get_mut(primary));
        let to = slow_primary.filter(|_| node.consensus.is_leader()).and_then(|text| {
            let to = successor(node, &state, &monitor);
            if let Some(why) = to.clone().err().or(node.operations.borrow().slow_refusal.clone()) {
                *text = format!("{text}. It stays the primary: {why}");
            }
            to.ok()?
        });
        node.slow_successor.send_if_modified(|old| std::mem::replace(old, to) != *old);
        node.latencies.verdicts.send_replace((verdicts, monitor.parts()));
        if let Some(change) = state.expired_slow_move(node.clock.wall_ms())
            && node.consensus.is_leader()
        {
            node.propose(change).await;
        }
    }
}

fn judge(node: &Context, state: &ClusterState, monitor: &mut SlownessMonitor) -> SlowVerdicts {
    let own = node.latencies.sum_up();
    let view = node.cluster_view.borrow();
    let is_current = view.is_current(&*node.clock);
    let reports = view.reports.iter().filter(|(name, _)| is_current && state.members.contains_key(*name));
    let mut speeds: Speeds<'_> =
        reports.filter_map(|(name, r)| Some((name, r.status.speed.as_ref()?))).collect();
    speeds.insert(node.me(), &own);
    monitor.tolerate_flushes(node.config().tolerated_flush);
    monitor.step(state, &speeds)
}

/// The error says why the slow primary stays.
fn successor(
    node: &Context,
    state: &ClusterState,
    monitor: &SlownessMonitor,
) -> Result<Option<NodeName>, String> {
    if !node.config().leaves_slow_primary {
        return Err("slow.switchover is false".to_owned());
    }
    monitor.successor(state, &node.reports.fresh().node_reports(), node.clock.wall_ms())
}

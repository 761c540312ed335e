//! Keeps the troubles in the cluster's state up to date, while this node leads consensus.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;
use trine_protocol::{ApplyOutcome, Change, ObservedCluster, TroubleMonitor};

use super::Context;
use super::checks::{CheckRequest, check_from_all_nodes};

/// The time between two steps. The shortest time after which a trouble becomes an alarm is a few seconds.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the trouble monitor whenever this node leads consensus. This is not a part of the controller's task,
/// so that no failover waits for it.
pub(crate) async fn run_trouble_monitor(node: Arc<Context>) {
    let mut leader = node.consensus.leader();
    loop {
        if leader.borrow_and_update().as_ref() != Some(node.me()) {
            if leader.changed().await.is_err() {
                return;
            }
            continue;
        }
        let (mut monitor, mut investigator) = (TroubleMonitor::default(), Investigator::default());
        while leader.borrow().as_ref() == Some(node.me()) {
            tokio::select! {
                () = node.ticks.wait(STEP_INTERVAL) => {}
                Ok(()) = leader.changed() => continue,
            }
            update_troubles(&node, &mut monitor).await;
            investigator.step(&node);
        }
    }
}

async fn update_troubles(node: &Context, monitor: &mut TroubleMonitor) {
    let consensus = node.consensus.status();
    let group = consensus.voters.into_iter().chain(consensus.learners).collect();
    let (slow, slow_parts) = node.latencies.verdicts.borrow().clone();
    let (reports, problems) = (node.reports.received(), node.reports.problems());
    let cluster = ObservedCluster { reports, problems, group, slow, slow_parts, ..Default::default() };
    let changes = monitor.step(&node.state(), &cluster, node.clock.now(), node.clock.wall_ms());
    for change in changes {
        tracing::debug!(?change, "proposing");
        let alarm = if let Change::RaiseTrouble { id, .. } = &change { Some(id.clone()) } else { None };
        match (node.propose(change).await, alarm) {
            (Some(ApplyOutcome::Applied(_)), Some(alarm)) => {
                tracing::error!(alarm, "the cluster has an alarm: see `trine alarms`");
            }
            (Some(ApplyOutcome::Refused(why)), _) => tracing::debug!(why, "a trouble stays as it is"),
            _ => {}
        }
    }
}

/// Starts the checks of new troubles, for one trouble at a time.
#[derive(Default)]
struct Investigator {
    /// The ids and the beginnings of the troubles that this leader has investigated.
    done: BTreeSet<(String, u64)>,
    /// The checks that are being made. They end when this node no longer leads.
    running: Option<AbortOnDropHandle<()>>,
}

impl Investigator {
    fn step(&mut self, node: &Arc<Context>) {
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            return;
        }
        let state = node.state();
        self.done.retain(|(id, since_ms)| state.troubles.get(id).is_some_and(|t| t.since_ms == *since_ms));
        let new = state.troubles.iter().find(|(id, trouble)| {
            // A single check may be the monitor's note of the part.
            trouble.checks.len() < 2 && !self.done.contains(&((*id).clone(), trouble.since_ms))
        });
        let Some((id, trouble)) = new else { return };
        let (id, since_ms) = (id.clone(), trouble.since_ms);
        self.done.insert((id.clone(), since_ms));
        let request = CheckRequest { about: trouble.about.clone() };
        let node = node.clone();
        self.running = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let checks = check_from_all_nodes(&node, &request).await;
            let _ = node.propose(Change::UpdateTrouble { id, since_ms, text: None, checks }).await;
        })));
    }
}

//! Inspects the database and reports to the controller: at once after a change, and at regular intervals
//! otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use trine_api::{NodeRole, NodeState, NodeStatus, ProgressStatus, StoreStatus};
use trine_engine_core::{Inspection, OffsetUnit, ProcessState, Role};
use trine_platform::{shorten, strip_os_error_codes};
use trine_protocol::{
    CopyState, DatabaseState, Epoch, NodeReport, Position, Problem, Seal, ServiceReport, SiteStage,
};

use super::problems::{all_problems, damage, is_applying, own_problems};
use super::view_history::ViewHistory;
use crate::features::endpoints;
use crate::features::events::ready_level;
use crate::runtime::node::Node;
use crate::shared::{
    ClusterView, ComparisonReport, FullReport, ReconcilerState, database_state_from, has_readable_copy,
    is_steady, lag_seconds, may_serve_reads, time_since_streaming,
};

/// The pause between two reports without news, while something is wrong or under way.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The pause between two reports without news, while all is well. Two such pauses are shorter than the age at
/// which the controller ignores a report.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum length of a reason in events and alarms. Every node stores many of them, and the database's
/// log has the full text.
const MAX_REASON_LENGTH: usize = 1000;

/// How long the controller may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

/// Reports to the controller again and again.
pub(crate) async fn run_reporter(node: Arc<Node>) {
    let mut views = ViewHistory::default();
    let mut leaders = node.consensus.leader();
    loop {
        tokio::select! {
            () = sleep_until(next_report_at(&node)) => {}
            () = node.report_now.notified() => {}
            Ok(()) = leaders.changed() => {}
        }
        let leader = leaders.borrow_and_update().clone();
        let Some(full_report) = node.reworded(own_report(&node)) else { continue };
        match leader {
            Some(leader) if leader == *node.me() => {
                let cluster_view = node.failover.record_report(node.me().clone(), full_report);
                store_cluster_view(&node, &mut views, cluster_view);
            }
            Some(leader) => {
                let call = node.peers.call(
                    &leader,
                    "controller/report",
                    &full_report,
                    node.clock.patient(RESPONSE_TIMEOUT),
                );
                let response: Result<ClusterView, _> = tokio::select! {
                    response = call => response,
                    // A lost leader never answers, and a failover waits for the report to the next one.
                    Ok(()) = leaders.changed() => {
                        node.report_now.notify_one();
                        continue;
                    }
                };
                match response {
                    Ok(cluster_view) => store_cluster_view(&node, &mut views, cluster_view),
                    Err(error) => {
                        tracing::debug!(%leader, %error, "the controller did not accept the report");
                        sleep(Duration::from_millis(20)).await;
                    }
                }
            }
            None => {}
        }
    }
}

/// The time of the next report, if nothing happens before.
fn next_report_at(node: &Node) -> Instant {
    let state = node.state();
    let mut next = node.ticks.next(if is_steady(node) { IDLE_REPORT_INTERVAL } else { REPORT_INTERVAL });
    // The moment from which the primary has been silent for too long.
    let suspect = Duration::from_millis(state.settings.suspect_ms);
    let left =
        suspect.checked_sub(node.failover.voter.silence(&state.settings)).filter(|left| !left.is_zero());
    next = left.map_or(next, |left| next.min(Instant::now() + left));
    // The moment at which all leases that this voter has granted are over. An election waits for it.
    let left = node.failover.voter.lease_left();
    if node.reconciler.borrow().sealed.is_some() && !left.is_zero() {
        next = next.min(Instant::now() + left);
    }
    next
}

fn store_cluster_view(node: &Node, views: &mut ViewHistory, mut cluster_view: ClusterView) {
    let now = node.clock.now();
    cluster_view.at = Some(now);
    let primary = node.state().primary().cloned();
    let positions = cluster_view.reports.iter().filter_map(|(name, a)| Some((name, a.report.position?)));
    node.failover.positions.lock().record(primary.as_ref(), positions, now);
    // While the store is down, the nodes keep the knowledge alive for those that restart.
    for other in cluster_view.site_reports() {
        node.update_site_report(|own| {
            (own.confirmed, own.owned) = (own.confirmed.max(other.confirmed), own.owned.max(other.owned));
        });
    }
    crate::failover::adopt_verdict(node, &cluster_view);
    node.cluster_view.send_replace(views.complete(cluster_view, &*node.clock));
}

/// This node's report on itself.
pub(crate) fn own_report(node: &Node) -> FullReport {
    let seen = node.inspection.borrow().clone();
    let reconciler = node.reconciler.borrow().clone();
    let state = node.state();
    let led = state.leadership().map_or(Epoch::ZERO, |_| state.epoch);
    node.failover.voter.observe_epoch(led);
    let database = database_state_from(node, &seen, &reconciler);
    let since = time_since_streaming(node);
    let readable =
        has_readable_copy(node) && may_serve_reads(&*node.clock, &seen, &reconciler, &database, since);
    let used_elsewhere = node.claim.as_ref().map(|claim| claim.first_epoch().0.saturating_sub(1));
    let own = node.proof.record();
    let report = NodeReport {
        promised: node.failover.voter.promised(),
        seen: led,
        silence: node.failover.voter.silence(&state.settings),
        seal: reconciler.sealed.map(|(epoch, position)| Seal {
            epoch,
            lease_left: node.failover.voter.lease_left(),
            position,
            log_reset: reconciler.log_reset,
        }),
        data: seen.copy,
        database,
        floor: seen.timeline.max(used_elsewhere).map(Epoch).unwrap_or_default(),
        position: seen.position,
        replay_lag: seen.received.zip(seen.replayed).map_or(0, |(got, done)| got.saturating_sub(done)),
        failed: reconciler
            .failed
            .as_ref()
            .map(|(epoch, why)| (*epoch, shorten(&strip_os_error_codes(why), MAX_REASON_LENGTH))),
        stepped_down: reconciler.stepped_down.filter(|_| seen.process == ProcessState::Stopped),
        needs: reconciler.needs,
        standbys: standbys(&seen, state.epoch),
        reaches: node.failover.paths.verdicts().reached,
        short_of_room: node.disks.low_space.borrow().is_some(),
        level: ready_level(&node.events, &state),
        acknowledged: node.floor.get(&state),
        proof: node.own_proof(),
        is_clone: own.clone_of.is_some(),
    };
    let status = status(node, &seen, &reconciler, &report);
    // The only alarms of a standby are about its replay.
    let is_replay_stuck = seen.role == Some(Role::Standby) && seen.alarm.is_some();
    let has_source = !node.config().replace.spares.is_empty() || node.config().replace.volume.is_some();
    let disks =
        trine_protocol::ProbedDisks { parts: node.failover.investigation.volumes(&*node.host), has_source };
    let replacement = node.operations.borrow().replacement.clone().map(|(text, _)| text);
    let problems = all_problems(node, &seen, &reconciler);
    let is_applying = is_applying(node, &seen, &reconciler);
    let rollout = node.settings.rollout.borrow().clone();
    let service = service_report(node, &problems);
    FullReport {
        report,
        status,
        rollout,
        readable,
        readers: crate::features::endpoints::readers(&node.endpoints),
        is_replay_stuck,
        disks,
        replacement,
        is_applying,
        problems,
        service,
        unserved_since_ms: *node.availability.probes.unserved_since_ms.lock(),
        site: node.site().map(|_| node.site.report.borrow().clone()),
        comparisons: Some(ComparisonReport {
            own,
            verdicts: node.verify.comparisons.verdicts.borrow().clone(),
            checked_request: *node.verify.comparisons.checked_request.borrow(),
        }),
    }
}

fn service_report(node: &Node, problems: &[Problem]) -> ServiceReport {
    use trine_protocol::AlarmKind::{Disk, DiskSpace, NotReady, ReplayStuck, Unwell};
    let (paths, mut service) = (node.failover.paths.verdicts(), node.strain.report(node.clock.now()));
    service.no_sessions = paths.no_sessions.into_keys().collect();
    (service.blocked, service.successors) =
        (paths.blocked, Some(node.failover.paths.successors.borrow().clone()));
    service.no_log = paths.no_log.into_keys().collect();
    service.fault = node
        .failover
        .investigation
        .disk_failure()
        .map(|why| format!("its disk fails: {}", strip_os_error_codes(&why)))
        .or_else(|| damage(node));
    service.received = node.reconciler.borrow().received;
    service.is_replay_blocked = node.inspection.borrow().is_replay_blocked;
    service.is_unwell =
        problems.iter().any(|p| matches!(p.kind, Disk | DiskSpace | NotReady | ReplayStuck | Unwell));
    // A volume's log has writes that wait for no standby. It takes the way of the sessions, which is probed.
    service.shows_progress = node.engine.offset_unit() == OffsetUnit::Bytes && node.config().volume.is_none();
    service
}

fn standbys(seen: &Inspection, epoch: Epoch) -> BTreeMap<trine_protocol::NodeName, Position> {
    let position = |offset| Position { epoch, offset };
    seen.standbys.iter().filter_map(|(n, s)| Some((n.clone(), position(s.flushed?)))).collect()
}

fn status(node: &Node, seen: &Inspection, reconciler: &ReconcilerState, report: &NodeReport) -> NodeStatus {
    let member = &node.config().me;
    let role = match report.database {
        DatabaseState::Primary { .. } => NodeRole::Primary,
        DatabaseState::Following { .. } | DatabaseState::Sealed => NodeRole::Standby,
        DatabaseState::Stopped | DatabaseState::Starting => NodeRole::None,
    };
    let progress = node.progress.borrow().clone();
    let progress = reconciler.is_copying().then_some(ProgressStatus {
        what: progress.phase,
        done_bytes: progress.done,
        total_bytes: progress.total,
    });
    NodeStatus {
        name: member.name.clone(),
        zone: member.zone.clone(),
        address: member.address.to_string(),
        role,
        state: node_state(node, seen, reconciler, report),
        agent_pid: Some(std::process::id()),
        guard_pid: seen.guard_pid,
        database_pid: seen.database_pid,
        database_port: node.config().ports.database,
        data_dir: node.config().data_dir().display().to_string(),
        data_epoch: report.position.map(|p| p.epoch.0),
        position: report.position.map(|p| node.engine.offset_unit().format(p)),
        lag_bytes: None,
        lag_seconds: lag_seconds(node, seen),
        voter: member.voter,
        priority: member.priority,
        sync: false,
        writable: false,
        progress,
        verification: node.verify.comparisons.latest.borrow().clone().filter(|_| role == NodeRole::Primary),
        // A single copy has nothing to be compared with.
        proof: (report.data == CopyState::Complete && node.state().members.len() > 1).then_some(report.proof),
        problem: own_problems(node, seen, reconciler).into_iter().next().map(|problem| problem.text),
        agent_version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        sessions: endpoints::sessions(&node.endpoints),
        round_trip_ms: if role == NodeRole::Primary {
            node.task_metrics.round_trips_ms(node.me())
        } else {
            BTreeMap::new()
        },
        store: store_status(node),
        cpu_percent: *node.replicas.registry.cpu_percent.borrow(),
        speed: node.failover.latencies.speed.borrow().clone(),
        slow: None,
        resources: node.capacity.resources.lock().clone(),
        flow_delay_ms: u64::try_from(seen.flow_delay.as_nanos().div_ceil(1_000_000))
            .ok()
            .filter(|ms| *ms > 0),
        backup: node.store.requested.borrow().as_ref().map(|(_, status)| status.clone()),
    }
}

fn store_status(node: &Node) -> Option<StoreStatus> {
    let url = node.config().store.as_ref()?.url.to_string();
    node.store
        .shipping
        .borrow()
        .as_ref()
        .map(|shipping| shipping.status(url, node.engine.offset_unit(), node.clock.now()))
}

fn node_state(
    node: &Node,
    seen: &Inspection,
    reconciler: &ReconcilerState,
    report: &NodeReport,
) -> NodeState {
    if !node.state().members.contains_key(node.me()) {
        return NodeState::Joining;
    }
    if node.disks.missing.borrow().is_some() {
        return NodeState::Stopped;
    }
    if reconciler.failed.is_some() || reconciler.stepped_down.is_some() {
        return NodeState::Fenced;
    }
    if reconciler.is_copying() {
        return if report.data == CopyState::Missing { NodeState::Cloning } else { NodeState::Rebuilding };
    }
    if reconciler.needs.is_some() || report.data == CopyState::Incomplete {
        return NodeState::Rejoining;
    }
    let follows =
        node.site().is_some_and(|site| site.holds_elections() && site.stage == SiteStage::Following);
    if follows && node.site.report.borrow().is_ready {
        return NodeState::Running;
    }
    match report.database {
        DatabaseState::Primary { .. } | DatabaseState::Following { streaming: true, .. } => {
            NodeState::Running
        }
        DatabaseState::Following { streaming: false, .. } => NodeState::Starting,
        DatabaseState::Sealed => NodeState::Sealed,
        DatabaseState::Starting => NodeState::Starting,
        DatabaseState::Stopped if seen.process == ProcessState::Stopped => NodeState::Stopped,
        DatabaseState::Stopped => NodeState::Starting,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    /// A database that does not start may write several pages, and every node stores what is reported.
    #[tokio::test(start_paused = true)]
    async fn a_long_reason_is_shortened_before_it_is_reported() {
        let t = TestNode::new("n1").await;
        t.node.failover.update_reconciler(|r| r.failed = Some((Epoch(5), "x".repeat(16 << 10))));
        let (_, why) = own_report(&t.node).report.failed.unwrap();
        assert!(why.len() <= MAX_REASON_LENGTH, "{} bytes", why.len());
    }
}

//! Inspects the database and reports to the controller: at once after a change, and at regular intervals
//! otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use trine_api::{NodeRole, NodeState, NodeStatus, ProgressStatus, StoreStatus};
use trine_engine_core::{Inspection, OffsetUnit, ProcessState, Role};
use trine_platform::{Clock, shorten, strip_os_error_codes};
use trine_protocol::{
    CopyState, DatabaseState, Epoch, EventKind, Evidence, NodeReport, Position, Problem, Seal, ServiceReport,
    SiteStage,
};

use super::events::ready_level;
use super::problems::{all_problems, damage, is_applying, lag_seconds, own_problems};
use super::view_history::ViewHistory;
use crate::lease::fence;
use crate::node::{ClusterView, ComparisonReport, FenceReason, FullReport, Node, ReconcilerState};

/// The pause between two reports without news, while something is wrong or under way.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The pause between two reports without news, while all is well. Two such pauses are shorter than the age at
/// which the controller ignores a report.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The pause between two inspections of the database, while something is wrong or under way.
const INSPECT_INTERVAL: Duration = Duration::from_millis(250);

/// The pause between two inspections of the database, while all is well.
const IDLE_INSPECT_INTERVAL: Duration = Duration::from_millis(500);

/// After this time without an answer, a primary counts as hung, most likely because of its disk. Another node
/// should lead.
const HANG_TIMEOUT: Duration = Duration::from_secs(4);

/// How long readers may use a standby that has stopped streaming, or that does not answer the agent. It is
/// longer than a receiver needs to reconnect, and half of the default of `sync.grace_ms`.
const READABLE_WITHOUT_STREAM: Duration = Duration::from_secs(5);

/// The maximum length of a reason in events and alarms. Every node stores many of them, and the database's
/// log has the full text.
const MAX_REASON_LENGTH: usize = 1000;

/// How long the controller may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

/// Inspects the database again and again.
pub(crate) async fn run_inspector(node: Arc<Node>) {
    let mut known = Vec::new();
    let mut flow_control = super::flow_control::FlowControl::default();
    loop {
        let period = if is_steady(&node) { IDLE_INSPECT_INTERVAL } else { INSPECT_INTERVAL };
        tokio::select! {
            () = node.ticks.wait(period) => {}
            () = node.inspect_now.notified() => {}
        }
        let seen = node.inspect().await;
        record_notices(&node, &seen, &mut known);
        super::witness::record_inspection(&node, &seen);
        flow_control.adjust(&node, &seen).await;
        crate::reconciler::replace_damaged_copy(&node);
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
fn record_notices(node: &Arc<Node>, seen: &Inspection, known: &mut Vec<String>) {
    if let Some(alarm) = seen.alarm.as_ref().filter(|alarm| !known.contains(alarm)) {
        tracing::error!(%alarm, "this node's database needs attention");
        node.spawn_record_event(EventKind::Failure, format!("{}: {alarm}", node.me()), Evidence::new());
    }
    for notice in seen.notices.iter().filter(|notice| !known.contains(notice)) {
        node.spawn_record_event(EventKind::Notification, notice.clone(), Evidence::new());
    }
    *known = seen.alarm.iter().chain(&seen.notices).cloned().collect();
}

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
                let cluster_view = node.record_report(node.me().clone(), full_report);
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

/// Whether all is well: the epoch is open, the sync rule names every standby, no change is pending, and this
/// node leads or streams.
pub(crate) fn is_steady(node: &Node) -> bool {
    let state = node.state();
    let Some(led) = state.leadership().filter(|h| h.opened && h.successor.is_none() && h.pending.is_empty())
    else {
        return false;
    };
    let complete = led.rule.standbys.len() + 1 >= state.voters().count();
    complete && (node.inspection.borrow().streaming || node.serving.epoch().is_some())
}

/// The time of the next report, if nothing happens before.
fn next_report_at(node: &Node) -> Instant {
    let state = node.state();
    let mut next = node.ticks.next(if is_steady(node) { IDLE_REPORT_INTERVAL } else { REPORT_INTERVAL });
    // The moment from which the primary has been silent for too long.
    let suspect = Duration::from_millis(state.settings.suspect_ms);
    let left = suspect.checked_sub(node.voter.silence(&state.settings)).filter(|left| !left.is_zero());
    next = left.map_or(next, |left| next.min(Instant::now() + left));
    // The moment at which all leases that this voter has granted are over. An election waits for it.
    let left = node.voter.lease_left();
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
    node.positions().record(primary.as_ref(), positions, now);
    // While the store is down, the nodes keep the knowledge alive for those that restart.
    for other in cluster_view.site_reports() {
        node.update_site_report(|own| {
            (own.confirmed, own.owned) = (own.confirmed.max(other.confirmed), own.owned.max(other.owned));
        });
    }
    super::witness::adopt_verdict(node, &cluster_view);
    node.cluster_view.send_replace(views.complete(cluster_view, &*node.clock));
}

/// This node's report on itself.
pub(crate) fn own_report(node: &Node) -> FullReport {
    let seen = node.inspection.borrow().clone();
    let reconciler = node.reconciler.borrow().clone();
    let state = node.state();
    let led = state.leadership().map_or(Epoch::ZERO, |_| state.epoch);
    node.voter.observe_epoch(led);
    let database = database_state_from(node, &seen, &reconciler);
    let since = time_since_streaming(node);
    let readable =
        has_readable_copy(node) && may_serve_reads(&*node.clock, &seen, &reconciler, &database, since);
    let used_elsewhere = node.claim.as_ref().map(|claim| claim.first_epoch().0.saturating_sub(1));
    let own = node.proof.record();
    let report = NodeReport {
        promised: node.voter.promised(),
        seen: led,
        silence: node.voter.silence(&state.settings),
        seal: reconciler.sealed.map(|(epoch, position)| Seal {
            epoch,
            lease_left: node.voter.lease_left(),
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
        reaches: node.paths.verdicts().reached,
        short_of_room: node.disks.low_space.borrow().is_some(),
        level: ready_level(node, &state),
        acknowledged: node.floor.get(&state),
        proof: node.own_proof(),
        is_clone: own.clone_of.is_some(),
    };
    let status = status(node, &seen, &reconciler, &report);
    // The only alarms of a standby are about its replay.
    let is_replay_stuck = seen.role == Some(Role::Standby) && seen.alarm.is_some();
    let has_source = !node.config().replace.spares.is_empty() || node.config().replace.volume.is_some();
    let disks = trine_protocol::ProbedDisks { parts: node.volumes(), has_source };
    let replacement = node.operations.progress.borrow().replacement.clone().map(|(text, _)| text);
    let problems = all_problems(node, &seen, &reconciler);
    let autoscaling = node.config().autoscaling.as_ref().map(|config| config.fingerprint()).or(Some(0));
    let is_applying = is_applying(node, &seen, &reconciler);
    let rollout = node.operations.rollout.borrow().clone();
    let service = Some(service_report(node, &problems));
    FullReport {
        report,
        status,
        rollout,
        readable,
        is_replay_stuck,
        disks,
        replacement,
        is_applying,
        problems,
        autoscaling,
        service,
        site: node.site().map(|_| node.site.report.borrow().clone()),
        comparisons: Some(ComparisonReport {
            own,
            verdicts: node.comparisons.verdicts.borrow().clone(),
            checked_request: *node.comparisons.checked_request.borrow(),
        }),
    }
}

fn service_report(node: &Node, problems: &[Problem]) -> ServiceReport {
    use trine_protocol::AlarmKind::{Disk, DiskSpace, NotReady, ReplayStuck, Unwell};
    let (paths, mut service) = (node.paths.verdicts(), node.strain.report(node.clock.now()));
    service.no_sessions = paths.no_sessions.into_keys().collect();
    (service.blocked, service.successors) = (paths.blocked, Some(node.paths.successors.borrow().clone()));
    service.no_log = paths.no_log.into_keys().collect();
    service.fault = node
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

/// The present state of this node's database.
pub(crate) fn database_state(node: &Node) -> DatabaseState {
    let (seen, reconciler) = (node.inspection.borrow().clone(), node.reconciler.borrow().clone());
    database_state_from(node, &seen, &reconciler)
}

fn database_state_from(node: &Node, seen: &Inspection, reconciler: &ReconcilerState) -> DatabaseState {
    match seen.process {
        ProcessState::Stopped => DatabaseState::Stopped,
        ProcessState::Starting => DatabaseState::Starting,
        ProcessState::Running | ProcessState::Hung => match (reconciler.leading, reconciler.following) {
            (Some(epoch), _) => DatabaseState::Primary { epoch },
            (None, Some(epoch)) => DatabaseState::Following { epoch, streaming: seen.streaming },
            (None, None) if node.serving.epoch().is_some() => DatabaseState::Starting,
            (None, None) => DatabaseState::Sealed,
        },
    }
}

/// Whether reader endpoints may lead to this node's database.
pub(crate) fn is_readable(node: &Node) -> bool {
    let (seen, reconciler) = (node.inspection.borrow().clone(), node.reconciler.borrow().clone());
    let database = database_state_from(node, &seen, &reconciler);
    has_readable_copy(node)
        && may_serve_reads(&*node.clock, &seen, &reconciler, &database, time_since_streaming(node))
}

/// The standbys of a volume run no database, so readers are led to the primary. They get no damaged copy.
fn has_readable_copy(node: &Node) -> bool {
    node.config().volume.is_none() && node.damage().is_none()
}

/// How long ago the database was last seen streaming. `None`: not since the start of the agent or the last
/// promotion.
fn time_since_streaming(node: &Node) -> Option<Duration> {
    let streamed = *node.last_streaming.borrow();
    streamed.map(|at| node.clock.now().since(at))
}

/// Whether readers may use this standby. A standby that only waits for its next primary stays readable. A
/// standby that has not streamed yet may have been a primary: its log may end with commits that no other node
/// has, and a rewind may soon undo them.
fn may_serve_reads(
    clock: &dyn Clock,
    seen: &Inspection,
    reconciler: &ReconcilerState,
    database: &DatabaseState,
    streamed: Option<Duration>,
) -> bool {
    let is_standby = match seen.process {
        ProcessState::Running => seen.role == Some(Role::Standby),
        // A busy database may answer the agent late, or have no connection left for it. If its readers were
        // sent away each time, all of their sessions would end.
        ProcessState::Hung => seen.silent < clock.patient(READABLE_WITHOUT_STREAM),
        ProcessState::Starting | ProcessState::Stopped => false,
    };
    let fit = match (database, streamed) {
        (DatabaseState::Following { streaming: true, .. }, _) => true,
        (DatabaseState::Following { streaming: false, .. }, Some(ago)) => {
            ago < clock.patient(READABLE_WITHOUT_STREAM)
        }
        (DatabaseState::Sealed, streamed) => streamed.is_some(),
        _ => false,
    };
    is_standby && reconciler.needs.is_none() && !seen.lacks_rows && fit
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
        verification: node.comparisons.latest.borrow().clone().filter(|_| role == NodeRole::Primary),
        // A single copy has nothing to be compared with.
        proof: (report.data == CopyState::Complete && node.state().members.len() > 1).then_some(report.proof),
        problem: own_problems(node, seen, reconciler).into_iter().next().map(|problem| problem.text),
        agent_version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        sessions: super::sessions::sessions(node),
        round_trip_ms: if role == NodeRole::Primary {
            node.task_metrics.round_trips_ms(node.me())
        } else {
            BTreeMap::new()
        },
        store: store_status(node),
        cpu_percent: *node.replicas.cpu_percent.borrow(),
        speed: node.latencies.speed.borrow().clone(),
        slow: None,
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
    use trine_platform::BootClock;

    use super::*;
    use crate::testing::TestNode;

    /// The machine of the primary lost power. Its database started as a standby, and its log ended with a
    /// commit that no other node had. Readers saw this commit, and then it was rewound.
    #[test]
    fn what_may_have_been_a_primary_is_shown_to_readers_when_it_follows() {
        let seen = Inspection {
            role: Some(Role::Standby),
            ..Inspection::of(CopyState::Complete, ProcessState::Running)
        };
        let readable = |database, streamed| {
            may_serve_reads(&BootClock, &seen, &ReconcilerState::default(), &database, streamed)
        };
        let follows = |streaming| DatabaseState::Following { epoch: Epoch(3), streaming };
        assert!(!readable(DatabaseState::Sealed, None));
        assert!(!readable(follows(false), None));
        assert!(readable(follows(true), None));
        let ago = Some(Duration::from_secs(1));
        assert!(readable(DatabaseState::Sealed, ago));
        assert!(readable(follows(false), ago));
        let ago = Some(READABLE_WITHOUT_STREAM);
        assert!(readable(DatabaseState::Sealed, ago), "it only waits for its next primary");
        assert!(!readable(follows(false), ago));
    }

    #[tokio::test(start_paused = true)]
    async fn an_inspection_from_before_a_promotion_is_no_proof_of_streaming() {
        let t = TestNode::new("n1").await;
        t.engine.change(|seen| seen.streaming = true);
        t.node.inspect().await;
        assert!(time_since_streaming(&t.node).is_some());
        t.node.serving.begin(Epoch(3), t.node.clock.now());
        t.node.last_streaming.send_replace(None);
        t.node.inspect().await;
        assert_eq!(time_since_streaming(&t.node), None);
    }

    /// A database that does not start may write several pages, and every node stores what is reported.
    #[tokio::test(start_paused = true)]
    async fn a_long_reason_is_shortened_before_it_is_reported() {
        let t = TestNode::new("n1").await;
        t.node.update_reconciler(|r| r.failed = Some((Epoch(5), "x".repeat(16 << 10))));
        let (_, why) = own_report(&t.node).report.failed.unwrap();
        assert!(why.len() <= MAX_REASON_LENGTH, "{} bytes", why.len());
    }

    #[test]
    fn one_late_answer_ends_no_session_of_a_reader() {
        let late = |silent| Inspection { silent, ..Inspection::of(CopyState::Complete, ProcessState::Hung) };
        let second = Duration::from_secs(1);
        let readable = |silent, database: &DatabaseState, streamed| {
            may_serve_reads(&BootClock, &late(silent), &ReconcilerState::default(), database, streamed)
        };
        let follows = DatabaseState::Following { epoch: Epoch(3), streaming: false };
        for standby in [follows, DatabaseState::Sealed] {
            assert!(readable(second, &standby, Some(second)), "{standby}");
            assert!(!readable(READABLE_WITHOUT_STREAM, &standby, Some(second)), "{standby}");
            assert!(!readable(second, &standby, None), "{standby}: it may have been a primary");
        }
        assert!(!readable(second, &DatabaseState::Primary { epoch: Epoch(3) }, Some(second)));
    }
}

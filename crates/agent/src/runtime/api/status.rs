//! The status of the whole cluster, as one node sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trine_api::{
    Endpoints, EventView, Health, NodeRole, NodeState, NodeStatus, RequestState, RequestStatus, Sessions,
    SettingsView, Status, SyncStatus,
};
use trine_config::{Config, MemberConfig, Ports};
use trine_engine_core::OffsetUnit;
use trine_protocol::{
    AlarmKind, ClusterState, Durability, Event, NodeName, OperationKind as Kind, OperationStage,
    ServiceReport, SyncSetting, sync_setting,
};

use crate::failover::controller::{are_votes_settled, vote_problems};
use crate::features::{alarms, availability, replicas, site};
use crate::runtime::node::Node;
use crate::shared::{ClusterView, StatusSource};

/// The status of the whole cluster, from the controller's latest view and this node's own state.
pub(crate) fn status(node: &Node) -> Status {
    let state = node.state();
    let mut cluster_view = node.cluster_view.borrow().clone();
    if !cluster_view.is_recent(&*node.clock) {
        cluster_view.reports.clear();
    }
    cluster_view.reports.insert(node.me().clone(), crate::runtime::report::own_report(node));
    let rule = state.leadership().map(|h| h.target().clone());
    let is_read_only = node.reconciler.borrow().read_only == Some(state.epoch);
    let answers = node.serving.admits_clients() && !node.serving.waits_for_store() && !is_read_only;
    let writable = answers && node.admits_writers() && is_writable(&state, &cluster_view);
    let end = state.primary().and_then(|p| cluster_view.reports.get(p)).and_then(|a| a.report.position);
    let votes = vote_problems(&node.failover);
    let mut nodes = Vec::new();
    for member in &node.config().members {
        let mut shown = match cluster_view.reports.get(&member.name) {
            Some(full_report) => full_report.status.clone(),
            None => unreachable_node(node, member),
        };
        // A node that is not in this node's file has no row of its own.
        let is_here = |about| node.config().member(about).unwrap_or(&node.config().me).name == member.name;
        let of_votes = votes.iter().filter(|(about, _)| is_here(about)).map(|(_, text)| text.clone());
        let of_lists =
            node.settings.files.problems().into_iter().filter(|p| p.other.as_ref() == Some(&member.name));
        let reported = cluster_view.reports.get(&member.name).into_iter().flat_map(|report| &report.problems);
        let own = reported.filter(|p| matches!(p.kind, AlarmKind::Settings | AlarmKind::Lag)).cloned();
        let of_paths = closed_paths(&cluster_view, &node.config().ports, &member.name);
        for differs in of_lists.chain(own).map(|problem| problem.text).chain(of_votes).chain(of_paths) {
            let problem = shown.problem.map(|problem| format!("{problem}; ")).unwrap_or_default();
            shown.problem = Some(problem + &differs);
        }
        // Elections read the cluster's state, whatever a file says.
        shown.priority = state.members.get(&member.name).map_or(shown.priority, |member| member.priority);
        let leads = state.primary() == Some(&member.name);
        shown.sync = rule.as_ref().is_some_and(|r| r.standbys.contains(&member.name));
        shown.slow = state.slow_part(&member.name);
        shown.writable = leads && writable;
        let position = cluster_view.reports.get(&member.name).and_then(|a| a.report.position);
        shown.lag_bytes = match (position, end) {
            (Some(p), Some(end))
                if p.epoch == end.epoch && node.engine.offset_unit() == OffsetUnit::Bytes =>
            {
                OffsetUnit::Bytes.distance(p, end)
            }
            _ => None,
        };
        if leads {
            shown.lag_seconds = Some(0.0);
        }
        nodes.push(shown);
    }
    // The primary's report says whose copies differ.
    let primary = nodes.iter().find(|n| n.writable).and_then(|n| n.verification.as_ref());
    let problems = primary.map(|v| v.problems.clone()).unwrap_or_default();
    for shown in &mut nodes {
        if let Some(differs) = problems.get(&shown.name) {
            let problem = shown.problem.take().map(|problem| format!("{problem}; ")).unwrap_or_default();
            shown.problem = Some(format!("{problem}{differs} (`trine doctor` says what to do)"));
        }
    }
    let config = &node.config();
    let hosts = |port: u16| -> Vec<String> {
        config.members.iter().map(|m| m.socket_address(port).to_string()).collect()
    };
    let replicas = replicas::replica_statuses(&node.replicas);
    let short = cluster_view.reports.values().any(|a| a.report.short_of_room);
    let held_up =
        state.primary().and_then(|p| cluster_view.reports.get(p)).is_some_and(|a| a.status.problem.is_some());
    let stuck = cluster_view.reports.values().any(|a| a.is_replay_stuck);
    let mut reported = cluster_view.reports.values().flat_map(|a| &a.problems);
    let at_risk =
        short || held_up || stuck || !problems.is_empty() || reported.any(|p| p.kind.facts().degrades);
    let troubles = alarms::troubles(&state, &cluster_view);
    let at_risk = at_risk || troubles.iter().any(alarms::degrades);
    let at_risk = at_risk || replicas.iter().any(|replica| replica.problem.is_some());
    let at_risk = at_risk
        || state
            .members
            .keys()
            .any(|member| closed_paths(&cluster_view, &node.config().ports, member).is_some());
    let at_risk = at_risk || !votes.is_empty() || !are_votes_settled(node);
    let takes_clients = writable && !refuses_clients(&state, &cluster_view);
    let health = health(&state, &nodes, takes_clients, at_risk);
    let mut status = Status {
        cluster: config.cluster.clone(),
        cluster_id: config.cluster_id.clone(),
        engine: config.engine.kind.as_str().to_owned(),
        epoch: state.epoch.0,
        primary: state.primary().cloned(),
        health,
        verdict: None,
        paused: state.paused.clone(),
        paused_until_ms: state.restraints.paused_until_ms,
        caution: state.restraints.caution.clone(),
        avoided_zones: state.restraints.avoided.clone(),
        held_repairs: alarms::held_repairs(node, &state, &nodes, writable),
        rollout: writable.then(|| crate::shared::rollout_status(node, &state)).filter(|r| r.step.is_some()),
        replacement: cluster_view.reports.values().find_map(|report| report.replacement.clone()),
        sync: SyncStatus {
            standbys: rule.iter().flat_map(|r| r.standbys.iter().cloned()).collect(),
            acks: rule.as_ref().map_or(0, |r| r.acks),
        },
        endpoints: Endpoints {
            writer: hosts(config.ports.writer),
            reader: hosts(config.ports.reader),
            instance: hosts(config.ports.instance),
            api: config.api_urls(),
        },
        store: nodes.iter().find(|n| state.primary() == Some(&n.name)).and_then(|n| n.store.clone()),
        nodes,
        replicas,
        autoscaling: replicas::autoscaling_status(&node.replicas, &cluster_view),
        writable: takes_clients,
        leader: node.consensus.leader().borrow().clone(),
        answered_by: Some(node.me().clone()),
        alarms: alarms::alarms(&state),
        troubles,
        availability: availability::summary(&node.availability),
        settings: (!state.members.is_empty()).then(|| settings(&state, config)),
        requests: state.request_log.iter().map(request_status).collect(),
        last_event: state.last_event,
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        operations: state.operations(),
        site: None,
    };
    status.site = site::status(node, &status);
    // The state does not say what the rollout does next, or waits for.
    let step = status.rollout.as_ref().and_then(|rollout| rollout.step.as_ref());
    for operation in status.operations.iter_mut().filter(|o| o.stage == OperationStage::Running) {
        if let (Some(step), Kind::Settings | Kind::Members | Kind::Upgrade) = (step, operation.kind) {
            operation.text = format!("{operation}: {step}");
        }
    }
    let since_ms = cluster_view.reports.values().filter_map(|report| report.unserved_since_ms).min();
    status.verdict = Some(alarms::verdict(&status, since_ms));
    status
}

/// Whether the probes of all nodes that report fail on the open primary. That leaves them to its standbys.
fn refuses_clients(state: &ClusterState, view: &ClusterView) -> bool {
    let is_prober = |name: &NodeName| view.reports.len() == 1 || state.primary() != Some(name);
    view.reports.iter().filter(|(name, _)| is_prober(name)).all(|(_, report)| {
        report.problems.iter().any(|p| matches!(p.kind, AlarmKind::WriterEndpoint | AlarmKind::ReadOnly))
    })
}

/// Says which nodes can't reach `member`, if its agent reports all the same.
fn closed_paths(view: &ClusterView, ports: &Ports, member: &NodeName) -> Option<String> {
    let missing = |port: u16, of: fn(&ServiceReport) -> &BTreeSet<NodeName>| {
        let from: Vec<&str> = view
            .reports
            .iter()
            .filter(|(_, r)| of(&r.service).contains(member))
            .map(|(n, _)| n.as_str())
            .collect();
        (!from.is_empty()).then(|| format!("{} can't connect to port {port} of {member}", from.join(", ")))
    };
    view.reports.get(member)?;
    missing(ports.peer, |s| &s.no_sessions).or_else(|| missing(ports.database, |s| &s.no_log))
}

/// The settings in force. Consensus decides the lease and the durability, whatever this node's file says.
fn settings(state: &ClusterState, config: &Config) -> SettingsView {
    let durability = match state.settings.durability {
        Durability::Strict => "strict",
        Durability::Available => "available",
    };
    SettingsView {
        lease_ms: state.settings.lease_ms,
        durability: durability.to_owned(),
        dns_zone: config.dns.as_ref().map(|dns| dns.zone.clone()),
        notification_targets: config.notify.iter().map(|target| target.name.clone()).collect(),
    }
}

/// Whether commits succeed: the primary serves, and enough of its standbys stream.
fn is_writable(state: &ClusterState, cluster_view: &ClusterView) -> bool {
    let Some(led) = state.leadership().filter(|_| state.is_open()) else { return false };
    let leads = cluster_view.reports.get(&led.primary).is_some_and(|a| a.status.role == NodeRole::Primary);
    let streams = |n: &&NodeName| {
        cluster_view
            .reports
            .get(*n)
            .is_some_and(|a| a.status.role == NodeRole::Standby && a.status.state == NodeState::Running)
    };
    let enough = match sync_setting(state, led.target()) {
        SyncSetting::Wait => false,
        SyncSetting::Alone => true,
        SyncSetting::Any { acks, standbys } => standbys.iter().filter(streams).count() >= acks,
    };
    leads && enough
}

/// The health of the cluster. `at_risk`: something is wrong that the states of the databases do not show.
fn health(state: &ClusterState, nodes: &[NodeStatus], writable: bool, at_risk: bool) -> Health {
    if !writable {
        return Health::Unavailable;
    }
    let all_run = nodes.iter().all(|n| n.state == NodeState::Running);
    let all_sync = nodes.iter().filter(|n| n.voter && n.role == NodeRole::Standby).all(|n| n.sync);
    let settled = state.leadership().is_some_and(|h| h.pending.is_empty() && h.successor.is_none());
    if all_run && all_sync && settled && !at_risk { Health::Healthy } else { Health::Degraded }
}

fn unreachable_node(node: &Node, member: &MemberConfig) -> NodeStatus {
    let waiting = node.disks.waiting_nodes(node.clock.now());
    let waiting = waiting.into_iter().find(|problem| problem.other.as_ref() == Some(&member.name));
    NodeStatus {
        name: member.name.clone(),
        zone: member.zone.clone(),
        address: member.address.to_string(),
        role: NodeRole::None,
        state: NodeState::Unreachable,
        agent_pid: None,
        guard_pid: None,
        database_pid: None,
        database_port: node.config().ports.database,
        data_dir: String::new(),
        data_epoch: None,
        position: None,
        lag_bytes: None,
        lag_seconds: None,
        voter: member.voter,
        priority: member.priority,
        sync: false,
        writable: false,
        progress: None,
        verification: None,
        problem: Some(waiting.map_or_else(|| "no report from its agent".to_owned(), |problem| problem.text)),
        agent_version: None,
        sessions: Sessions::default(),
        round_trip_ms: BTreeMap::new(),
        store: None,
        backup: None,
        cpu_percent: None,
        proof: None,
        flow_delay_ms: None,
        speed: None,
        slow: None,
        resources: None,
    }
}

fn request_status(asked: &trine_protocol::RequestRecord) -> RequestStatus {
    let (state, message) = match &asked.outcome {
        None => (RequestState::Pending, String::new()),
        Some(Ok(())) => (RequestState::Done, String::new()),
        Some(Err(why)) => (RequestState::Failed, why.clone()),
    };
    RequestStatus { number: asked.number, what: asked.text(), state, message }
}

/// Converts an event for the API.
pub(crate) fn event_view(event: &Event) -> EventView {
    let time = i64::try_from(event.at_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    EventView {
        number: event.number,
        time: time.map(|t| t.to_string()).unwrap_or_default(),
        kind: event.kind.as_str().to_owned(),
        epoch: event.epoch.0,
        node: event.about.clone(),
        proposer: Some(event.node.clone()),
        actor: event.actor.clone(),
        text: event.text.clone(),
        evidence: serde_json::to_value(&event.evidence).unwrap_or_default(),
    }
}

/// [`status`] for a feature, which can't see the others.
pub(crate) fn status_source(node: &Arc<Node>) -> StatusSource {
    let node = node.clone();
    Arc::new(move || status(&node))
}

//! The metrics of the cluster, of consensus and of replication.

use trine_api::{Health, NodeState, ReplicaState, ReplicaStatus, Status};
use trine_engine_core::{Measurements, OffsetUnit};

use super::Context;

/// The states that a node can report of itself.
const NODE_STATES: [NodeState; 10] = [
    NodeState::Running,
    NodeState::Starting,
    NodeState::Joining,
    NodeState::Cloning,
    NodeState::Rejoining,
    NodeState::Rebuilding,
    NodeState::Sealed,
    NodeState::Fenced,
    NodeState::Stopped,
    NodeState::Failed,
];

/// Updates the metrics from the status that the API shows.
pub(super) fn update(node: &Context, status: &Status, measured: &Measurements) {
    update_cluster(node, status, measured);
    update_replication(node, status, measured);
    update_store(node, status);
    update_replicas(node, status);
    let metrics = &node.metrics;
    metrics.consensus_leader.set([], flag(node.consensus.is_leader()));
    metrics.consensus_has_leader.set([], flag(status.leader.is_some()));
    metrics.consensus_applied_index.set([], node.consensus.status().applied as f64);
    metrics.lease_seconds.set([], node.state().settings.lease_ms as f64 / 1000.0);
}

fn update_cluster(node: &Context, status: &Status, measured: &Measurements) {
    let (metrics, own) = (&node.metrics, status.node(node.me()));
    let words = [
        status.agent_version.clone(),
        status.engine.clone(),
        measured.version.clone().unwrap_or_default(),
        node.config().me.zone.clone(),
    ];
    metrics.info.replace([(words, 1.0)]);
    metrics.nodes.set([], status.nodes.len() as f64);
    for state in NODE_STATES {
        metrics.node_state.set([state.as_str()], flag(own.is_some_and(|own| own.state == state)));
    }
    for health in [Health::Healthy, Health::Degraded, Health::Unavailable] {
        metrics.health.set([health.as_str()], flag(status.health == health));
    }
    metrics.primary.set([], flag(status.primary.as_ref() == Some(node.me())));
    metrics.sync_member.set([], flag(own.is_some_and(|own| own.sync)));
    metrics.writable.set([], flag(status.writable));
    let follows = node.site().is_some_and(|site| site.stage == trine_protocol::SiteStage::Following);
    metrics.following.set([], flag(follows));
    metrics.source_lag_seconds.replace(node.age_of(&node.site.report.borrow()).map(|age| ([], age)));
    metrics.paused.set([], flag(status.paused.is_some()));
    metrics.caution.set([], flag(status.caution.is_some()));
    metrics.avoided_zones.set([], status.avoided_zones.len() as f64);
    metrics.held_repairs.set([], status.held_repairs.len() as f64);
    metrics.pending_restart.replace(measured.pending_restart.map(|pending| ([], flag(pending))));
    metrics.epoch.set([], status.epoch as f64);
    metrics.last_event.set([], status.last_event as f64);
    let alarms = status.troubles.iter().filter(|trouble| trouble.alarm_since_ms.is_some());
    metrics.alarm.replace(alarms.map(|alarm| ([alarm.id.clone(), alarm.severity.to_string()], 1.0)));
}

fn update_replication(node: &Context, status: &Status, measured: &Measurements) {
    let (metrics, own) = (&node.metrics, status.node(node.me()));
    metrics.streaming.set([], flag(node.inspection.borrow().streaming));
    metrics.sync_standbys.set([], status.sync.standbys.len() as f64);
    metrics.sync_acks_required.set([], status.sync.acks as f64);
    let seconds = own.and_then(|own| own.lag_seconds);
    metrics.replication_lag_seconds.replace(seconds.map(|lag| ([], lag)));
    let bytes = own.and_then(|own| own.lag_bytes);
    metrics.replication_lag_bytes.replace(bytes.map(|lag| ([], lag as f64)));
    metrics.standby_lag_bytes.replace(standby_lags(node, measured));
    let progress = own.and_then(|own| own.progress.as_ref());
    metrics.copy_done_bytes.set([], progress.map_or(0, |copy| copy.done_bytes) as f64);
    metrics.copy_total_bytes.set([], progress.and_then(|copy| copy.total_bytes).unwrap_or_default() as f64);
}

fn update_store(node: &Context, status: &Status) {
    let (metrics, store) = (&node.metrics, status.store.as_ref());
    metrics.store_behind_seconds.replace(store.map(|store| ([], store.behind_seconds)));
    metrics
        .store_behind_bytes
        .replace(store.and_then(|store| store.behind_bytes).map(|bytes| ([], bytes as f64)));
    let last_backup = store.and_then(|store| store.last_backup_ms);
    metrics.store_last_backup_timestamp_seconds.replace(last_backup.map(|ms| ([], ms as f64 / 1000.0)));
    let verified = store.and_then(|store| store.last_verified_ms);
    metrics.store_last_verified_timestamp_seconds.replace(verified.map(|ms| ([], ms as f64 / 1000.0)));
}

fn update_replicas(node: &Context, status: &Status) {
    use ReplicaState::{Draining, Serving, Stale, Starting};
    if node.config().store.is_none() {
        return;
    }
    let (metrics, autoscaling) = (&node.metrics, status.autoscaling.as_ref());
    for state in [Starting, Serving, Stale, Draining] {
        let count = status.replicas.iter().filter(|replica| replica.state == state).count();
        metrics.replicas.set([state.as_str()], count as f64);
    }
    let each = |value: fn(&ReplicaStatus) -> Option<f64>| {
        status.replicas.iter().filter_map(move |replica| Some(([replica.name.to_string()], value(replica)?)))
    };
    metrics.replica_staleness_seconds.replace(each(|replica| replica.staleness_seconds));
    metrics.replica_sessions.replace(each(|replica| Some(replica.connections.into())));
    metrics.replica_weight.replace(each(|replica| Some(replica.weight)));
    metrics.autoscaling_desired_replicas.replace(autoscaling.map(|a| ([], a.desired as f64)));
    metrics.autoscaling_load_ratio.replace(autoscaling.and_then(|a| Some(([], a.value? / a.target))));
}

/// On a primary: how far each standby is behind.
fn standby_lags(node: &Context, measured: &Measurements) -> Vec<([String; 2], f64)> {
    let seen = node.inspection.borrow();
    let Some(end) = seen.position.filter(|_| node.engine.offset_unit() == OffsetUnit::Bytes) else {
        return Vec::new();
    };
    let mut lags = Vec::new();
    for (name, standby) in &seen.standbys {
        let behind = |offset: u64| end.offset.saturating_sub(offset);
        let unsent = measured.unsent_log.as_ref().and_then(|unsent| unsent.get(name).copied());
        let stages = [
            ("sent", unsent),
            ("flushed", standby.flushed.map(behind)),
            ("replayed", standby.replayed.map(behind)),
        ];
        for (stage, lag) in stages {
            lags.extend(lag.map(|lag| ([name.to_string(), stage.to_owned()], lag as f64)));
        }
    }
    lags
}

/// A yes as 1, and a no as 0.
pub(super) fn flag(is_so: bool) -> f64 {
    f64::from(u8::from(is_so))
}

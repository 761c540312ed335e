//! Tells this node's autoscaler about the replicas and their load. Every node does this, so that a new leader
//! of consensus can go on at once.

use trine_api::{ReplicaState, ReplicaStatus};
use trine_autoscaling::{ObservedPhase, ObservedReplica, ReaderLoad, ScalingMetric};
use trine_platform::CpuMeter;
use trine_protocol::AlarmKind;

use super::registry::Registration;
use super::{Context, INTERVAL};

/// Measures once a second. Returns if the autoscaling is not configured.
pub(super) async fn observe(node: &Context) {
    let mut meter = CpuMeter::default();
    loop {
        node.ticks.wait(INTERVAL).await;
        let Some(policy) = node.config().autoscaling.as_ref().map(|config| config.policy) else { return };
        let metric = policy.metric;
        node.registry.autoscaler(|autoscaler| autoscaler.set_policy(policy));
        node.registry
            .cpu_percent
            .send_replace((metric == ScalingMetric::Cpu).then(|| meter.percent()).flatten());
        let (now, max_lag) = (node.clock.now(), node.config().endpoint.reader_max_lag);
        let mut reporting: Vec<Registration> = node.registry.registered.lock().values().cloned().collect();
        reporting.retain(|r| !r.is_silent(now));
        let statuses: Vec<ReplicaStatus> = reporting.iter().map(|r| r.status(now, max_lag)).collect();
        let observed: Vec<ObservedReplica> = reporting.iter().zip(&statuses).map(observed).collect();
        let direct = reporting.iter().map(|r| f64::from(r.report.direct_connections)).sum();
        let load = reader_load(node, metric, &statuses, direct);
        node.registry.autoscaler(|autoscaler| autoscaler.observe(now, &observed, load));
        let problem = node.registry.autoscaler(|autoscaler| autoscaler.problem()).flatten();
        let problem = problem.filter(|_| node.consensus.is_leader());
        node.problems.set(AlarmKind::Autoscaling, problem);
    }
}

fn observed((registration, status): (&Registration, &ReplicaStatus)) -> ObservedReplica {
    let phase = match status.state {
        _ if registration.is_obsolete => ObservedPhase::Obsolete,
        ReplicaState::Starting => ObservedPhase::Starting,
        ReplicaState::Serving => ObservedPhase::Serving,
        ReplicaState::Stale | ReplicaState::Unknown => ObservedPhase::Stale,
        ReplicaState::Draining => ObservedPhase::Draining,
    };
    ObservedReplica { name: status.name.clone(), phase, connections: status.connections }
}

/// The present load. `direct`: the sessions of the replicas that have not come through a node. `None`: a part
/// of the load is not known.
fn reader_load(
    node: &Context,
    metric: ScalingMetric,
    replicas: &[ReplicaStatus],
    direct: f64,
) -> Option<ReaderLoad> {
    let (state, view) = (node.state(), node.cluster_view.borrow().clone());
    if !view.is_recent(&*node.clock) {
        return None;
    }
    let standbys =
        view.reports.iter().filter(|(name, report)| report.readable && state.primary() != Some(*name));
    let serving = replicas.iter().filter(|replica| replica.state == ReplicaState::Serving);
    // The endpoints also count the clients that wait, and those that read on the primary.
    let sessions =
        view.reports.values().map(|report| report.status.sessions.reader as f64).sum::<f64>() + direct;
    let total = match metric {
        ScalingMetric::Connections => sessions,
        ScalingMetric::Cpu => {
            let of_standbys = standbys.clone().map(|(_, report)| report.status.cpu_percent);
            of_standbys.chain(serving.clone().map(|replica| replica.cpu_percent)).sum::<Option<f64>>()?
        }
    };
    Some(ReaderLoad {
        total,
        standbys: standbys.count(),
        replicas: serving.count(),
        has_sessions: sessions > 0.0,
    })
}

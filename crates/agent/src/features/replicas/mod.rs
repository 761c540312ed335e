//! The cluster's side of the read replicas.
//!
//! A replica reports to the API of every node once a second (`registration.rs`). Each node keeps the replicas
//! that serve in the route of its own reader endpoint (`routing.rs`), and measures the load of the readers
//! (`load.rs`). The leader of consensus adds and removes replicas (`scaling.rs`).
//!
//! A replica is no member. It has no certificate of the cluster, and no commit or failover depends on it.

mod context;
mod load;
mod records;
mod registration;
mod registry;
mod routing;
mod scaling;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_api::{AutoscalingStatus, ReplicaState, ReplicaStatus, UpgradeStage};
use trine_platform::RelayThreads;
use trine_protocol::{AlarmKind, upgrade_order};

use crate::shared::ClusterView;
use registry::Registration;

pub(crate) use context::Context;
pub(crate) use registration::answer_report;
pub(crate) use registry::{ReplicaRegistry, weight_of_lag};

/// The pause before the tasks start again after a defect.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The period of the tasks, while there are replicas or an autoscaling. Otherwise the tasks do not wake up.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs the tasks for the read replicas on `threads`, apart from the tasks with real-time priority. Never
/// returns.
pub(crate) async fn run_replicas(node: Arc<Context>, threads: RelayThreads) {
    if node.config().store.is_none() {
        return std::future::pending().await;
    }
    loop {
        let node = node.clone();
        let tasks = async move {
            tokio::join!(routing::keep_route(&node), load::observe(&node), scaling::scale(&node));
        };
        if let Err(error) = threads.run(Box::pin(tasks)).await {
            tracing::error!(%error, "internal error: the tasks for the read replicas start again");
        }
        sleep(RESTART_PAUSE).await;
    }
}

/// The replicas that report to this node, by name.
pub(crate) fn replica_statuses(node: &Context) -> Vec<ReplicaStatus> {
    let (now, max_lag) = (node.clock.now(), node.config().endpoint.reader_max_lag);
    let state = node.state();
    if upgrade_order(&state).is_some_and(|order| order.stage == UpgradeStage::Converting) {
        node.registry.converted_at.send_replace(Some(now));
    }
    let since_upgrade =
        node.registry.converted_at.borrow().filter(|_| state.is_open()).map(|at| now.since(at));
    let is_undecided = node.reads_strongly() && node.config().chosen_strong_reads().is_none();
    let status = |registration: &Registration| {
        let mut status = registration.status(now, max_lag);
        if is_undecided {
            status
                .problem
                .get_or_insert_with(|| format!("it gets no readers: {}", trine_config::REPLICA_CHOICE));
        }
        // Its log has ended, and with it the changes of passwords and rights.
        let is_older = |age: f64| since_upgrade.is_some_and(|since| age > since.as_secs_f64());
        if status.state == ReplicaState::Serving && status.staleness_seconds.is_some_and(is_older) {
            (status.state, status.weight) = (ReplicaState::Stale, 0.0);
            status.problem = Some("its data is from before the major upgrade".to_owned());
        }
        status
    };
    node.registry.registered.lock().values().map(status).collect()
}

/// The state of the autoscaling. `None`: it is not configured.
pub(crate) fn autoscaling_status(node: &Context, cluster_view: &ClusterView) -> Option<AutoscalingStatus> {
    let policy = node.config().autoscaling.as_ref()?.policy;
    // Only the node that runs the hooks knows their errors.
    let mut problems = cluster_view.reports.values().flat_map(|report| &report.problems);
    let problem = problems.find(|p| p.kind == AlarmKind::Autoscaling).map(|p| p.text.clone());
    node.registry.autoscaler(|autoscaler| AutoscalingStatus {
        metric: policy.metric.as_str().to_owned(),
        target: policy.target.into(),
        value: autoscaler.value(),
        min: policy.min,
        max: policy.max,
        desired: autoscaler.desired(),
        awaited: autoscaler.awaited(),
        problem,
    })
}

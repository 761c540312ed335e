//! Answers health checks. Everything is read from memory at the moment of the request, so that a task that
//! hangs can neither delay an answer nor make it wrong.

use std::collections::BTreeSet;

use serde_json::Value;
use trine_api::{HealthView, NodeHealth, PatroniDocument, PlatformView, ServingRole, StandbyHealth};
use trine_endpoint::{Destination, Permit as _, Route, Target};
use trine_engine_core::{Inspection, ProcessState, Role};
use trine_protocol::{CopyState, NodeName, Obstacle, Position, admit_outside_stop};

use super::control::NodeControl;
use super::patroni;
use crate::failover::lease::has_pulse;
use crate::features::endpoints::is_relieved_of_readers;
use crate::runtime::node::Node;
use crate::shared::{is_readable, primary_permit};

impl NodeHealth for NodeControl {
    fn health(&self) -> HealthView {
        health(&self.0)
    }

    fn platform(&self) -> PlatformView {
        platform(&self.0)
    }

    fn patroni(&self, document: PatroniDocument) -> Value {
        match document {
            PatroniDocument::Node => patroni::node(&self.0),
            PatroniDocument::Cluster => patroni::cluster(&self.0),
            PatroniDocument::History => patroni::history(&self.0),
        }
    }
}

fn health(node: &Node) -> HealthView {
    let seen = node.inspection.borrow().clone();
    // The guard reports the end of the database at once, before the next inspection.
    let process = *node.engine.process().borrow();
    let database_runs = seen.process == ProcessState::Running && process != ProcessState::Stopped;
    let epoch = node.state().epoch;
    let is_primary = || primary_permit(node, epoch).is_some();
    let is_open = !node.endpoints.ports.is_closing.load(std::sync::atomic::Ordering::Relaxed);
    HealthView {
        zone: node.config().me.zone.clone(),
        is_alive: has_pulse(&node.failover),
        database_runs,
        role: match seen.role {
            _ if !is_open => ServingRole::None,
            _ if database_runs && is_primary() => ServingRole::Primary,
            Some(Role::Standby) if database_runs => ServingRole::Standby(standby_health(node, &seen)),
            _ => ServingRole::None,
        },
        writer_leads: is_open && leads(node, &node.endpoints.routes.writer.borrow(), is_primary),
        reader_leads: is_open
            && leads(node, &node.endpoints.routes.reader.borrow(), || is_primary() || is_readable(node)),
    }
}

fn platform(node: &Node) -> PlatformView {
    let (state, me, mut view) = (node.state(), node.me(), PlatformView::default());
    let (mut answering, mut following) = (BTreeSet::new(), BTreeSet::new());
    let mut is_reached = true;
    {
        let cluster = node.cluster_view.borrow();
        for (name, full) in cluster.reports.iter().filter(|_| cluster.is_recent(&*node.clock)) {
            answering.insert(name.clone());
            following.extend(full.site.iter().filter(|site| site.is_ready).map(|_| name.clone()));
            is_reached &= name == me || node.failover.paths.is_reached_by(name);
        }
    }
    view.is_unreached = !is_reached || answering.is_empty();
    view.follows_source = if state.holds_elections() {
        node.site.report.borrow().is_ready
    } else {
        !node.admits_writers() && node.serving.epoch() == Some(state.epoch) && node.serving.valid()
    };
    view.has_refused_settings = node.settings.files.refusal.get().is_some();
    // Such a node has no vote, unless it is about to found the cluster.
    let is_empty = state.members.is_empty() && node.inspection.borrow().copy == CopyState::Missing;
    let is_idle = is_empty || node.reconciler.borrow().start_failure().is_some();
    view.stop = Some(
        match admit_outside_stop(&state, &node.readiness(&state), [&answering, &following], me, is_idle) {
            Ok(()) if is_idle || state.holds_elections() && !view.follows_source => (true, "idle"),
            Ok(()) => (true, "spare"),
            Err(Obstacle::Paused) => (false, "paused"),
            Err(Obstacle::Cautious(_)) => (false, "cautious"),
            Err(Obstacle::UnderWay(_) | Obstacle::PrimaryChanges | Obstacle::RuleChanges) => (false, "busy"),
            Err(_) => (false, "needed"),
        },
    );
    view
}

fn standby_health(node: &Node, seen: &Inspection) -> StandbyHealth {
    let state = node.state();
    let end = state.primary().and_then(|primary| {
        let cluster_view = node.cluster_view.borrow();
        cluster_view.recent_report(&*node.clock, primary)?.report.position
    });
    let lag = |offset: Option<u64>| {
        node.engine.offset_unit().distance(Position { epoch: state.epoch, offset: offset? }, end?)
    };
    StandbyHealth {
        is_readable: is_readable(node) && !is_relieved_of_readers(node, &node.endpoints.routes, node.me()),
        is_streaming: seen.streaming,
        is_sync: state.leadership().is_some_and(|led| led.target().standbys.contains(node.me())),
        receive_lag: lag(seen.received),
        apply_lag: lag(seen.replayed),
    }
}

/// Whether an endpoint with this route leads to a database. `serves` says whether this node's own database
/// serves the endpoint.
fn leads(node: &Node, route: &Route, serves: impl Fn() -> bool) -> bool {
    if route.has_open_replica() {
        return true;
    }
    let Destination::To(targets) = &route.destination else { return false };
    targets.iter().any(|target| match target {
        Target::Local => serves(),
        Target::Remote(name) => is_heard(node, name) && node.failover.paths.takes_sessions(name),
        Target::Replica(_) => false,
    })
}

/// Whether the controller heard from `name` a short time ago, and this node from the controller.
fn is_heard(node: &Node, name: &NodeName) -> bool {
    let cluster_view = node.cluster_view.borrow();
    cluster_view.is_current(&*node.clock) && cluster_view.reports.contains_key(name)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;
    use trine_protocol::Epoch;

    use super::*;
    use crate::runtime::report::own_report;
    use crate::shared::ClusterView;
    use crate::testing::{POSITION, TestNode, name};

    /// A node that leads epoch 5 for one minute. Its endpoint leads to its own database.
    async fn primary() -> TestNode {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        t.node.endpoints.routes.writer.send_replace(Route::local(Epoch(5)));
        assert_eq!((health(&t.node).role, health(&t.node).writer_leads), (ServingRole::Primary, true));
        t
    }

    /// No task of the agent runs here, so nothing notices the end of the lease, except the request itself.
    #[tokio::test(start_paused = true)]
    async fn a_primary_is_none_from_the_moment_at_which_its_lease_ends() {
        let t = primary().await;
        sleep(Duration::from_secs(59)).await;
        assert_eq!(health(&t.node).role, ServingRole::Primary);
        sleep(Duration::from_secs(1)).await;
        let view = health(&t.node);
        assert_eq!((view.role, view.writer_leads, view.database_runs), (ServingRole::None, false, true));
        assert!(!view.is_alive, "the task for the pulse does not run");
    }

    #[tokio::test(start_paused = true)]
    async fn a_primary_whose_database_ends_or_hangs_serves_nobody() {
        for process in [ProcessState::Stopped, ProcessState::Hung] {
            let t = primary().await;
            t.engine.change(|seen| seen.process = process);
            if process == ProcessState::Hung {
                // Only an inspection notices this.
                t.node.inspect().await;
            }
            let view = health(&t.node);
            assert_eq!((view.role, view.database_runs, view.is_alive), (ServingRole::None, false, true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_epoch_that_is_not_open_or_is_over_has_no_primary() {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        t.consensus.begin_epoch(6);
        assert_eq!(health(&t.node).role, ServingRole::None);
        t.consensus.elect("n1", POSITION);
        t.node.serving.begin(Epoch(6), t.node.clock.now() + Duration::from_secs(60));
        t.node.failover.update_reconciler(|r| r.leading = Some(Epoch(6)));
        assert_eq!(health(&t.node).role, ServingRole::None, "no commit has passed the sync rule");
        t.consensus.open();
        assert_eq!(health(&t.node).role, ServingRole::Primary);
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_knows_its_lag_only_while_it_hears_of_the_primary() {
        let t = TestNode::new("n1").await;
        t.consensus.begin_epoch(5);
        t.consensus.elect("n2", POSITION);
        t.consensus.open();
        t.engine.change(|seen| {
            (seen.process, seen.role, seen.streaming) = (ProcessState::Running, Some(Role::Standby), true);
            (seen.received, seen.replayed) = (Some(POSITION.offset - 1), Some(POSITION.offset - 3));
        });
        t.node.inspect().await;
        t.node.failover.update_reconciler(|r| r.following = Some(Epoch(5)));
        t.node.endpoints.routes.writer.send_replace(Route::remote(Epoch(5), name("n2")));
        let standby = |receive_lag, apply_lag| {
            let (is_readable, is_streaming, is_sync) = (true, true, true);
            ServingRole::Standby(StandbyHealth { is_readable, is_streaming, is_sync, receive_lag, apply_lag })
        };
        assert_eq!((health(&t.node).role, health(&t.node).writer_leads), (standby(None, None), false));

        let primary = TestNode::new("n2").await;
        let reports = [(name("n2"), own_report(&primary.node))].into();
        let at = Some(t.node.clock.now());
        t.node.cluster_view.send_replace(ClusterView { from: Some(name("n3")), reports, at });
        assert_eq!((health(&t.node).role, health(&t.node).writer_leads), (standby(Some(1), Some(3)), true));
        sleep(ClusterView::MAX_SILENCE).await;
        assert_eq!((health(&t.node).role, health(&t.node).writer_leads), (standby(None, None), false));
    }
}

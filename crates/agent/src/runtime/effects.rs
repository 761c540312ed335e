//! Connects the driver of the operations, and the tasks for the sites, to a node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use trine_protocol::{Change, ClusterState, Epoch, NodeName, Position, Replacement};
use trine_store::SiteAccess;

use super::node::Node;
use crate::features::operations::{Driver, Effects, Situation};
use crate::features::{notifications, replacement, rotation, site};
use crate::shared::FenceReason;

pub(super) fn driver(node: &Arc<Node>) -> Driver {
    Driver {
        me: node.me().clone(),
        consensus: node.consensus.clone(),
        clock: node.clock.clone(),
        effects: node.clone(),
        slow_successor: node.slowness.slow_successor.subscribe(),
        progress: node.operations.clone(),
    }
}

#[async_trait]
impl Effects for Node {
    fn look(&self) -> Situation {
        let waiting = self.disks.waiting_nodes(self.clock.now());
        Situation {
            view: self.failover.reports.fresh(),
            policy: self.claim.is_none().then(|| self.config().replace.policy),
            without_state: waiting.into_iter().filter_map(|problem| problem.other).collect(),
            next_second: self.ticks.next(Duration::from_secs(1)),
        }
    }

    async fn record(&self, change: Change) -> Result<(), String> {
        crate::shared::propose(self, None, change).await.map(drop).map_err(|error| error.message)
    }

    async fn prepare_switchover(&self, state: &ClusterState, to: Option<&NodeName>) -> Result<(), String> {
        super::api::prepare_switchover(self, state, to).await.map_err(|error| error.message)
    }

    async fn ask_observer(&self, action: &str, about: &NodeName, because: &str) -> Result<(), String> {
        notifications::ask(&self.notifications, action, about, because).await
    }

    async fn provide_machine(&self, of: &Replacement) -> Result<(), String> {
        replacement::provide_machine(&self.replacement, of).await
    }
}

#[async_trait]
impl site::Effects for Node {
    fn fence(self: Arc<Self>, epoch: Epoch, why: &str) {
        crate::failover::lease::fence(&self.failover, epoch, FenceReason::Epoch, why);
    }

    fn is_sealed_at(&self, epoch: Epoch, position: Position) -> bool {
        self.reconciler.borrow().sealed == Some((epoch, Some(position)))
    }

    fn has_disks(&self) -> bool {
        self.disks.missing.borrow().is_none()
    }

    async fn passwords(&self) -> SiteAccess {
        let (secrets, mut access) = (self.rotation.secrets(), SiteAccess::default());
        access.other_superusers =
            self.rotation.known.history.lock().await.other_superusers(&secrets.superuser_password);
        (access.superuser, access.app) = (secrets.superuser_password.clone(), secrets.app_password.clone());
        access
    }

    async fn adopt_passwords(&self, state: &ClusterState, of: &SiteAccess) -> Result<bool, String> {
        rotation::adopt_passwords(&self.rotation, state, of).await
    }
}

//! Connects the driver of the operations, and the tasks for the sites, to a node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use trine_protocol::{Change, ClusterState, Epoch, FeatureLevel, NodeName, Position, Replacement};
use trine_store::SiteAccess;

use crate::node::{FenceReason, Node};
use crate::operations::{Driver, Effects, Situation};

pub(super) fn driver(node: &Arc<Node>) -> Driver {
    Driver {
        me: node.me().clone(),
        consensus: node.consensus.clone(),
        clock: node.clock.clone(),
        effects: node.clone(),
        slow_successor: node.operations.slow_successor.subscribe(),
        progress: node.operations.progress.clone(),
    }
}

#[async_trait]
impl Effects for Node {
    fn look(&self) -> Situation {
        let replaces = self.claim.is_none() && self.state().level >= FeatureLevel::SPECIFICATION;
        let waiting = self.disks.waiting_nodes(self.clock.now());
        Situation {
            view: self.reports.fresh(),
            policy: replaces.then(|| self.config().replace.policy),
            without_state: waiting.into_iter().filter_map(|problem| problem.other).collect(),
            next_second: self.ticks.next(Duration::from_secs(1)),
        }
    }

    async fn record(&self, change: Change) -> Result<(), String> {
        crate::operator::propose(self, None, change).await.map(drop).map_err(|error| error.message)
    }

    async fn prepare_switchover(&self, state: &ClusterState, to: Option<&NodeName>) -> Result<(), String> {
        crate::operator::prepare_switchover(self, state, to).await.map_err(|error| error.message)
    }

    async fn ask_observer(&self, action: &str, about: &NodeName, because: &str) -> Result<(), String> {
        crate::observer::ask(self, action, about, because).await
    }

    async fn provide_machine(&self, of: &Replacement) -> Result<(), String> {
        crate::replacement::provide_machine(self, of).await
    }
}

#[async_trait]
impl crate::site::Effects for Node {
    fn fence(self: Arc<Self>, epoch: Epoch, why: &str) {
        crate::lease::fence(&self, epoch, FenceReason::Epoch, why);
    }

    fn is_sealed_at(&self, epoch: Epoch, position: Position) -> bool {
        self.reconciler.borrow().sealed == Some((epoch, Some(position)))
    }

    fn has_disks(&self) -> bool {
        self.disks.missing.borrow().is_none()
    }

    async fn passwords(&self) -> SiteAccess {
        let (secrets, mut access) = (self.secrets(), SiteAccess::default());
        access.other_superusers =
            self.rotation.history.lock().await.other_superusers(&secrets.superuser_password);
        (access.superuser, access.app) = (secrets.superuser_password.clone(), secrets.app_password.clone());
        access
    }

    async fn adopt_passwords(&self, state: &ClusterState, of: &SiteAccess) -> Result<bool, String> {
        crate::operator::adopt_passwords(self, state, of).await
    }
}

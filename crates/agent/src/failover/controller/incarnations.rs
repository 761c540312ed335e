//! What the nodes do while they have different incarnations, after a restore in place.
//!
//! # Invariants
//! - Nodes of different incarnations can't call each other, so no vote, no lease and no data passes.
//! - A restored cluster is created only after a majority of the voters has left the older incarnations. So no
//!   older incarnation has a majority from then on, unless a person reforms it with `--accept-data-loss`.
//! - A node leaves its incarnation by itself only for a higher one whose cluster is created. So a restore
//!   that was given up takes no node from the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

use crate::failover::Failover;
use crate::incarnation::{IncarnationSwitch, SwitchError};
use crate::restart::RestartReason;
use crate::shared::Core;

/// How long another node may take to answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two rounds of questions.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What a node tells the nodes of other incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Greeting {
    incarnation: u64,
    /// Whether the cluster of this incarnation is created.
    is_created: bool,
}

impl Greeting {
    fn replaces(self, incarnation: u64) -> bool {
        self.is_created && self.incarnation > incarnation
    }
}

/// This node's greeting.
pub(crate) fn own_greeting(node: &Core) -> Greeting {
    Greeting { incarnation: node.config().incarnation, is_created: !node.state().members.is_empty() }
}

/// Compares the incarnations of the nodes that refuse calls with this node's.
#[derive(Debug, Default)]
pub(super) struct IncarnationCheck {
    /// The last greeting of each node. The log says each difference once.
    seen: BTreeMap<NodeName, Greeting>,
}

impl IncarnationCheck {
    /// Restarts the agent if a restore has replaced its cluster. Returns the difference, for people.
    pub(super) async fn compare(&mut self, node: &Failover, other: &NodeName) -> Option<String> {
        let own = node.config().incarnation;
        let theirs = node.peers.greet::<Greeting>(other).await.ok().filter(|g| g.incarnation != own)?;
        let incarnation = theirs.incarnation;
        let text = if theirs.replaces(own) {
            join(node, incarnation)
        } else if incarnation > own {
            format!(
                "{other} waits with a restore in place. To go on with it, stop the agent of {}, and run \
                 `trine restore --in-place --join {incarnation}` there",
                node.me()
            )
        } else {
            format!(
                "{other} has the data from before a restore in place. Unless it joins by itself, stop its \
                 agent, and run `trine restore --in-place --join {own}` there"
            )
        };
        if self.seen.insert(other.clone(), theirs) != Some(theirs) {
            tracing::warn!(node = %other, text, "another node has another incarnation");
        }
        Some(text)
    }
}

/// Requests the restart that joins `incarnation`, if the node's folders can be moved. Returns a text for
/// people.
fn join(node: &Failover, incarnation: u64) -> String {
    if let Err(SwitchError::MountPoint(path)) = IncarnationSwitch::check(&node.config()) {
        return format!(
            "the cluster was restored in place, but {} can't move the mount point {} aside. Stop its agent, \
             unmount this directory for good, and run `trine restore --in-place --join {incarnation}` there",
            node.me(),
            path.display()
        );
    }
    node.restart.send_replace(Some(RestartReason::Restored { incarnation }));
    format!("the cluster was restored in place: this node joins the incarnation {incarnation}")
}

/// Waits until a majority of the voters has this node's incarnation. Only such nodes answer a call.
pub(crate) async fn wait_for_majority(node: &Core) {
    loop {
        let config = node.config();
        let answers = config.voters().map(|voter| async {
            voter.name == *node.me()
                || node
                    .peers
                    .call::<_, u64>(&voter.name, "cluster/generation", &(), CALL_TIMEOUT)
                    .await
                    .is_ok()
        });
        let answers = futures::future::join_all(answers).await;
        if 2 * answers.iter().filter(|has_joined| **has_joined).count() > answers.len() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    #[test]
    fn only_a_later_restore_that_a_majority_has_joined_replaces_a_cluster() {
        assert!(Greeting { incarnation: 8, is_created: true }.replaces(7));
        assert!(!Greeting { incarnation: 8, is_created: false }.replaces(7));
        assert!(!Greeting { incarnation: 6, is_created: true }.replaces(7));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_without_a_mount_point_restarts_to_join() {
        let t = TestNode::new("n1").await;
        assert!(join(&t.node.failover, 97).contains("joins the incarnation 97"));
        assert!(matches!(
            *t.node.failover.restart.borrow(),
            Some(RestartReason::Restored { incarnation: 97 })
        ));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_alone_creates_no_restored_cluster() {
        let t = TestNode::new("n1").await;
        assert!(tokio::time::timeout(Duration::from_secs(60), wait_for_majority(&t.node)).await.is_err());
    }
}

//! The reasons for a restart of the agent within its process.

use std::sync::Arc;

use trine_protocol::{Actor, ClusterState};

/// The reason why the agent restarts within its process.
#[derive(Debug, Clone)]
pub enum RestartReason {
    /// This node's vote is over: another node belongs to a newer consensus group, or this node's state has
    /// gone back in time.
    Superseded,
    /// The rollout has ordered the restart. The installed program is to replace this process.
    Ordered,
    /// The cluster was restored in place without this node. The node joins it in a new process.
    Restored {
        /// The incarnation of the restored cluster.
        incarnation: u64,
    },
    /// An operator has given up the majority of the voters. This node begins a new consensus group.
    Reform {
        /// The state of the new group.
        state: Arc<ClusterState>,
        /// The operator.
        actor: Option<Actor>,
    },
}

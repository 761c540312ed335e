//! Has a node rebuilt whose data differs from that of the others.

use trine_protocol::{ClusterState, Disruption, NodeName, OperatorRequest, admit};

use super::Context;
use crate::features::notifications;
use crate::shared::disrupt;

/// Requests a new copy in the place of one that differs. The error says what holds it.
pub(super) async fn repair(node: &Context, whose: &NodeName) -> Result<(), String> {
    let admitted = |state: &ClusterState| {
        admit(state, &node.readiness(state), Disruption::Repair(whose)).map_err(|why| why.to_string())
    };
    admitted(&node.state())?;
    notifications::ask(&node.notifications, "rebuild", whose, "its copy differs from the others").await?;
    let state = node.state();
    let request = state.new_request(OperatorRequest::Rebuild { node: whose.clone() });
    disrupt(node, None, admitted(&state)?, request).await.map(drop).map_err(|error| error.message)
}

//! What the requests of all features need: the present state, the checks, and the proposal to consensus.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_api::{Accepted, ApiError};
use trine_protocol::{
    Actor, ApplyOutcome, Change, ClusterState, Command, Disruption, DisruptionPermit, NodeName, Obstacle,
    Readiness, admit,
};

use super::Core;

/// How long consensus may take to return the present state.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the cluster's present state from consensus.
pub(crate) async fn read_state(node: &Core) -> Result<Arc<ClusterState>, ApiError> {
    node.consensus.read(READ_TIMEOUT).await.map_err(|error| {
        tracing::info!(%error, "consensus did not answer");
        ApiError::no_majority(
            "too few voters answer: the cluster can't decide safely, and nothing was changed",
        )
    })
}

/// The cluster's state as this node knows it.
///
/// # Errors
/// This node has not joined the cluster yet.
pub(crate) fn joined_state(node: &Core) -> Result<Arc<ClusterState>, ApiError> {
    let state = node.state();
    if state.members.is_empty() {
        return Err(ApiError::failed("this node has not joined the cluster yet: see its agent's log"));
    }
    Ok(state)
}

/// Checks whether consensus would accept a change in this state, with the rules that consensus itself
/// applies.
pub(crate) fn check_change(node: &Core, state: &ClusterState, change: Change) -> Result<(), String> {
    match state.clone().apply(&Command::new(node.me().clone(), 0, change)) {
        ApplyOutcome::Applied(_) => Ok(()),
        ApplyOutcome::Refused(why) => Err(why),
    }
}

/// Proposes a change for a person. Returns the number of the latest operator request.
pub(crate) async fn propose(node: &Core, actor: Option<Actor>, change: Change) -> Result<u64, ApiError> {
    match node.propose_as(actor, change).await {
        Some(ApplyOutcome::Applied(number)) => Ok(number),
        Some(ApplyOutcome::Refused(why)) => Err(ApiError::failed(why)),
        None => {
            Err(ApiError::unknown("consensus did not answer in time: the request may have been accepted"))
        }
    }
}

/// The answer to an accepted request.
pub(crate) fn accepted(request: Option<u64>) -> Accepted {
    Accepted { request, message: Accepted::PLAIN.to_owned(), estimate: None }
}

/// Asks the gate for a person.
pub(crate) fn permit(
    state: &ClusterState,
    nodes: &Readiness,
    step: Disruption<'_>,
) -> Result<DisruptionPermit, ApiError> {
    admit(state, nodes, step).map_err(|why| match (&why, step) {
        (Obstacle::UnderWay(_), _) if state.request.is_some() => {
            ApiError::failed(format!("{why}: wait, or run `trine cancel`"))
        }
        (Obstacle::UnderWay(_), _) => ApiError::not_yet(format!("another operation is under way: {why}")),
        (Obstacle::IsPrimary(_), _) => ApiError::failed(why.to_string()),
        (_, Disruption::Rebuild(whose)) => ApiError::not_safe(format!(
            "{why}. Writes would wait for the whole copy; `trine node rebuild {whose} --force` accepts that"
        )),
        _ => ApiError::not_safe(why.to_string()),
    })
}

/// What a permit's warning means for the clients.
pub(crate) fn describe_warning(why: &Obstacle) -> String {
    match why {
        Obstacle::LastCopy(node, other) => {
            format!("Writes wait until {node} is a standby again, because {other} does not stream")
        }
        _ => format!("Writes wait until the node is a standby again, because {why}"),
    }
}

/// Proposes a request that stops a node's database.
pub(crate) async fn disrupt(
    node: &Core,
    actor: Option<Actor>,
    permit: DisruptionPermit,
    request: Change,
) -> Result<Accepted, ApiError> {
    let plain = accepted(Some(propose(node, actor, request).await?));
    Ok(permit.warning.map_or(plain.clone(), |why| Accepted { message: describe_warning(&why), ..plain }))
}

/// Refuses to replace a node that the cluster still uses.
pub(crate) fn check_replaceable(node: &Core, state: &ClusterState, whose: &NodeName) -> Result<(), ApiError> {
    check_member(state, Some(whose.clone()))?;
    if state.primary() == Some(whose) {
        return Err(ApiError::not_safe(format!("{whose} is the primary: run `trine switchover` first")));
    }
    if node.cluster_view.borrow().recent_report(&*node.clock, whose).is_some() {
        return Err(ApiError::not_safe(format!("{whose} is running: stop its agent first")));
    }
    Ok(())
}

/// Refuses a name that is not the name of a member.
pub(crate) fn check_member(
    state: &ClusterState,
    node: Option<NodeName>,
) -> Result<Option<NodeName>, ApiError> {
    match node {
        Some(n) if !state.members.contains_key(&n) => {
            let names: Vec<&str> = state.members.keys().map(NodeName::as_str).collect();
            Err(ApiError::wrong_use(format!("there is no node {n}; the nodes are {}", names.join(", "))))
        }
        other => Ok(other),
    }
}

/// What a primary knows against a switchover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SwitchoverObstacles {
    /// The clients' work that a switchover would interrupt.
    pub(crate) work: Option<String>,
    /// Why the successor can't take over now.
    pub(crate) successor: Option<String>,
}

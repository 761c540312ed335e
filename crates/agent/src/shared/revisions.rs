//! Makes revisions of the specification for people, and shows how far their rollout is.

use trine_api::{ApiError, RolloutStatus};
use trine_protocol::{Actor, Change, ClusterState, NextStep, SpecificationEdit};

use super::Core;
use super::requests::{check_change, propose, read_state};

/// Proposes an edit that was checked against `state`, and returns the new revision.
pub(crate) async fn revise(
    node: &Core,
    actor: Option<Actor>,
    state: &ClusterState,
    edit: SpecificationEdit,
) -> Result<u64, ApiError> {
    let after = state.specification.revision;
    let change = Change::Revise(SpecificationEdit { after, ..edit });
    check_change(node, state, change.clone()).map_err(ApiError::failed)?;
    propose(node, actor, change).await.map(|_| after + 1)
}

/// The rollout, for somebody who waits for `revision`.
pub(crate) async fn rollout_progress(node: &Core, revision: u64) -> Result<RolloutStatus, ApiError> {
    let state = read_state(node).await?;
    let rolled_back = state.specification.rollback_of(revision).map(|entry| entry.summary.clone());
    Ok(RolloutStatus { rolled_back, ..rollout_status(node, &state) })
}

pub(crate) fn rollout_status(node: &Core, state: &ClusterState) -> RolloutStatus {
    let view = node.cluster_view.borrow();
    let away = state.members.keys().filter(|name| view.recent_report(&*node.clock, name).is_none());
    let describe = |next: NextStep| match state.holds(trine_protocol::NO_PRIMARY) {
        true => "no primary can be elected".to_owned(),
        false => next.to_string(),
    };
    RolloutStatus {
        revision: state.specification.revision,
        step: Some(view.next_step(state)).filter(|next| *next != NextStep::Done).map(describe),
        away: away.cloned().collect(),
        rolled_back: None,
    }
}

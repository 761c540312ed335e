//! Restarts that a person asks for. The rollout carries them out, like those that a setting needs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trine_api::{ApiError, NodeState, RolloutStatus};
use trine_protocol::{
    Actor, ClusterState, Disruption, NodeName, NodeSpecification, PendingRestart, Record, SpecificationEdit,
};

use crate::shared::{Core, check_member, permit, read_state, revise, rollout_progress};

/// The databases that are to restart. The order is carried out on a node once its process is gone.
#[derive(Serialize, Deserialize)]
struct RestartOrder {
    /// The revision that has made the order.
    revision: u64,
    /// The PID of each database.
    processes: BTreeMap<NodeName, u32>,
}

impl Record for RestartOrder {
    const KEY: &'static str = "restart";
}

/// Orders the restart of one node's database, or of all.
pub(crate) async fn order_restart(
    node: &Core,
    only: Option<NodeName>,
    actor: Actor,
) -> Result<RolloutStatus, ApiError> {
    let state = read_state(node).await?;
    let only = check_member(&state, only)?;
    // A new order would replace the rest of an earlier one.
    if let Some(step) = crate::shared::rollout_status(node, &state).step {
        return Err(ApiError::not_yet(format!("another change is under way: {step}")));
    }
    let mut processes = BTreeMap::new();
    for name in state.members.keys().filter(|name| only.as_ref().is_none_or(|only| only == *name)) {
        permit(&state, &node.readiness(&state), Disruption::Restart(name))?;
        let report = node.cluster_view.borrow().recent_report(&*node.clock, name).cloned();
        let report =
            report.ok_or_else(|| ApiError::failed(format!("{name} does not report: start its agent")))?;
        if report.comparisons.is_none() {
            return Err(ApiError::failed(format!(
                "the agent of {name} is too old for this: run `trine upgrade`"
            )));
        }
        // The rollout would wait for these to end, and then restart the node at a time that nobody expects.
        if report.status.state != NodeState::Running {
            return Err(ApiError::failed(format!(
                "{name} is {}, and its agent is repairing it: see `trine logs {name} --agent`",
                report.status.state
            )));
        }
        if let Some(why) = state.no_good_successor().filter(|_| state.primary() == Some(name)) {
            return Err(ApiError::not_safe(format!("{name} is the primary, and {why}")));
        }
        processes.extend(report.status.database_pid.map(|pid| (name.clone(), pid)));
    }
    let names = processes.keys().map(ToString::to_string).reduce(|one, other| format!("{one}, {other}"));
    let names = names.ok_or_else(|| ApiError::failed("no database runs there: see `trine status`"))?;
    let order = RestartOrder { revision: state.specification.revision + 1, processes };
    let (summary, records) = (format!("restart {names}"), [order.entry()].into());
    let edit = SpecificationEdit { summary, records, ..SpecificationEdit::default() };
    rollout_progress(node, revise(node, Some(actor), &state, edit).await?).await
}

/// Withdraws the restarts that have not happened. Returns whether there were any.
pub(crate) async fn cancel_restart(
    node: &Core,
    state: &ClusterState,
    actor: Option<Actor>,
) -> Result<bool, ApiError> {
    let still_runs = |(name, pid): (NodeName, u32)| {
        node.cluster_view
            .borrow()
            .reports
            .get(&name)
            .is_some_and(|full| full.status.database_pid == Some(pid))
    };
    if !RestartOrder::of(state).is_some_and(|order| order.processes.into_iter().any(still_runs)) {
        return Ok(false);
    }
    let (summary, records) = ("cancel the restart".to_owned(), [(RestartOrder::KEY.to_owned(), None)].into());
    revise(node, actor, state, SpecificationEdit { summary, records, ..SpecificationEdit::default() })
        .await?;
    Ok(true)
}

/// The restart that this node still owes. An order that it had loaded before its agent's start is done: in a
/// container, the new database may have the PID of the old one.
pub(super) fn ordered(
    node: &Core,
    state: &ClusterState,
    at_start: &NodeSpecification,
) -> Option<PendingRestart> {
    let is_new =
        at_start.records.get(RestartOrder::KEY) != state.specification.records.get(RestartOrder::KEY);
    let pid = RestartOrder::of(state).filter(|_| is_new)?.processes.remove(node.me())?;
    (node.inspection.borrow().database_pid == Some(pid))
        .then(|| PendingRestart::Database("an operator".to_owned()))
}

//! Decides whether an upgrade may begin, and says what it will do.

use std::time::Duration;

use futures::future::join_all;
use trine_api::{
    ApiError, NodeVersions, UpgradeAction, UpgradeOrder, UpgradePlan, UpgradeRequest, UpgradeStage,
};
use trine_protocol::{
    ClusterState, Disruption, NextStep, NodeName, PendingRestart, RolloutStep, SpecificationEdit, admit,
    forecast, upgrade_order,
};
use trine_transport::CallError;

use super::versions::{check_restart, installed, is_new_series};
use crate::shared::Core;

/// How long a node may take to look at its programs. The API waits a little longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(17);

/// The answer to a request. The caller stores its order, if it is a new one.
pub(crate) async fn decide(
    node: &Core,
    state: &ClusterState,
    request: &UpgradeRequest,
) -> Result<UpgradePlan, ApiError> {
    let latest = upgrade_order(state);
    let active = latest.clone().filter(|order| order.stage.is_active());
    if request.action == UpgradeAction::Cancel {
        let order = active.ok_or_else(|| ApiError::failed("no upgrade waits or is under way"))?;
        return Ok(UpgradePlan { order: Some(cancelled(order)), ..UpgradePlan::default() });
    }
    if !request.major && (request.to.is_some() || request.action == UpgradeAction::Rehearse) {
        return Err(ApiError::wrong_use("only a major upgrade has a version and a rehearsal"));
    }
    let mut plan = survey(node, state, request.major, request.to).await?;
    if request.in_window {
        let missing = "there is no window: run `trine set 'maintenance.window=sun 03:00-04:00'`";
        let window = node.config().maintenance_window.ok_or_else(|| ApiError::wrong_use(missing))?;
        if !plan.steps.is_empty() {
            plan.steps.insert(0, format!("the cluster waits for {window} UTC"));
        }
    }
    let busy = active.map(|order| format!("{order}: wait, or run `trine upgrade --cancel`"));
    (plan.refusal, plan.order) = (busy.or(plan.refusal), latest.clone());
    match (request.action, &plan.refusal) {
        (UpgradeAction::Check, _) => return Ok(plan),
        (_, Some(why)) => return Err(ApiError::not_safe(why)),
        _ => {}
    }
    let now_ms = node.clock.wall_ms();
    let target = plan.nodes.values().next().filter(|_| request.major);
    let new = UpgradeOrder {
        number: now_ms.max(latest.as_ref().map_or(0, |old| old.number + 1)),
        cluster_id: state.cluster_id.clone(),
        major: target.and_then(|versions| versions.database.installed.parse().ok()),
        ..UpgradeOrder::default()
    };
    let order = if request.major && request.action == UpgradeAction::Start {
        let rehearsed = latest.filter(|old| old.permits_start(new.major, now_ms));
        rehearsed.ok_or_else(|| {
            ApiError::not_safe("this upgrade has to be rehearsed first: a rehearsal counts for an hour")
        })?
    } else {
        new
    };
    let mut order = begun(order, &plan, state, now_ms);
    if request.action == UpgradeAction::Rehearse {
        order.stage = UpgradeStage::Rehearsing;
    } else if request.in_window {
        order.stage = UpgradeStage::Scheduled;
    }
    Ok(UpgradePlan { order: Some(order), ..plan })
}

fn cancelled(order: UpgradeOrder) -> UpgradeOrder {
    let stage = match order.stage {
        UpgradeStage::Converting => UpgradeStage::Opening,
        UpgradeStage::Opening | UpgradeStage::Abandoning => UpgradeStage::Abandoning,
        // The new version has taken writes.
        UpgradeStage::Finishing => return UpgradeOrder { stage: UpgradeStage::Done, ..order },
        _ => UpgradeStage::Stopped,
    };
    UpgradeOrder { stage, failure: Some("it was cancelled".to_owned()), ..order }
}

/// The order at the beginning of its work.
pub(super) fn begun(
    order: UpgradeOrder,
    plan: &UpgradePlan,
    state: &ClusterState,
    now_ms: u64,
) -> UpgradeOrder {
    let (stage, nodes) = match order.major {
        Some(_) => (UpgradeStage::Converting, state.primary().into_iter().cloned().collect()),
        None if plan.steps.is_empty() => (UpgradeStage::Done, [].into()),
        None => (UpgradeStage::Rolling, due(plan).map(|(name, _)| name.clone()).collect()),
    };
    UpgradeOrder { stage, nodes, epoch: state.epoch, begun_ms: now_ms, failure: None, ..order }
}

fn due(plan: &UpgradePlan) -> impl Iterator<Item = (&NodeName, &NodeVersions)> {
    plan.nodes.iter().filter(|(_, v)| v.trine.differs || v.database.differs || v.has_command)
}

/// Asks all nodes, and judges their answers.
pub(super) async fn survey(
    node: &Core,
    state: &ClusterState,
    is_major: bool,
    to: Option<u32>,
) -> Result<UpgradePlan, ApiError> {
    let (question, mut calls) = ((is_major, to), Vec::new());
    for name in state.members.keys() {
        calls.push(node.peers.call(name, "upgrade/versions", &question, CALL_TIMEOUT));
    }
    let answers: Vec<Result<Result<NodeVersions, String>, _>> = join_all(calls).await;
    let (mut plan, kind) = (UpgradePlan::default(), node.config().engine.kind);
    for (name, answer) in state.members.keys().zip(answers) {
        let reports = node.cluster_view.borrow().recent_report(&*node.clock, name).is_some();
        if reports && matches!(answer, Err(CallError::TimedOut { .. })) {
            return Err(ApiError::not_yet(format!("{name} is too busy to look at its programs: try again")));
        }
        let answer =
            answer.unwrap_or_else(|error| Err(format!("{error}: bring the node back, or remove it")));
        plan.nodes.extend(answer.clone().map(|versions| (name.clone(), versions)));
        let checked = answer.and_then(|found| match found.database.running.is_empty() {
            true if node.config().volume.is_none() => {
                Err("the database does not run: see `trine status`".into())
            }
            _ if is_major => Ok(()),
            _ => check_restart(kind, &found.database),
        });
        plan.refusal = plan.refusal.or(checked.err().map(|why| format!("on {name}, {why}")));
    }
    plan.refusal = plan.refusal.take().or_else(|| difference(&plan)).or_else(|| {
        let admitted = admit(state, &node.readiness(state), Disruption::Upgrade);
        admitted.err().map(|why| format!("the upgrade can't begin now: {why}"))
    });
    if let Some(primary) = state.primary() {
        plan.steps = if is_major { major_steps(state, primary) } else { rolling_steps(&plan, state) };
    }
    let (kind, mut databases) = (node.config().engine.kind, plan.nodes.values().map(|of| &of.database));
    if databases.any(|database| is_new_series(kind, &database.running, &database.installed)) {
        plan.steps.insert(0, "each restart converts the node's data: there is no way back".to_owned());
    }
    Ok(plan)
}

/// A node with a command is compared in its turn.
fn difference(plan: &UpgradePlan) -> Option<String> {
    let mut all = plan.nodes.iter().filter(|(_, v)| !v.has_command).map(|(name, v)| (name, installed(v)));
    let (first, wanted) = all.next()?;
    let (other, found) = all.find(|(_, found)| *found != wanted)?;
    Some(format!("{first} has {wanted}, but {other} has {found}: install the same on every node"))
}

fn rolling_steps(plan: &UpgradePlan, state: &ClusterState) -> Vec<String> {
    let restarts = due(plan).map(|(name, _)| (name.clone(), PendingRestart::Agent(String::new()))).collect();
    let describe = |next| match next {
        NextStep::SwitchOver(_) => Some("one switchover".to_owned()),
        NextStep::Take(RolloutStep::Restart { node, .. }) => {
            let has_command = plan.nodes.get(&node).is_some_and(|versions| versions.has_command);
            let install = if has_command { " runs its upgrade.command, and" } else { "" };
            let is_alone = state.primary() == Some(&node) && !state.has_successor();
            let cost = if is_alone { ": clients are cut off meanwhile" } else { "" };
            Some(format!("{node}{install} restarts{cost}"))
        }
        NextStep::Wait(why) => Some(format!("the upgrade waits: {why}")),
        _ => None,
    };
    let steps = forecast(state, None, &SpecificationEdit::default(), restarts);
    steps.into_iter().filter(|_| due(plan).next().is_some()).filter_map(describe).collect()
}

fn major_steps(state: &ClusterState, primary: &NodeName) -> Vec<String> {
    let mut steps = vec![format!("{primary} stops, and pg_upgrade links its data: the pause begins")];
    steps
        .extend((state.members.len() > 1).then(|| format!("the standbys get the new catalogs of {primary}")));
    steps.push("the new version takes writes: from then on, there is no way back".to_owned());
    steps.push("statistics are gathered, and a store gets a base backup".to_owned());
    steps
}

//! A node's part in a rolled upgrade: it asks the rollout for a turn, installs, and restarts.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_api::{UpgradeOrder, UpgradeStage};
use trine_config::EngineKind;
use trine_platform::{ConfiguredProgram, Disk, error_chain};
use trine_protocol::{
    ClusterState, Disruption, DisruptionPermit, Obstacle, SpecificationEdit, admit, upgrade_order,
};

use super::state::RESTARTED_FILE;
use super::versions::{check_restart, installed, is_new_series, own_versions, running_database};
use super::{Context, POLL_INTERVAL, advance, edit_for, revise, serves, until};
use crate::restart::RestartReason;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How long a node stays for an epoch that is about to open. It may lead consensus.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The order for which this agent has to restart. It does so only once for each.
pub(crate) fn due_order(node: &Context, state: &ClusterState) -> Option<UpgradeOrder> {
    let order = upgrade_order(state)
        .filter(|order| order.number > node.upgrades.restarted_for.load(Ordering::Relaxed))?;
    (order.stage == UpgradeStage::Rolling && order.nodes.contains(node.me())).then_some(order)
}

/// Whether an upgraded MySQL or MariaDB has become the primary. An older one must not apply its log. Such a
/// node is of no use as it is, so it needs no turn.
pub(crate) fn is_too_old_to_follow(node: &Context) -> bool {
    let state = node.state();
    matches!(node.config().engine.kind, EngineKind::MySql | EngineKind::MariaDb)
        && due_order(node, &state).zip(state.primary()).is_some_and(|(order, primary)| {
            order.changes_database && state.epoch > order.epoch && !order.nodes.contains(primary)
        })
}

fn has_turn(node: &Context, state: &ClusterState) -> bool {
    DisruptionPermit::of_turn(state, node.me()).is_some()
}

/// The number of a turn that this node gives back, because it has become the primary or the last standby.
/// While it kept the turn, neither a switchover nor the repair of another node could begin.
pub(crate) fn unusable_turn(node: &Context, state: &ClusterState) -> Option<u64> {
    let turn = state.specification.turn.as_ref().filter(|turn| turn.node == *node.me())?.number;
    let admitted = admit(state, &node.readiness(state), Disruption::UseTurn(node.me()));
    let is_given_back = node.rollout.borrow().turn == turn;
    (is_given_back || !has_turn(node, state) || matches!(admitted, Err(Obstacle::LastCopy(..))))
        .then_some(turn)
}

pub(super) async fn work(node: &Context, disk: &Arc<dyn Disk>, order: &UpgradeOrder) {
    if order.nodes.contains(node.me()) {
        take_turn(node, disk, order).await;
    }
    // A node that is removed meanwhile never reports back.
    let is_left_over = |state: &ClusterState| {
        serves(node, state)
            && upgrade_order(state)
                .is_some_and(|now| !now.nodes.iter().any(|n| state.members.contains_key(n)))
    };
    until(|| is_left_over(&node.state())).await;
    report_back(node, order).await;
}

async fn take_turn(node: &Context, disk: &Arc<dyn Disk>, order: &UpgradeOrder) {
    if due_order(node, &node.state()).is_some() {
        match restart(node, disk, order).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(why) => {
                return advance(node, order, UpgradeStage::Stopped, Some(format!("on {}, {why}", node.me())))
                    .await;
            }
        }
    }
    until(|| node.inspection.borrow().streaming || serves(node, &node.state()) || is_too_old_to_follow(node))
        .await;
    report_back(node, order).await;
}

async fn report_back(node: &Context, order: &UpgradeOrder) {
    let edit = |state: &ClusterState, mut now: UpgradeOrder| {
        now.nodes.retain(|name| name != node.me() && state.members.contains_key(name));
        if now.nodes.is_empty() {
            now.stage = UpgradeStage::Done;
        }
        edit_for(&now)
    };
    revise(node, order, edit).await;
}

/// Installs, and restarts what has changed. Returns whether this is the agent.
async fn restart(node: &Context, disk: &Arc<dyn Disk>, order: &UpgradeOrder) -> Result<bool, String> {
    let may_restart = || has_turn(node, &node.state()) || is_too_old_to_follow(node);
    until(&may_restart).await;
    let command = node.host.installed(node.state().level).await?.command.unwrap_or_default();
    if let Some((path, args)) = command.split_first() {
        let path_variable = std::env::vars_os().filter(|(name, _)| name == "PATH");
        let environment = path_variable.chain([("TRINE_NODE".into(), node.me().as_str().into())]).collect();
        let program =
            ConfiguredProgram { path: Path::new(path), args, environment, timeout: COMMAND_TIMEOUT };
        program.run(b"").await.map_err(|error| format!("upgrade.command has failed: {error}"))?;
    }
    let versions = own_versions(node, (false, None)).await?;
    check_restart(node.config().engine.kind, &versions.database)?;
    let own = installed(&versions);
    if let Some(first) =
        upgrade_order(&node.state()).and_then(|now| now.installed).filter(|first| *first != own)
    {
        return Err(format!("{own} are installed, but the nodes before it have {first}"));
    }
    let announce = |_: &ClusterState, mut now: UpgradeOrder| {
        now.installed = Some(own.clone());
        now.changes_database |= versions.database.running != versions.database.installed;
        SpecificationEdit { summary: format!("{} has {own}", node.me()), ..edit_for(&now) }
    };
    if !revise(node, order, announce).await || !(versions.trine.differs || versions.database.differs) {
        return Ok(false);
    }
    // A volume is a part of the agent, and the engine reads engine.bin_dir only at the agent's start.
    let (config, database) = (node.config(), &versions.database);
    let keeps_agent = !versions.trine.differs
        && config.volume.is_none()
        && node.host.installed(node.state().level).await?.bin_dir == config.engine.bin_dir
        && !is_new_series(config.engine.kind, &database.running, &database.installed);
    if keeps_agent && is_too_old_to_follow(node) {
        // This may be the former primary, which gets its permit once the others have reported the new epoch.
        let _ = timeout(OPEN_TIMEOUT * 2, until(|| own_permit(node, &node.state()).is_some())).await;
    }
    let mut permit = await_permit(node).await;
    // The order is void if an election comes between.
    while keeps_agent && permit.is_some() && node.serving.epoch().is_none() {
        let (before, began_ms) = (node.inspection.borrow().database_pid, node.clock.wall_ms());
        node.order_database_restart(permit);
        let _ = node.reconciler.subscribe().wait_for(|r| r.restart_ordered.is_none()).await;
        if before.is_none() || node.inspection.borrow().database_pid != before {
            node.upgrades.started_ms.store(began_ms, Ordering::Relaxed);
            node.upgrades.restarted_for.store(order.number, Ordering::Relaxed);
            // The reconciler may have held the database back as too old, and waits for a change.
            node.configs.send_modify(|_| ());
            return check_running(node, &database.installed).await.map(|()| false);
        }
        sleep(POLL_INTERVAL).await;
        permit = await_permit(node).await;
    }
    let (files, number) = (disk.clone(), order.number.to_string());
    let written = disk.blocking().run(move || files.write(RESTARTED_FILE, number.as_bytes())).await;
    written.map_err(|error| error_chain(&error))?;
    match permit {
        Some(permit) => node.restart_in_turn(&permit),
        // A node that is too old to follow is out of service already.
        None => drop(node.restart.send_replace(Some(RestartReason::Ordered))),
    }
    Ok(true)
}

/// Waits for the restarted database. The engine may have kept the path of the former programs.
async fn check_running(node: &Context, installed: &str) -> Result<(), String> {
    loop {
        match running_database(node).await {
            running if running.is_empty() => sleep(POLL_INTERVAL).await,
            running if running == installed => return Ok(()),
            running => {
                return Err(format!(
                    "the database still runs {running} instead of {installed}: restart the agent"
                ));
            }
        }
    }
}

/// The installation may have taken long, and another node may be lost by now. `None`: this node is
/// [too old to follow](is_too_old_to_follow).
async fn await_permit(node: &Context) -> Option<DisruptionPermit> {
    let _ = timeout(OPEN_TIMEOUT, until(|| node.state().is_open())).await;
    let mut permit = None;
    until(|| {
        let state = node.state();
        let keeps_turn = has_turn(node, &state) && unusable_turn(node, &state).is_none();
        permit = own_permit(node, &state);
        is_too_old_to_follow(node) || (keeps_turn && permit.is_some())
    })
    .await;
    permit
}

fn own_permit(node: &Context, state: &ClusterState) -> Option<DisruptionPermit> {
    admit(state, &node.readiness(state), Disruption::UseTurn(node.me())).ok()
}

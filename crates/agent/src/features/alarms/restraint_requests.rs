//! Pauses for a time and avoids zones for people, and shows which repairs are held.

use trine_api::{Accepted, ApiError, NodeState, NodeStatus, Restraint, RestraintRequest};
use trine_protocol::{
    Actor, Change, ClusterState, Command, Disruption, NodeName, Obstacle, RestraintChange, admit,
};

use crate::shared::{Core, accepted, check_change, propose, read_state};

const MAX_SECONDS: u64 = 366 * 86_400;

/// For how long one announcement of a drill lasts.
const DRILL_MS: u64 = 15_000;

pub(crate) async fn restrain(
    node: &Core,
    actor: Actor,
    request: RestraintRequest,
) -> Result<Accepted, ApiError> {
    let millis = |seconds: u64| match seconds {
        1..=MAX_SECONDS => Ok(seconds * 1000),
        _ => Err(ApiError::wrong_use("use a time from 1s to 366d")),
    };
    let state = read_state(node).await?;
    let (message, change) = match request.change {
        Restraint::Pause { reason, .. } if reason.trim().is_empty() => {
            return Err(ApiError::wrong_use("the reason is empty"));
        }
        Restraint::Pause { reason, seconds } => {
            ("nothing is repaired".to_owned(), RestraintChange::Pause { reason, for_ms: millis(seconds)? })
        }
        Restraint::AvoidZone { zone, seconds } => {
            (departure(node, &state, &zone), RestraintChange::Avoid { zone, for_ms: millis(seconds)? })
        }
        Restraint::AllowZone { zone } => {
            (format!("the nodes of zone {zone} serve readers, and may lead"), RestraintChange::Allow(zone))
        }
        Restraint::Drill => {
            ("failures begin no caution".to_owned(), RestraintChange::Excuse { node: None, for_ms: DRILL_MS })
        }
    };
    check_change(node, &state, Change::Restrain(change.clone())).map_err(|why| match &change {
        RestraintChange::Avoid { zone, .. } if state.members.values().any(|m| m.zone == *zone) => {
            ApiError::not_safe(why)
        }
        RestraintChange::Avoid { .. } => ApiError::wrong_use(why),
        _ => ApiError::failed(why),
    })?;
    if !request.dry_run {
        propose(node, Some(actor), Change::Restrain(change)).await?;
    }
    Ok(Accepted { message, ..accepted(None) })
}

fn departure(node: &Core, state: &ClusterState, zone: &str) -> String {
    let is_there = |name: &&NodeName| state.members.get(*name).is_some_and(|member| member.zone == zone);
    let names: Vec<&str> = state.members.keys().filter(is_there).map(NodeName::as_str).collect();
    let moves = state.primary().filter(is_there).map(|name| match move_obstacle(node, state) {
        Some(why) => format!("the primary {name} hands over later ({why}), and "),
        None => format!("the primary {name} hands over, and "),
    });
    format!("{}readers leave {}; copies and votes stay", moves.unwrap_or_default(), names.join(", "))
}

/// What a move out of a zone waits for, besides the move itself.
fn move_obstacle(node: &Core, state: &ClusterState) -> Option<Obstacle> {
    let obstacle = admit(state, &node.readiness(state), Disruption::LeaveZone).err();
    obstacle.filter(|_| state.is_open() && state.request.is_none())
}

/// Says what a pause or caution means for a person's change of the members.
pub(crate) fn warning(node: &Core, state: &ClusterState, actor: &Actor, change: Change) -> Option<String> {
    state.restraint()?;
    let mut after = state.clone();
    after.apply(&Command { actor: Some(actor.clone()), ..Command::new(node.me().clone(), 0, change) });
    Some(match after.restraint() {
        Some(why) => format!("If the change needs a switchover or stops a node, it waits, because {why}."),
        None => "The cluster is cautious. This change ends that, as `trine resume` does.".to_owned(),
    })
}

/// One sentence for each repair that the observer or a pause holds, and for a move out of a zone.
pub(crate) fn held_repairs(
    node: &Core,
    state: &ClusterState,
    nodes: &[NodeStatus],
    writable: bool,
) -> Vec<String> {
    let cost = if writable { "" } else { ", and writes may wait for it" };
    let waiting = nodes.iter().filter(|n| state.paused.is_some() && n.state == NodeState::Rejoining);
    let paused =
        waiting.map(|n| format!("the pause holds any repair of {}{cost}: run `trine resume`", n.name));
    let misplaced = state.primary().filter(|primary| writable && state.avoids(primary));
    let moves = misplaced
        .and_then(|_| move_obstacle(node, state))
        .map(|why| format!("the move out of the zone waits: {why}"));
    state.restraints.holds.values().map(|hold| hold.text.clone()).chain(paused).chain(moves).collect()
}

//! Finds out who holds the connections, and who holds up other sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::Measurements;
use trine_platform::shorten;
use trine_protocol::{AlarmKind, DatabaseActivity, DatabaseSession, NodeName, Resource, Supply};

use super::Context;
use crate::features::endpoints;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for locks are a problem if there are this many, and one of them has lasted this long.
const MIN_WAITS: u64 = 2;
const LONG_WAIT: Duration = Duration::from_secs(15);

/// The most bytes of a name that a client has chosen.
const MAX_NAME: usize = 64;

/// Names the consumer of scarce connections, and raises the problem of blocked sessions.
pub(super) async fn explain(node: &Context, measured: &mut Measurements) {
    let waits = measured.lock_waits.filter(|(count, longest)| *count >= MIN_WAITS && *longest >= LONG_WAIT);
    let scarce = measured.supplies.iter_mut().find(|s| s.resource == Resource::Connections && s.is_scarce());
    let mut activity = DatabaseActivity::default();
    if let Some(sessions) = node.sessions.as_ref().filter(|_| waits.is_some() || scarce.is_some()) {
        // The end of the problem should show as soon as its beginning.
        node.monitoring.measure_now.notify_one();
        activity =
            timeout(TIMEOUT, sessions.activity(false)).await.ok().and_then(Result::ok).unwrap_or_default();
    }
    if let Some(connections) = scarce {
        connections.consumer = largest_program(&activity).unwrap_or_default();
    }
    let blocked = waits.map(|(count, longest)| {
        let head = head_of_chain(node.me(), &activity).unwrap_or_default();
        format!("{count} sessions wait for locks, for up to {} s{head}", longest.as_secs())
    });
    node.problems.set(AlarmKind::BlockedSessions, blocked);
}

fn program(session: &DatabaseSession) -> String {
    let user = shorten(&session.user, MAX_NAME);
    match session.application.as_str() {
        "" => format!("the user {user}"),
        name => format!("the program {} (user {user})", shorten(name, MAX_NAME)),
    }
}

fn largest_program(activity: &DatabaseActivity) -> Option<String> {
    let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for session in &activity.sessions {
        let (all, idle) = counts.entry(program(session)).or_default();
        (*all, *idle) = (*all + 1, *idle + usize::from(session.state != "active"));
    }
    let (name, (all, idle)) = counts.into_iter().max_by_key(|(_, counts)| *counts)?;
    Some(format!("{all} belong to {name}, and {idle} of these are idle"))
}

/// The oldest session that blocks another one, and waits for none. Its statement is left out, because viewers
/// read alarms.
fn head_of_chain(me: &NodeName, activity: &DatabaseActivity) -> Option<String> {
    if activity.sessions.iter().any(|session| session.blocked_by.contains(&DatabaseSession::PREPARED)) {
        return Some(", behind a prepared transaction that nobody has committed or rolled back".to_owned());
    }
    let head =
        activity.sessions.iter().find(|session| session.blocked_by.is_empty() && activity.blocks(session))?;
    Some(format!(", behind the session {me}/{} of {}, which is {}", head.id, program(head), head.state))
}

/// The sessions of the busiest endpoint.
pub(super) fn at_endpoints(node: &Context) -> Supply {
    let (open, limit) = (endpoints::sessions(&node.endpoints), node.config().endpoint.max_connections);
    let most = open.writer.max(open.reader).max(open.instance) as u64;
    let from = open.from.first().map(|most| format!("{} come from {}", most.sessions, most.address));
    let name = "sessions within endpoint.max_connections";
    Supply {
        consumer: from.unwrap_or_default(),
        ..Supply::new(Resource::Connections, name, most, limit as u64)
    }
}

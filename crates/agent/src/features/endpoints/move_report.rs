//! Tells people what a switchover does to the sessions: beforehand, afterwards, and in an event.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;
use trine_api::{EndedSessions, MoveTotals, SessionAtRisk, SessionForecast, SessionMoves};
use trine_endpoint::{MoveCounts, Unmovable};
use trine_platform::shorten;
use trine_protocol::{Change, Epoch, EventKind, NodeName};

use super::Context;
use super::moves::{survey_sessions, switchover_moves, total_moves};

/// How many sessions a dry run lists, and how many bytes of each name that a client has chosen.
const MAX_LISTED: usize = 20;
const MAX_NAME: usize = 64;

/// Runs a query in each idle session, so nothing may call this periodically.
pub(crate) async fn forecast(node: &Context, successor: Option<&NodeName>) -> SessionForecast {
    let survey = survey_sessions(node, successor).await;
    let mut all: Vec<_> = survey.ending.iter().filter_map(|s| Some((s.verdict.obstacle?, s))).collect();
    all.sort_by_key(|(why, _)| (*why == Unmovable::Busy, *why));
    let (total, ending) = (all.len(), all.partition_point(|(why, _)| *why != Unmovable::Busy));
    // A large pool must not hide the one session with another reason.
    let mut reasons = BTreeSet::new();
    let (firsts, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|(why, _)| reasons.insert(*why));
    let listed = firsts.into_iter().chain(others).take(MAX_LISTED).map(|(why, session)| SessionAtRisk {
        node: session.node.clone(),
        endpoint: session.endpoint.clone(),
        client: session.verdict.client.to_string(),
        user: shorten(&session.verdict.identity.user, MAX_NAME),
        database: shorten(&session.verdict.identity.database, MAX_NAME),
        application: shorten(&session.verdict.identity.application, MAX_NAME),
        reason: why.name().to_owned(),
        text: why.text().to_owned(),
    });
    SessionForecast {
        moving: survey.movable,
        ending: ending as u64,
        busy: (total - ending) as u64,
        listed: listed.collect(),
        uncounted: survey.silent,
    }
}

pub(crate) async fn of_switchover(node: &Context, epoch: Epoch) -> Option<SessionMoves> {
    switchover_moves(node, epoch).await.as_ref().map(view)
}

pub(crate) async fn totals(node: &Context) -> MoveTotals {
    let all = total_moves(node).await;
    MoveTotals { nodes: all.iter().map(|(name, counts)| (name.to_string(), view(counts))).collect() }
}

fn view(counts: &MoveCounts) -> SessionMoves {
    let ended = counts.ended.iter().filter(|(_, count)| **count > 0);
    let ended = ended
        .map(|(why, &count)| (why.name().to_owned(), EndedSessions { count, text: why.text().to_owned() }));
    SessionMoves { moved: counts.moved, pending: counts.pending, ended: ended.collect() }
}

/// Never returns. Records an event when this node has taken over in a switchover that had sessions.
pub(crate) async fn run_move_events(node: Arc<Context>) {
    let (mut states, mut recordings) = (node.consensus.state(), JoinSet::new());
    let mut last_open = None;
    while let Ok(state) =
        states.wait_for(|s| s.is_open() && Some(s.epoch) != last_open).await.map(|s| Arc::clone(&s))
    {
        while recordings.try_join_next().is_some() {}
        if let Some(ended) = last_open.replace(state.epoch).filter(|_| state.primary() == Some(node.me())) {
            recordings.spawn(record(node.clone(), ended));
        }
    }
    std::future::pending().await
}

async fn record(node: Arc<Context>, epoch: Epoch) {
    let moves = of_switchover(&node, epoch).await.unwrap_or_default();
    if moves != SessionMoves::default() {
        let text = format!("the sessions of epoch {epoch}: {moves}");
        let evidence = moves.ended.into_iter().map(|(reason, ended)| (reason, ended.to_string())).collect();
        let _ = node.propose(Change::RecordEvent { kind: EventKind::Notification, text, evidence }).await;
    }
}

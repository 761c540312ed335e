//! Leads the sessions of all nodes through the planned stop of a database.
//!
//! The endpoint that has a client moves its session. No data depends on these calls: the sessions of a node
//! that misses them end with their database.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use trine_endpoint::{Endpoint, MoveCounts, WireProtocol};
use trine_protocol::{Change, Epoch, EventKind, Evidence, NodeName};

use super::Context;
use super::calls::{
    ANSWER_TIMEOUT, EndingSession, PREPARE_TIMEOUT, STALL_TIME, SessionCall, ask, ask_all, members,
    pause_own_sessions,
};
use super::routes::{coordinates_moves, wire};

/// How long a survey may take, and how long a count waits for the last moves.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long idle sessions may take to leave a primary that is in no hurry. Each takes about 9 ms of a core,
/// and those that are left lengthen the pause.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);

/// How long sessions may take before that to log in at the successor. The controller allows a request this
/// time.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a primary whose agent stops waits for open transactions.
const STOP_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an agent that stops waits for the transactions of its own endpoints. Writes go on meanwhile.
/// In the first second, busy sessions may still begin new ones.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(6);

/// How long consensus may take to record what a stop has done to the sessions.
const EVENT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a pause is interrupted when it has stalled.
const INTERLUDE: Duration = Duration::from_millis(100);

/// The sessions of all endpoints are paused.
pub(crate) struct PausedSessions {
    pub(crate) since: Instant,
    /// Whether the pause has left out sessions whose transactions had used up their time before it.
    pub(crate) is_partial: bool,
    epoch: Epoch,
    told: Vec<NodeName>,
    listeners: usize,
}

impl PausedSessions {
    /// Passes the last notifications on. Without this, listeners end.
    pub(crate) async fn settle(self, node: &Context) {
        let Self { epoch, told, listeners, .. } = self;
        if listeners > 0 {
            ask_all::<()>(node, &told, &SessionCall::Settle { epoch, listeners }, ANSWER_TIMEOUT).await;
        }
    }
}

/// Pauses the sessions of this primary between their transactions. `None`: some have not stopped within
/// `limit`.
pub(crate) async fn drain_sessions(node: &Context, epoch: Epoch, limit: Duration) -> Option<PausedSessions> {
    drain(node, epoch, true, limit).await
}

async fn drain(node: &Context, epoch: Epoch, is_switchover: bool, limit: Duration) -> Option<PausedSessions> {
    let (all, announce) = (members(node), SessionCall::Announce { epoch, is_switchover });
    let asked = if coordinates_moves(node) { all.as_slice() } else { &[] };
    let (told, _) = ask_all::<()>(node, asked, &announce, ANSWER_TIMEOUT).await;
    let is_urgent = !is_switchover || node.state().is_slow(node.me());
    if !is_urgent && wire(node) == WireProtocol::Postgres && node.state().request.is_some() {
        ask_all::<()>(node, &told, &SessionCall::LogInAhead(epoch), LOGIN_TIMEOUT).await;
    }
    let patience = if is_urgent { PREPARE_TIMEOUT } else { RELEASE_TIMEOUT };
    let (_, late) = ask_all::<Option<usize>>(node, &told, &SessionCall::Prepare(epoch), patience).await;
    let is_partial = late.into_iter().flatten().any(|sessions| sessions > 0);
    let since = Instant::now();
    let paused = async {
        loop {
            let paused =
                join_all(all.iter().map(|name| pause(node, name, epoch, told.contains(name), limit)));
            tokio::select! {
                listeners = paused => return listeners,
                // A transaction that begins in the last interlude still gets most of the limit.
                Ok(()) = timeout_at(since + limit * 2 / 5, stall(node, &told)) => {}
            }
            tracing::info!("a transaction may be waiting for a paused session: the pause is interrupted");
            ask_all::<()>(node, &told, &SessionCall::Interlude(epoch), ANSWER_TIMEOUT).await;
            sleep(INTERLUDE).await;
        }
    };
    let listeners = timeout(limit, paused).await.ok()?.into_iter().fold(0, usize::saturating_add);
    Some(PausedSessions { since, is_partial, epoch, told, listeners })
}

/// Returns when a client keeps a transaction open without using it. Some applications then wait for a second
/// connection, which the pause holds, perhaps on another node.
async fn stall(node: &Context, told: &[NodeName]) {
    sleep(STALL_TIME).await;
    while !ask_all::<bool>(node, told, &SessionCall::HasStalled, ANSWER_TIMEOUT).await.1.contains(&true) {
        sleep(STALL_TIME).await;
    }
}

/// Pauses the sessions of one node's endpoints, and returns the number of their listeners.
async fn pause(node: &Context, name: &NodeName, epoch: Epoch, is_told: bool, limit: Duration) -> usize {
    if is_told
        && let Some(listeners) = ask(node, name, &SessionCall::Pause(epoch), limit + ANSWER_TIMEOUT).await
    {
        return listeners;
    }
    if name == node.me() {
        pause_own_sessions(node, epoch).await;
        return 0;
    }
    // The router ends this pause with that of the route.
    let _ = node.routes.writer.subscribe().wait_for(|route| route.drain || route.epoch != epoch).await;
    let sessions = node.routes.sessions_of(name);
    sessions.drain.send_replace(true);
    let _ = sessions.busy.watch().wait_for(|busy| *busy == 0).await;
    0
}

/// Fails the health checks, closes the endpoints' ports, and ends each of their sessions between two
/// transactions. Returns whether there were sessions.
pub(crate) async fn close_endpoints(node: &Context) -> bool {
    let all = &node.ports;
    all.is_closing.store(true, Ordering::Relaxed);
    let open = || [&all.writer, &all.reader, &all.instance].into_iter().filter_map(OnceLock::get);
    let had_sessions = open().any(|endpoint| endpoint.counters().snapshot().open > 0);
    let _ = timeout(CLOSE_TIMEOUT, join_all(open().map(Endpoint::close))).await;
    let (closed, left) = open().map(Endpoint::closed_and_left).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    if closed + left > 0 {
        // The counters of this process end with it.
        let text = format!(
            "the sessions at the endpoints of {}, whose agent stops: {closed} ended between transactions, \
             {left} cut off",
            node.me()
        );
        let event = Change::RecordEvent { kind: EventKind::Notification, text, evidence: Evidence::new() };
        let _ = timeout(EVENT_TIMEOUT, node.propose(event)).await;
    }
    had_sessions
}

/// Moves the sessions off this node's database before it stops. With `expects_clients`, those of the closed
/// endpoints are on their way to other nodes.
pub(crate) async fn vacate_database(node: &Context, expects_clients: bool) {
    if !coordinates_moves(node) {
        return;
    }
    if let Some(epoch) = node.serving.epoch() {
        if (expects_clients
            || node.routes.forwarded.borrow().values().any(|sessions| sessions.drain.receiver_count() > 0))
            && let Some(paused) = drain(node, epoch, false, STOP_DRAIN_TIMEOUT).await
        {
            paused.settle(node).await;
        }
    } else if crate::shared::is_readable(node) {
        let (told, _) = ask_all::<()>(node, &members(node), &SessionCall::AnnounceStop, ANSWER_TIMEOUT).await;
        ask_all::<()>(node, &told, &SessionCall::AwaitReaders, PREPARE_TIMEOUT).await;
    }
}

/// What a switchover would do to the sessions now.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionSurvey {
    pub(crate) movable: u64,
    pub(crate) ending: Vec<EndingSession>,
    /// The nodes that have not answered.
    pub(crate) silent: Vec<NodeName>,
}

pub(crate) async fn survey_sessions(node: &Context, successor: Option<&NodeName>) -> SessionSurvey {
    let call = SessionCall::Survey(node.state().primary().into_iter().chain(successor).cloned().collect());
    let mut silent = members(node);
    let (answered, answers) =
        ask_all::<(u64, Vec<EndingSession>)>(node, &silent, &call, REPORT_TIMEOUT).await;
    silent.retain(|name| !answered.contains(name));
    let movable = answers.iter().map(|(movable, _)| *movable).fold(0, u64::saturating_add);
    SessionSurvey { movable, ending: answers.into_iter().flat_map(|(_, ending)| ending).collect(), silent }
}

/// The counts of each node that answers, since the start of its agent.
pub(crate) async fn total_moves(node: &Context) -> BTreeMap<NodeName, MoveCounts> {
    let (names, counts) = ask_all(node, &members(node), &SessionCall::Moves(None), ANSWER_TIMEOUT).await;
    names.into_iter().zip(counts).collect()
}

/// What the hand-over that has ended `epoch` did to the sessions. `None`: no node knows of one.
pub(crate) async fn switchover_moves(node: &Context, epoch: Epoch) -> Option<MoveCounts> {
    let (mut nodes, call, began) = (members(node), SessionCall::Moves(Some(epoch)), Instant::now());
    loop {
        let (answered, counts) = ask_all::<Option<MoveCounts>>(node, &nodes, &call, ANSWER_TIMEOUT).await;
        let mut counts = counts.into_iter().flatten();
        let mut sum = counts.next()?;
        counts.for_each(|other| sum.add(&other));
        if sum.pending == 0 || began.elapsed() > REPORT_TIMEOUT {
            return Some(sum);
        }
        nodes = answered;
        sleep(Duration::from_millis(50)).await;
    }
}

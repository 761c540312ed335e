//! Finds out when a database shows all acknowledged commits.
//!
//! # Invariants
//! - The primary reads its position after the request has arrived, and still has its lease afterwards. So no
//!   later epoch has acknowledged anything.
//! - A standby's position counts only in the same epoch. Its log is then a prefix of the primary's.
//! - It counts only for connections that are older than the question, because a database may show less after
//!   a crash.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use trine_endpoint::Target;
use trine_protocol::{AlarmKind, NodeName, Position};

use super::Context;
use super::read_positions::ask;

/// How often a request that waits looks for another primary.
const RECHECK_INTERVAL: Duration = Duration::from_millis(25);

/// How often a standby that is behind is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest wait for a standby that is known to be behind. It may have caught up since its last try.
const LAST_CHANCE: Duration = Duration::from_millis(50);

/// How long a reader waits for a standby. `None`: reads are eventual.
pub(super) fn wait_limit(node: &Context) -> Option<Duration> {
    let wait_ms = node.routes.strong.wait_ms.load(Ordering::SeqCst);
    (wait_ms > 0).then(|| node.clock.patient(Duration::from_millis(wait_ms)))
}

/// See [`trine_endpoint::Dialer::await_commits`]. `limit` is for the standby alone.
pub(super) async fn await_commits(
    node: &Arc<Context>,
    target: &Target,
    connected: Instant,
    limit: Duration,
) -> io::Result<()> {
    let behind = || io::Error::new(io::ErrorKind::TimedOut, "too far behind for strong reads");
    let name = match target {
        Target::Local => node.me(),
        Target::Remote(name) => name,
        // It gets its log through the store, seconds later.
        Target::Replica(_) => return Err(behind()),
    };
    // The time that other readers have waited counts, or the sessions of a pool would each wait in turn.
    let waited = node.routes.strong.behind.borrow().get(name).map_or(Duration::ZERO, Instant::elapsed);
    let left = limit.saturating_sub(waited).max(limit.min(LAST_CHANCE));
    if catches_up(node, name, connected, left).await? {
        return Ok(());
    }
    let since = Instant::now().checked_sub(left).unwrap_or_else(Instant::now);
    if node
        .routes
        .strong
        .behind
        .send_if_modified(|all| !all.contains_key(name) && all.insert(name.clone(), since).is_none())
    {
        tracing::info!(standby = %name, "strong readers avoid a standby that is behind");
        tokio::spawn(await_return(Arc::downgrade(node), name.clone()));
    }
    Err(behind())
}

async fn await_return(node: std::sync::Weak<Context>, name: NodeName) {
    loop {
        sleep(RETRY_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let limit = wait_limit(&node).filter(|_| node.state().members.contains_key(&name));
        // With the whole limit, readers would come and go.
        if let Some(limit) = limit
            && !catches_up(
                &node,
                &name,
                Instant::now(),
                (limit / 2).clamp(RETRY_INTERVAL / 10, RETRY_INTERVAL / 2),
            )
            .await
            .unwrap_or(false)
        {
            continue;
        }
        return node.routes.strong.behind.send_modify(|all| all.retain(|other, _| *other != name));
    }
}

/// Begins anew in each epoch: the next primary may lack the end of this one's log.
async fn catches_up(
    node: &Arc<Context>,
    name: &NodeName,
    connected: Instant,
    limit: Duration,
) -> io::Result<bool> {
    let began = Instant::now();
    loop {
        let state = node.state();
        let primary = state.primary().filter(|_| state.is_open());
        if primary != Some(name) && state.trouble_of(AlarmKind::CopiesDiffer, name).is_some() {
            return Ok(false);
        }
        let is_same = || {
            let now = node.state();
            (now.epoch, now.is_open()) == (state.epoch, state.is_open())
        };
        let has_answered = std::sync::atomic::AtomicBool::new(false);
        let mut attempt = std::pin::pin!(async {
            let Some(primary) = primary else { return std::future::pending().await };
            let Ok(end) = ask(node, primary, true, Position::default()).await else { return false };
            has_answered.store(true, Ordering::Relaxed);
            let covers = |at: Position| at.epoch == end.epoch && at.offset >= end.offset;
            let shown = node.routes.strong.shown.lock().get(name).copied();
            name == primary
                || shown.is_some_and(|(asked, at)| asked > connected && covers(at))
                || timeout(limit, ask(node, name, false, end)).await.is_ok_and(|at| at.is_ok_and(covers))
        });
        while is_same() {
            if let Ok(has_all) = timeout(RECHECK_INTERVAL, &mut attempt).await {
                return Ok(has_all);
            }
            let why = match node.site().filter(|site| !site.admits_writers()) {
                // The site has begun to follow, and nobody has asked for strong reads.
                Some(_) if !node.reads_strongly() => return Ok(true),
                Some(site) => site.text(),
                None if has_answered.load(Ordering::Relaxed) => continue,
                None if node.paths.is_cut_off() => "this node is cut off",
                None if began.elapsed() > limit.max(node.config().endpoint.limits().hold_timeout) => {
                    "none answers"
                }
                None => continue,
            };
            return Err(io::Error::other(format!("strong reads need a primary: {why}")));
        }
    }
}

//! Gives the copy of a following site the log in the store.
//!
//! # Invariants
//! A copy with log that the leading site lacks is set aside, never deleted.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_config::EngineKind;
use trine_engine_core::{CopyId, EngineError, ProcessState, Replication};
use trine_platform::error_chain;
use trine_protocol::{CopyState, EventKind, Evidence, Moment, Position, Repair, Site, SiteStage};
use trine_store::{LogTail, Store, StoreError, TailRead};

use super::catch_up::restore_latest;
use super::site_copy::{aside_folder, checked, note_checked, read_file, read_position, unusable, write_file};
use super::{ReconcileError, engine_error};
use crate::failover::Failover;
use crate::features::store::{FetchError, plan_latest, store_threads};

/// The state file with a number of ended terms, and the offset from which the copy has replayed since then.
const REPLAYED_FILE: &str = "site-replayed";
/// The time between two thorough listings of the log.
const LISTING_INTERVAL: Duration = Duration::from_secs(15);

/// A running copy that is a part of the store's log.
pub(super) struct Feed {
    tail: LogTail,
    /// Where the copy needs the log next.
    at: Position,
    /// From where on it has replayed the log of the store.
    replayed_from: u64,
    database: Option<u32>,
    poll_due: Moment,
    listing_due: Moment,
    /// The number of the newest claim before the last poll.
    claim: u64,
}

/// Takes the next step. `None`: the copy does not follow yet.
pub(super) async fn follow(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    site: &Site,
    store: &Store,
    feed: Option<Feed>,
) -> Result<Option<Feed>, ReconcileError> {
    let seen = node.inspection.borrow().clone();
    let is_open = |feed: &Feed| {
        seen.process != ProcessState::Stopped
            && seen.database_pid.is_none_or(|pid| Some(pid) == feed.database)
    };
    let mut is_diverged = false;
    let fed = async {
        let feed = match feed.filter(is_open) {
            Some(feed) => Some(feed),
            None => open(node, engine, site, store).await?,
        };
        is_diverged = feed.is_none();
        feed_on(
            node,
            engine,
            site,
            store,
            feed.ok_or_else(|| unusable("it has transactions that the leading site lacks"))?,
        )
        .await
    };
    match fed.await {
        Ok(feed) => {
            node.update_reconciler(|r| (r.work, r.problem, r.needs) = (None, None, None));
            Ok(feed)
        }
        Err(error) => {
            let Some(why) = error.needs_rebuild() else { return Err(error) };
            // A copy that does not start may have commits of this site that the store has lost.
            let is_unknown = node.reconciler.borrow().start_failures > 0 && site.ended_terms > 0;
            let keeps_old = is_diverged || is_unknown || checked(node)? < site.ended_terms;
            let start = make_copy(node, engine, store, why, keeps_old).await?;
            note_checked(node, site).await?;
            write_file(node, REPLAYED_FILE, (site.ended_terms, start)).await.map(|()| None)
        }
    }
}

/// Starts the copy, and finds its place in the log. `None`: it is no part of this log.
async fn open(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    site: &Site,
    store: &Store,
) -> Result<Option<Feed>, ReconcileError> {
    crate::failover::disk_presence::require_disks(node).await?;
    // What this node knew of the shipping is of an earlier term.
    node.store.order.send_replace(None);
    let identity = engine.identity().await.ok().flatten();
    if identity.zip(wanted_identity(node)).is_some_and(|(own, wanted)| own != wanted) {
        return Err(unusable("the leading site has other data now, as after a major upgrade"));
    }
    let ((at, newest), store) = (read_position(node, engine).await?, store.clone());
    let tail = store_threads(node)?.run(async move { LogTail::open(&store).await }).await;
    let tail = tail.map_err(FetchError::from)?.map_err(FetchError::from)?;
    if site.has_foreign_epochs(checked(node)?, newest) || !tail.history().contains(at) {
        return Ok(None);
    }
    note_checked(node, site).await?;
    let replayed_from = match read_file::<(u64, u64)>(node, REPLAYED_FILE)? {
        Some((terms, from)) if terms == site.ended_terms => from,
        _ => write_file(node, REPLAYED_FILE, (site.ended_terms, at.offset)).await.map(|()| at.offset)?,
    };
    let (now, database) = (node.clock.now(), node.inspection.borrow().database_pid);
    Ok(Some(Feed { tail, at, replayed_from, database, poll_due: now, listing_due: now, claim: 0 }))
}

/// The error of a copy that can't use the log after the offset `from`. A later base backup gets it past
/// there.
async fn stuck(node: &Failover, store: &Store, from: u64, why: String) -> ReconcileError {
    match plan_latest(node, store, move |backup| backup.start > from && backup.suspect_since_ms.is_none())
        .await
    {
        Ok(_) => unusable(&why),
        Err(FetchError::Store(StoreError::NothingRestorable | StoreError::OutsideWindows)) => {
            ReconcileError::NoLaterBackup(why)
        }
        Err(error) => error.into(),
    }
}

/// PostgreSQL has the identity in its log. The other engines give each copy that of their own cluster.
fn wanted_identity(node: &Failover) -> Option<CopyId> {
    let config = node.config();
    match config.engine.kind {
        EngineKind::Postgres => node.site.claim.borrow().as_ref().map(|claim| CopyId(claim.access.identity)),
        _ => Some(CopyId(trine_volume::identity_of(&config.incarnation_id()))),
    }
}

/// Polls the store if this is due, and gives the copy the next part of the log. `None`: the copy may have
/// log that a failover has discarded.
async fn feed_on(
    node: &Failover,
    engine: &dyn Replication,
    site: &Site,
    store: &Store,
    mut feed: Feed,
) -> Result<Option<Feed>, ReconcileError> {
    let (now, now_ms, newest) = (node.clock.now(), node.clock.wall_ms(), node.site.claim.borrow().clone());
    let is_last = site.stage == SiteStage::Promoting
        && (site.end.is_some() || newest.as_ref().is_some_and(|c| site.owns(&c.claim)));
    let claim = newest.map_or(0, |newest| newest.number);
    let has_log = |feed: &Feed| matches!(feed.tail.read(feed.at.offset), TailRead::Log(_));
    let polls = now >= feed.poll_due || claim != feed.claim || (is_last && !has_log(&feed));
    if polls {
        let lists = claim != feed.claim || now >= feed.listing_due;
        let noted_in = (lists && store.descriptor().counts_transactions()).then(|| store.clone());
        let poll = async move {
            let from = feed.at.offset;
            let polled = if lists { feed.tail.poll(from, true).await } else { feed.tail.glance(from).await };
            let gaps = match noted_in {
                Some(store) => store.replay_gaps(feed.tail.history()).await?,
                None => Vec::new(),
            };
            polled.map(|()| (feed, gaps))
        };
        let gaps;
        (feed, gaps) =
            store_threads(node)?.run(poll).await.map_err(FetchError::from)?.map_err(FetchError::from)?;
        if gaps.iter().any(|gap| gap.end > feed.replayed_from) {
            let why = "replaying the archived transaction log does not reproduce the leading site's data"
                .to_owned();
            return Err(stuck(node, store, feed.replayed_from, why).await);
        }
        let interval = node.config().store.as_ref().map_or(LISTING_INTERVAL, |store| store.interval);
        (feed.poll_due, feed.claim) = (now + interval, claim);
        if lists {
            feed.listing_due = now + LISTING_INTERVAL;
        }
    }
    if !feed.tail.history().contains(feed.at) {
        return Ok(None);
    }
    let from = feed.at.offset;
    let (mut fresh_ms, mut is_complete) = (polls.then_some(now_ms), polls);
    match feed.tail.read(from) {
        TailRead::Log(log) => {
            let to = log.to;
            let offset = match engine.append_log(*log).await {
                Err(error @ EngineError::RestoreFailed(_)) => {
                    return Err(stuck(node, store, from, error.chain()).await);
                }
                Err(EngineError::Store(error)) if error.is_damage() => {
                    return Err(stuck(node, store, from, error_chain(&error)).await);
                }
                appended => appended.map_err(engine_error("can't apply the archived transaction log"))?,
            };
            feed.at = Position { epoch: feed.tail.history().epoch_before(offset), offset };
            if matches!(feed.tail.read(to), TailRead::Log(_)) {
                (fresh_ms, is_complete) = (feed.tail.marks(from, to).last().map(|mark| mark.time_ms), false);
            }
        }
        TailRead::Gap(_) => {
            let why = "the store lacks the transaction log that its copy needs next";
            return Err(stuck(node, store, from, why.to_owned()).await);
        }
        TailRead::End => {}
    }
    node.site.fed_to.send_replace(Some(feed.at.offset));
    node.last_streaming.send_replace(Some(now));
    let mut reached = None;
    if is_last && is_complete {
        let sealed = engine.seal().await.map_err(engine_error("can't read the position of the copy"))?;
        reached = Some((site.term, sealed.position()));
    }
    node.update_site_report(|report| {
        (report.is_ready, report.reached) = (true, reached.or(report.reached).filter(|_| is_last));
        report.fresh_ms = fresh_ms.or(report.fresh_ms);
        report.newest_log_ms = report.newest_log_ms.max(feed.tail.newest_mark().map(|mark| mark.time_ms));
    });
    if !is_last && !has_log(&feed) {
        let (mut states, mut claims) = (node.consensus.state(), node.site.claim.subscribe());
        let has_news = async {
            tokio::select! {
                _ = states.wait_for(|state| state.site().as_ref() != Some(site)) => {}
                _ = claims.wait_for(|newest| newest.as_ref().is_some_and(|c| c.number != claim)) => {}
            }
        };
        let _ = timeout(feed.poll_due.since(node.clock.now()), has_news).await;
    }
    Ok(Some(feed))
}

/// Makes a copy from the newest base backup. Returns the offset at which its replay has begun.
async fn make_copy(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    store: &Store,
    why: &str,
    keeps_old: bool,
) -> Result<u64, ReconcileError> {
    let waits = || unusable("this node has yet to read the claim of the leading site");
    let identity = wanted_identity(node).ok_or_else(waits)?;
    let has_copy = node.inspect().await.copy == CopyState::Complete;
    tracing::warn!(why, "this node makes a copy from the store");
    node.last_streaming.send_replace(None);
    node.update_site_report(|report| {
        (report.is_ready, report.reached, report.fresh_ms) = (false, None, None)
    });
    node.update_reconciler(|r| r.needs = has_copy.then_some(Repair::Rebuild));
    let old = (has_copy && keeps_old).then(|| aside_folder(node));
    let made = restore_latest(node, engine, store, Position::default(), identity, old.clone()).await;
    let (start, _) = made.map_err(ReconcileError::NewCopy)?;
    node.update_reconciler(|r| (r.work, r.needs) = (None, None));
    let text = match old {
        Some(old) => format!(
            "{} has a new copy, because {why}. The old one is in {}: check it, then delete it",
            node.me(),
            old.display()
        ),
        None => format!("{} has made its copy from the store", node.me()),
    };
    node.spawn_record_event(EventKind::Recovery, text, Evidence::new());
    Ok(start)
}

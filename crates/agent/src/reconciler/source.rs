//! Takes the place of a seal while the cluster follows a source: gives the copy the log in the store, or
//! leaves the copy to the worker of a move.
//!
//! # Invariants
//! - A copy with log that the leading site lacks is set aside, never deleted.
//! - After a term of this site has ended, no copy is sealed or follows a primary before it is checked.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_config::EngineKind;
use trine_engine_core::{CopyId, EngineError, FetchedBackup, ProcessState, Progress, Role};
use trine_protocol::{
    CopyState, Epoch, EventKind, Evidence, Goal, Moment, Position, Repair, Site, SiteSource, SiteStage,
};
use trine_store::{LogTail, RestorePlan, Store, TailRead};

use super::lead::step_down_cleanly;
use super::{CostlyStep, Outcome, ReconcileError, START_FAILED, costly_error, engine_error};
use crate::lease::wait_stopped;
use crate::node::{Node, ReconcilerState, Replication};
use crate::store::{BackupFolder, FetchError, plan_latest, store_threads};

/// The state file with the number of ended terms after which the copy was last checked.
const CHECKED_FILE: &str = "site-checked";
/// How long the primary may make no progress with its changed pages, while it still serves.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two thorough listings of the log.
const LISTING_INTERVAL: Duration = Duration::from_secs(15);
/// After this many failed starts in a row, the copy counts as broken.
const MAX_START_FAILURES: u32 = 5;

const DIVERGED: &str = "its copy has log that the leading site lacks";

/// What the reconciler remembers between its runs.
#[derive(Default)]
pub(super) struct SourceFollower {
    /// `None`: the file was not read yet.
    checked: Option<u64>,
    feed: Option<Feed>,
}

/// A running copy that is a part of the store's log.
struct Feed {
    tail: LogTail,
    /// Where the copy needs the log next.
    at: Position,
    database: Option<u32>,
    poll_due: Moment,
    listing_due: Moment,
    /// The number of the newest claim before the last poll.
    claim: u64,
}

impl SourceFollower {
    /// `None`: the source has no say in `goal` now.
    pub(super) async fn divert(
        &mut self,
        node: &Arc<Node>,
        engine: &Replication,
        goal: &Goal,
    ) -> Result<Option<Outcome>, ReconcileError> {
        let site = node.site().filter(|site| site.source.is_physical() && !matches!(goal, Goal::Idle(_)));
        let Some(site) = site else { return Ok(None) };
        let wait = |why| {
            node.update_reconciler(|r| r.work = Some(why));
            Ok(Some(Outcome::RetrySoon))
        };
        if site.source != SiteSource::Store {
            let is_taken = site.holds_elections() || *node.site.has_foreign_server.borrow();
            return if is_taken { wait("following the source") } else { Ok(None) };
        }
        if let Some(epoch) = node.serving.epoch() {
            if site.stage != SiteStage::Demoting || !matches!(goal, Goal::Lead { .. }) {
                return Ok(None);
            }
            let _ = node.fencing.while_working(CHECKPOINT_TIMEOUT, node.fencing.prepare_stop()).await;
            step_down_cleanly(node, epoch).await;
            return Ok(Some(Outcome::Reached(None)));
        }
        let follows = matches!(site.stage, SiteStage::Following | SiteStage::Promoting);
        let is_unchecked = site.stage != SiteStage::Replaced && self.checked(node)? < site.ended_terms;
        if !follows {
            self.feed = None;
            node.update_site_report(|report| {
                (report.is_ready, report.fresh_ms, report.newest_log_ms) = (false, None, None)
            });
        }
        if site.stage == SiteStage::Replaced {
            node.last_streaming.send_replace(None);
        }
        if follows || is_unchecked {
            let Some(store) = node.site_store(&site) else { return wait("waiting for the store") };
            // The node votes meanwhile.
            let epoch = node.state().epoch;
            node.voter.promise(epoch).await?;
            node.set_sealed_copy(None);
            node.update_reconciler(|r| {
                r.sealed = (!follows).then_some((epoch, None));
                (r.following, r.leading, r.stepped_down, r.failed) = (None, None, None, None);
            });
            let fed = self.follow(node, engine, &site, &store).await;
            node.update_site_report(|report| report.is_ready = self.feed.is_some());
            return fed.map(|()| Some(Outcome::RetrySoon));
        }
        if site.stage == SiteStage::Leading && matches!(goal, Goal::Seal { .. }) && !node.has_term(&site) {
            let why = "the store has not said yet whether another site was promoted: repair the store, or \
                run \
                       `trine promote --accept-data-loss`";
            node.update_reconciler(|r| r.problem = Some(why.to_owned()));
            return Ok(Some(Outcome::RetrySoon));
        }
        Ok(None)
    }

    fn checked(&mut self, node: &Node) -> Result<u64, ReconcileError> {
        if let Some(disk) = node.site.disk.as_ref().filter(|_| self.checked.is_none()) {
            self.checked = serde_json::from_slice(&disk.read(CHECKED_FILE)?.unwrap_or_default()).ok();
        }
        Ok(*self.checked.get_or_insert(0))
    }

    async fn note_checked(&mut self, node: &Node, site: &Site) -> Result<(), ReconcileError> {
        if self.checked(node)? != site.ended_terms
            && let Some(disk) = node.site.disk.clone()
        {
            let text = site.ended_terms.to_string();
            disk.blocking().run(move || disk.write(CHECKED_FILE, text.as_bytes())).await?;
        }
        self.checked = Some(site.ended_terms);
        Ok(())
    }

    async fn follow(
        &mut self,
        node: &Arc<Node>,
        engine: &Replication,
        site: &Site,
        store: &Store,
    ) -> Result<(), ReconcileError> {
        let seen = node.inspection.borrow().clone();
        let is_open = |feed: &Feed| {
            seen.process != ProcessState::Stopped
                && seen.database_pid.is_none_or(|pid| Some(pid) == feed.database)
        };
        let fed = match self.feed.take().filter(is_open) {
            Some(feed) => feed_on(node, engine, site, feed).await,
            None => self.open(node, engine, site, store).await.map(Some),
        };
        match fed {
            Ok(feed) => self.feed = feed,
            Err(
                ReconcileError::Engine { source: EngineError::NeedsRebuild(why), .. }
                | ReconcileError::CostlyStep { source: EngineError::NeedsRebuild(why), .. },
            ) => {
                let keeps_old = why == DIVERGED || self.checked(node)? < site.ended_terms;
                make_copy(node, engine, store, &why, keeps_old).await?;
                return self.note_checked(node, site).await;
            }
            Err(error) => return Err(error),
        }
        node.update_reconciler(|r| (r.work, r.problem, r.needs) = (None, None, None));
        Ok(())
    }

    /// Starts the copy, and finds its place in the log.
    async fn open(
        &mut self,
        node: &Arc<Node>,
        engine: &Replication,
        site: &Site,
        store: &Store,
    ) -> Result<Feed, ReconcileError> {
        crate::observe::require_disks(node).await?;
        // What this node knew of the shipping is of an earlier term.
        node.store.order.send_replace(None);
        let seen = node.inspect().await;
        if seen.copy != CopyState::Complete {
            return Err(unusable("it has no copy"));
        }
        if seen.role == Some(Role::Primary) {
            node.fencing.kill();
            wait_stopped(node).await;
        }
        let identity = engine.identity().await.ok().flatten();
        if identity.zip(wanted_identity(node)).is_some_and(|(own, wanted)| own != wanted) {
            return Err(unusable("the leading site has other data now, as after a major upgrade"));
        }
        let started = engine.start().await;
        let has_failed = matches!(started, Err(EngineError::StartFailed { .. }));
        node.update_reconciler(|r| r.start_failures = if has_failed { r.start_failures + 1 } else { 0 });
        if node.reconciler.borrow().start_failures == MAX_START_FAILURES {
            return Err(unusable("its database does not start"));
        }
        started.map_err(costly_error(CostlyStep::Start, START_FAILED))?;
        let at = engine.seal().await.map_err(engine_error("can't read the position of the copy"))?.position();
        let (seen, store) = (node.inspect().await, store.clone());
        let tail = store_threads(node)?.run(async move { LogTail::open(&store).await }).await;
        let tail = tail.map_err(FetchError::from)?.map_err(FetchError::from)?;
        let newest = at.epoch.max(Epoch(seen.timeline.unwrap_or(0)));
        if site.has_foreign_epochs(self.checked(node)?, newest) || !tail.history().contains(at) {
            return Err(unusable(DIVERGED));
        }
        self.note_checked(node, site).await?;
        let now = node.clock.now();
        Ok(Feed { tail, at, database: seen.database_pid, poll_due: now, listing_due: now, claim: 0 })
    }
}

fn unusable(why: &str) -> ReconcileError {
    engine_error("can't follow the store")(EngineError::NeedsRebuild(why.to_owned()))
}

/// PostgreSQL has the identity in its log. The other engines give each copy that of their own cluster.
fn wanted_identity(node: &Node) -> Option<CopyId> {
    let config = node.config();
    match config.engine.kind {
        EngineKind::Postgres => node.site.claim.borrow().as_ref().map(|claim| CopyId(claim.access.identity)),
        _ => Some(CopyId(trine_volume::identity_of(&config.incarnation_id()))),
    }
}

/// Polls the store if this is due, and gives the copy the next part of the log. `None`: the copy may have
/// log that a failover has discarded.
async fn feed_on(
    node: &Node,
    engine: &Replication,
    site: &Site,
    mut feed: Feed,
) -> Result<Option<Feed>, ReconcileError> {
    let (now, now_ms, newest) = (node.clock.now(), node.clock.wall_ms(), node.site.claim.borrow().clone());
    let is_last = site.stage == SiteStage::Promoting && newest.as_ref().is_some_and(|c| site.owns(&c.claim));
    let claim = newest.map_or(0, |newest| newest.number);
    let has_log = |feed: &Feed| matches!(feed.tail.read(feed.at.offset), TailRead::Log(_));
    let polls = now >= feed.poll_due || claim != feed.claim || (is_last && !has_log(&feed));
    if polls {
        let lists = claim != feed.claim || now >= feed.listing_due;
        let poll = async move {
            let from = feed.at.offset;
            let polled = if lists { feed.tail.poll(from, true).await } else { feed.tail.glance(from).await };
            polled.map(|()| feed)
        };
        feed = store_threads(node)?.run(poll).await.map_err(FetchError::from)?.map_err(FetchError::from)?;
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
            let offset =
                engine.append_log(*log).await.map_err(engine_error("can't apply the store's log"))?;
            feed.at = Position { epoch: feed.tail.history().epoch_before(offset), offset };
            if matches!(feed.tail.read(to), TailRead::Log(_)) {
                (fresh_ms, is_complete) = (feed.tail.marks(from, to).last().map(|mark| mark.time_ms), false);
            }
        }
        TailRead::Gap(_) => {
            let why = "the store lacks the log that its copy needs next";
            let store = node.site_store(site).ok_or(FetchError::NotOpen)?;
            let helps = plan_latest(node, &store, |_| true).await?.1.point.position > feed.at;
            return Err(if helps { unusable(why) } else { ReconcileError::NoLaterBackup(why) });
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
        report.reached = reached.or(report.reached);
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

/// Makes a copy from the newest base backup.
async fn make_copy(
    node: &Arc<Node>,
    engine: &Replication,
    store: &Store,
    why: &str,
    keeps_old: bool,
) -> Result<(), ReconcileError> {
    let waits = || unusable("this node has yet to read the claim of the leading site");
    let identity = wanted_identity(node).ok_or_else(waits)?;
    let has_copy = node.inspect().await.copy == CopyState::Complete;
    tracing::warn!(why, "this node makes a copy from the store");
    node.last_streaming.send_replace(None);
    node.update_site_report(|report| {
        (report.is_ready, report.reached, report.fresh_ms) = (false, None, None)
    });
    let (catalog, plan) = plan_latest(node, store, |_| true).await.map_err(ReconcileError::NewCopy)?;
    node.progress.send_replace(Progress::default());
    node.update_reconciler(|r| {
        (r.work, r.needs) = (Some(ReconcilerState::COPIES_STORE), has_copy.then_some(Repair::Rebuild))
    });
    let fetched = BackupFolder::fetch_with_fallback(node, catalog, plan).await;
    let (folder, RestorePlan { log, .. }) = fetched.map_err(ReconcileError::NewCopy)?;
    let old = (has_copy && keeps_old)
        .then(|| node.config().data_home().join(format!("before-follow-{}", node.clock.wall_ms())));
    let backup = FetchedBackup { folder: folder.path.clone(), log, identity, keep_old_as: old.clone() };
    let made = engine.rebuild_from_backup(backup, engine.cut_off().await, &node.progress).await;
    made.map_err(costly_error(CostlyStep::Copy, "can't make a copy from the store"))?;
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
    Ok(())
}

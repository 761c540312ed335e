//! Takes the place of a seal while the cluster follows a source, and keeps a leading site from what it must
//! not use: a term that may be over, and a copy that does not count.
//!
//! # Invariants
//! - After a term of this site has ended, no copy is sealed or follows a primary before it is checked.
//! - While the site leads, only `rebuild.rs` makes a copy. One from the store alone would lack commits that
//!   its node has acknowledged.

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{EngineError, Replication};
use trine_protocol::{
    CopyState, EpochState, Goal, Record, Repair, Site, SiteSource, SiteStage, SiteStanding,
};
use trine_store::LogHistory;

use super::feed::Feed;
use super::lead::{give_up, step_down_cleanly};
use super::rebuild::{keep_old_copy, require_rebuild};
use super::site_copy::{aside_folder, checked, note_checked, read_position};
use super::{Outcome, ReconcileError, feed};
use crate::failover::Failover;
use crate::failover::disk_presence::require_disks;
use crate::shared::Work;

/// How long the primary may make no progress with its changed pages, while it still serves.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);

/// `None`: the source has no say in `goal` now. The reconciler keeps `feed` between its runs.
pub(super) async fn divert(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    goal: &Goal,
    feed: &mut Option<Feed>,
) -> Result<Option<Outcome>, ReconcileError> {
    let (state, fed) = (node.state(), feed.take());
    let wait = |why| {
        node.update_reconciler(|r| r.work = Some(Work::Other(why)));
        Ok(Some(Outcome::RetrySoon))
    };
    if state.specification.records.contains_key(Site::KEY) && Site::of(&state).is_none() {
        return hold(node, goal, "this version of trine can't read whether the cluster follows: upgrade it")
            .await;
    }
    if state.site().is_none()
        && node.serving.epoch().is_none()
        && matches!(goal, Goal::Seal { .. } | Goal::Lead { .. })
    {
        // The failover from a primary that this agent has followed waits for no store.
        let must_ask = node.config().store.is_some()
            && node.store.source.is_some()
            && node.last_streaming.borrow().is_none();
        if must_ask && !*node.site.has_asked.borrow() {
            return wait("asking the store whether a restore has replaced the cluster");
        }
        if node.site.replaced.borrow().is_some() {
            return wait("waiting for consensus");
        }
    }
    let site = node.site().filter(|site| site.source.is_physical() && !matches!(goal, Goal::Idle(_)));
    let Some(site) = site else { return Ok(None) };
    if site.source != SiteSource::Store {
        let is_taken = site.holds_elections() || *node.site.has_foreign_server.borrow();
        return if is_taken { wait("following the source") } else { Ok(None) };
    }
    if let Some(epoch) = node.serving.epoch() {
        if site.stage != SiteStage::Demoting || !matches!(goal, Goal::Lead { .. }) {
            return Ok(None);
        }
        let _ = node.while_working(CHECKPOINT_TIMEOUT, node.fencing.prepare_stop()).await;
        step_down_cleanly(node, epoch).await;
        return Ok(Some(Outcome::Reached(None)));
    }
    let is_checked = checked(node)? >= site.ended_terms && !*node.site.has_foreign_copy.borrow();
    if node.voter.promised() > state.epoch {
        // The record may be from before the term in which this node has acknowledged commits.
        return wait("waiting for consensus");
    }
    if matches!(site.stage, SiteStage::Following | SiteStage::Promoting) {
        withdraw(node, false).await?;
        if site.ignores_store {
            return offer_copy(node, engine, &site).await.map(|()| Some(Outcome::RetrySoon));
        }
        let Some(store) = node.site_store(&site) else { return wait("waiting for the store") };
        let mut states = node.consensus.state();
        // The store may hang.
        let gives_up =
            async { drop(states.wait_for(|s| s.site().is_some_and(|now| now.ignores_store)).await) };
        let fed = tokio::select! {
            fed = feed::follow(node, engine, &site, &store, fed) => fed,
            () = gives_up => Ok(None),
        };
        node.update_site_report(|report| report.is_ready = matches!(fed, Ok(Some(_))));
        *feed = fed?;
        return Ok(Some(Outcome::RetrySoon));
    }
    node.update_site_report(|report| {
        (report.is_ready, report.fresh_ms, report.newest_log_ms) = (false, None, None)
    });
    if site.stage == SiteStage::Replaced {
        node.last_streaming.send_replace(None);
        if site.by_restore {
            examine_end(node, &site).await;
        }
        return Ok(None);
    }
    if !is_checked {
        return check_copy(node, engine, &site, goal).await.map(Some);
    }
    if site.stage == SiteStage::Demoting {
        examine_end(node, &site).await;
        return Ok(None);
    }
    if site.shared.is_some() && matches!(state.epoch_state, EpochState::Electing { accept_loss: true, .. }) {
        // The person has heard what the claims say, before the agent restarted for its new group.
        node.update_site_report(|report| report.confirmed = Some(site.term));
    }
    match node.standing(&site) {
        SiteStanding::Confirmed => Ok(None),
        SiteStanding::Doubted => {
            let why = "the newest claim in the store can't be read, so another site may lead: give all nodes \
                the newest store.key, or run `trine promote --accept-data-loss`";
            hold(node, goal, why).await
        }
        _ => {
            let why = "the store has not said yet whether another site was promoted: repair the store, or \
                run `trine promote --accept-data-loss`";
            hold(node, goal, why).await
        }
    }
}

/// Keeps this node from becoming a primary, and from helping another to.
async fn hold(node: &Arc<Failover>, goal: &Goal, why: &str) -> Result<Option<Outcome>, ReconcileError> {
    match goal {
        _ if node.serving.epoch().is_some() => return Ok(None),
        Goal::Lead { epoch, .. } if node.reconciler.borrow().failed.is_none() => give_up(node, *epoch, why),
        Goal::Lead { .. } | Goal::Bootstrap => {}
        Goal::Seal { .. } => withdraw(node, false).await?,
        _ => return Ok(None),
    }
    node.update_reconciler(|r| r.problem = Some(why.to_owned()));
    Ok(Some(Outcome::RetrySoon))
}

/// Takes the copy out of the elections. If it `votes`, the node counts like one without a copy.
async fn withdraw(node: &Failover, votes: bool) -> Result<(), ReconcileError> {
    let epoch = node.state().epoch;
    node.voter.promise(epoch).await?;
    node.set_sealed_copy(None);
    node.update_reconciler(|r| {
        r.sealed = votes.then_some((epoch, None));
        (r.following, r.leading, r.stepped_down, r.failed) = (None, None, None, None);
    });
    Ok(())
}

/// How long the reading of a copy's position may fail before a promotion goes on without that copy.
const OFFER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// In a promotion without the store: reports the position of the copy, or that there is none.
async fn offer_copy(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    site: &Site,
) -> Result<(), ReconcileError> {
    if node.site.report.borrow().reached.is_some_and(|(term, _)| term == site.term) {
        return Ok(());
    }
    node.site.has_foreign_copy.send_replace(false);
    let read = async {
        require_disks(node).await?;
        read_position(node, engine).await
    }
    .await;
    // One failure must not cost the commits that only this copy has.
    let before = node.site.failed_offers.borrow().filter(|(term, _)| *term == site.term);
    let since = before.map_or(node.clock.now(), |(_, since)| since);
    node.site.failed_offers.send_replace(read.is_err().then_some((site.term, since)));
    let is_late = node.clock.now().since(since) > node.clock.patient(OFFER_TIMEOUT);
    let is_final = read.as_ref().is_err_and(|e| is_late || e.needs_rebuild().is_some());
    node.update_site_report(|report| {
        report.reached = read.as_ref().ok().map(|(position, _)| (site.term, *position));
        (report.confirmed, report.refused) = (Some(site.term), is_final.then_some(site.term));
    });
    read.map(drop)
}

/// On a site that leads: lets the copy count, or else sets it aside once there is a primary to copy.
async fn check_copy(
    node: &Arc<Failover>,
    engine: &dyn Replication,
    site: &Site,
    goal: &Goal,
) -> Result<Outcome, ReconcileError> {
    withdraw(node, true).await?;
    if let Goal::Lead { epoch, .. } = goal {
        give_up(node, *epoch, "the node has lost its state since the election");
        return Ok(Outcome::RetrySoon);
    }
    require_disks(node).await?;
    if !*node.site.has_foreign_copy.borrow() {
        let counts = match read_position(node, engine).await {
            // The record of an older version does not say where the term has begun.
            Ok((_, newest)) if site.began.is_none() && newest == node.state().epoch => true,
            Ok((at, newest)) => match goal {
                // A rewind would cut off the commits that a forced promotion has left behind.
                Goal::Follow { epoch, primary, .. }
                    if Some(newest) <= site.began && site.lineage.is_none() =>
                {
                    let asked = super::follow::ask_history(node, primary, *epoch).await;
                    let answer =
                        asked.map_err(|source| ReconcileError::History { node: primary.clone(), source })?;
                    let Some(answer) = answer else { return Ok(Outcome::RetrySoon) };
                    site.counts(checked(node)?, newest) && LogHistory::from(&answer.history).contains(at)
                }
                _ => site.counts(checked(node)?, newest),
            },
            Err(error) if error.needs_rebuild().is_some() => node.inspect().await.copy != CopyState::Complete,
            Err(error) => return Err(error),
        };
        if counts {
            return note_checked(node, site).await.map(|()| Outcome::RetrySoon);
        }
        // A database that runs would show its position to a person who accepts data loss.
        node.fencing.kill();
        node.site.has_foreign_copy.send_replace(true);
    }

    require_rebuild(
        node,
        "its data has diverged from this site's transaction log, and will be kept as before-follow-NUMBER",
    );
    let Goal::Follow { epoch, primary, repair: repair @ Some(Repair::Rebuild) } = goal else {
        return Ok(Outcome::RetrySoon);
    };
    keep_old_copy(node, aside_folder(node).file_name().map(|name| name.display().to_string())).await?;
    let outcome = super::follow::follow(node, engine, *epoch, primary, *repair).await?;
    if !*node.site.has_foreign_copy.borrow() {
        keep_old_copy(node, None).await?;
    }
    Ok(outcome)
}

/// A node that was away may have missed a major upgrade of the other site.
pub(super) fn replace_other_data(node: &Failover, error: ReconcileError) -> Result<Outcome, ReconcileError> {
    let has_followed =
        node.site().is_some_and(|site| site.source == SiteSource::Store && site.began.is_some());
    match error {
        ReconcileError::Engine { source: EngineError::OtherCluster { .. }, .. } if has_followed => {
            node.site.has_foreign_copy.send_replace(true);
            Ok(Outcome::RetrySoon)
        }
        error => Err(error),
    }
}

/// In a demotion or a replacement: reports whether the sealed copy's position stands for all that it has.
async fn examine_end(node: &Failover, site: &Site) {
    let sealed =
        node.reconciler.borrow().sealed.filter(|(epoch, _)| *epoch > site.epoch).and_then(|(_, end)| end);
    let known = node.site.report.borrow().clone();
    let new =
        sealed.filter(|end| known.reached != Some((site.term, *end)) && known.refused != Some(site.term));
    let Some((end, source)) = new.zip(node.store.source.as_ref()) else { return };
    let why = match source.has_changes_after(end.offset).await {
        Ok(false) => None,
        Ok(true) => Some(
            "the transaction log ends with changes that no other site can replay, such as those of another \
             gtid_domain_id: demote again after the next base backup"
                .to_owned(),
        ),
        Err(error) => {
            Some(format!("{} can't read the end of its transaction log: {}", node.me(), error.chain()))
        }
    };
    node.update_site_report(|report| match why {
        None => report.reached = Some((site.term, end)),
        why => (report.refused, report.obstacle) = (Some(site.term), why),
    });
}

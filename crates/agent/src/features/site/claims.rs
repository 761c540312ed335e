//! Watches the claims of the sites, and adds those that this node's copy gives it the right to.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{ElectionResult, Epoch, Position, Site, SiteSource, SiteStage, SiteStanding, elect};
use trine_store::{LogTail, SiteAccess, SiteVisit, Store, StoreError, StoredClaim};

use super::Effects;
use super::chain::{Chain, failed};
use super::settings::own_settings;
use super::visits::{add_visit, name_heirs, visit};
use crate::features::store;
use crate::shared::{Core, ProblemSource};

/// The time between two listings of the claims, and of the other series.
const LISTING_INTERVAL: Duration = Duration::from_secs(60);

/// How long the store may fail before a promotion without a claim is given up.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(4);

/// Never returns.
pub(super) async fn keep_current(node: &Arc<Core>, effects: &dyn Effects) {
    let (mut states, mut opened) = (node.consensus.state(), node.store.open.subscribe());
    let (mut listing_due, mut listed_term, mut departure, mut visited) = (node.clock.now(), 0, None, None);
    let mut worked_at = node.clock.now();
    loop {
        let site = states.borrow_and_update().site().filter(|site| site.source == SiteSource::Store);
        let open = opened.borrow_and_update().clone();
        let mut works = false;
        if let Some((site, open)) = site.as_ref().zip(open) {
            let lists = node.clock.now() >= listing_due || site.term != listed_term;
            let failure = look(node, effects, site, lists, &mut visited).await.err();
            works = failure.is_none();
            if lists && works {
                (listing_due, listed_term) = (node.clock.now() + LISTING_INTERVAL, site.term);
                departure = find_departure(node, site, &open.store).await;
            }
            node.problems.set(ProblemSource::Site, failure.or(departure.clone()));
        }
        if works {
            worked_at = node.clock.now();
        }
        if let Some(site) = site.as_ref().filter(|site| !site.admits_writers() && !site.ignores_store) {
            let gives_up = site.stage == SiteStage::Promoting
                && node.clock.now().since(worked_at) > node.clock.patient(PROMOTION_TIMEOUT);
            node.update_site_report(|report| {
                report.refused = gives_up.then_some(site.term);
                report.obstacle =
                    gives_up.then(|| "the store fails: repair it, or add --accept-data-loss".to_owned());
            });
        }
        tokio::select! {
            () = sleep(site.as_ref().map_or(LISTING_INTERVAL, super::pause)) => {}
            Ok(()) = states.changed() => {}
            Ok(()) = opened.changed() => {}
        }
    }
}

async fn look(
    node: &Arc<Core>,
    effects: &dyn Effects,
    site: &Site,
    lists: bool,
    visited: &mut Option<SiteVisit>,
) -> Result<(), String> {
    let Some(chain) = Chain::read(node, site, lists).await? else { return Ok(()) };
    let state = node.state();
    let may_lead = matches!(node.standing(site), SiteStanding::Confirmed | SiteStanding::Unknown);
    match node.serving.epoch() {
        _ if state.site().as_ref() != Some(site) => {}
        Some(epoch) if may_lead && epoch == state.epoch && state.is_open() => {
            let access =
                own_access(node, effects, chain.newest.as_ref().filter(|own| site.owns(&own.claim)), epoch)
                    .await;
            if let Some((claim, access)) = site.claim_epoch(&state, chain.claim(), epoch).zip(access) {
                return chain.add(node, site, claim, access).await;
            }
        }
        _ if chain.unreadable.is_some() => {}
        None if site.stage == SiteStage::Demoting => release(node, effects, site, &chain).await?,
        None if chain.claim().is_some_and(|newest| site.owes_log_to(newest)) => {
            answer_restore(node, effects, site, &chain, visited).await?;
        }
        None if site.stage == SiteStage::Following => {
            visit(node, site, &chain, visited).await?;
            name_heirs(node, site, &chain).await?;
        }
        _ => {}
    }
    chain.unreadable.map_or(Ok(()), Err)
}

/// The end of the log after the last primary has stopped, if this node's copy could be elected.
fn last_position(node: &Core, effects: &dyn Effects, site: &Site) -> Option<Position> {
    let (state, view) = (node.state(), node.cluster_view.borrow().clone());
    let ElectionResult::Elect { position, .. } = elect(&state, &view.node_reports()) else { return None };
    // Any of the furthest copies may have changes that no position shows.
    let furthest = view
        .reports
        .values()
        .filter(|full| full.report.seal.is_some_and(|seal| seal.position == Some(position)));
    let mut examined =
        furthest.filter_map(|full| full.site.as_ref()).filter(|report| report.checked.is_some());
    let is_due = examined.all(|report| report.reached == Some((site.term, position)))
        && effects.is_sealed_at(state.epoch, position);
    is_due.then_some(position)
}

/// Tells a restore that this cluster is alive. If this node's copy could be elected: ships the rest of its
/// log, and says where it ends.
async fn answer_restore(
    node: &Arc<Core>,
    effects: &dyn Effects,
    site: &Site,
    chain: &Chain,
    last: &mut Option<SiteVisit>,
) -> Result<(), String> {
    if last.as_ref().is_some_and(|last| last.term == site.term && last.end.is_some()) {
        return Ok(());
    }
    let checked = node.site.report.borrow().checked.unwrap_or(0);
    let end = last_position(node, effects, site).filter(|end| !site.has_foreign_epochs(checked, end.epoch));
    let mut answer = SiteVisit::default();
    (answer.cluster, answer.term, answer.is_replaced) = (node.state().cluster.clone(), site.term, true);
    add_visit(site, chain, answer.clone(), last).await?;
    let Some(end) = end else { return Ok(()) };
    store::ship_last_log(node, &chain.store, end).await?;
    answer.end = Some(end);
    add_visit(site, chain, answer, last).await
}

/// If this node's copy could be elected: ships the rest of its log, and releases the term.
async fn release(node: &Arc<Core>, effects: &dyn Effects, site: &Site, chain: &Chain) -> Result<(), String> {
    let found = chain.newest.as_ref().zip(last_position(node, effects, site));
    let Some((newest, position)) = found else { return Ok(()) };
    let Some(release) = site.release(&newest.claim, position) else { return Ok(()) };
    let stored = node.store.order.borrow().as_ref().and_then(|order| order.stored);
    let shipped = store::ship_last_log(node, &chain.store, position).await;
    shipped.map_err(|why| format!("{why}. `trine promote` calls the demotion off"))?;
    if !is_whole(&chain.store, stored, position).await.map_err(|error| failed(&error))? {
        let why = "no other site could replay the store's newest transaction log: demote again after the \
                   next base backup";
        node.update_site_report(|report| {
            (report.refused, report.obstacle) = (Some(site.term), Some(why.to_owned()))
        });
        return Ok(());
    }
    let mut access = newest.access.clone();
    access.settings = own_settings(node);
    chain.add(node, site, release, access).await
}

/// Whether a reader finds the log up to `end`. That up to `stored` was checked while clients still wrote.
async fn is_whole(store: &Store, stored: Option<u64>, end: Position) -> Result<bool, StoreError> {
    let tail = LogTail::open(store).await?;
    let from = stored.unwrap_or(end.offset).min(end.offset.saturating_sub(1));
    let (has_log, gaps) =
        tokio::try_join!(store.has_log(tail.history(), from, end.offset), store.replay_gaps(tail.history()))?;
    let Some(last) = gaps.iter().map(|gap| gap.end).max() else { return Ok(has_log) };
    Ok(has_log && store.backups().await?.iter().any(|backup| backup.start >= last))
}

/// `None`: the database of this primary does not answer.
async fn own_access(
    node: &Core,
    effects: &dyn Effects,
    newest: Option<&StoredClaim>,
    epoch: Epoch,
) -> Option<SiteAccess> {
    let mut access = effects.passwords().await;
    access.identity = match newest.filter(|newest| newest.claim.epoch >= epoch) {
        Some(newest) => newest.access.identity,
        None => node.engine.history().await.ok()?.identity.0,
    };
    access.settings = own_settings(node);
    Some(access)
}

/// Says if the leading site has left the shared log.
async fn find_departure(node: &Core, site: &Site, store: &Store) -> Option<String> {
    let claim = node.site.claim.borrow().clone()?.claim;
    let all = store.all_series().await.ok().filter(|_| site.is_overtaken_by(&claim))?;
    let id_of = |series: &str| series.split('.').next().map(str::to_owned);
    let own = store.descriptor();
    let new = all
        .iter()
        .rfind(|other| other.created_ms > own.created_ms && id_of(&other.series) == id_of(&claim.holder))?;
    Some(format!(
        "{} writes to {}/ now, so this site receives no more changes: recreate it with `trine init --follow`",
        claim.cluster, new.series
    ))
}

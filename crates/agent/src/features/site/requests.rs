//! Promotes and demotes the cluster for a person, and shows how it stands towards its source.

use std::time::Duration;

use trine_api::{ApiError, ErrorCode, NodeState, SiteAction, SiteRequest, SiteStatus, Status};
use trine_platform::error_chain;
use trine_protocol::{
    Actor, ClusterState, Disruption, DisruptionPermit, LateWrites, Record as _, Site, SiteClaim, SiteSource,
    SiteStage, SiteStanding, admit,
};
use trine_store::{LogTail, StoreAuditor, StoreError, StoredClaim};

use super::chain::Chain;
use super::visits::visit;
use super::{migration, site_change};
use crate::features::store;
use crate::shared::{Core, StatusSource, check_change, propose, read_state};

/// A demotion stops the writes until the store has the rest of the log, so little may be left.
const MAX_SECONDS_BEHIND: f64 = 5.0;

pub(crate) fn status(node: &Core, status: &Status) -> Option<SiteStatus> {
    let (site, state) = (node.site()?, node.state());
    let (view, mut shown) = (node.cluster_view.borrow().clone(), SiteStatus::from(&site));
    let reports = view.site_reports();
    let mut ages: Vec<f64> = reports.iter().filter_map(|report| node.age_of(report)).collect();
    ages.sort_by(f64::total_cmp);
    shown.lag_seconds = ages.get(site.copies_needed(&state).saturating_sub(1)).copied();
    shown.progress = reports.iter().find_map(|report| report.progress.clone());
    shown.kept_bytes = reports.iter().filter_map(|report| report.kept_bytes).max();
    shown.newest_log_ms = reports.iter().filter_map(|report| report.newest_log_ms).max();
    shown.is_clean = reports.iter().any(|report| report.is_clean);
    shown.comparison = migration::comparison(&site, &reports);
    shown.problem = reports.iter().find_map(|report| report.problem.clone());
    if site.stage == SiteStage::Following {
        let claim = node.site.claim.borrow().clone();
        let lacking = lacking_copies(node, &state, &site);
        let all_run = status.nodes.iter().all(|n| n.state == NodeState::Running && n.problem.is_none());
        let unproven = shown.comparison.as_ref().filter(|found| !found.allows(None));
        shown.is_well = all_run && unproven.is_none() && lacking.is_none() && status.alarms.is_empty();
        let failing = shown.problem.clone().filter(|_| !site.source.is_physical());
        shown.obstacle = failing
            .or(lacking)
            .or(unproven.map(|found| found.text()))
            .or_else(|| open_source(node, &site, claim.as_ref().map(|c| &c.claim)));
    }
    Some(shown)
}

fn lacking_copies(node: &Core, state: &ClusterState, site: &Site) -> Option<String> {
    let ready = node.cluster_view.borrow().site_reports().iter().filter(|report| report.is_ready).count();
    let needed = site.copies_needed(state);
    (ready < needed).then(|| match site.source.is_physical() {
        true => format!("a promotion needs {needed} nodes with a complete copy, and there are {ready}"),
        false => "the initial copy is not complete".to_owned(),
    })
}

/// Why the source may get further changes.
fn open_source(node: &Core, site: &Site, claim: Option<&SiteClaim>) -> Option<String> {
    match claim {
        Some(claim) if !claim.is_in(&node.site.storage.borrow()) => Some(format!(
            "{} uses the store {}, and would not see a promotion in this copy of it: give both sites the \
             same store.url, or switch that site off and add --accept-data-loss",
            claim.cluster,
            claim.storage.first().map_or("", String::as_str)
        )),
        Some(claim) if claim.end.is_none() => {
            Some(format!("{} still leads: run `trine demote` there", claim.cluster))
        }
        Some(claim) => (!claim.passes_to(&site.cluster_id)).then(|| {
            format!(
                "{} has yet to confirm that both sites use one store. If this lasts, see \"Switch without a \
                 loss\" in docs/second-site.md",
                claim.cluster
            )
        }),
        None => node.cluster_view.borrow().site_reports().iter().find_map(|report| report.obstacle.clone()),
    }
}

/// Returns the effect, for people.
pub(crate) async fn change(
    node: &Core,
    cluster_status: &StatusSource,
    request: &SiteRequest,
    actor: Actor,
) -> Result<String, ApiError> {
    use SiteAction::{Allow, Cancel, Compare, CopyAgain, Demote, Follow, Promote};
    use SiteStage::{Cancelled, Demoting, Following, Leading, Promoting, Replaced};
    let state = read_state(node).await?;
    if request.action == Cancel && LateWrites::of(&state).is_some() {
        return migration::order(node, &state, None, request, actor).await;
    }
    let Some(site) = state.site() else {
        return match request.action {
            _ if node.site.replaced.borrow().is_some() => {
                Err(ApiError::not_yet("the nodes record that a restore has replaced the cluster"))
            }
            Allow => {
                let new = first_site(node, &state).await?;
                record(node, &state, Some(&new), request, actor).await.map(|()| new.text().to_owned())
            }
            Demote => {
                Err(ApiError::wrong_use("no site follows this cluster: run `trine follow --allow` first"))
            }
            _ => Err(ApiError::wrong_use(
                "this cluster follows nothing: `trine init --follow` makes one that does",
            )),
        };
    };
    let has_sites = site.source == SiteSource::Store;
    let (new, effect) = match (request.action, site.stage) {
        (Allow, Leading) if site.shared.is_some() => {
            let new = first_site(node, &state).await?;
            (Some(new.clone()), new.text().to_owned())
        }
        (Demote, Leading) if has_sites && site.shared.is_none() => {
            check_versions(node)?;
            let permit = admit(&state, &node.readiness(&state), Disruption::Demotion);
            let permit = permit.map_err(|why| ApiError::not_safe(why.to_string()))?;
            check_demotion(node, cluster_status, &state, &site).await?;
            demotion(&permit, &state, &site)
        }
        (Promote, Promoting) if site.ignores_store => return Ok(site.text().to_owned()),
        (Promote, Replaced) if request.accept_data_loss && site.is_only_replaced() => {
            return undo_replacement(node, &state, &site, request).await;
        }
        (Promote, Replaced) if request.accept_data_loss => {
            let (new, effect) = promotion(node, cluster_status, &state, &site, request).await?;
            let own = "The commits that only this site has are set aside. To lead with them instead, add \
                --ignore-store";
            (new, format!("{effect}. {own}"))
        }
        (Promote, Following | Promoting) => promotion(node, cluster_status, &state, &site, request).await?,
        (Promote, Demoting) if request.dry_run => return Ok("the demotion is called off".to_owned()),
        (Promote, Demoting) => return call_off(node, &state, &site).await,
        (Promote, Leading) if node.standing(&site) != SiteStanding::Confirmed => {
            return force_term(node, &site, request);
        }
        (Follow, Replaced) if !site.by_restore => {
            let effect = "the nodes follow, and set a copy aside that has what the leading site lacks";
            (Some(site.in_stage(Following)), effect.to_owned())
        }
        (Cancel, Following | Promoting) if !has_sites => (
            Some(site.in_stage(Cancelled)),
            "the nodes remove what the migration has created on the source".to_owned(),
        ),
        (Cancel, Leading) if !has_sites => (None, "the nodes no longer clean up on the source".to_owned()),
        (Compare | CopyAgain, Following) if !has_sites => {
            return migration::order(node, &state, Some(site), request, actor).await;
        }
        (Allow, _) if has_sites => return Ok(site.text().to_owned()),
        (Promote, Leading) | (Follow, Following) | (Cancel, Cancelled) => return Ok(site.text().to_owned()),
        (Demote, Demoting | Following) if has_sites => return Ok(site.text().to_owned()),
        _ => return Err(ApiError::wrong_use(format!("this does not apply now: {}", site.text()))),
    };
    record(node, &state, new.as_ref(), request, actor).await.map(|()| effect)
}

pub(crate) async fn record(
    node: &Core,
    state: &ClusterState,
    new: Option<&Site>,
    request: &SiteRequest,
    actor: Actor,
) -> Result<(), ApiError> {
    let change = site_change(state, new);
    check_change(node, state, change.clone()).map_err(ApiError::not_safe)?;
    if request.dry_run { Ok(()) } else { propose(node, Some(actor), change).await.map(drop) }
}

async fn first_site(node: &Core, state: &ClusterState) -> Result<Site, ApiError> {
    if node.config().store.is_none() || node.claim.is_some() {
        return Err(ApiError::wrong_use("only a cluster with a store can have a second site: set store.url"));
    }
    let open = node.store.open.borrow().clone();
    match open {
        Some(open) if open.is_conditional => {
            let mut first = Site::first(state, store::series_name(state));
            // A replacement that was undone has left claims.
            let newest =
                open.store.newest_site_claim(None).await.map_err(|e| ApiError::failed(error_chain(&e)))?;
            if let Some(own) = newest.filter(|newest| newest.claim.is_of(&state.cluster_id)) {
                first.term = first.term.max(own.claim.term);
            }
            Ok(first)
        }
        Some(_) => {
            Err(ApiError::wrong_use("this storage overwrites objects, so sites can't take turns in it"))
        }
        None => Err(ApiError::not_safe("the store is not open: see `trine status`")),
    }
}

async fn newest_claim(node: &Core, site: &Site) -> Result<(Chain, StoredClaim), ApiError> {
    Chain::read_newest(node, site).await.map_err(ApiError::not_safe)
}

/// An older version would release a term without any proof, and knows of no departure.
pub(crate) fn check_versions(node: &Core) -> Result<(), ApiError> {
    let view = node.cluster_view.borrow();
    match view.reports.iter().find(|(_, full)| full.site.as_ref().is_some_and(|site| site.checked.is_none()))
    {
        Some((name, _)) => {
            Err(ApiError::not_safe(format!("{name} runs an older trine: upgrade it, or stop its agent")))
        }
        None => Ok(()),
    }
}

fn demotion(_: &DisruptionPermit, state: &ClusterState, site: &Site) -> (Option<Site>, String) {
    (Some(site.demote(state)), "the primary stops, and no site takes writes until one is promoted".to_owned())
}

async fn check_demotion(
    node: &Core,
    cluster_status: &StatusSource,
    state: &ClusterState,
    site: &Site,
) -> Result<(), ApiError> {
    if let Some(primary) = state.primary() {
        let checked =
            node.peers.call(primary, "engine/check-switchover", &None::<()>, Duration::from_secs(10));
        if let Ok(crate::shared::SwitchoverObstacles { work: Some(why), .. }) = checked.await {
            return Err(ApiError::not_safe(why));
        }
    }
    let (Chain { store, .. }, newest) = newest_claim(node, site).await?;
    let failed = |error: StoreError| ApiError::failed(error_chain(&error));
    let tail = LogTail::open(&store).await.map_err(failed)?;
    let is_near = cluster_status().store.is_some_and(|s| {
        s.behind_seconds
            < MAX_SECONDS_BEHIND
                + node.config().store.as_ref().map_or(0.0, |store| store.interval.as_secs_f64())
    });
    if is_near
        && tail.history().epoch == state.epoch
        && site.owns(&newest.claim)
        && newest.claim.epoch >= state.epoch
    {
        store.probe().await.map_err(|error| ApiError::not_safe(error_chain(&error)))?;
        let (backups, stored) = (store.backups().await.map_err(failed)?, node.stored_offset().unwrap_or(0));
        let loss = match backups.iter().rfind(|backup| tail.history().contains(backup.end)) {
            Some(backup) => StoreAuditor::default()
                .check(&store, backup, tail.history(), stored)
                .await
                .map_err(failed)?
                .map(|loss| error_chain(&loss)),
            None => Some("it has no base backup".to_owned()),
        };
        return loss.map_or(Ok(()), |why| {
            Err(ApiError::not_safe(format!(
                "the store can't give another site the newest state ({why}): run `trine backup`"
            )))
        });
    }
    Err(ApiError::not_safe(
        "the store lacks the newest transaction log, so writes would stop for long: see `trine status`",
    ))
}

async fn promotion(
    node: &Core,
    cluster_status: &StatusSource,
    state: &ClusterState,
    site: &Site,
    request: &SiteRequest,
) -> Result<(Option<Site>, String), ApiError> {
    let is_forced = request.accept_data_loss;
    let claim = match site.source {
        SiteSource::Store => {
            let (chain, newest) = newest_claim(node, site).await?;
            if newest.claim.end.is_some() && !newest.claim.passes_to(&site.cluster_id) && !is_forced {
                // Clients wait, and the node's own answer may take a second.
                visit(node, site, &chain, &mut None).await.map_err(ApiError::not_safe)?;
            }
            Some(newest.claim)
        }
        SiteSource::Subscriptions if is_forced => {
            return Err(ApiError::wrong_use(
                "without the source, the sequences can't be copied: bring it back",
            ));
        }
        _ => None,
    };
    let open = open_source(node, site, claim.as_ref());
    let is_copy = claim.as_ref().is_some_and(|claim| !claim.is_in(&node.site.storage.borrow()));
    let hint = if is_forced && claim.is_some() {
        ". With --ignore-store, the site leads with what it has"
    } else {
        ""
    };
    let mut pause = String::new();
    if site.stage == SiteStage::Following {
        if let Some(why) = lacking_copies(node, state, site) {
            return Err(ApiError::not_safe(why + hint));
        }
        if !is_forced && !site.source.is_physical() {
            match migration::check_comparison(node, site, request) {
                Ok(text) => pause = format!(". {text}"),
                // A command waits for a comparison only if nothing else is in its way.
                Err(refusal) if refusal.code == ErrorCode::NotYet && open.is_some() => {
                    pause = format!(". Not yet: it is still {}", refusal.message)
                }
                Err(refusal) => return Err(refusal),
            }
        }
        if let Some(why) = open.clone().filter(|_| !is_forced) {
            return Err(ApiError::not_safe(why + &pause));
        }
    }
    let shown = cluster_status().site;
    let time = |ms: u64| jiff::Timestamp::from_second((ms / 1000).cast_signed()).ok();
    let effect = match (&claim, shown) {
        (Some(claim), shown) if is_forced && open.is_some() => {
            let end = shown.and_then(|shown| time(shown.newest_log_ms?));
            let end = end.map_or_else(|| "the end of the store's log".to_owned(), |end| end.to_string());
            let condition = if is_copy { "" } else { " and can't reach the store" };
            format!(
                "each commit of {0} after {end} is lost. If {0} still runs{condition}, it goes on taking \
                 writes",
                claim.cluster
            )
        }
        (None, shown) if is_forced => {
            let age = shown.and_then(|shown| shown.lag_seconds).map(|age| format!(" of the last {age:.0} s"));
            format!(
                "the source's commits{} may be lost, and it may go on taking writes",
                age.unwrap_or_default()
            )
        }
        _ => format!("the cluster takes the source's last changes, and then the writes of clients{pause}"),
    };
    let lost = || "the store has lost the newest claims of the sites: add --accept-data-loss".to_owned();
    let mut new = site
        .promote(claim.as_ref(), is_forced)
        .ok_or_else(|| ApiError::not_safe(open.unwrap_or_else(lost)))?;
    new.orders.accepted.clone_from(&request.accept_differences);
    if is_copy {
        check_versions(node)?;
        // The other site's log may go on arriving in the shared series.
        new.next_series.get_or_insert_with(|| own_series(node, state));
    }
    Ok((Some(new), effect))
}

/// A name for the series after a departure, like that of a reformed group.
pub(crate) fn own_series(node: &Core, state: &ClusterState) -> String {
    format!("{}.{}-{}", state.cluster_id, state.generation, node.clock.wall_ms())
}

/// Ends a demotion whose release is not in the store yet.
async fn call_off(node: &Core, state: &ClusterState, site: &Site) -> Result<String, ApiError> {
    let stuck = |why| ApiError::not_safe(format!("{why}. To lead without the store, add --accept-data-loss"));
    let (chain, newest) = Chain::read_newest(node, site).await.map_err(stuck)?;
    if site.owns(&newest.claim) {
        chain.add(node, site, site.take_over(state, &newest.claim), newest.access).await.map_err(stuck)?;
    }
    // The next request finds out which of the two has won.
    Err(ApiError::not_safe("the demotion has not ended yet"))
}

/// Takes the term back from a restore. The record ends when the leader has read the new claim.
async fn undo_replacement(
    node: &Core,
    state: &ClusterState,
    site: &Site,
    request: &SiteRequest,
) -> Result<String, ApiError> {
    // Only in its own series: an earlier incarnation would take the claim for its own, too.
    let (chain, newest) = newest_claim(node, site).await?;
    if newest.claim.is_restore && !request.dry_run {
        let claim = site.take_over(state, &newest.claim);
        chain.add(node, site, claim, newest.access).await.map_err(ApiError::failed)?;
    }
    Ok("this cluster takes writes again. It lacks the commits of the restored cluster, and does not stop it"
        .to_owned())
}

/// Lets a site go on that can't see in the store whether it still leads.
fn force_term(node: &Core, site: &Site, request: &SiteRequest) -> Result<String, ApiError> {
    if node.standing(site) == SiteStanding::Ended {
        return Err(ApiError::not_safe("another site was promoted, and this one stops"));
    }
    if !request.accept_data_loss {
        return Err(ApiError::not_safe(
            "the store does not say whether another site was promoted: repair it, or add --accept-data-loss",
        ));
    }
    if !request.dry_run {
        node.update_site_report(|report| report.confirmed = Some(site.term));
    }
    Ok("this site takes writes again. If another one was promoted, they are lost when the store is back"
        .to_owned())
}

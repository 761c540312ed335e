//! Reads the claims of the sites, and adds those that this node's copy gives it the right to.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_platform::error_chain;
use trine_protocol::{ElectionResult, Epoch, Site, SiteSource, SiteStage, elect};
use trine_store::{SiteAccess, Store, StoreError, StoredClaim};

use crate::lease::fence;
use crate::node::{FenceReason, Node};

/// The time between two listings of the claims, and of the other series.
const LISTING_INTERVAL: Duration = Duration::from_secs(60);

/// Reads the newest claim, and tells the other tasks. Only a listing shows that claims are lost.
pub(crate) async fn read_claim(
    node: &Node,
    store: &Store,
    lists: bool,
) -> Result<Option<StoredClaim>, StoreError> {
    let known = node.site.claim.borrow().clone();
    let found = store.newest_site_claim(known.clone().filter(|_| !lists)).await?;
    let number = |claim: &Option<StoredClaim>| claim.as_ref().map(|claim| claim.number);
    if let Some(known) = known.filter(|known| Some(known.number) > number(&found)) {
        // A site that does not know it would take its place, and nobody would notice.
        store.put_back_site_claim(&known).await?;
    }
    node.site.claim.send_if_modified(|newest| {
        let is_newer = number(&found) > number(newest);
        if is_newer {
            *newest = found;
        }
        is_newer
    });
    Ok(node.site.claim.borrow().clone())
}

/// Returns when the store may get the log of `epoch`.
pub(crate) async fn await_claim(node: &Node, epoch: Epoch) {
    if let Some(site) = node.state().site().filter(|site| site.source == SiteSource::Store) {
        let has_epoch =
            |newest: &StoredClaim| newest.claim.holder == site.cluster_id && newest.claim.epoch >= epoch;
        drop(node.site.claim.subscribe().wait_for(|newest| newest.as_ref().is_some_and(has_epoch)).await);
    }
}

/// Never returns.
pub(super) async fn keep_current(node: &Arc<Node>) {
    let (mut states, mut opened) = (node.consensus.state(), node.store.open.subscribe());
    let (mut listing_due, mut departure) = (node.clock.now(), None);
    loop {
        let site = states.borrow_and_update().site().filter(|site| site.source == SiteSource::Store);
        if let Some(site) = &site
            && let Some(store) = node.site_store(site)
        {
            let lists = node.clock.now() >= listing_due;
            let failure = look(node, site, &store, lists).await.err();
            if lists && failure.is_none() {
                listing_due = node.clock.now() + LISTING_INTERVAL;
                departure = find_departure(node, site, &store).await;
            }
            node.site.problem.send_replace(failure.or(departure.clone()));
        }
        tokio::select! {
            () = sleep(site.as_ref().map_or(LISTING_INTERVAL, super::pause)) => {}
            Ok(()) = states.changed() => {}
            Ok(()) = opened.changed() => {}
        }
    }
}

async fn look(node: &Arc<Node>, site: &Site, store: &Store, lists: bool) -> Result<(), String> {
    let failed = |error: StoreError| format!("can't use the claims of the sites: {}", error_chain(&error));
    let newest = read_claim(node, store, lists).await.map_err(failed)?;
    let (state, claim) = (node.state(), newest.as_ref().map(|newest| &newest.claim));
    if claim.map_or(site.stage == SiteStage::Leading, |claim| site.owns(claim)) {
        node.update_site_report(|report| report.confirmed = Some(site.term));
    }
    let added = match node.serving.epoch() {
        Some(epoch) if claim.is_some_and(|claim| site.is_overtaken_by(claim)) => {
            fence(node, epoch, FenceReason::Epoch, "another site was promoted");
            None
        }
        Some(epoch) if epoch == state.epoch && state.is_open() => {
            let access = own_access(node, newest.as_ref(), epoch).await;
            let wanted = site.claim_epoch(&state, claim, epoch).zip(access);
            wanted.filter(|(claim, access)| {
                newest.as_ref().is_none_or(|old| (&old.claim, &old.access) != (claim, access))
            })
        }
        None if site.stage == SiteStage::Demoting => {
            let verdict = elect(&state, &node.cluster_view.borrow().node_reports());
            let sealed = node.reconciler.borrow().sealed;
            match (verdict, &newest) {
                (ElectionResult::Elect { position, .. }, Some(newest))
                    if sealed == Some((state.epoch, Some(position))) && site.owns(&newest.claim) =>
                {
                    crate::store::ship_last_log(node, store, position).await?;
                    site.release(&newest.claim, position).zip(Some(newest.access.clone()))
                }
                _ => None,
            }
        }
        _ => None,
    };
    if let Some((claim, access)) = added {
        store.add_site_claim(newest.as_ref(), claim, access).await.map_err(failed)?;
        read_claim(node, store, false).await.map_err(failed)?;
    }
    Ok(())
}

/// `None`: the database of this primary does not answer.
async fn own_access(node: &Node, newest: Option<&StoredClaim>, epoch: Epoch) -> Option<SiteAccess> {
    let (secrets, mut access) = (node.secrets(), SiteAccess::default());
    access.identity = match newest.filter(|newest| newest.claim.epoch >= epoch) {
        Some(newest) => newest.access.identity,
        None => node.engine.history().await.ok()?.identity.0,
    };
    access.other_superusers =
        node.rotation.history.lock().await.other_superusers(&secrets.superuser_password);
    (access.superuser, access.app) = (secrets.superuser_password.clone(), secrets.app_password.clone());
    Some(access)
}

/// Says if the leading site has left the shared log, by a restore in place or with a new consensus group.
async fn find_departure(node: &Node, site: &Site, store: &Store) -> Option<String> {
    let claim = node.site.claim.borrow().clone()?.claim;
    let all = store.all_series().await.ok().filter(|_| site.is_overtaken_by(&claim))?;
    let id_of = |series: &str| series.split('.').next().map(str::to_owned);
    let own = store.descriptor();
    let new = all
        .iter()
        .rfind(|other| other.created_ms > own.created_ms && id_of(&other.series) == id_of(&claim.holder))?;
    Some(format!(
        "{} writes to {}/ now, so this site gets no new log: create it anew with `trine init --follow`",
        claim.cluster, new.series
    ))
}

//! Proves that two sites share one storage: the follower answers a release, and the holder names it as an
//! heir. Into a copy of the store, the release would travel, but the answer would not come back.

use trine_protocol::Site;
use trine_store::SiteVisit;

use super::chain::{Chain, failed};
use super::settings::own_settings;
use crate::shared::Core;

/// Answers the newest claim of another site, unless this is the `last` answer again.
pub(crate) async fn visit(
    node: &Core,
    site: &Site,
    chain: &Chain,
    last: &mut Option<SiteVisit>,
) -> Result<(), String> {
    let Some(claim) = chain.claim().filter(|claim| !claim.is_of(&site.cluster_id)) else { return Ok(()) };
    let mut visit = SiteVisit::default();
    (visit.cluster, visit.settings) = (node.state().cluster.clone(), own_settings(node));
    (visit.term, visit.is_released) = (claim.term, claim.end.is_some());
    add_visit(site, chain, visit, last).await
}

/// Stores `visit`, unless it is the `last` one again.
pub(super) async fn add_visit(
    site: &Site,
    chain: &Chain,
    visit: SiteVisit,
    last: &mut Option<SiteVisit>,
) -> Result<(), String> {
    if last.as_ref() != Some(&visit) {
        chain.store.add_site_visit(&site.cluster_id, &visit).await.map_err(|error| failed(&error))?;
        *last = Some(visit);
    }
    Ok(())
}

/// Adds the sites that have answered to this site's release. Returns whether it has all that have followed.
pub(super) async fn name_heirs(node: &Core, site: &Site, chain: &Chain) -> Result<bool, String> {
    let storage = node.site.storage.borrow().clone();
    let own = chain
        .newest
        .as_ref()
        .filter(|newest| newest.claim.is_of(&site.cluster_id) && newest.claim.is_in(&storage));
    let Some(release) = own.filter(|own| own.claim.end.is_some()) else { return Ok(true) };
    let (mut claim, mut has_all) = (release.claim.clone(), true);
    for (id, (_, visit)) in chain.store.site_visits().await.map_err(|error| failed(&error))? {
        if let Some(visit) = visit.filter(|visit| visit.term == claim.term && !claim.passes_to(&id)) {
            has_all = false;
            claim.heirs.extend(visit.is_released.then_some(id));
        }
    }
    if claim != release.claim {
        chain.add(node, site, claim, release.access.clone()).await?;
    }
    Ok(has_all)
}

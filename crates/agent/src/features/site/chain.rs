//! Reads the chain of claims, adds to it, and tells the other tasks what it says.

use std::time::Duration;

use tokio::time::timeout;
use trine_platform::error_chain;
use trine_protocol::{Site, SiteClaim};
use trine_store::{SiteAccess, SiteChain, Store, StoreError, StoredClaim};

use crate::shared::Core;

/// How long the store may take to show the claims.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The end of the chain, as this node has just read it. Errors are texts for people.
pub(crate) struct Chain {
    pub(crate) store: Store,
    pub(crate) newest: Option<StoredClaim>,
    last: u64,
    /// Why the last claim can't be read.
    pub(crate) unreadable: Option<String>,
}

pub(super) fn failed(error: &StoreError) -> String {
    format!("can't use the claims of the sites: {}", error_chain(error))
}

impl Chain {
    /// Only a listing shows that claims are lost. `None`: a site that has departed uses another storage now.
    pub(crate) async fn read(node: &Core, site: &Site, lists: bool) -> Result<Option<Self>, String> {
        let series = site.claims_series().cloned().unwrap_or_default();
        if node.site.claim_series.send_replace(Some(series.clone())).as_ref() != Some(&series) {
            node.site.claim.send_replace(None);
        }
        let open = node.store.open.borrow().clone().ok_or("the store is not open: see `trine status`")?.store;
        let read = async {
            let store = if open.descriptor().series == series {
                Ok(open.clone())
            } else {
                open.open_other(&series).await
            };
            let store = match store {
                Err(StoreError::NoSeries(_)) if site.shared.is_some() => {
                    return open.check_present().await.map(|()| None);
                }
                store => store?,
            };
            let known = node.site.claim.borrow().clone();
            let SiteChain { newest, last, unreadable, .. } =
                store.site_chain(known.clone().filter(|_| !lists)).await?;
            if let Some(known) = known.filter(|known| known.number > last) {
                // A site that does not know it would take its place, and nobody would notice.
                store.put_back_site_claim(&known).await?;
            }
            let newest = note(node, site, newest);
            let known = newest.as_ref().map_or(0, |newest| newest.number);
            let unreadable = unreadable.filter(|_| last >= known).map(|error| failed(&error));
            Ok(Some(Self { store, newest, last: last.max(known), unreadable }))
        };
        let read =
            timeout(node.clock.patient(READ_TIMEOUT), read).await.map_err(|_| "the store does not answer")?;
        let chain = read.map_err(|error| failed(&error))?;
        let unreadable = chain.as_ref().filter(|c| c.unreadable.is_some()).map(|c| (site.term, c.last));
        let is_confirmed = site
            .is_confirmed_by(chain.as_ref().and_then(Self::claim), &node.site.storage.borrow())
            && unreadable.is_none_or(|(_, last)| last <= site.overruled);
        node.update_site_report(|report| {
            report.unreadable = unreadable;
            report.confirmed = report.confirmed.max(is_confirmed.then_some(site.term));
        });
        Ok(chain)
    }

    /// Like [`read`](Self::read), for a step that rests on the newest claim.
    pub(crate) async fn read_newest(node: &Core, site: &Site) -> Result<(Self, StoredClaim), String> {
        const NONE: &str = "the store has no claim of a site";
        let chain = Self::read(node, site, false).await?.ok_or(NONE)?;
        chain.unreadable.clone().map_or(Ok(()), Err)?;
        let newest = chain.newest.clone().ok_or(NONE)?;
        Ok((chain, newest))
    }

    pub(super) fn claim(&self) -> Option<&SiteClaim> {
        self.newest.as_ref().map(|newest| &newest.claim)
    }

    /// Adds a claim, unless the chain ends with it already, or has grown since it was read.
    pub(crate) async fn add(
        &self,
        node: &Core,
        site: &Site,
        mut claim: SiteClaim,
        mut access: SiteAccess,
    ) -> Result<(), String> {
        access.settings.extend(super::settings::own_rules(node));
        claim.storage.clone_from(&node.site.storage.borrow());
        let is_news = self.newest.as_ref().is_none_or(|old| (&old.claim, &old.access) != (&claim, &access));
        if is_news || self.unreadable.is_some() {
            note(
                node,
                site,
                self.store.add_site_claim(self.last, claim, access).await.map_err(|e| failed(&e))?,
            );
        }
        Ok(())
    }
}

/// Returns the newest claim that this node knows.
fn note(node: &Core, site: &Site, found: Option<StoredClaim>) -> Option<StoredClaim> {
    let number = |claim: &Option<StoredClaim>| claim.as_ref().map(|claim| claim.number);
    let is_current = node.site.claim_series.borrow().as_ref() == site.claims_series();
    node.site.claim.send_if_modified(|newest| {
        let is_newer = is_current && number(&found) > number(newest);
        if is_newer {
            *newest = found;
        }
        is_newer
    });
    let newest = node.site.claim.borrow().clone();
    let owned = newest.as_ref().filter(|newest| site.owns(&newest.claim)).map(|own| (site.term, own.number));
    node.update_site_report(|report| report.owned = report.owned.max(owned));
    newest
}

//! What this node knows of the cluster's source, and of the other sites.

use std::sync::Arc;

use tokio::sync::watch;
use trine_protocol::{Epoch, Site, SiteReport, SiteSource, SiteStanding};
use trine_store::{Store, StoredClaim};

use super::core::Core;

#[derive(Debug, Default)]
pub(crate) struct SiteState {
    /// The record in this node's folder at the agent's start.
    pub(crate) inherited: Option<Site>,
    /// The record for the claim of a restore that this node has read, until consensus has it.
    pub(crate) replaced: watch::Sender<Option<Site>>,
    /// Whether the store has said since the agent's start if there is such a claim, or has had its time.
    pub(crate) has_asked: watch::Sender<bool>,
    pub(crate) disk: Option<Arc<dyn trine_platform::Disk>>,
    /// The newest claim that this node has read. It never gets older.
    pub(crate) claim: watch::Sender<Option<StoredClaim>>,
    pub(crate) report: watch::Sender<SiteReport>,
    /// The series from which the claim is.
    pub(crate) claim_series: watch::Sender<Option<String>>,
    /// The [names](trine_store::StoreUrl::storage_names) of the open storage.
    pub(crate) storage: watch::Sender<Vec<String>>,
    /// Whether the copy does not count, and is to be set aside.
    pub(crate) has_foreign_copy: watch::Sender<bool>,
    /// While the node follows the store: the offset up to which its log is from there.
    pub(crate) fed_to: watch::Sender<Option<u64>>,
    /// The term of a promotion, and since when the copy's position can't be read for it.
    pub(crate) failed_offers: watch::Sender<Option<(u64, trine_protocol::Moment)>>,
    /// Whether a server that is not the engine's may run on the copy.
    pub(crate) has_foreign_server: watch::Sender<bool>,
}

impl Core {
    /// The record of the source. A new cluster has it from its first moment on, before consensus has it.
    pub(crate) fn site(&self) -> Option<Site> {
        let state = self.state();
        let inherited = || self.site.inherited.clone().filter(|_| state.specification.is_unused());
        state.site().or_else(inherited).or_else(|| self.site.replaced.borrow().clone())
    }

    /// Whether no source keeps clients from the primary.
    pub(crate) fn admits_writers(&self) -> bool {
        self.site().is_none_or(|site| site.admits_writers())
    }

    /// The store, once the series of `site` is open.
    pub(crate) fn site_store(&self, site: &Site) -> Option<Store> {
        let store = self.store.open.borrow().clone()?.store;
        (site.series.as_ref() == Some(&store.descriptor().series)).then_some(store)
    }

    /// Whether the term of `site` lasts, as far as any node knows.
    pub(crate) fn standing(&self, site: &Site) -> SiteStanding {
        let (own, newest) = (self.site.report.borrow().clone(), self.site.claim.borrow().clone());
        let view = self.cluster_view.borrow();
        let others =
            view.reports.iter().filter(|(name, _)| *name != self.me() && view.is_recent(&*self.clock));
        let reports: Vec<_> = others.filter_map(|(_, full)| full.site.as_ref()).chain([&own]).collect();
        site.standing(newest.as_ref().map(|newest| &newest.claim), &reports)
    }

    /// Returns when the store may get the log of `epoch`.
    pub(crate) async fn await_claim(&self, epoch: Epoch) {
        if let Some(site) =
            self.state().site().filter(|site| site.source == SiteSource::Store && site.shared.is_none())
        {
            let has_epoch =
                |newest: &StoredClaim| newest.claim.is_of(&site.cluster_id) && newest.claim.epoch >= epoch;
            drop(self.site.claim.subscribe().wait_for(|newest| newest.as_ref().is_some_and(has_epoch)).await);
        }
    }

    /// The offset up to which the store has this node's log.
    pub(crate) fn stored_offset(&self) -> Option<u64> {
        self.store.order.borrow().as_ref().and_then(|order| order.stored).or(*self.site.fed_to.borrow())
    }

    /// How old the data of a following node is, in seconds.
    pub(crate) fn age_of(&self, report: &SiteReport) -> Option<f64> {
        Some(self.clock.wall_ms().saturating_sub(report.fresh_ms?) as f64 / 1000.0)
    }

    /// If this changes anything, the controller gets a report at once.
    pub(crate) fn update_site_report(&self, change: impl FnOnce(&mut SiteReport)) {
        let is_news = self.site.report.send_if_modified(|report| {
            let before = report.clone();
            change(report);
            *report != before
        });
        if is_news {
            self.report_now.notify_one();
        }
    }
}

//! What this node knows of the cluster's source, and of the other sites.

use std::sync::Arc;

use tokio::sync::watch;
use trine_protocol::{Site, SiteReport, SiteSource};
use trine_store::{Store, StoredClaim};

use super::Node;

#[derive(Debug, Default)]
pub(crate) struct SiteState {
    /// The record in this node's folder at the agent's start.
    pub(crate) inherited: Option<Site>,
    pub(crate) disk: Option<Arc<dyn trine_platform::Disk>>,
    /// The newest claim that this node has read. It never gets older.
    pub(crate) claim: watch::Sender<Option<StoredClaim>>,
    pub(crate) report: watch::Sender<SiteReport>,
    /// While the node follows the store: the offset up to which its log is from there.
    pub(crate) fed_to: watch::Sender<Option<u64>>,
    /// Why the claims can't be read, or are of no use.
    pub(crate) problem: watch::Sender<Option<String>>,
    /// Whether a server that is not the engine's may run on the copy.
    pub(crate) has_foreign_server: watch::Sender<bool>,
}

impl Node {
    /// The record of the source. A new cluster has it from its first moment on, before consensus has it.
    pub(crate) fn site(&self) -> Option<Site> {
        let state = self.state();
        state.site().or_else(|| self.site.inherited.clone().filter(|_| state.specification.is_unused()))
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

    /// Whether nothing says that another site has been promoted, and something says that none has.
    pub(crate) fn has_term(&self, site: &Site) -> bool {
        let is_overtaken = self.site.claim.borrow().as_ref().is_some_and(|c| site.is_overtaken_by(&c.claim));
        site.source != SiteSource::Store
            || (!is_overtaken && self.site.report.borrow().confirmed == Some(site.term))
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

//! A restore that replaces a cluster takes the next term by force, and never writes to this cluster's log.
//!
//! A site stops as it does after any forced promotion. Any other cluster has a record only while it is
//! replaced. Its copies and its epochs stay as they are, so an ordinary election follows the record's end.

use std::collections::BTreeSet;

use super::{Site, SiteClaim, SiteSource, SiteStage};
use crate::{ClusterState, Epoch};

impl SiteClaim {
    /// The claim with which a restore replaces the holder of `newest`. `None`: it has done so.
    #[must_use]
    pub fn of_restore(newest: Option<&Self>, holder: &str, cluster: &str) -> Option<Self> {
        let (term, epoch) = newest.map(|claim| (claim.term, claim.epoch)).unwrap_or_default();
        newest.is_none_or(|claim| claim.holder != holder).then(|| Self {
            term: term + 1,
            holder: holder.to_owned(),
            cluster: cluster.to_owned(),
            is_forced: true,
            after: epoch,
            epoch,
            end: None,
            storage: newest.map(|claim| claim.storage.clone()).unwrap_or_default(),
            heirs: BTreeSet::new(),
            is_restore: true,
        })
    }
}

impl Site {
    /// The record of a cluster without sites, if `newest`, the newest claim of its `series`, replaces it.
    #[must_use]
    pub fn replaced(state: &ClusterState, series: String, newest: &SiteClaim) -> Option<Self> {
        let new = Self::following(state.cluster_id.clone(), SiteSource::Store, Some(series));
        newest.is_restore.then(|| Self {
            term: newest.term,
            by_restore: true,
            ..new.in_stage(SiteStage::Replaced)
        })
    }

    /// Whether the restore that holds `newest` waits for the rest of this cluster's log. A site has none if
    /// it had departed from the shared log, or if another site had replaced it before.
    #[must_use]
    pub fn owes_log_to(&self, newest: &SiteClaim) -> bool {
        let has_led = self.is_only_replaced() || self.by_restore && self.claimed > Epoch::ZERO;
        self.stage == SiteStage::Replaced && has_led && newest.is_restore && newest.term == self.term
    }

    /// Whether this record is from [`replaced`](Self::replaced).
    #[must_use]
    pub fn is_only_replaced(&self) -> bool {
        self.stage == SiteStage::Replaced && self.ended_terms == 0
    }
}

//! A site that can't claim its epochs first departs from the shared log, into a series of its own. It still
//! takes part in the claims: it stops the other site as soon as it can, and a later promotion stops it.

use super::{Site, SiteClaim, SiteReport, SiteStage};
use crate::{ClusterState, Epoch, Position, Record};

/// A copy that is away may have epochs of which no other node knows. A reform skips as many.
const SKIPPED_EPOCHS: u64 = 100;

impl Site {
    /// The series with the claims.
    #[must_use]
    pub fn claims_series(&self) -> Option<&String> {
        self.shared.as_ref().or(self.series.as_ref())
    }

    /// The record with which a promotion without the store begins. `newest` is the newest claim that is
    /// known, and `unreadable` the number of a later one, or 0.
    #[must_use]
    pub fn promote_alone(&self, newest: Option<&SiteClaim>, unreadable: u64, series: String) -> Self {
        let (term, epoch) = newest.map(|claim| (claim.term, claim.epoch)).unwrap_or_default();
        Self {
            // Each claim may have begun a term.
            term: self.term.max(term) + unreadable + 1,
            epoch: self.epoch.max(epoch),
            overruled: self.overruled.max(unreadable),
            next_series: Some(series),
            ignores_store: true,
            is_forced: true,
            end: None,
            failure: None,
            ..self.in_stage(SiteStage::Promoting)
        }
    }

    /// Leads with the furthest copy, once each node that runs has said what it has.
    pub(super) fn lead_alone(&self, state: &ClusterState, reports: &[&SiteReport]) -> Option<Self> {
        let copy = |report: &&SiteReport| {
            Some((report.reached.filter(|(term, _)| *term == self.term)?.1, report.checked?))
        };
        let has_answered = |report| copy(report).is_some() || report.refused == Some(self.term);
        // A copy from before the site has followed is the older one, whatever the numbers of its epochs say.
        let has_followed = reports.iter().filter_map(copy).any(|(_, checked)| checked == self.ended_terms);
        let is_current = |(end, checked): &(Position, u64)| !has_followed || self.counts(*checked, end.epoch);
        let (end, checked) = reports.iter().filter_map(copy).filter(is_current).max()?;
        let leading = self.with_copy(checked).lead(state, self.epoch.max(end.epoch), Some(end));
        (2 * reports.len() > state.next_voters().count() && reports.iter().all(has_answered))
            .then_some(leading)
    }

    /// The state with which a survivor begins a new consensus group. Its copy ends in the epoch `newest`, and
    /// was checked after so many terms.
    #[must_use]
    pub fn reform(&self, state: &ClusterState, checked: u64, newest: Epoch) -> ClusterState {
        let (mut new, mut site) = (state.clone(), self.with_copy(checked));
        if site.stage != SiteStage::Leading {
            site = site.lead(state, self.epoch.max(newest), None);
            new.epoch = state.epoch.max(site.epoch);
        }
        let (key, record) = Self { generation: state.generation + 1, ..site.departed(None) }.entry();
        new.specification.records.insert(key, record.unwrap_or_default());
        new
    }

    /// The record of a leading site after a restore in place, which has given it this id.
    #[must_use]
    pub fn restored(&self, cluster_id: String) -> Self {
        let new = Self::following(cluster_id, self.source, self.claims_series().cloned());
        Self { term: self.term, overruled: self.overruled, stage: SiteStage::Leading, ..new.departed(None) }
    }

    /// The record with which a promotion ends. `epoch` is the last one of the earlier terms.
    pub(super) fn lead(&self, state: &ClusterState, epoch: Epoch, end: Option<Position>) -> Self {
        let (site, epoch) = match self.next_series.clone() {
            None => (self.clone(), epoch),
            series => (self.departed(series), Epoch(epoch.0 + SKIPPED_EPOCHS)),
        };
        let (generation, began) = (state.generation, Some(state.epoch.max(epoch)));
        Self {
            generation,
            end,
            epoch,
            began,
            next_series: None,
            ignores_store: false,
            ..site.in_stage(SiteStage::Leading)
        }
    }

    fn departed(&self, series: Option<String>) -> Self {
        Self { series, shared: self.claims_series().cloned(), lacks_retention: false, ..self.clone() }
    }

    /// The epochs of a copy that was not checked can be compared only with those of its like. To all other
    /// copies it then seems that they have missed a whole term.
    fn with_copy(&self, checked: u64) -> Self {
        match checked < self.ended_terms {
            true => Self { ended_terms: self.ended_terms + 2, lineage: Some(checked), ..self.clone() },
            false => self.clone(),
        }
    }
}

//! What a new record of the source does to the epochs.

use super::{ClusterState, EpochState};
use crate::{Disruption, Evidence, FeatureLevel, Record, Site, SiteStage, SpecificationEdit, SyncRule};

/// No member has this name, so only a copy's position can satisfy a rule that names it.
const SOURCE: &str = "the-source";

impl ClusterState {
    /// Whether no epoch has opened since the cluster was promoted.
    pub(crate) fn is_newly_promoted(&self) -> bool {
        self.guarding.iter().any(|rule| rule.primary.as_str() == SOURCE) && self.site().is_some()
    }

    pub(super) fn check_site(&self, edit: &SpecificationEdit) -> Result<(), String> {
        let new = Site::in_edit(edit).filter(|site| site.cluster_id == self.cluster_id);
        if new.is_some() && self.level < FeatureLevel::OPERATIONS {
            return Err("not every node knows of sites: upgrade every node first".to_owned());
        }
        if new.is_some() && self.members.keys().any(|name| name.as_str() == SOURCE) {
            return Err(format!("a cluster with a source or a second site must have no node {SOURCE}"));
        }
        if edit.members.is_some() && self.holds_elections() {
            return Err("the members can't change while the cluster follows: promote it first".to_owned());
        }
        match new.filter(|site| site.stage == SiteStage::Demoting) {
            Some(site) if site.epoch != self.epoch || !self.is_open() => {
                Err("the primary changes".to_owned())
            }
            Some(_) => Disruption::Demotion.repeat_check(self),
            None => Ok(()),
        }
    }

    /// Called after each edit, with the record from before it.
    ///
    /// # Invariants
    /// No seal from before a promotion counts, and no copy that lacks some of the source's log is elected.
    pub(super) fn enter_stage(&mut self, before: Option<SiteStage>) {
        let Some(site) = self.site().filter(|site| site.source.is_physical() && Some(site.stage) != before)
        else {
            return;
        };
        // The first copy comes from the source.
        self.begun = true;
        let is_promoted = (before, site.stage) == (Some(SiteStage::Promoting), SiteStage::Leading);
        let must_stop = !site.admits_writers() && matches!(self.epoch_state, EpochState::Led(_));
        if is_promoted || must_stop {
            let because = if is_promoted { "the cluster is promoted" } else { "another site leads" };
            let epoch = self.epoch.max(site.epoch).next();
            drop(self.begin_epoch(self.epoch, epoch, because, &None, false, &None, &Evidence::new()));
        }
        if is_promoted {
            self.guarding = SOURCE.parse().into_iter().map(SyncRule::alone).collect();
            self.guarded_until = site.end;
        }
    }
}

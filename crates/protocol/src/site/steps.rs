//! The steps between the stages. Each is a compare-and-set, in consensus or in the store, and follows from
//! these two alone. So any node can go on after a crash.

use std::collections::BTreeSet;

use super::{Site, SiteClaim, SiteReport, SiteSource, SiteStage};
use crate::{ClusterState, Epoch, Position};

/// What has to happen next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SiteStep {
    /// Add this claim after the newest one.
    Claim(SiteClaim),
    /// Replace the record.
    Record(Site),
    /// Remove the record: the move is over, or a replacement is undone.
    End,
}

impl Site {
    /// Returns the next step that needs no person. `newest` is the newest claim in the store.
    #[must_use]
    pub fn step(
        &self,
        state: &ClusterState,
        newest: Option<&SiteClaim>,
        reports: &[&SiteReport],
    ) -> Option<SiteStep> {
        use SiteStage::{Demoting, Following, Leading, Promoting, Replaced};
        let give_up =
            |failure| Some(SiteStep::Record(Self { failure, next_series: None, ..self.in_stage(Following) }));
        let refusal = reports.iter().find(|report| report.refused == Some(self.term));
        if self.source != SiteSource::Store {
            return match (self.stage, refusal) {
                (Promoting, Some(report)) => give_up(report.obstacle.clone()),
                (Promoting, None) => match reports.iter().find_map(|report| self.disproof(report)) {
                    None => self.lead_if_complete(state, Epoch::ZERO, reports),
                    why => give_up(why),
                },
                (Leading, _) => reports.iter().any(|report| report.is_clean).then_some(SiteStep::End),
                _ => None,
            };
        }
        if self.ignores_store {
            return self.lead_alone(state, reports).map(SiteStep::Record);
        }
        let refusals = reports.iter().filter(|report| report.refused == Some(self.term)).count();
        if self.stage == Promoting
            && refusals + self.copies_needed(state) > state.members.len()
            && newest.is_none_or(|claim| claim.term < self.term)
        {
            // Otherwise it would overtake, hours later, a site that a person has opened without the store.
            let (term, failure) =
                (self.term.saturating_sub(1), refusal.and_then(|report| report.obstacle.clone()));
            return Some(SiteStep::Record(Self { term, failure, ..self.in_stage(Following) }));
        }
        let claim = newest?;
        let is_next = claim.term == self.term + 1 && self.shared.is_none();
        let in_term = |term| Some(SiteStep::Record(Self { term, is_new: false, ..self.clone() }));
        let ended = |stage, claimed| {
            Some(SiteStep::Record(Self {
                ended_terms: self.ended_terms + 1,
                claimed,
                series: self.claims_series().cloned(),
                shared: None,
                lineage: None,
                began: None,
                is_new: false,
                by_restore: claim.is_restore,
                failure: None,
                ..self.in_stage(stage)
            }))
        };
        match self.stage {
            Demoting if claim.term == self.term && claim.end.is_some() => ended(Following, claim.epoch),
            Leading | Demoting if self.is_overtaken_by(claim) => {
                let stage = if is_next && !claim.is_forced { Following } else { Replaced };
                ended(stage, if is_next { claim.after } else { Epoch::ZERO })
            }
            Demoting if is_next => {
                let why = refusal.and_then(|report| report.obstacle.clone());
                let failure = Some(why.unwrap_or_else(|| "the demotion was called off".to_owned()));
                Some(SiteStep::Record(Self { term: claim.term, failure, ..self.in_stage(Leading) }))
            }
            Demoting if refusal.is_some() && self.owns(claim) => {
                Some(SiteStep::Claim(self.take_over(state, claim)))
            }
            Leading if self.is_new && self.owns(claim) => in_term(self.term),
            // A survivor has missed what its cluster did last.
            Leading if self.shared.is_some() && claim.term >= self.term && !self.owns(claim) => {
                in_term(claim.term + 1)
            }
            // The claim of a promotion that was given up has arrived after all.
            Following
                if self.failure.is_some() && claim.term > self.term && claim.is_of(&self.cluster_id) =>
            {
                Some(SiteStep::Record(Self { term: claim.term, failure: None, ..self.in_stage(Promoting) }))
            }
            Replaced
                if self.is_only_replaced() && claim.term > self.term && claim.is_of(&self.cluster_id) =>
            {
                Some(SiteStep::End)
            }
            // A promotion without the store must come after this term, also when all nodes have restarted.
            Following | Replaced if claim.term > self.term => in_term(claim.term),
            Promoting if claim.term < self.term => {
                // Until the copies have proved that the store's log is whole, the demoted site can lead
                // again. An older version reports its copy only after the claim.
                let is_due = self.is_forced
                    || reports.iter().any(|report| report.checked.is_none())
                    || self.lead_if_complete(state, claim.epoch, reports).is_some();
                (is_due && (self.is_forced || claim.end.is_some()))
                    .then(|| SiteStep::Claim(self.take_over(state, claim)))
            }
            Promoting if self.owns(claim) => self.lead_if_complete(state, claim.epoch, reports),
            Promoting => give_up(Some(format!("{} was promoted first", claim.cluster))),
            _ => None,
        }
    }

    /// The number of nodes that need the source's changes before a promotion: so many have each commit later.
    #[must_use]
    pub fn copies_needed(&self, state: &ClusterState) -> usize {
        if self.source.is_physical() { (state.settings.acks + 1).min(state.members.len()) } else { 1 }
    }

    fn lead_if_complete(
        &self,
        state: &ClusterState,
        epoch: Epoch,
        reports: &[&SiteReport],
    ) -> Option<SiteStep> {
        let reached =
            reports.iter().filter_map(|report| report.reached).filter(|(term, _)| *term == self.term);
        let positions: Vec<Position> = reached.map(|(_, position)| position).collect();
        let end = positions.iter().copied().max().filter(|end| Some(*end) >= self.end)?;
        // The standbys of a server that has crashed end at different places, and nothing makes them equal.
        let may_differ = self.is_forced && self.source == SiteSource::Streaming;
        let copies = positions.iter().filter(|position| may_differ || **position == end).count();
        (copies >= self.copies_needed(state)).then(|| SiteStep::Record(self.lead(state, epoch, Some(end))))
    }

    /// The first claim of the next term. In a demotion, this calls it off, unless the release is faster.
    #[must_use]
    pub fn take_over(&self, state: &ClusterState, newest: &SiteClaim) -> SiteClaim {
        SiteClaim {
            term: self.term.max(newest.term + 1),
            holder: self.cluster_id.clone(),
            cluster: state.cluster.clone(),
            is_forced: newest.end.is_none(),
            after: newest.epoch,
            epoch: newest.epoch,
            end: None,
            storage: Vec::new(),
            heirs: BTreeSet::new(),
            is_restore: false,
        }
    }

    /// The claim that lets the store get the log of `epoch`. `None`: the term is over.
    #[must_use]
    pub fn claim_epoch(
        &self,
        state: &ClusterState,
        newest: Option<&SiteClaim>,
        epoch: Epoch,
    ) -> Option<SiteClaim> {
        let Some(newest) = newest else {
            let (holder, cluster) = (self.cluster_id.clone(), state.cluster.clone());
            let (term, after) = (self.term, Epoch::ZERO);
            let (is_forced, storage, heirs) = (self.shared.is_some(), Vec::new(), BTreeSet::new());
            return Some(SiteClaim {
                term,
                holder,
                cluster,
                is_forced,
                after,
                epoch,
                end: None,
                storage,
                heirs,
                is_restore: false,
            });
        };
        // The claim of this term is missing after a departure, and in a store that was put back from a copy.
        if newest.term < self.term {
            return Some(SiteClaim { epoch: epoch.max(newest.epoch), ..self.take_over(state, newest) });
        }
        self.owns(newest).then(|| SiteClaim { epoch: epoch.max(newest.epoch), ..newest.clone() })
    }

    /// The claim that ends the term. `end` is the position with which a primary could be elected safely.
    #[must_use]
    pub fn release(&self, newest: &SiteClaim, end: Position) -> Option<SiteClaim> {
        let is_due = self.stage == SiteStage::Demoting && self.owns(newest);
        is_due.then(|| SiteClaim { end: Some(end), ..newest.clone() })
    }

    /// The record with which a demotion begins. Consensus refuses it in any other epoch.
    #[must_use]
    pub fn demote(&self, state: &ClusterState) -> Self {
        Self { epoch: state.epoch, failure: None, ..self.in_stage(SiteStage::Demoting) }
    }

    /// The record with which a promotion begins. `None`: no release lets this site take the next term.
    #[must_use]
    pub fn promote(&self, newest: Option<&SiteClaim>, is_forced: bool) -> Option<Self> {
        let (term, end) = match newest {
            _ if self.stage == SiteStage::Promoting => (self.term, self.end),
            Some(claim) if !claim.passes_to(&self.cluster_id) && !is_forced => return None,
            Some(claim) if claim.term < self.term && !is_forced => return None,
            Some(claim) => (claim.term.max(self.term) + 1, claim.end),
            None => (self.term + 1, None),
        };
        // A repeated command does not take the force back.
        let is_forced = is_forced || self.stage == SiteStage::Promoting && self.is_forced;
        let end = end.filter(|_| !is_forced);
        let of_other = newest.filter(|claim| !claim.is_of(&self.cluster_id));
        let lacks_retention = of_other.map_or(self.lacks_retention, |claim| claim.storage.is_empty());
        Some(Self {
            term,
            is_forced,
            next_series: self.next_series.clone().filter(|_| is_forced),
            lacks_retention,
            end,
            failure: None,
            ..self.in_stage(SiteStage::Promoting)
        })
    }
}

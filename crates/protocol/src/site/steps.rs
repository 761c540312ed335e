//! The steps between the stages. Each is a compare-and-set, in consensus or in the store, and follows from
//! these two alone. So any node can go on after a crash.

use super::{Site, SiteClaim, SiteReport, SiteSource, SiteStage};
use crate::{ClusterState, Epoch, Position};

/// What has to happen next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SiteStep {
    /// Add this claim after the newest one.
    Claim(SiteClaim),
    /// Replace the record.
    Record(Site),
    /// Remove the record: the move is over.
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
        let give_up = |failure| Some(SiteStep::Record(Self { failure, ..self.in_stage(Following) }));
        if self.source != SiteSource::Store {
            return match (self.stage, reports.iter().find(|report| report.refused == Some(self.term))) {
                (Promoting, Some(report)) => give_up(report.obstacle.clone()),
                (Promoting, None) => self.lead_if_complete(state, Epoch::ZERO, reports),
                (Leading, _) => reports.iter().any(|report| report.is_clean).then_some(SiteStep::End),
                _ => None,
            };
        }
        let claim = newest?;
        let is_next = claim.term == self.term + 1;
        let ended = |stage, claimed| {
            Some(SiteStep::Record(Self {
                ended_terms: self.ended_terms + 1,
                claimed,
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
                Some(SiteStep::Record(Self { term: claim.term, ..self.in_stage(Leading) }))
            }
            Promoting if claim.term < self.term => Some(SiteStep::Claim(self.take_over(state, claim))),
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
        let leading =
            Self { generation: state.generation, end: Some(end), epoch, ..self.in_stage(SiteStage::Leading) };
        (copies >= self.copies_needed(state)).then_some(SiteStep::Record(leading))
    }

    /// The first claim of the next term. In a demotion, this calls it off, unless the release is faster.
    #[must_use]
    pub fn take_over(&self, state: &ClusterState, newest: &SiteClaim) -> SiteClaim {
        SiteClaim {
            term: newest.term + 1,
            holder: self.cluster_id.clone(),
            cluster: state.cluster.clone(),
            is_forced: newest.end.is_none(),
            after: newest.epoch,
            epoch: newest.epoch,
            end: None,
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
            return Some(SiteClaim { term, holder, cluster, is_forced: false, after, epoch, end: None });
        };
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
        Self { epoch: state.epoch, ..self.in_stage(SiteStage::Demoting) }
    }

    /// The record with which a promotion begins. `None`: another site still has its term.
    #[must_use]
    pub fn promote(&self, newest: Option<&SiteClaim>, is_forced: bool) -> Option<Self> {
        let (term, end) = match newest {
            _ if self.stage == SiteStage::Promoting => (self.term, self.end),
            Some(claim) if claim.end.is_none() && !is_forced => return None,
            Some(claim) => (claim.term + 1, claim.end),
            None => (self.term + 1, None),
        };
        let end = end.filter(|_| !is_forced);
        Some(Self { term, is_forced, end, failure: None, ..self.in_stage(SiteStage::Promoting) })
    }
}

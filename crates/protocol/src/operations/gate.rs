//! Decides whether a planned disruption may begin now.
//!
//! # Invariants
//! - Only a person's switchover and a forced rebuild get a permit that lets writes wait, and the permit says
//!   so.
//! - A replacement for which writes wait goes before everything else.
//! - From [`FeatureLevel::OPERATIONS`] on, consensus repeats the check for conflicts. So two disruptions that
//!   were admitted in the same state can't both begin.

use super::{Obstacle, OperationKind, OperationStage, PlannedOperation, Readiness};
use crate::{
    ClusterState, FeatureLevel, NodeName, OperatorRequest, Replacement, ReplacementReason, differing_copies,
};

/// A step that takes a node out of service, or ends an epoch, although nothing forces it to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption<'a> {
    /// A switchover that a person asks for, or that leaves a primary with a wrong copy.
    Switchover,
    /// A switchover that waits for nothing.
    ForcedSwitchover,
    /// A switchover away from a slow primary.
    LeaveSlowPrimary,
    /// A switchover out of an avoided zone.
    LeaveZone,
    /// A new copy that a person asks for.
    Rebuild(&'a NodeName),
    /// The same, even if writes have to wait for it.
    ForcedRebuild(&'a NodeName),
    /// A new copy in the place of one that differs or is damaged.
    Repair(&'a NodeName),
    /// The rollout stops a node: for settings, secrets, an upgrade, or another machine.
    Restart(&'a NodeName),
    /// A node stops in the turn that it got some time ago.
    UseTurn(&'a NodeName),
    /// The rollout ends the epoch for a change of the members.
    NewVoters,
    /// A volume or a machine is given up.
    Replace(&'a Replacement),
    /// An upgrade or its rehearsal begins.
    Upgrade,
    /// A drill kills the database of a node.
    Drill(&'a NodeName),
    /// The primary stops, so that another site can be promoted.
    Demotion,
}

/// The proof that [`admit`] has agreed. Whatever stops, rebuilds or replaces a node by plan takes one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisruptionPermit {
    /// Why writes will wait until the node is back.
    pub warning: Option<Obstacle>,
}

impl DisruptionPermit {
    /// Returns the permit for a restart that consensus has recorded as the turn of `node`. It is void if a
    /// failover has made the node the primary since.
    #[must_use]
    pub fn of_turn(state: &ClusterState, node: &NodeName) -> Option<Self> {
        state.specification.turn.as_ref().filter(|turn| turn.node == *node)?;
        (state.primary() != Some(node) || !state.has_successor()).then_some(Self { warning: None })
    }
}

/// Decides whether `step` may begin now.
///
/// # Errors
/// What has to change first.
pub fn admit(
    state: &ClusterState,
    nodes: &Readiness,
    step: Disruption<'_>,
) -> Result<DisruptionPermit, Obstacle> {
    use Disruption::{ForcedRebuild, ForcedSwitchover, LeaveZone, Rebuild, Repair, Replace, Switchover};
    step.check_state(state)?;
    step.check_calm(state)?;
    let spared = match (step, step.node(state)) {
        (Replace(of), _) => nodes.check_other_copies(state, of),
        (Rebuild(node) | ForcedRebuild(node) | Repair(node), _) if nodes.useless.contains(node) => Ok(()),
        (_, Some(node)) => step.check_spare(state, nodes, node),
        (_, None) => Ok(()),
    };
    match (spared, step) {
        (spared, Switchover | ForcedSwitchover | ForcedRebuild(_)) => {
            Ok(DisruptionPermit { warning: spared.err() })
        }
        // No wait would help, and a person wants the zone left.
        (Err(why @ Obstacle::AlwaysNeeded(..)), LeaveZone) => Ok(DisruptionPermit { warning: Some(why) }),
        (spared, _) => spared.map(|()| DisruptionPermit { warning: None }),
    }
}

impl<'a> Disruption<'a> {
    /// Returns what a person's request disrupts. A failover never asks.
    #[must_use]
    pub fn of(request: &'a OperatorRequest) -> Option<Self> {
        match request {
            OperatorRequest::Switchover { .. } => Some(Self::Switchover),
            OperatorRequest::Rebuild { node } => Some(Self::Rebuild(node)),
            OperatorRequest::Failover { .. } => None,
        }
    }

    /// The node whose database stops.
    fn node(self, state: &'a ClusterState) -> Option<&'a NodeName> {
        match self {
            Self::Switchover | Self::ForcedSwitchover | Self::LeaveSlowPrimary | Self::LeaveZone => {
                state.primary()
            }
            Self::Rebuild(node) | Self::ForcedRebuild(node) | Self::Repair(node) => Some(node),
            Self::Restart(node) | Self::UseTurn(node) | Self::Drill(node) => Some(node),
            Self::Replace(of) => Some(&of.node),
            Self::NewVoters | Self::Upgrade | Self::Demotion => None,
        }
    }

    /// Whether a person waits for the answer. Such a step does not wait for the controller.
    fn is_asked_for(self) -> bool {
        matches!(
            self,
            Self::Switchover
                | Self::ForcedSwitchover
                | Self::Rebuild(_)
                | Self::ForcedRebuild(_)
                | Self::Demotion
        )
    }

    /// The part of [`admit`] that needs no reports. Consensus applies it to replacements at every level.
    pub(crate) fn check_state(self, state: &ClusterState) -> Result<(), Obstacle> {
        let takes_copy =
            matches!(self, Self::Rebuild(_) | Self::ForcedRebuild(_) | Self::Repair(_) | Self::Replace(_));
        if let Some(primary) = state.primary().filter(|n| takes_copy && self.node(state) == Some(n)) {
            return Err(Obstacle::IsPrimary(primary.clone()));
        }
        if let Self::Replace(of) = self {
            if !state.members.contains_key(&of.node) || state.is_leaving(&of.node) {
                return Err(Obstacle::Leaving(of.node.clone()));
            }
            if state.writes_wait_for(of) {
                return Ok(());
            }
            if state.avoids(&of.node) {
                return Err(Obstacle::Avoided(of.node.clone()));
            }
        }
        state.held_back().filter(|why| self.heeds(state, why)).map_or(Ok(()), Err)?;
        self.check_conflicts(state)
    }

    /// Whether a pause or caution applies.
    fn heeds(self, state: &ClusterState, restraint: &Obstacle) -> bool {
        let wanted = &state.specification;
        // The values that are rolled back may be what has made the cluster cautious.
        let rolls_back =
            wanted.history.back().is_some_and(|r| r.number == wanted.revision && r.rollback_to.is_some());
        match self {
            _ if self.is_asked_for() || matches!(self, Self::LeaveZone | Self::UseTurn(_)) => false,
            Self::Repair(_) | Self::Drill(_) => *restraint == Obstacle::Paused,
            Self::Restart(_) | Self::NewVoters => *restraint == Obstacle::Paused || !rolls_back,
            _ => true,
        }
    }

    pub(crate) fn check_conflicts(self, state: &ClusterState) -> Result<(), Obstacle> {
        let first = state.operations().into_iter().find(|other| self.waits_for(state, other));
        first.map_or(Ok(()), |other| Err(Obstacle::UnderWay(other)))
    }

    /// What consensus checks again when it records the step.
    pub(crate) fn repeat_check(self, state: &ClusterState) -> Result<(), String> {
        if state.level < FeatureLevel::OPERATIONS {
            return Ok(());
        }
        self.check_conflicts(state).map_err(|why| why.to_string())
    }

    fn waits_for(self, state: &ClusterState, other: &PlannedOperation) -> bool {
        let other_is = |so: fn(&ClusterState, &NodeName) -> bool| other.node.iter().any(|n| so(state, n));
        let is_same_node = other.node.is_some() && other.node.as_ref() == self.node(state);
        match (self, other.stage, other.kind) {
            (_, OperationStage::Waiting, _) | (Self::UseTurn(_), ..) => false,
            (Self::Upgrade | Self::Drill(_) | Self::Demotion, ..) => true,
            (_, OperationStage::Running, _) => false,
            (Self::Replace(_), _, OperationKind::Members) => true,
            (Self::Replace(of), ..) => {
                let has_begun = state.replacements.current.as_ref().is_some_and(|now| now.id == of.id);
                // A node whose disk has failed in its turn comes back in no other way.
                let is_only_way = is_same_node && of.reason == ReplacementReason::Failed;
                !is_only_way && (other.kind.is_rolled_out() || !has_begun)
            }
            // Its steps pass the gate one by one, and some of them are switchovers.
            (_, _, OperationKind::Members) => false,
            (_, _, OperationKind::Switchover | OperationKind::Rebuild) => true,
            (Self::ForcedSwitchover, ..) => false,
            (Self::Restart(_), ..) => !(is_same_node && other_is(ClusterState::is_leaving)),
            (Self::LeaveSlowPrimary | Self::Repair(_), ..) => !is_same_node,
            // A node in trouble may never come back, and the reports show its absence by now.
            _ => {
                !is_same_node && !other_is(ClusterState::is_leaving) && !other_is(ClusterState::is_in_trouble)
            }
        }
    }

    /// Waits for the controller.
    fn check_calm(self, state: &ClusterState) -> Result<(), Obstacle> {
        if self.is_asked_for() || matches!(self, Self::Replace(_)) {
            return Ok(());
        }
        let led = state.leadership().filter(|led| state.is_open() && led.successor.is_none());
        let is_settled = led.ok_or(Obstacle::PrimaryChanges)?.pending.is_empty();
        if is_settled || matches!(self, Self::Upgrade | Self::Drill(_)) {
            Ok(())
        } else {
            Err(Obstacle::RuleChanges)
        }
    }

    /// Checks that the cluster can commit without `node`. A single voter can't be spared at any time, so
    /// nothing waits for that.
    fn check_spare(self, state: &ClusterState, nodes: &Readiness, node: &NodeName) -> Result<(), Obstacle> {
        let stays = |other: &&NodeName| *other != node && nodes.works(other);
        let rule = state.leadership().map(|led| &led.rule);
        let acks = state.settings.acks.max(rule.map_or(0, |rule| rule.acks));
        let copies = match rule.filter(|_| !self.is_asked_for() && !matches!(self, Self::Drill(_))) {
            Some(rule) => rule.nodes().filter(stays).count(),
            // The rule takes in a voter that streams, and a person need not wait for that.
            None => state.next_voters().filter(stays).count(),
        };
        let keeps_vote = !matches!(self, Self::Restart(_) | Self::UseTurn(_));
        let has_votes = keeps_vote || state.voters().filter(stays).count() >= state.majority();
        if (copies > acks && has_votes) || state.voters().eq([node]) {
            return Ok(());
        }
        Err(match state.voters().find(|other| *other != node && !nodes.works(other)) {
            Some(other) => Obstacle::LastCopy(node.clone(), other.clone()),
            None if state.voters().filter(stays).count() > state.settings.acks => Obstacle::RuleChanges,
            None => Obstacle::AlwaysNeeded(node.clone(), state.settings.acks),
        })
    }
}

impl Readiness {
    /// Checks that the other voters have sound copies. If writes wait for the replacement, then they haven't,
    /// and the primary's copy is enough.
    pub(crate) fn check_other_copies(&self, state: &ClusterState, of: &Replacement) -> Result<(), Obstacle> {
        let primary = state.primary().ok_or(Obstacle::PrimaryChanges)?;
        let others: Vec<_> = state.next_voters().filter(|other| **other != of.node).collect();
        let (is_urgent, differing) = (state.writes_wait_for(of), differing_copies(state));
        let is_slow = of.reason == ReplacementReason::Slow;
        for other in others.iter().copied().filter(|_| !is_urgent).chain([primary]) {
            if !self.works(other) || self.failing.contains(other) || differing.contains_key(other) {
                return Err(Obstacle::Unsound(other.clone()));
            }
            if is_slow && state.is_slow(other) {
                return Err(Obstacle::SlowToo(other.clone()));
            }
        }
        if is_slow && others.len() <= state.settings.acks {
            return Err(Obstacle::AlwaysNeeded(of.node.clone(), state.settings.acks));
        }
        Ok(())
    }
}

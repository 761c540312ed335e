//! Caution: failures that come together may have one cause, which a replacement or a restart makes worse.
//!
//! # Invariants
//! - Caution begins with the very command that records the failure, so no rule sees the one without the
//!   other.
//! - Only watched nodes count. There is none below feature level 3, so nothing changes there.
//! - No election and no goal of a node reads caution.

use super::ClusterState;
use super::events::NewEvent;
use super::restraint::notice;
use crate::problem::released::has_stepped_down;
use crate::{Change, Command, EventKind, NodeName, OperatorRequest};

const TROUBLES_WITHIN_MS: u64 = 5 * 60_000;
const FAILOVERS_WITHIN_MS: u64 = 10 * 60_000;
const FAILOVERS: usize = 3;

/// In the evidence of a new epoch: the primary that a person has stopped.
pub(crate) const STOPPED: &str = "stopped";

/// What a command means for caution.
pub(super) enum Sign {
    Failover,
    TroubleBegins(NodeName),
    TroubleEnds(NodeName),
    /// A person repairs the cluster.
    Repair,
}

/// Whether a trouble speaks of a node's machine. Lag, settings or certificates tell nothing about its zone.
fn counts(id: &str) -> bool {
    use crate::AlarmKind::{self, AgentUnreachable, Disk, DiskMissing, Slow, StandbyLost, Unwell};
    matches!(AlarmKind::of(id), AgentUnreachable | StandbyLost | Unwell | Disk | DiskMissing | Slow)
}

impl ClusterState {
    pub(crate) fn is_in_trouble(&self, node: &NodeName) -> bool {
        self.troubles.iter().any(|(id, trouble)| trouble.about.as_ref() == Some(node) && counts(id))
    }

    pub(crate) fn is_well(&self) -> bool {
        self.is_open() && !self.members.keys().any(|node| self.is_in_trouble(node))
    }

    /// Whether the node is out of service on purpose.
    pub(crate) fn is_excused(&self, node: &NodeName) -> bool {
        self.is_leaving(node)
            || self.specification.machines.vacant.contains(node)
            || self.specification.turn.as_ref().is_some_and(|turn| turn.node == *node)
            || matches!(&self.request, Some((_, OperatorRequest::Rebuild { node: whose })) if whose == node)
    }

    /// Called before the command is applied.
    pub(super) fn sign_of(&self, command: &Command) -> Option<Sign> {
        let is_watched = |node: &NodeName| self.restraints.watched.contains(node);
        match &command.change {
            Change::BeginEpoch { because, prefer, evidence, .. } => {
                // The epochs that fail before one opens are all a part of one failover.
                let led = self.leadership().filter(|led| led.opened && is_watched(&led.primary))?;
                let is_planned = led.successor.is_some()
                    || prefer.as_ref() == Some(&led.primary)
                    || evidence.contains_key(STOPPED)
                    || has_stepped_down(because);
                (!is_planned && self.has_successor()).then_some(Sign::Failover)
            }
            Change::BeginTrouble { id, about, .. } if counts(id) => {
                about.clone().filter(is_watched).map(Sign::TroubleBegins)
            }
            Change::EndTrouble { id, .. } if counts(id) => {
                self.troubles.get(id)?.about.clone().filter(is_watched).map(Sign::TroubleEnds)
            }
            Change::Revise(edit) if command.actor.is_some() => {
                let wanted = edit.members.as_ref()?;
                let removes = self.members.keys().any(|n| !wanted.contains_key(n) && self.is_in_trouble(n));
                (removes || edit.replaces.is_some()).then_some(Sign::Repair)
            }
            _ => None,
        }
    }

    /// Called after the command was applied.
    pub(super) fn heed(&mut self, command: &Command, sign: Option<Sign>) {
        self.unwatch(Self::is_excused);
        let event = sign.and_then(|sign| match sign {
            Sign::Failover => self.count_failover(command.at_ms),
            Sign::TroubleBegins(node) => self.count_trouble(node, command.at_ms),
            Sign::TroubleEnds(node) => {
                self.restraints.troubled.insert(node, command.at_ms);
                None
            }
            Sign::Repair => self.dismiss_caution(),
        });
        if let Some(event) = event {
            self.record(command, event);
        }
    }

    fn count_failover(&mut self, now_ms: u64) -> Option<NewEvent> {
        let failovers = &mut self.restraints.failovers;
        failovers.retain(|at| at.abs_diff(now_ms) <= FAILOVERS_WITHIN_MS);
        failovers.insert(0, now_ms);
        failovers.truncate(FAILOVERS);
        if failovers.len() < FAILOVERS {
            return None;
        }
        self.begin_caution("three failovers within 10 minutes".to_owned())
    }

    fn count_trouble(&mut self, node: NodeName, now_ms: u64) -> Option<NewEvent> {
        self.restraints.troubled.retain(|_, at| at.abs_diff(now_ms) <= TROUBLES_WITHIN_MS);
        self.restraints.troubled.insert(node, now_ms);
        let troubled = self.members.iter().filter(|(name, _)| self.was_in_trouble(name, now_ms));
        let names: Vec<String> = troubled.map(|(name, m)| format!("{name} in zone {}", m.zone)).collect();
        if names.len() < 2 {
            return None;
        }
        self.begin_caution(format!("{} were in trouble within 5 minutes", names.join(" and ")))
    }

    /// Had the proposer only been cut off, the others would have recorded its trouble.
    pub(super) fn count_lost_majority(&mut self, command: &Command) -> Option<NewEvent> {
        if !self.restraints.watched.contains(&command.by) || self.was_in_trouble(&command.by, command.at_ms) {
            return None;
        }
        self.begin_caution("a majority of the voters was away".to_owned())
    }

    fn was_in_trouble(&self, node: &NodeName, now_ms: u64) -> bool {
        self.restraints.troubled.get(node).is_some_and(|at| at.abs_diff(now_ms) <= TROUBLES_WITHIN_MS)
            || (self.restraints.watched.contains(node) && self.is_in_trouble(node))
    }

    fn begin_caution(&mut self, why: String) -> Option<NewEvent> {
        let text = format!("caution begins: {why}. Replacements, rollouts and moves for slowness wait");
        self.restraints.caution.replace(why).is_none().then(|| NewEvent::new(EventKind::Failure, text))
    }

    /// Ends caution for a person, who knows the present troubles. So these count no more.
    pub(super) fn dismiss_caution(&mut self) -> Option<NewEvent> {
        self.restraints.caution.take()?;
        self.restraints.failovers.clear();
        self.restraints.troubled.clear();
        self.unwatch(Self::is_in_trouble);
        Some(notice("caution ends: a person says so"))
    }

    fn unwatch(&mut self, is_meant: fn(&Self, &NodeName) -> bool) {
        let mut watched = std::mem::take(&mut self.restraints.watched);
        watched.retain(|node| !is_meant(self, node));
        self.restraints.watched = watched;
    }
}

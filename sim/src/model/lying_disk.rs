//! Disks that lie, and the checks that one of them costs no entry and no sound copy.

use std::collections::{BTreeMap, BTreeSet};

use trine_protocol::{
    ClusterState, DatabaseState, ElectionResult, Epoch, NodeName, NodeReport, Position, Proof, Repair,
    acknowledged, elect, is_replay_outvoted,
};

use super::state::{Db, InvariantViolation, SealReport, Trust};
use super::{ModelCluster, Mutant, State};

impl ModelCluster {
    pub(super) fn has_lying_disks(&self) -> bool {
        let budget = &self.scope.budget;
        budget.cuts + budget.rots + budget.lost_writes > 0
    }

    pub(super) fn proof(&self, trust: Trust) -> Proof {
        if trust.has_crashed && !self.has_mutant(Mutant::CrashForgotten) {
            Proof::Unproved
        } else {
            Proof::Proved
        }
    }

    pub(super) fn keep_floor(&self, s: &mut State, i: usize) -> bool {
        s.remaining.floors -= 1;
        let Db::Primary(db) = &s.nodes[i].db else { return false };
        let flushed = |name: &NodeName| Some(db.acks[self.index(name)].into());
        let Some(floor) = acknowledged(s.view(i), s.nodes[i].log.position(), flushed) else { return false };
        for node in s.nodes.iter_mut().filter(|node| node.agent.is_some()) {
            node.trust.floor = node.trust.floor.max(floor);
        }
        true
    }

    /// Only what all voters know to be acknowledged is promised to survive this.
    pub(super) fn cut_log(&self, s: &mut State, i: usize) -> bool {
        s.remaining.cuts -= 1;
        let log = s.nodes[i].log;
        (s.nodes[i].log, s.nodes[i].flushed) = (log.prefix(log.len().max(1) - 1), log.len().max(1) - 1);
        log.len() > 1 && s.nodes.iter().all(|node| node.trust.floor >= log.position())
    }

    pub(super) fn rot(&self, s: &mut State, i: usize) -> bool {
        *if s.nodes[i].agent.is_some() { &mut s.remaining.lost_writes } else { &mut s.remaining.rots } -= 1;
        s.nodes[i].trust.is_rotten = true;
        true
    }

    /// Returns how many entries the standby can replay, if it has one that it can't. A client's entry fits
    /// only the data on which it was written.
    fn replay_stop(s: &State, i: usize) -> Option<u8> {
        let Db::Following { epoch, primary } = s.nodes[i].db else { return None };
        let Db::Primary(db) = &s.nodes[primary].db else { return None };
        let differs = s.nodes[i].trust.is_rotten != s.nodes[primary].trust.is_rotten;
        (differs && db.epoch == epoch && s.nodes[i].log.len() > db.base).then_some(db.base)
    }

    pub(super) fn can_fail_replay(&self, s: &State, i: usize) -> bool {
        s.nodes[i].agent.is_some() && Self::replay_stop(s, i).is_some()
    }

    pub(super) fn fail_replay(&self, s: &mut State, i: usize) -> bool {
        let Some(applied) = Self::replay_stop(s, i) else { return false };
        let report = |k: usize| {
            let node = &s.nodes[k];
            let database = match &node.db {
                Db::Following { epoch, .. } => {
                    DatabaseState::Following { epoch: Epoch((*epoch).into()), streaming: true }
                }
                _ => DatabaseState::Stopped,
            };
            let (position, copy, trust) = (Some(node.position()), node.copy, node.trust);
            let seal = SealReport { epoch: 0, position, log_reset: false, copy, trust, leases_over: false };
            let replay_lag = Self::replay_stop(s, k).map_or(0, |applied| node.log.len() - applied).into();
            NodeReport { database, replay_lag, ..self.report_of(seal) }
        };
        let reports: Vec<NodeReport> = self.node_ids().map(report).collect();
        let reports = self.names.iter().cloned().zip(&reports).collect();
        let is_outvoted = is_replay_outvoted(s.view(i), &self.names[i], (applied.into(), true), &reports);
        if !is_outvoted && !self.has_mutant(Mutant::PrimaryAlwaysRight) {
            return false;
        }
        if !s.nodes[i].trust.is_rotten {
            self.record_violation(s, InvariantViolation::DamageSpreads);
        }
        s.agent(i).map(|agent| agent.needs = Some(Repair::Rebuild)).is_some()
    }

    /// Checks that a copy whose crash has damaged it wins only if the sound copies at hand could lose
    /// something, or could not commit.
    pub(super) fn check_winner(&self, s: &mut State, state: &ClusterState, winner: usize) {
        let Some(won) = s.seal_reports[winner].filter(|r| r.trust.is_rotten && r.trust.has_crashed) else {
            return;
        };
        let end = |i: usize| s.seal_reports[i].filter(|r| !r.trust.has_crashed)?.position;
        let sound: BTreeSet<NodeName> =
            self.node_ids().filter(|i| end(*i).is_some()).map(|i| self.names[i].clone()).collect();
        let are_enough =
            sound.len() > self.scope.acks && state.rules_in_force().iter().all(|rule| rule.is_safe(&sound));
        if are_enough || self.node_ids().any(|i| end(i) == won.position) {
            self.record_violation(s, InvariantViolation::DamageSpreads);
        }
    }

    /// Returns `true`, with a violation, if only the floor holds up this election although no log was cut.
    pub(super) fn check_wait(
        &self,
        s: &mut State,
        state: &ClusterState,
        reports: &BTreeMap<NodeName, &NodeReport>,
    ) -> bool {
        if s.remaining.floors == self.scope.budget.floors || s.remaining.cuts < self.scope.budget.cuts {
            return false;
        }
        let forget = |r: &&NodeReport| NodeReport { acknowledged: Position::default(), ..(*r).clone() };
        let without: Vec<NodeReport> = reports.values().map(forget).collect();
        let is_held = matches!(
            elect(state, &reports.keys().cloned().zip(&without).collect()),
            ElectionResult::Elect { .. }
        );
        if is_held {
            self.record_violation(s, InvariantViolation::FloorTooHigh);
        }
        is_held
    }
}

//! The checks of the protocol's invariants.

use std::sync::Arc;

use trine_protocol::{CopyState, Epoch, must_fence};

use super::log::Log;
use super::state::{Db, InvariantViolation, Setting, epoch_u8};
use super::{ModelCluster, State};

impl ModelCluster {
    pub(super) fn record_violation(&self, s: &mut State, what: InvariantViolation) {
        s.violation.get_or_insert(what);
    }

    /// Returns how many entries of this primary's log are acknowledged, under any setting that the engine may
    /// run now.
    pub(super) fn acknowledged_length(&self, s: &State, i: usize) -> u8 {
        let node = &s.nodes[i];
        let Db::Primary(db) = &node.db else { return 0 };
        let under = |setting: Setting| match setting {
            Setting::Wait => 0,
            Setting::Alone => node.flushed,
            Setting::Any { acks, standbys } => {
                let have = |length: u8| {
                    let all = db.acks.iter().enumerate();
                    all.filter(|(n, at)| standbys & (1 << n) != 0 && **at >= length).count()
                };
                (0..=node.flushed).rev().find(|length| have(*length) >= usize::from(acks)).unwrap_or(0)
            }
        };
        under(db.setting).max(db.previous_setting.map_or(0, under))
    }

    /// Tells the clients of this primary which commits are acknowledged.
    pub(super) fn acknowledge(&self, s: &mut State, i: usize) {
        let upto = self.acknowledged_length(s, i);
        self.record_visible(s, i, upto);
    }

    /// Records that a client has been told or shown everything up to this place in the log.
    fn record_visible(&self, s: &mut State, i: usize, upto: u8) {
        let Db::Primary(db) = &s.nodes[i].db else { return };
        let epoch = db.epoch;
        if !s.opened.contains(epoch) {
            return;
        }
        let prefix = s.nodes[i].log.prefix(upto);
        let later =
            s.promotion_logs.range(epoch + 1..).find(|(_, base)| !base.starts_with(&prefix)).map(|(e, _)| *e);
        if let Some(later) = later {
            // A person may have accepted the loss.
            if !s.lossy.any_between(epoch, later) {
                self.record_violation(s, InvariantViolation::LostCommit);
            }
        } else if prefix.starts_with(&s.committed) {
            s.committed = prefix;
        } else if !s.committed.starts_with(&prefix) {
            self.record_violation(s, InvariantViolation::DivergedLogs);
        }
    }

    /// Records that this node becomes the primary of `epoch` with its present log, and checks that log.
    pub(super) fn check_promotion(&self, s: &mut State, i: usize, epoch: u8) {
        let base: Log = s.nodes[i].log;
        if s.promotion_logs.contains_key(&epoch) {
            self.record_violation(s, InvariantViolation::TwoPrimaries);
        }
        let is_latest = s.promotion_logs.range(epoch + 1..).next().is_none();
        if is_latest && !base.starts_with(&s.committed) {
            if s.lossy.any_between(s.committed.epoch(), epoch) {
                s.committed = s.committed.prefix(base.common(&s.committed));
            } else {
                self.record_violation(s, InvariantViolation::LostCommit);
            }
        }
        Arc::make_mut(&mut s.promotion_logs).insert(epoch, base);
    }

    /// Checks that the `winner` of an election has each acknowledged entry of the node that a person has
    /// `chosen`. A winner that has lost its copy since its report is never promoted.
    pub(super) fn check_accepted_loss(&self, s: &mut State, chosen: usize, winner: usize) {
        let owed = s.committed.prefix(s.nodes[chosen].log.common(&s.committed));
        if s.nodes[winner].copy == CopyState::Complete && !s.nodes[winner].log.starts_with(&owed) {
            self.record_violation(s, InvariantViolation::LostCommit);
        }
    }

    /// Returns `true` if the node serves clients at this instant of true time.
    fn serves(&self, s: &State, i: usize) -> bool {
        let now = self.now(s, i);
        let node = &s.nodes[i];
        let (Db::Primary(db), Some(agent)) = (&node.db, &node.agent) else { return false };
        let view = s.view(i);
        let (promised, serving) = (agent.voter.promised(), Epoch(db.epoch.into()));
        now < db.deadline
            && epoch_u8(view.epoch) == db.epoch
            && view.is_open()
            && must_fence(view, &self.names[i], promised, serving, Some(db.deadline), now).is_none()
    }

    /// Checks all invariants. Called after every step.
    pub(super) fn check(&self, s: &mut State) {
        for i in self.node_ids() {
            let Db::Primary(db) = &s.nodes[i].db else { continue };
            let (epoch, base) = (db.epoch, db.base);
            let view = s.view(i);
            if s.nodes[i].agent.is_some() && epoch_u8(view.epoch) == epoch && view.is_open() {
                // The entries up to the first barrier become visible when the epoch opens.
                self.record_visible(s, i, base);
            }
        }
        if self.scope.clocks.is_empty() {
            // Without clocks a lease never runs out. Such a search checks only the invariants about data.
            return;
        }
        let serving: Vec<usize> = self.node_ids().filter(|i| self.serves(s, *i)).collect();
        if serving.len() > 1 {
            self.record_violation(s, InvariantViolation::TwoServing);
        }
        if serving.iter().any(|i| !s.nodes[*i].log.starts_with(&s.committed)) {
            self.record_violation(s, InvariantViolation::StaleRead);
        }
    }
}

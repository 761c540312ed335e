//! The databases, their logs, and the failures of databases and machines.

use std::time::Duration;

use trine_protocol::{CopyState, Epoch, Moment, Voter};

use super::lease::LEASE;
use super::state::{Agent, Db, epoch_u8};
use super::{ModelCluster, Mutant, State};

impl ModelCluster {
    /// Returns `true` if a client can write here: the node is a primary and open as far as it knows. The
    /// lease is not checked, because the safety of the data must not depend on the lease.
    pub(super) fn can_write(&self, s: &State, i: usize) -> bool {
        let Db::Primary(db) = &s.nodes[i].db else { return false };
        let view = s.view(i);
        s.nodes[i].agent.is_some() && epoch_u8(view.epoch) == db.epoch && view.is_open()
    }

    /// A client writes an entry. A primary flushes its log before it sends the entry.
    pub(super) fn write(&self, s: &mut State, i: usize) {
        let Db::Primary(db) = &s.nodes[i].db else { return };
        let epoch = db.epoch;
        s.remaining.writes -= 1;
        let length = self.append(s, i, epoch);
        if self.has_mutant(Mutant::ForeignReceiverCounts) {
            self.confirm_flushed(s, (i + 1) % s.nodes.len(), length);
        }
    }

    /// Appends an entry and returns the new length of the log.
    pub(super) fn append(&self, s: &mut State, i: usize, epoch: u8) -> u8 {
        let node = &mut s.nodes[i];
        node.log.push(epoch);
        node.flushed = node.log.len();
        self.acknowledge(s, i);
        s.nodes[i].flushed
    }

    /// Returns `true` if the standby is connected and an entry is missing.
    pub(super) fn can_receive(&self, s: &State, i: usize) -> bool {
        let Db::Following { epoch, primary } = s.nodes[i].db else { return false };
        let Db::Primary(db) = &s.nodes[primary].db else { return false };
        let (own, sent) = (&s.nodes[i].log, &s.nodes[primary].log);
        db.epoch == epoch && own.len() < sent.len() && sent.starts_with(own)
    }

    /// The standby receives the next entry.
    pub(super) fn receive(&self, s: &mut State, i: usize) {
        let Db::Following { primary, .. } = s.nodes[i].db else { return };
        let have = s.nodes[i].log.len();
        s.nodes[i].log = s.nodes[primary].log.prefix(have + 1);
        if self.has_mutant(Mutant::AcksBeforeFlush) {
            self.confirm_flushed(s, i, have + 1);
        }
        if !self.scope.clocks.is_empty() {
            // In searches about leases a standby flushes at once. This reduces the number of states.
            self.flush(s, i);
        }
    }

    pub(super) fn flush(&self, s: &mut State, i: usize) {
        let length = s.nodes[i].log.len();
        s.nodes[i].flushed = length;
        self.confirm_flushed(s, i, length);
    }

    /// A standby reports to its primary how many entries it has on disk.
    pub(super) fn confirm_flushed(&self, s: &mut State, i: usize, length: u8) {
        let Db::Following { epoch, primary } = s.nodes[i].db else { return };
        if let Db::Primary(db) = &mut s.nodes[primary].db
            && db.epoch == epoch
        {
            db.acks[i] = db.acks[i].max(length);
            self.acknowledge(s, primary);
        }
    }

    /// The machine crashes: its agent and its database stop.
    pub(super) fn crash(&self, s: &mut State, i: usize, keeps: bool) {
        let node = &mut s.nodes[i];
        node.agent = None;
        node.db = Db::Stopped;
        if !keeps {
            node.log = node.log.prefix(node.flushed);
        }
        node.flushed = node.log.len();
        // Other searches would only grow by this.
        node.trust.has_crashed = self.has_lying_disks();
        s.messages.retain(|m| m.from() != i && m.to() != i);
    }

    pub(super) fn start(&self, s: &mut State, i: usize, back: bool) {
        let now = self.now(s, i);
        let node = &mut s.nodes[i];
        if back && node.joined {
            node.view = node.view.saturating_sub(1);
        }
        let longest = if self.scope.clocks.is_empty() || self.has_mutant(Mutant::RestartForgetsLeases) {
            Duration::ZERO
        } else {
            LEASE
        };
        let promise = node.joined.then_some(Epoch(node.promise.into()));
        let leading_epoch = match &node.db {
            Db::Primary(db) if self.has_mutant(Mutant::PrimaryRestartedInPlace) => Some(db.epoch),
            _ => None,
        };
        node.agent = Some(Agent {
            voter: Voter::restored(promise, now, longest),
            lease: None,
            sealed: None,
            leading_epoch,
            failed: None,
            stepped_down: None,
            needs: None,
            repair_task: None,
        });
    }

    /// The node loses its copy, or half of it.
    pub(super) fn lose(&self, s: &mut State, i: usize, half: bool) -> bool {
        let node = &mut s.nodes[i];
        if node.copy == CopyState::Missing {
            return false;
        }
        node.db = Db::Stopped;
        node.log = node.log.prefix(if half { node.log.len() / 2 } else { 0 });
        node.flushed = node.log.len();
        node.log_reset = false;
        node.copy = if node.log.len() == 0 { CopyState::Missing } else { CopyState::Incomplete };
        if let Some(agent) = &mut node.agent {
            agent.needs = None;
            agent.repair_task = None;
            agent.sealed = agent.sealed.map(|(epoch, _)| (epoch, None));
        }
        true
    }

    /// The machine loses everything. It comes back as a new node and has to join consensus again.
    pub(super) fn wipe(&self, s: &mut State, i: usize) {
        self.lose(s, i, false);
        self.crash(s, i, false);
        let node = &mut s.nodes[i];
        node.promise = 0;
        node.joined = false;
    }

    /// The end of a lease that never runs out.
    pub(super) const NEVER: Moment = Moment::from_nanos(u64::MAX);
}

//! The messages between nodes.

use std::time::Duration;

use super::types::{Agent, BEFORE, Message};
use super::{CopyState, Db, Epoch, LEASE_MS, Lease, Mutant, World, position_of};
use trine_protocol::{DatabaseState, FeatureLevel, Grant, NodeReport, ReceivedReport, Repair, Seal};

/// The most messages in flight. If there are more, the oldest is lost.
const MAX_IN_FLIGHT: usize = 120;

/// The most messages that are held back. If there are more, the oldest is lost.
const MAX_DELAYED: usize = 40;

impl World {
    pub(super) fn send(&mut self, message: Message) {
        if self.messages.len() >= MAX_IN_FLIGHT {
            self.messages.remove(0);
        }
        self.messages.push(message);
    }

    /// The primary's node asks every voter for its lease.
    pub(super) fn renew(&mut self, i: usize) {
        if !self.is_running(i) {
            return;
        }
        let now = self.now(i);
        let Some(state) = self.view(i) else { return };
        let Some(epoch) = state.leadership().filter(|h| h.primary == self.nodes[i].name).map(|_| state.epoch)
        else {
            return;
        };
        let majority = state.majority();
        let agent = self.nodes[i].agent.as_mut().unwrap();
        let over =
            agent.stepped_down == Some(epoch) || agent.failed.as_ref().is_some_and(|(e, _)| *e == epoch);
        if over || agent.voter.promised() > epoch {
            return;
        }
        if agent.lease.as_ref().is_none_or(|l| l.epoch() != epoch) {
            agent.lease = Some(Lease::new(epoch, majority));
        }
        if agent.voter.renew(epoch, now, Duration::from_millis(LEASE_MS)) == Grant::Granted {
            self.granted(i, i, epoch, now);
        }
        for to in (0..self.nodes.len()).filter(|to| *to != i) {
            self.send(Message::Renew { from: i, to, epoch, sent: now });
        }
    }

    fn granted(&mut self, i: usize, voter: usize, epoch: Epoch, sent: trine_protocol::Moment) {
        let name = self.nodes[voter].name.clone();
        let node = &mut self.nodes[i];
        let Some(agent) = &mut node.agent else { return };
        let Some(lease) = agent.lease.as_mut().filter(|l| l.epoch() == epoch) else { return };
        lease.granted(&name, sent, Duration::from_millis(LEASE_MS));
        if let (Some(until), Db::Primary(db)) = (lease.until(), &mut node.db)
            && db.epoch == epoch
        {
            db.deadline = db.deadline.max(until);
        }
    }

    /// Returns the node's report about itself.
    fn report(&self, i: usize) -> Option<NodeReport> {
        let now = self.now(i);
        let view = self.view(i)?;
        let seen = view.leadership().map_or(Epoch::ZERO, |_| view.epoch);
        let node = &self.nodes[i];
        let agent = node.agent.as_ref()?;
        let left =
            if self.is(Mutant::LeaseNotWaitedOut) { Duration::ZERO } else { agent.voter.lease_left(now) };
        let mut data = node.copy;
        if data == CopyState::Incomplete && self.is(Mutant::IncompleteCounts) {
            data = CopyState::Complete;
        }
        let read = |mut p: trine_protocol::Position| {
            if self.is(Mutant::DataEpochIgnored) {
                p.epoch = Epoch::ZERO;
            }
            p
        };
        let seal = agent.sealed.filter(|(e, _)| agent.voter.promised() >= *e);
        let database = match &node.db {
            Db::Stopped => DatabaseState::Stopped,
            Db::Sealed => DatabaseState::Sealed,
            Db::Following { epoch, primary } => {
                let there = matches!(&self.nodes[*primary].db, Db::Primary(p) if p.epoch == *epoch);
                DatabaseState::Following { epoch: *epoch, streaming: there && self.can_stream(*primary, i) }
            }
            Db::Primary(p) => DatabaseState::Primary { epoch: p.epoch },
        };
        Some(NodeReport {
            promised: agent.voter.promised(),
            seen,
            silence: agent.voter.silence(now),
            seal: seal.map(|(epoch, position)| Seal {
                epoch,
                lease_left: left,
                position: position.map(read),
                log_reset: false,
            }),
            data,
            database,
            floor: position_of(&node.log).epoch.max(BEFORE),
            position: (data == CopyState::Complete).then(|| position_of(&node.log)),
            replay_lag: 0,
            failed: agent.failed.clone(),
            stepped_down: agent.stepped_down.filter(|_| matches!(node.db, Db::Stopped)),
            needs: needs(agent),
            standbys: self.streaming_standbys(i),
            reaches: self.reaches(i),
            short_of_room: false,
            acknowledged: trine_protocol::Position::default(),
            proof: trine_protocol::Proof::Proved,
            is_clone: false,
            level: FeatureLevel::NEWEST,
        })
    }

    /// Returns the standbys to which a primary sends its log, with the position of each.
    fn streaming_standbys(
        &self,
        i: usize,
    ) -> std::collections::BTreeMap<trine_protocol::NodeName, trine_protocol::Position> {
        let Db::Primary(p) = &self.nodes[i].db else { return std::collections::BTreeMap::new() };
        let follows = |n: &usize| {
            matches!(&self.nodes[*n].db, Db::Following { epoch,
            primary } if *primary == i && *epoch == p.epoch)
                && self.can_stream(i, *n)
        };
        let all = (0..self.nodes.len()).filter(follows);
        all.map(|n| (self.nodes[n].name.clone(), position_of(&self.nodes[n].log))).collect()
    }

    /// Returns the nodes whose databases accept a connection from this standby. Empty unless the standby
    /// follows and does not stream.
    fn reaches(&self, i: usize) -> std::collections::BTreeSet<trine_protocol::NodeName> {
        let Db::Following { epoch, primary } = &self.nodes[i].db else {
            return std::collections::BTreeSet::new();
        };
        let there = matches!(&self.nodes[*primary].db, Db::Primary(p) if p.epoch == *epoch);
        if there && self.can_stream(*primary, i) {
            return std::collections::BTreeSet::new();
        }
        let runs = |k: &usize| *k != i && self.nodes[*k].db != Db::Stopped && self.can_stream(*k, i);
        (0..self.nodes.len()).filter(runs).map(|k| self.nodes[k].name.clone()).collect()
    }

    pub(super) fn send_report(&mut self, from: usize, to: usize) {
        if let Some(report) = self.report(from).filter(|_| self.is_running(from)) {
            self.send(Message::Report { from, to, report: Box::new(report) });
        }
    }

    /// A standby tells its primary how much of the log it has on disk.
    pub(super) fn acknowledge(&mut self, i: usize) {
        let before_flush = self.is(Mutant::AcksBeforeFlush);
        let node = &self.nodes[i];
        if let Db::Following { epoch, primary } = &node.db {
            let length = if before_flush { node.log.len() } else { node.flushed };
            let ack = Message::Ack { from: i, to: *primary, epoch: *epoch, length };
            if self.can_stream(*primary, i) {
                self.send(ack);
            }
        }
    }

    /// Copies entries from the primary to a standby, if the standby is connected.
    pub(super) fn replicate(&mut self, i: usize, count: usize) {
        let Db::Following { epoch, primary } = self.nodes[i].db else { return };
        let Db::Primary(db) = &self.nodes[primary].db else { return };
        if db.epoch != epoch || !self.can_stream(primary, i) {
            return;
        }
        let (have, upto) = (self.nodes[i].log.len(), self.nodes[primary].flushed);
        let new: Vec<_> = self.nodes[primary].log[..upto].iter().skip(have).take(count).copied().collect();
        self.nodes[i].log.extend(new);
        if self.is(Mutant::AcksBeforeFlush) {
            self.acknowledge(i);
        }
    }

    pub(super) fn flush(&mut self, i: usize) {
        if self.nodes[i].db != Db::Stopped {
            self.nodes[i].flushed = self.nodes[i].log.len();
            self.acknowledge(i);
            self.advance_acknowledged(i);
        }
    }

    pub(super) fn deliver(&mut self, message: Message) {
        let reach = |from: usize, to: usize| !self.cut.contains(&(from, to));
        let frozen = match &message {
            Message::Propose { .. } | Message::Ack { .. } => None,
            Message::Renew { to, .. }
            | Message::Granted { to, .. }
            | Message::Release { to, .. }
            | Message::Report { to, .. } => Some(*to).filter(|to| self.frozen.contains(to)),
        };
        if frozen.is_some() {
            // The agent reads the message when it runs again, if it ever does.
            self.delayed.push(message);
            let oldest = self.delayed.len().saturating_sub(MAX_DELAYED);
            self.delayed.drain(..oldest);
            return;
        }
        match message {
            Message::Propose { by, change } if (0..self.nodes.len()).any(|i| self.has_quorum(i)) => {
                self.commit_command(by, *change);
            }
            Message::Renew { from, to, epoch, sent } if reach(from, to) => {
                let now = self.now(to);
                let sent = if self.is(Mutant::LeaseFromTheAnswer) { None } else { Some(sent) };
                let Some(agent) = self.nodes[to].agent.as_mut() else { return };
                let grant = agent.voter.renew(epoch, now, Duration::from_millis(LEASE_MS));
                let sent = sent.unwrap_or(trine_protocol::Moment::ZERO);
                self.send(Message::Granted { from: to, to: from, epoch, sent, grant });
            }
            Message::Granted { from, to, epoch, sent, grant }
                if reach(from, to) && grant == Grant::Granted =>
            {
                let sent = if self.is(Mutant::LeaseFromTheAnswer) { self.now(to) } else { sent };
                self.granted(to, from, epoch, sent);
            }
            Message::Release { from, to, epoch } if reach(from, to) => {
                let now = self.now(to);
                if let Some(agent) = &mut self.nodes[to].agent {
                    agent.voter.release(epoch, now);
                }
            }
            Message::Report { from, to, report } if reach(from, to) => {
                let at = self.now(to);
                let name = self.nodes[from].name.clone();
                if let Some(agent) = &mut self.nodes[to].agent {
                    agent.reports.insert(name, ReceivedReport { report: *report, at });
                }
            }
            Message::Ack { from, to, epoch, length } if reach(from, to) => {
                if let Db::Primary(db) = &mut self.nodes[to].db
                    && db.epoch == epoch
                {
                    db.acks[from] = db.acks[from].max(length);
                    self.advance_acknowledged(to);
                }
            }
            _ => {}
        }
    }
}

fn needs(agent: &Agent) -> Option<Repair> {
    agent.needs.or(agent.repair_task.map(|w| w.repair))
}

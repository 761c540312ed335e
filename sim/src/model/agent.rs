//! The agent of a node, one small step at a time.

use std::sync::Arc;

use trine_protocol::{
    Condition, CopyState, Epoch, Goal, LeaderProgress, LeaderStep, Moment, OperatorRequest, Position, Repair,
    goal, leader_step, must_fence,
};

use super::log::Log;
use super::state::{Db, PrimaryDb, Proposal, RepairTask, Rule, Setting, Trust, epoch_u8};
use super::{ModelCluster, Mutant, State};

/// The task of a primary. A compact form of [`Goal::Lead`].
struct LeadGoal {
    epoch: u8,
    setting: Setting,
    rule: Rule,
    barrier: bool,
}

impl ModelCluster {
    /// Takes one step towards the node's goal. A wiped node first joins consensus again, and promises the
    /// epoch that it finds there.
    pub(super) fn step(&self, s: &mut State, i: usize) {
        if !s.nodes[i].joined {
            self.join(s, i);
            return;
        }
        if self.fence(s, i) {
            return;
        }
        let node = &s.nodes[i];
        let seen = Arc::clone(&s.history[node.view]);
        let state = &seen.state;
        let Some(agent) = &node.agent else { return };
        let atomic_rewind = self.scope.atomic_rewind && !self.has_mutant(Mutant::AtomicRewindWaits);
        let condition = Condition {
            promised: agent.voter.promised(),
            data: node.copy,
            needs: agent.needs,
            atomic_rewind,
        };
        match goal(state, &self.names[i], condition) {
            Goal::Idle(_) | Goal::Bootstrap => {}
            Goal::Seal { epoch } => self.seal(s, i, epoch_u8(epoch)),
            Goal::Lead { epoch, sync, rule, barrier, hand_over, required } => {
                let required =
                    if self.has_mutant(Mutant::LeadsWithLess) { Position::default() } else { required };
                let (setting, rule) = (self.setting(&sync), self.rule(&rule));
                let what = leader_step(epoch, required, hand_over, leader_progress(s, i, epoch));
                let epoch = epoch_u8(epoch);
                match what {
                    LeaderStep::Finished => {}
                    LeaderStep::Promote => self.promote(s, i, epoch, setting),
                    LeaderStep::Lead => self.lead(s, i, &LeadGoal { epoch, setting, rule, barrier }),
                    LeaderStep::HandOver => self.hand_over(s, i, epoch),
                    LeaderStep::GiveUp(_) => give_up(s, i, epoch),
                }
            }
            Goal::Follow { epoch, primary, repair } => {
                self.follow(s, i, epoch_u8(epoch), self.index(&primary), repair);
            }
        }
    }

    fn join(&self, s: &mut State, i: usize) {
        let asks = !self.has_mutant(Mutant::WipedVoterDoesNotAsk);
        // Without the safeguard, the node may have caught up only to an old state: the oldest that any node
        // still has.
        let view = if asks { s.history.len() - 1 } else { 0 };
        let epoch = if asks { s.epoch() } else { 0 };
        let node = &mut s.nodes[i];
        node.joined = true;
        node.view = view;
        node.promise = epoch;
        if let Some(agent) = &mut node.agent {
            agent.voter.restore_promise(Epoch(epoch.into()));
        }
    }

    fn promise(&self, s: &mut State, i: usize, epoch: u8) {
        let node = &mut s.nodes[i];
        if !self.has_mutant(Mutant::PromiseNotOnDisk) {
            node.promise = node.promise.max(epoch);
        }
        if let Some(agent) = &mut node.agent {
            agent.voter.promise(Epoch(epoch.into()));
        }
    }

    /// Stops a primary that must not go on. Returns `true` if that was the step.
    fn fence(&self, s: &mut State, i: usize) -> bool {
        let now = self.now(s, i);
        let node = &s.nodes[i];
        let Some(agent) = &node.agent else { return false };
        let epoch = match &node.db {
            Db::Primary(db) => {
                let serving = Epoch(db.epoch.into());
                let promised = agent.voter.promised();
                if must_fence(s.view(i), &self.names[i], promised, serving, Some(db.deadline), now).is_none()
                {
                    return false;
                }
                db.epoch
            }
            Db::Stopped => {
                let Some(led) = agent.leading_epoch else { return false };
                if self.has_mutant(Mutant::PrimaryRestartedInPlace) {
                    self.start_in_place(s, i, led);
                    return true;
                }
                led
            }
            _ => return false,
        };
        let node = &mut s.nodes[i];
        node.db = Db::Stopped;
        if let Some(agent) = &mut node.agent {
            agent.leading_epoch = None;
            if agent.stepped_down != Some(epoch) {
                agent.failed = Some(epoch);
            }
        }
        self.release(s, i, epoch);
        true
    }

    /// Makes the first node the primary at the beginning.
    pub(super) fn start_first_primary(&self, s: &mut State, epoch: u8, setting: Setting) {
        let deadline = self.first_lease(s, epoch);
        let node = &mut s.nodes[0];
        node.db =
            Db::Primary(self.new_primary(epoch, node.log.len(), setting, Some(node.log.len()), deadline));
        if let Some(agent) = &mut node.agent {
            agent.leading_epoch = Some(epoch);
        }
        let length = s.nodes[0].log.len();
        self.node_ids().skip(1).for_each(|i| self.confirm_flushed(s, i, length));
    }

    fn start_in_place(&self, s: &mut State, i: usize, epoch: u8) {
        let base = s.nodes[i].log.len();
        s.nodes[i].db = Db::Primary(self.new_primary(epoch, base, Setting::Wait, None, Self::NEVER));
    }

    fn new_primary(
        &self,
        epoch: u8,
        base: u8,
        setting: Setting,
        barrier: Option<u8>,
        deadline: Moment,
    ) -> PrimaryDb {
        PrimaryDb {
            epoch,
            base,
            setting,
            previous_setting: None,
            acks: Default::default(),
            barrier,
            deadline,
        }
    }

    /// Seals the epoch: promise, cut, read the position. Nothing else can happen to the copy in between, so
    /// this is one step. If a mutant reads the position before the cut, there are two steps.
    fn seal(&self, s: &mut State, i: usize, epoch: u8) {
        self.promise(s, i, epoch);
        let read_first = self.has_mutant(Mutant::PositionBeforeCut);
        let incomplete_counts = self.has_mutant(Mutant::IncompleteCounts);
        let node = &mut s.nodes[i];
        let position = node.position();
        let Some(agent) = &mut node.agent else { return };
        agent.repair_task = None;
        (agent.leading_epoch, agent.failed, agent.stepped_down) = (None, None, None);
        let counts =
            node.copy == CopyState::Complete || (incomplete_counts && node.copy == CopyState::Incomplete);
        if !counts {
            node.db = Db::Stopped;
            agent.sealed = Some((epoch, None));
        } else if agent.sealed.is_none_or(|(e, p)| e != epoch || p.is_none()) {
            agent.sealed = Some((epoch, Some(position)));
            agent.needs = None;
            if !read_first {
                node.db = Db::Sealed;
            }
        } else {
            node.db = Db::Sealed;
        }
    }

    fn lead(&self, s: &mut State, i: usize, to: &LeadGoal) {
        let LeadGoal { epoch, setting, rule, barrier } = *to;
        let keeps_barrier = self.has_mutant(Mutant::BarrierBeforeSetting);
        let opens_at_once = self.has_mutant(Mutant::OpenWithoutBarrier);
        let passed = self.acknowledged_length(s, i);
        let Db::Primary(db) = &mut s.nodes[i].db else { return };
        if db.setting != setting {
            // Some parts of the engine already use the new setting, others still the old one.
            db.previous_setting = Some(db.setting);
            db.setting = setting;
            if !keeps_barrier {
                db.barrier = None;
            }
            self.acknowledge(s, i);
        } else if db.previous_setting.is_some() {
            db.previous_setting = None;
        } else if !barrier {
        } else if setting == Setting::Wait {
            // No standby can acknowledge a commit any more, and the primary has all acknowledged commits.
            let opens = opens_at_once || s.view(i).opens_alone();
            self.propose_progress(s, i, epoch, rule, opens);
        } else if opens_at_once {
            self.propose_progress(s, i, epoch, rule, true);
        } else if let Some(place) = db.barrier {
            if place <= passed {
                self.propose_progress(s, i, epoch, rule, true);
            }
        } else {
            let place = self.append(s, i, epoch);
            if let Db::Primary(db) = &mut s.nodes[i].db {
                db.barrier = Some(place);
            }
        }
    }

    /// Tells consensus which rule the engine runs now, and whether a barrier has passed.
    fn propose_progress(&self, s: &mut State, i: usize, epoch: u8, rule: Rule, passed: bool) {
        let view = s.view(i);
        let Some(led) = view.leadership().filter(|_| epoch_u8(view.epoch) == epoch) else { return };
        let (opened, number) = (led.opened, led.changes);
        if led.pending.last().is_some_and(|last| self.rule(last) == rule) {
            s.proposals.insert(Proposal::RuleRuns { by: i, epoch, rule, number });
        }
        if passed && !opened {
            s.proposals.insert(Proposal::BarrierPassed { by: i, epoch });
        }
    }

    fn promote(&self, s: &mut State, i: usize, epoch: u8, setting: Setting) {
        let now = self.now(s, i);
        let node = &mut s.nodes[i];
        if node.log.epoch() >= epoch {
            // The node was the primary of this epoch in an earlier process.
            give_up(s, i, epoch);
            return;
        }
        let Some(agent) = &mut node.agent else { return };
        let deadline = if self.scope.clocks.is_empty() {
            Self::NEVER
        } else {
            let lease = agent.lease.as_ref().filter(|l| epoch_u8(l.epoch()) == epoch && l.is_valid(now));
            let Some(until) = lease.and_then(trine_protocol::Lease::until) else { return };
            until
        };
        agent.leading_epoch = Some(epoch);
        agent.sealed = None;
        self.check_promotion(s, i, epoch);
        // The new epoch is on disk before anything else happens.
        let node = &mut s.nodes[i];
        node.log.push(epoch);
        node.flushed = node.log.len();
        node.log_reset = false;
        let base = node.flushed;
        node.db = Db::Primary(self.new_primary(epoch, base, setting, Some(base), deadline));
        self.acknowledge(s, i);
    }

    fn hand_over(&self, s: &mut State, i: usize, epoch: u8) {
        let node = &mut s.nodes[i];
        let Some(agent) = &mut node.agent else { return };
        let early = self.has_mutant(Mutant::ReleaseWhileServing) && agent.stepped_down.is_none();
        agent.stepped_down = Some(epoch);
        if !early {
            node.db = Db::Stopped;
            agent.leading_epoch = None;
        }
        self.release(s, i, epoch);
    }

    fn follow(&self, s: &mut State, i: usize, epoch: u8, primary: usize, repair: Option<Repair>) {
        self.promise(s, i, epoch);
        let upto = match &s.nodes[primary].db {
            Db::Primary(db) if db.epoch == epoch => Some(s.nodes[primary].flushed),
            _ => None,
        };
        let node = &mut s.nodes[i];
        let Some(agent) = &mut node.agent else { return };
        (agent.leading_epoch, agent.failed, agent.stepped_down) = (None, None, None);
        if agent.repair_task.is_some_and(|w| w.epoch != epoch) {
            agent.repair_task = None;
        }
        match (&node.db, repair, upto) {
            (Db::Primary(_), ..) => node.db = Db::Stopped,
            (Db::Following { epoch: e, .. }, ..) if *e != epoch => node.db = Db::Sealed,
            (_, _, None) => {}
            (_, Some(Repair::Rewind), Some(_)) if self.scope.atomic_rewind => truncate(s, i, primary),
            (_, Some(repair), Some(upto)) => self.repair(s, i, primary, RepairTask { repair, epoch, upto }),
            (_, None, Some(_)) => self.connect(s, i, primary, epoch),
        }
    }

    fn connect(&self, s: &mut State, i: usize, primary: usize, epoch: u8) {
        let is_part = s.nodes[primary].log.starts_with(&s.nodes[i].log);
        let node = &mut s.nodes[i];
        let Some(agent) = &mut node.agent else { return };
        if node.copy != CopyState::Complete || matches!(node.db, Db::Following { .. }) {
            return;
        }
        if node.log_reset {
            agent.needs = Some(Repair::Rebuild);
            return;
        }
        if !is_part {
            agent.needs = Some(Repair::Rewind);
            return;
        }
        node.db = Db::Following { epoch, primary };
        agent.sealed = None;
        agent.needs = None;
        // The standby reports its flushed position as soon as it is connected.
        let flushed = node.flushed;
        self.confirm_flushed(s, i, flushed);
    }

    /// Starts or completes a repair.
    fn repair(&self, s: &mut State, i: usize, primary: usize, repair_task: RepairTask) {
        let node = &mut s.nodes[i];
        let Some(agent) = &mut node.agent else { return };
        let Some(begun) = agent.repair_task.filter(|w| w.repair == repair_task.repair) else {
            if repair_task.repair == Repair::Rewind && node.copy != CopyState::Complete {
                agent.needs = Some(Repair::Rebuild);
                return;
            }
            agent.repair_task = Some(repair_task);
            if repair_task.repair == Repair::Rewind {
                // A rewind works in place: until it is complete, the copy does not count.
                node.copy = CopyState::Incomplete;
                node.db = Db::Stopped;
            } else if matches!(node.db, Db::Following { .. })
                && !self.has_mutant(Mutant::FollowWhileRebuilding)
            {
                node.db = Db::Sealed;
            }
            return;
        };
        agent.repair_task = None;
        agent.needs = None;
        agent.sealed = None;
        let copied: Log = s.nodes[primary].log.prefix(begun.upto);
        if repair_task.repair == Repair::Rebuild && self.has_lying_disks() {
            s.nodes[i].trust =
                Trust { floor: s.nodes[i].trust.floor, is_clone: true, ..s.nodes[primary].trust };
        }
        let node = &mut s.nodes[i];
        node.flushed = copied.len();
        node.log = copied;
        node.log_reset = false;
        node.copy = CopyState::Complete;
        node.db = Db::Stopped;
        let asked = match &s.view(i).request {
            Some((number, OperatorRequest::Rebuild { node })) if *node == self.names[i] => Some(*number),
            _ => None,
        };
        s.proposals.extend(asked.map(|number| Proposal::RebuildDone { by: i, number }));
    }
}

/// An atomic rewind: removes the entries that the primary does not have.
fn truncate(s: &mut State, i: usize, primary: usize) {
    let common = s.nodes[i].log.common(&s.nodes[primary].log);
    let node = &mut s.nodes[i];
    node.log = node.log.prefix(common);
    node.flushed = node.flushed.min(common);
    if let Some(agent) = &mut node.agent {
        (agent.needs, agent.sealed) = (None, None);
    }
}

/// Returns the progress of node `i` as the primary of `epoch`.
fn leader_progress(s: &State, i: usize, epoch: Epoch) -> LeaderProgress {
    let node = &s.nodes[i];
    let large = |e: u8| Epoch(e.into());
    let agent = node.agent.as_ref();
    let sealed = agent.and_then(|a| a.sealed).filter(|_| node.db == Db::Sealed);
    let over =
        agent.into_iter().flat_map(|a| [a.failed, a.stepped_down]).flatten().map(large).find(|e| *e == epoch);
    LeaderProgress {
        sealed: sealed.map(|(e, p)| (large(e), p)),
        leading: agent.and_then(|a| a.leading_epoch).map(large),
        over,
    }
}

fn give_up(s: &mut State, i: usize, epoch: u8) {
    let node = &mut s.nodes[i];
    node.db = Db::Stopped;
    if let Some(agent) = &mut node.agent {
        agent.failed = Some(epoch);
    }
}

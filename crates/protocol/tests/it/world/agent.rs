//! The agent of a node, one small step at a time.

use super::types::{Agent, BEFORE, RepairTask};
use super::{
    Change, CopyState, Db, Entry, Epoch, LEASE_MS, Lease, Message, Mutant, OperatorRequest, PrimaryDb, World,
    position_of,
};
use std::collections::BTreeMap;
use std::time::Duration;
use trine_protocol::{
    Condition, Controller, Goal, LeaderProgress, LeaderStep, NodeName, Position, Repair, SyncRule,
    SyncSetting, Voter, goal, leader_step, must_fence,
};

impl World {
    /// Starts an agent. The agent may see an older state than it saw before it stopped.
    pub(super) fn start(&mut self, i: usize, back: usize) {
        if self.nodes[i].agent.is_some() {
            return;
        }
        let now = self.now(i);
        let longest = if self.is(Mutant::RestartForgetsLeases) { 0 } else { LEASE_MS };
        let in_place = self.is(Mutant::PrimaryRestartedInPlace);
        let node = &mut self.nodes[i];
        let view = node.seen.saturating_sub(back).max(node.joined.unwrap_or(0));
        let promise = node.joined.is_some().then_some(node.promise);
        let leading_epoch = match &node.db {
            Db::Primary(p) if in_place => Some(p.epoch),
            _ => None,
        };
        node.agent = Some(Agent {
            voter: Voter::restored(promise, now, Duration::from_millis(longest)),
            view,
            lease: None,
            sealed: None,
            leading_epoch,
            failed: None,
            stepped_down: None,
            needs: None,
            repair_task: None,
            controller: Controller::default(),
            reports: BTreeMap::new(),
        });
    }

    fn promise(&mut self, i: usize, epoch: Epoch) {
        let durable = !self.is(Mutant::PromiseNotOnDisk);
        let node = &mut self.nodes[i];
        if durable {
            node.promise = node.promise.max(epoch);
        }
        node.agent.as_mut().unwrap().voter.promise(epoch);
    }

    fn agent(&mut self, i: usize) -> &mut Agent {
        self.nodes[i].agent.as_mut().unwrap()
    }

    /// Takes one step towards the goal.
    pub(super) fn tick(&mut self, i: usize) {
        if !self.is_running(i) {
            return;
        }
        if self.nodes[i].joined.is_none() {
            self.join(i);
            return;
        }
        let now = self.now(i);
        let state = self.view(i).unwrap().clone();
        if state.leadership().is_some() {
            self.agent(i).voter.record_primary(state.epoch, now);
        }
        if self.fence(i, &state) {
            return;
        }
        let node = &self.nodes[i];
        let agent = node.agent.as_ref().unwrap();
        let condition = Condition {
            promised: agent.voter.promised(),
            data: node.copy,
            needs: agent.needs,
            atomic_rewind: self.setup.atomic_rewind,
        };
        match goal(&state, &node.name, condition) {
            Goal::Idle(_) => {}
            Goal::Bootstrap => {
                // The applied state may be old, so the agent asks consensus.
                let asked = self.has_quorum(i) && self.latest().is_uninitialized();
                if !asked && !self.is(Mutant::BootstrapFromOldView) {
                    return;
                }
                let node = &mut self.nodes[i];
                node.copy = CopyState::Complete;
                node.log.clear();
                node.flushed = 0;
            }
            Goal::Seal { epoch } => self.seal(i, epoch),
            Goal::Lead { epoch, sync, rule, barrier, hand_over, required } => {
                let required = if self.is(Mutant::LeadsWithLess) { Position::default() } else { required };
                match leader_step(epoch, required, hand_over, self.leader_progress(i, epoch)) {
                    LeaderStep::Finished => {}
                    LeaderStep::Promote => self.become_primary(i, epoch, &sync, &rule),
                    LeaderStep::Lead => self.lead(i, epoch, &sync, &rule, barrier),
                    LeaderStep::HandOver => self.hand_over(i, epoch),
                    LeaderStep::GiveUp(why) => self.give_up(i, epoch, why),
                }
            }
            Goal::Follow { epoch, primary, repair } => self.follow(i, epoch, &primary, repair),
        }
    }

    /// Brings a wiped node back into consensus. The node sees no older state than the present one, and
    /// promises the present epoch.
    fn join(&mut self, i: usize) {
        if !self.has_quorum(i) {
            return;
        }
        if self.is(Mutant::WipedVoterDoesNotAsk) {
            // The node has caught up only to the last open epoch before the present one.
            let epoch = self.latest().epoch;
            let old = self.states.iter().rposition(|s| s.is_open() && s.epoch < epoch).unwrap_or(0);
            self.nodes[i].joined = Some(old);
            self.agent(i).view = old;
            self.agent(i).voter.restore_promise(Epoch::ZERO);
            return;
        }
        let latest = self.states.len() - 1;
        self.nodes[i].joined = Some(latest);
        self.agent(i).view = latest;
        let epoch = self.latest().epoch;
        self.nodes[i].promise = epoch;
        self.agent(i).voter.restore_promise(epoch);
    }

    fn fence(&mut self, i: usize, state: &trine_protocol::ClusterState) -> bool {
        let now = self.now(i);
        let node = &self.nodes[i];
        let agent = node.agent.as_ref().unwrap();
        let (epoch, why) = match &node.db {
            Db::Primary(p) => {
                let promised = agent.voter.promised();
                let why = must_fence(state, &node.name, promised, p.epoch, Some(p.deadline), now);
                let Some(why) = why else { return false };
                (p.epoch, why)
            }
            Db::Stopped => {
                let Some(led) = agent.leading_epoch else { return false };
                if self.is(Mutant::PrimaryRestartedInPlace) && self.restart_in_place(i, led) {
                    return true;
                }
                (led, "its database has ended".to_owned())
            }
            _ => return false,
        };
        self.nodes[i].db = Db::Stopped;
        let agent = self.agent(i);
        agent.leading_epoch = None;
        if agent.stepped_down != Some(epoch) {
            agent.failed = Some((epoch, why));
        }
        self.release(i, epoch);
        true
    }

    fn restart_in_place(&mut self, i: usize, epoch: Epoch) -> bool {
        let now = self.now(i);
        let node = &mut self.nodes[i];
        let lease = node
            .agent
            .as_ref()
            .and_then(|a| a.lease.as_ref())
            .filter(|l| l.epoch() == epoch && l.is_valid(now));
        let Some(deadline) = lease.and_then(Lease::until) else { return false };
        node.db = Db::Primary(PrimaryDb {
            epoch,
            base: node.log.len(),
            settings: vec![SyncSetting::Wait],
            acks: vec![0; self.setup.clocks.len()],
            barrier: None,
            deadline,
        });
        true
    }

    fn release(&mut self, i: usize, epoch: Epoch) {
        let now = self.now(i);
        self.agent(i).voter.release(epoch, now);
        for to in (0..self.nodes.len()).filter(|to| *to != i) {
            self.send(Message::Release { from: i, to, epoch });
        }
    }

    fn seal(&mut self, i: usize, epoch: Epoch) {
        if self.agent(i).voter.promised() < epoch {
            self.promise(i, epoch);
            return;
        }
        let read_first = self.is(Mutant::PositionBeforeCut);
        let incomplete_counts = self.is(Mutant::IncompleteCounts);
        let node = &mut self.nodes[i];
        let agent = node.agent.as_mut().unwrap();
        agent.repair_task = None;
        if agent.sealed.is_none_or(|(e, _)| e != epoch) {
            agent.sealed = Some((epoch, None));
            (agent.leading_epoch, agent.failed, agent.stepped_down) = (None, None, None);
            return;
        }
        let counts =
            node.copy == CopyState::Complete || (incomplete_counts && node.copy == CopyState::Incomplete);
        if !counts {
            node.db = Db::Stopped;
        } else if read_first && agent.sealed == Some((epoch, None)) {
            agent.sealed = Some((epoch, Some(position_of(&node.log))));
        } else if node.db != Db::Sealed {
            node.db = Db::Sealed;
        } else if agent.sealed == Some((epoch, None)) {
            agent.sealed = Some((epoch, Some(position_of(&node.log))));
            agent.needs = None;
        }
    }

    fn leader_progress(&self, i: usize, epoch: Epoch) -> LeaderProgress {
        let node = &self.nodes[i];
        let agent = node.agent.as_ref().unwrap();
        let failed = agent.failed.as_ref().map(|(e, _)| *e);
        LeaderProgress {
            sealed: agent.sealed.filter(|_| node.db == Db::Sealed),
            leading: agent.leading_epoch,
            over: [failed, agent.stepped_down].into_iter().flatten().find(|e| *e == epoch),
        }
    }

    fn give_up(&mut self, i: usize, epoch: Epoch, why: String) {
        self.nodes[i].db = Db::Stopped;
        self.agent(i).failed = Some((epoch, why));
    }

    fn lead(&mut self, i: usize, epoch: Epoch, sync: &SyncSetting, rule: &SyncRule, barrier: bool) {
        let keep_barrier = self.is(Mutant::BarrierBeforeSetting);
        let open_at_once = self.is(Mutant::OpenWithoutBarrier);
        let Db::Primary(db) = &mut self.nodes[i].db else { return };
        if db.settings.last() != Some(sync) {
            db.settings.push(sync.clone());
            if !keep_barrier {
                db.barrier = None;
            }
        } else if db.settings.len() > 1 {
            db.settings = vec![sync.clone()];
        } else if !barrier {
        } else if *sync == SyncSetting::Wait {
            // No standby can acknowledge a commit any more, and the primary has all acknowledged commits.
            let opens = open_at_once || self.view(i).is_some_and(|state| state.opens_alone());
            self.propose_progress(i, epoch, rule, opens);
        } else if open_at_once {
            self.propose_progress(i, epoch, rule, true);
        } else if db.barrier.as_ref().is_none_or(|(r, _)| !keep_barrier && r != rule) {
            let place = self.append(i, epoch, true);
            if let Db::Primary(db) = &mut self.nodes[i].db {
                db.barrier = Some((rule.clone(), place));
            }
        } else {
            let passed = self.acknowledged(i);
            let Db::Primary(db) = &self.nodes[i].db else { return };
            if db.barrier.as_ref().is_some_and(|(_, place)| *place <= passed) {
                self.propose_progress(i, epoch, rule, true);
            }
        }
    }

    /// Appends an entry and returns the new length of the log.
    pub(super) fn append(&mut self, i: usize, epoch: Epoch, barrier: bool) -> usize {
        self.next_entry += 1;
        let entry = Entry { epoch, id: self.next_entry, barrier };
        self.nodes[i].log.push(entry);
        self.nodes[i].log.len()
    }

    fn propose_progress(&mut self, i: usize, epoch: Epoch, rule: &SyncRule, passed: bool) {
        let Some(state) = self.view(i).filter(|s| s.epoch == epoch) else { return };
        let Some(led) = state.leadership() else { return };
        let (last, number, opened) = (led.pending.last() == Some(rule), led.changes, led.opened);
        if last {
            self.propose(i, Change::RuleRuns { epoch, rule: rule.clone(), number });
        }
        if passed && !opened {
            self.propose(i, Change::BarrierPassed { epoch });
        }
    }

    fn become_primary(&mut self, i: usize, epoch: Epoch, sync: &SyncSetting, rule: &SyncRule) {
        let now = self.now(i);
        let nodes = self.nodes.len();
        let node = &mut self.nodes[i];
        if position_of(&node.log).epoch.max(BEFORE) >= epoch {
            // The node was the primary of this epoch before it restarted.
            self.give_up(i, epoch, "its log is numbered as far as this".to_owned());
            return;
        }
        let agent = node.agent.as_mut().unwrap();
        let lease = agent.lease.as_ref().filter(|l| l.epoch() == epoch && l.is_valid(now));
        let Some(deadline) = lease.and_then(Lease::until) else { return };
        agent.leading_epoch = Some(epoch);
        agent.sealed = None;
        self.record_promotion(i, epoch);
        // As with a new timeline of PostgreSQL, the new epoch is on disk before anything else happens.
        let base = self.append(i, epoch, true);
        self.nodes[i].flushed = base;
        self.nodes[i].db = Db::Primary(PrimaryDb {
            epoch,
            base,
            settings: vec![sync.clone()],
            acks: vec![0; nodes],
            barrier: Some((rule.clone(), base)),
            deadline,
        });
    }

    fn hand_over(&mut self, i: usize, epoch: Epoch) {
        let releases_early = self.is(Mutant::ReleaseWhileServing);
        let node = &mut self.nodes[i];
        let agent = node.agent.as_mut().unwrap();
        if releases_early && agent.stepped_down.is_none() {
            agent.stepped_down = Some(epoch);
            self.release(i, epoch);
            return;
        }
        node.db = Db::Stopped;
        agent.leading_epoch = None;
        agent.stepped_down = Some(epoch);
        self.release(i, epoch);
    }

    fn follow(&mut self, i: usize, epoch: Epoch, primary: &NodeName, repair: Option<Repair>) {
        if self.agent(i).voter.promised() < epoch {
            self.promise(i, epoch);
            return;
        }
        let p = self.index(primary);
        let agent = self.agent(i);
        (agent.leading_epoch, agent.failed, agent.stepped_down) = (None, None, None);
        if agent.repair_task.is_some_and(|w| w.epoch != epoch) {
            agent.repair_task = None;
        }
        match &self.nodes[i].db {
            Db::Primary(_) => self.nodes[i].db = Db::Stopped,
            Db::Following { epoch: e, .. } if *e != epoch => self.nodes[i].db = Db::Sealed,
            _ => {
                let upstream = match &self.nodes[p].db {
                    Db::Primary(db) if db.epoch == epoch && self.can_stream(p, i) => {
                        Some(self.nodes[p].flushed)
                    }
                    _ => None,
                };
                match (repair, upstream) {
                    (_, None) => {}
                    (Some(Repair::Rewind), Some(_)) if self.setup.atomic_rewind => self.truncate(i, p),
                    (Some(repair), Some(upto)) => self.repair(i, p, RepairTask { repair, epoch, upto }),
                    (None, Some(_)) => self.connect(i, p, epoch),
                }
            }
        }
    }

    fn connect(&mut self, i: usize, p: usize, epoch: Epoch) {
        let prefix = self.nodes[p].log.starts_with(&self.nodes[i].log);
        let node = &mut self.nodes[i];
        let agent = node.agent.as_mut().unwrap();
        if node.copy != CopyState::Complete || matches!(node.db, Db::Following { .. }) {
            return;
        }
        if prefix {
            node.db = Db::Following { epoch, primary: p };
            agent.sealed = None;
            agent.needs = None;
        } else {
            agent.needs = Some(Repair::Rewind);
        }
    }

    /// An atomic rewind: removes the entries that the primary `p` does not have.
    fn truncate(&mut self, i: usize, p: usize) {
        let common = self.nodes[i].log.iter().zip(&self.nodes[p].log).take_while(|(a, b)| a == b).count();
        let node = &mut self.nodes[i];
        node.log.truncate(common);
        node.flushed = node.flushed.min(common);
        let agent = self.agent(i);
        (agent.needs, agent.sealed) = (None, None);
    }

    /// Starts or completes a repair.
    fn repair(&mut self, i: usize, p: usize, task: RepairTask) {
        let follows_on = self.is(Mutant::FollowWhileRebuilding);
        let begun = self.agent(i).repair_task.filter(|w| w.repair == task.repair);
        let Some(begun) = begun else {
            let node = &mut self.nodes[i];
            if task.repair == Repair::Rewind && node.copy != CopyState::Complete {
                node.agent.as_mut().unwrap().needs = Some(Repair::Rebuild);
                return;
            }
            node.agent.as_mut().unwrap().repair_task = Some(task);
            if task.repair == Repair::Rewind {
                // A rewind works in place: until it is complete, the copy does not count.
                node.copy = CopyState::Incomplete;
                node.db = Db::Stopped;
            } else if matches!(node.db, Db::Following { .. }) && !follows_on {
                node.db = Db::Sealed;
            }
            return;
        };
        let copied = self.nodes[p].log[..begun.upto].to_vec();
        let node = &mut self.nodes[i];
        node.flushed = copied.len();
        node.log = copied;
        node.copy = CopyState::Complete;
        node.db = Db::Stopped;
        let agent = node.agent.as_mut().unwrap();
        agent.repair_task = None;
        agent.needs = None;
        agent.sealed = None;
        let name = self.nodes[i].name.clone();
        let ends = match self.view(i).and_then(|s| s.request.as_ref()) {
            Some((number, OperatorRequest::Rebuild { node })) if *node == name => Some(*number),
            _ => None,
        };
        if let Some(number) = ends {
            self.propose(i, Change::EndRequest { number, outcome: Ok(()) });
        }
    }
}

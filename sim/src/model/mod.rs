//! A model of a small cluster, and a search through every order of events.
//!
//! `trine-protocol` itself makes all decisions: how a command changes the replicated state, who wins an
//! election, what a node's goal is, when a node must fence itself, what a voter grants, and how long a lease
//! lasts. The model adds everything around these rules: a sequence of commands for consensus, a log for each
//! database, agents that take one small step towards their goal at a time, and every possible failure.
//!
//! The model has no network, except for leases. A late message is a step that has not been taken yet, and a
//! lost message is a step that is never taken. The model has no decisions of the controller either, except in
//! the check that a cluster recovers. An epoch may begin at any time, and a sync rule may change to any
//! other. So the results do not depend on which node suspects the primary, or when.
#![allow(
    clippy::indexing_slicing,
    reason = "nodes are numbered from 0 to their count; a panic is a failed search"
)]

mod action;
mod agent;
mod check;
mod consensus;
mod database;
mod lease;
mod log;
mod lying_disk;
mod members;
mod message;
mod recovery;
mod scope;
mod scopes;
mod search;
mod state;

use stateright::{Model, Property};
use trine_protocol::{CopyState, NodeName};

use state::Db;

pub use action::Action;
pub use message::Message;
pub use scope::{Budget, Mutant, Scope};
pub use scopes::{CLOCK_BEYOND_ITS_BOUND, DEEP_SCOPES, SCOPES, scope};
pub use search::{SearchResult, search};
pub use state::{InvariantViolation, Proposal, Rule, State};

/// A model of a cluster: the part that does not change during a search.
#[derive(Clone, Debug)]
pub struct ModelCluster {
    scope: Scope,
    names: Vec<NodeName>,
}

impl ModelCluster {
    /// Returns a healthy cluster whose first node is the primary. `scope` says which events can happen.
    #[must_use]
    pub fn new(scope: Scope) -> Self {
        const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
        let names = NAMES.iter().take(scope.nodes).filter_map(|n| n.parse().ok()).collect();
        Self { scope, names }
    }

    fn has_mutant(&self, mutant: Mutant) -> bool {
        self.scope.mutant == mutant
    }

    fn node_ids(&self) -> std::ops::Range<usize> {
        0..self.names.len()
    }
}

impl Model for ModelCluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.initial_state()]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        if s.violation.is_some() {
            return;
        }
        let remaining = &s.remaining;
        let mut may = |there_is: bool, action: Action| {
            if there_is {
                actions.push(action);
            }
        };
        // Impossible actions are not even tried, because copying states is most of the work.
        let led = s.latest().leadership();
        for i in self.node_ids() {
            let node = &s.nodes[i];
            let runs = node.agent.is_some();
            may(runs && node.view + 1 < s.history.len(), Action::ApplyCommand(i));
            may(runs, Action::StepAgent(i));
            may(self.can_report_seal(s, i), Action::ReportSeal(i));
            may(remaining.writes > 0 && self.can_write(s, i), Action::Write(i));
            may(self.can_receive(s, i), Action::Receive(i));
            may(node.flushed < node.log.len(), Action::Flush(i));
            may(runs && remaining.crashes > 0, Action::Crash(i, false));
            may(runs && remaining.crashes > 0 && node.flushed < node.log.len(), Action::Crash(i, true));
            may(!runs, Action::Start(i, false));
            may(!runs && node.view > 0, Action::Start(i, true));
            may(runs && remaining.agents > 0, Action::RestartAgent(i));
            may(remaining.databases > 0 && node.db != Db::Stopped, Action::StopDatabase(i));
            may(remaining.losses > 0 && node.copy != CopyState::Missing, Action::LoseCopy(i));
            may(remaining.tears > 0 && node.copy != CopyState::Missing, Action::TearCopy(i));
            may(remaining.wipes > 0, Action::Wipe(i));
            may(remaining.resets > 0 && self.can_write(s, i), Action::ResetLog(i));
            let is_primary = runs && matches!(node.db, Db::Primary(_));
            may(remaining.floors > 0 && is_primary, Action::KeepFloor(i));
            may(remaining.cuts > 0 && !runs, Action::CutLog(i));
            may((remaining.rots > 0 && !runs) || (remaining.lost_writes > 0 && is_primary), Action::Rot(i));
            may(self.can_fail_replay(s, i), Action::FailReplay(i));
            may(remaining.switchovers > 0, Action::Switchover(i));
            may(remaining.members > 0 && s.latest().is_leaving(&self.names[i]), Action::DropMember(i));
            may(remaining.choices > 0, Action::ChooseSurvivor(i));
            may(remaining.rebuilds > 0, Action::Rebuild(i));
            may(remaining.renewals > 0 && self.can_renew(s, i), Action::RenewLease(i));
            may(led.is_none() && s.seal_reports[i].is_some(), Action::Elect(i));
            let leaves_out = remaining.left_out > 0 && led.is_none() && s.seal_reports[i].is_some();
            self.node_ids()
                .filter(|out| *out != i)
                .for_each(|out| may(leaves_out, Action::ElectWithout(i, out)));
        }
        s.proposals.iter().for_each(|p| may(true, Action::Commit(*p)));
        may(remaining.epochs > 0 && led.is_some(), Action::BeginEpoch);
        may(remaining.members > 0, Action::SetVoters);
        may(remaining.gambles > 0, Action::FailoverWithLoss);
        if remaining.rules > 0 {
            self.other_rules(s).for_each(|rule| may(true, Action::ChangeRule(rule)));
        }
        s.messages.iter().for_each(|m| may(true, Action::Deliver(*m)));
        may(remaining.waits > 0, Action::WaitForDeadline);
        may(remaining.waits > 0, Action::WaitHalfLease);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut s = last.clone();
        let happens = match action {
            Action::ApplyCommand(i) => {
                s.nodes[i].view += 1;
                true
            }
            Action::StepAgent(i) => {
                self.step(&mut s, i);
                true
            }
            Action::ReportSeal(i) => {
                self.report_seal(&mut s, i);
                true
            }
            Action::Commit(p) => self.commit_proposal(&mut s, p),
            Action::BeginEpoch => self.begin_next_epoch(&mut s),
            Action::FailoverWithLoss => self.fail_over_with_loss(&mut s),
            Action::ChooseSurvivor(i) => self.choose_survivor(&mut s, i),
            Action::Elect(i) => self.elect(&mut s, i, None),
            Action::ElectWithout(i, out) => {
                s.remaining.left_out -= 1;
                self.elect(&mut s, i, Some(out))
            }
            Action::ChangeRule(rule) => self.change_rule(&mut s, rule),
            Action::SetVoters => self.set_voters(&mut s),
            Action::DropMember(i) => self.drop_member(&mut s, i),
            Action::Switchover(to) => self.start_switchover(&mut s, to),
            Action::Rebuild(i) => self.request_rebuild(&mut s, i),
            Action::Write(i) => {
                self.write(&mut s, i);
                true
            }
            Action::Receive(i) => {
                self.receive(&mut s, i);
                true
            }
            Action::Flush(i) => {
                self.flush(&mut s, i);
                true
            }
            Action::Crash(i, keeps) => {
                s.remaining.crashes -= 1;
                self.crash(&mut s, i, keeps);
                true
            }
            Action::Start(i, back) => {
                self.start(&mut s, i, back);
                true
            }
            Action::RestartAgent(i) => {
                s.remaining.agents -= 1;
                s.nodes[i].agent = None;
                self.start(&mut s, i, false);
                true
            }
            Action::StopDatabase(i) => {
                s.remaining.databases -= 1;
                s.nodes[i].db = Db::Stopped;
                true
            }
            Action::LoseCopy(i) => {
                s.remaining.losses -= 1;
                self.lose(&mut s, i, false)
            }
            Action::TearCopy(i) => {
                s.remaining.tears -= 1;
                self.lose(&mut s, i, true)
            }
            Action::Wipe(i) => {
                s.remaining.wipes -= 1;
                self.wipe(&mut s, i);
                true
            }
            Action::ResetLog(i) => {
                s.remaining.resets -= 1;
                (s.nodes[i].log_reset, s.nodes[i].db) = (true, Db::Stopped);
                true
            }
            Action::KeepFloor(i) => self.keep_floor(&mut s, i),
            Action::CutLog(i) => self.cut_log(&mut s, i),
            Action::Rot(i) => self.rot(&mut s, i),
            Action::FailReplay(i) => self.fail_replay(&mut s, i),
            Action::RenewLease(i) => {
                self.renew(&mut s, i);
                true
            }
            Action::Deliver(message) => {
                self.deliver(&mut s, message);
                true
            }
            Action::WaitForDeadline => self.wait_for_deadline(&mut s),
            Action::WaitHalfLease => self.wait_half_lease(&mut s),
        };
        if !happens {
            return None;
        }
        self.check(&mut s);
        self.normalize(&mut s);
        (s != *last).then_some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::<Self>::always(NO_LOST_COMMIT, |_, s| {
                s.violation != Some(InvariantViolation::LostCommit)
            }),
            Property::<Self>::always(ONE_LOG, |_, s| s.violation != Some(InvariantViolation::DivergedLogs)),
            Property::<Self>::always(ONE_PRIMARY, |_, s| {
                s.violation != Some(InvariantViolation::TwoPrimaries)
            }),
            Property::<Self>::always(ONE_SERVING_NODE, |_, s| {
                s.violation != Some(InvariantViolation::TwoServing)
            }),
            Property::<Self>::always(NO_STALE_READ, |_, s| {
                s.violation != Some(InvariantViolation::StaleRead)
            }),
            Property::<Self>::always(NO_SPREAD, |_, s| {
                s.violation != Some(InvariantViolation::DamageSpreads)
            }),
            Property::<Self>::always(FLOOR_IS_REACHED, |_, s| {
                s.violation != Some(InvariantViolation::FloorTooHigh)
            }),
        ];
        if self.scope.budget.epochs > 0 || self.scope.budget.choices > 0 {
            all.push(Property::<Self>::sometimes(LATER_EPOCH_COMMITS, |_, s| {
                s.committed.epoch() > consensus::FIRST_EPOCH
            }));
        }
        if self.scope.recovery {
            all.push(Property::<Self>::always(RECOVERS, Self::recovers));
        }
        if self.scope.name == scopes::CLOSED_PORT {
            all.push(Property::<Self>::always(RECOVERS, Self::recovers_from_closed_port));
        }
        all
    }
}

/// The search covers what it should: a commit is acknowledged in a later epoch.
pub const LATER_EPOCH_COMMITS: &str = "a later epoch acknowledges";
/// Every acknowledged entry is in the log of the primary of every later epoch.
pub const NO_LOST_COMMIT: &str = "nothing acknowledged is lost";
/// All acknowledged entries form one log.
pub const ONE_LOG: &str = "what is acknowledged is one log";
/// An epoch has at most one primary.
pub const ONE_PRIMARY: &str = "an epoch has one primary";
/// Two nodes never serve at the same time.
pub const ONE_SERVING_NODE: &str = "at most one node serves";
/// A read at a node that serves sees everything that was acknowledged.
pub const NO_STALE_READ: &str = "a read is never stale";
/// Wrong data neither leads where sound data could, nor replaces it.
pub const NO_SPREAD: &str = "a damaged copy stays alone";
/// With honest disks, each safe election reaches the floor.
pub const FLOOR_IS_REACHED: &str = "the floor holds up no honest election";
/// A majority whose copies prove everything gets a primary, opens and acknowledges a write.
pub const RECOVERS: &str = "a healthy majority comes back";

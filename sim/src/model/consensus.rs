//! Consensus as one sequence of commands, and the changes that the controller may propose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trine_protocol::{
    ApplyOutcome, Change, ClusterSettings, ClusterState, Command, CopyState, DatabaseState, ElectionResult,
    Epoch, EpochState, Evidence, FeatureLevel, NodeName, NodeReport, OperatorRequest, Position, Seal,
    SyncRule, elect, rule_for,
};

use super::log::Log;
use super::state::{Db, HashedState, Node, Proposal, Rule, SealReport, epoch_u8};
use super::{ModelCluster, Mutant, State};

/// The first epoch that has a primary. A new copy's log already uses number 1.
pub(super) const FIRST_EPOCH: u8 = 2;

impl ModelCluster {
    /// Returns a healthy cluster: the first node is an open primary, and all other nodes follow. A single
    /// node begins before its first election instead, with a restored copy.
    pub(super) fn initial_state(&self) -> State {
        let members = self.first_members();
        let settings = ClusterSettings {
            acks: self.scope.acks,
            durability: self.scope.durability,
            ..super::recovery::settings()
        };
        let create = Change::Create {
            cluster: "small".to_owned(),
            cluster_id: "1".to_owned(),
            engine: "log".to_owned(),
            settings,
            members,
            seed: self.names[0].clone(),
        };
        let mut state = ClusterState::default();
        let mut apply = |change: Change| {
            let by = self.names[0].clone();
            let outcome = state.apply(&Command::new(by, 0, change));
            assert!(matches!(outcome, ApplyOutcome::Applied(_)), "{outcome:?}");
            state.clone()
        };
        apply(create);
        let created = apply(Change::RaiseLevel { level: FeatureLevel::NEWEST });
        self.revision().map(&mut apply);
        let (zero, first) = (Epoch::ZERO, Epoch(FIRST_EPOCH.into()));
        apply(begin_epoch(zero, first, false, None));
        let standbys = self.names[1..].iter().cloned().collect();
        let rule = rule_for(&created, self.names[0].clone(), standbys);
        apply(elect_primary(first, self.names[0].clone(), rule.clone(), Position::default()));
        let mut state = apply(Change::BarrierPassed { epoch: first });
        clear_event_log(&mut state);

        let mut log = Log::default();
        log.push(FIRST_EPOCH);
        let node = |i: usize| Node {
            promise: FIRST_EPOCH,
            log,
            flushed: 1,
            log_reset: false,
            copy: CopyState::Complete,
            trust: Default::default(),
            joined: true,
            view: 0,
            db: if i == 0 { Db::Stopped } else { Db::Following { epoch: FIRST_EPOCH, primary: 0 } },
            agent: None,
        };
        let mut s = State {
            history: vec![HashedState::new(state.clone())],
            nodes: self.node_ids().map(node).collect(),
            proposals: Default::default(),
            seal_reports: Default::default(),
            messages: Default::default(),
            time: super::lease::START_TIME,
            remaining: self.scope.budget,
            committed: log,
            promotion_logs: Arc::new([(FIRST_EPOCH, Log::default())].into()),
            opened: Default::default(),
            lossy: Default::default(),
            violation: None,
        };
        s.opened.insert(FIRST_EPOCH);
        self.node_ids().for_each(|i| self.start(&mut s, i, false));
        if self.scope.nodes == 1 {
            s.history = vec![HashedState::new(created)];
            assert!(self.commit(&mut s, 0, begin_epoch(zero, first.next(), false, None)));
            return s;
        }
        let setting = trine_protocol::sync_setting(&state, &rule);
        self.start_first_primary(&mut s, FIRST_EPOCH, self.setting(&setting));
        s
    }

    /// Appends a command to the single sequence of consensus. Returns `false` if the state refuses the
    /// command.
    fn commit(&self, s: &mut State, by: usize, change: Change) -> bool {
        let before = s.latest();
        let mut state = before.clone();
        if let Change::Elect { rule, .. } = &change
            && let Some(mark) = state.mark_survivor(rule)
        {
            state.apply(&Command::new(self.names[by].clone(), 0, mark));
        }
        let begins = matches!(change, Change::BeginEpoch { .. });
        let changes_rule = matches!(change, Change::ChangeRule { .. });
        let lossy = match &change {
            Change::BeginEpoch { epoch, accept_loss: true, .. } => Some(epoch_u8(*epoch)),
            _ => None,
        };
        let command = Command::new(self.names[by].clone(), 0, change);
        if !matches!(state.apply(&command), ApplyOutcome::Applied(_)) {
            return false;
        }
        if begins
            && self.has_mutant(Mutant::GuardingForgotten)
            && let EpochState::Led(led) = &before.epoch_state
        {
            state.guarding = std::iter::once(&led.rule).chain(&led.pending).cloned().collect();
        }
        if self.has_mutant(Mutant::VotesCountAtOnce) {
            state.electorate.clear();
        }
        if changes_rule
            && self.has_mutant(Mutant::OldRuleDroppedAtOnce)
            && let EpochState::Led(led) = &mut state.epoch_state
        {
            led.rule = led.target().clone();
            led.pending = vec![led.rule.clone()];
        }
        clear_event_log(&mut state);
        if state == *before {
            return false;
        }
        lossy.into_iter().for_each(|epoch| s.lossy.insert(epoch));
        if state.leadership().is_some_and(|h| h.opened) {
            s.opened.insert(epoch_u8(state.epoch));
        }
        s.history.push(HashedState::new(state));
        true
    }

    pub(super) fn commit_proposal(&self, s: &mut State, p: Proposal) -> bool {
        s.proposals.remove(&p);
        let (by, change) = match p {
            Proposal::BarrierPassed { by, epoch } => {
                (by, Change::BarrierPassed { epoch: Epoch(epoch.into()) })
            }
            Proposal::RuleRuns { by, epoch, rule, number } => {
                (by, Change::RuleRuns { epoch: Epoch(epoch.into()), rule: self.to_sync_rule(rule), number })
            }
            Proposal::RebuildDone { by, number } => (by, Change::EndRequest { number, outcome: Ok(()) }),
        };
        self.commit(s, by, change)
    }

    /// Commits a change that the controller proposes in [`super::recovery`].
    pub(super) fn commit_change(&self, s: &mut State, change: Change) -> bool {
        self.commit(s, 0, change)
    }

    pub(super) fn begin_next_epoch(&self, s: &mut State) -> bool {
        s.remaining.epochs -= 1;
        let state = s.latest();
        let Some(led) = state.leadership() else { return false };
        let change = begin_epoch(state.epoch, state.epoch.next(), false, led.successor.clone());
        self.commit(s, 0, change)
    }

    pub(super) fn fail_over_with_loss(&self, s: &mut State) -> bool {
        s.remaining.gambles -= 1;
        let epoch = s.latest().epoch;
        self.commit(s, 0, begin_epoch(epoch, epoch.next(), true, None))
    }

    pub(super) fn choose_survivor(&self, s: &mut State, i: usize) -> bool {
        s.remaining.choices -= 1;
        let epoch = s.latest().epoch;
        self.commit(s, 0, begin_epoch(epoch, epoch.next(), true, Some(self.names[i].clone())))
    }

    pub(super) fn start_switchover(&self, s: &mut State, to: usize) -> bool {
        s.remaining.switchovers -= 1;
        let state = s.latest();
        if !state.is_open() || state.primary() == Some(&self.names[to]) {
            return false;
        }
        let change = Change::StartSwitchover { epoch: state.epoch, target: self.names[to].clone() };
        self.commit(s, 0, change)
    }

    pub(super) fn request_rebuild(&self, s: &mut State, i: usize) -> bool {
        s.remaining.rebuilds -= 1;
        let change = s.latest().new_request(OperatorRequest::Rebuild { node: self.names[i].clone() });
        self.commit(s, i, change)
    }

    /// Returns every sync rule for some or all of the primary's standbys, except the present one.
    pub(super) fn other_rules(&self, s: &State) -> impl Iterator<Item = Rule> {
        let state = s.latest();
        let sets = if state.leadership().is_some() { 0..1u32 << self.names.len() } else { 0..0 };
        let mut rules: Vec<Rule> = sets
            .filter_map(|bits| {
                let led = state.leadership()?;
                let standbys: Vec<usize> = self.node_ids().filter(|i| bits & (1 << i) != 0).collect();
                if standbys.iter().any(|i| self.names[*i] == led.primary) {
                    return None;
                }
                let names = standbys.iter().map(|i| self.names[*i].clone()).collect();
                let rule: SyncRule = rule_for(state, led.primary.clone(), names);
                (rule != *led.target()).then(|| self.rule(&rule))
            })
            .collect();
        rules.sort_unstable();
        rules.dedup();
        rules.into_iter()
    }

    pub(super) fn change_rule(&self, s: &mut State, rule: Rule) -> bool {
        s.remaining.rules -= 1;
        let change = Change::ChangeRule {
            epoch: s.latest().epoch,
            rule: self.to_sync_rule(rule),
            because: String::new(),
        };
        self.commit(s, 0, change)
    }

    /// Returns `true` if the node has a seal of the present epoch to report, and an election is waiting for
    /// it.
    pub(super) fn can_report_seal(&self, s: &State, i: usize) -> bool {
        let sealed = s.nodes[i].agent.as_ref().and_then(|a| a.sealed);
        sealed.is_some_and(|(epoch, _)| epoch == s.epoch()) && s.latest().leadership().is_none()
    }

    /// Reports the node's seal of the present epoch to the controller, with everything that an election
    /// needs.
    pub(super) fn report_seal(&self, s: &mut State, i: usize) {
        let now = self.now(s, i);
        let node = &s.nodes[i];
        let Some((agent, (epoch, mut position))) = node.agent.as_ref().and_then(|a| Some((a, a.sealed?)))
        else {
            return;
        };
        if self.has_mutant(Mutant::DataEpochIgnored) {
            position.iter_mut().for_each(|p| p.epoch = Epoch::ZERO);
        }
        let copy = match node.copy {
            CopyState::Incomplete if self.has_mutant(Mutant::IncompleteCounts) => CopyState::Complete,
            copy => copy,
        };
        let leases_over = self.has_mutant(Mutant::LeaseNotWaitedOut) || agent.voter.lease_left(now).is_zero();
        let log_reset = node.log_reset && !self.has_mutant(Mutant::ResetLogCounts);
        s.seal_reports[i] =
            Some(SealReport { epoch, position, log_reset, copy, trust: node.trust, leases_over });
    }

    /// The controller elects a primary if the reports allow it. Among equals `among_equals` wins, because
    /// priorities and lags can have any value. `without` is the node that is left out. Any node may be left
    /// out at any time, so the results do not depend on the controller's reasons.
    pub(super) fn elect(&self, s: &mut State, among_equals: usize, without: Option<usize>) -> bool {
        let mut state = s.latest().clone();
        let EpochState::Electing { prefer, without: out, accept_loss, .. } = &mut state.epoch_state else {
            return false;
        };
        let chosen = prefer.as_ref().filter(|_| *accept_loss).map(|n| self.index(n));
        let awaited = chosen.filter(|_| !self.has_mutant(Mutant::ChosenNotAwaited));
        *prefer = Some(self.names[awaited.unwrap_or(among_equals)].clone());
        *out = without.map(|i| self.names[i].clone());
        let reports: Vec<(NodeName, NodeReport)> = self
            .node_ids()
            .filter_map(|i| Some((self.names[i].clone(), self.report_of(s.seal_reports[i]?))))
            .collect();
        let reports = reports.iter().map(|(n, r)| (n.clone(), r)).collect();
        match elect(&state, &reports) {
            ElectionResult::Elect { primary, rule, position, .. } => {
                if let Some(chosen) = chosen {
                    self.check_accepted_loss(s, chosen, self.index(&primary));
                }
                self.check_winner(s, &state, self.index(&primary));
                let change = elect_primary(state.epoch, primary, rule, position);
                self.commit(s, 0, change)
            }
            ElectionResult::Wait(_) => self.check_wait(s, &state, &reports),
        }
    }
}

fn begin_epoch(from: Epoch, epoch: Epoch, accept_loss: bool, prefer: Option<NodeName>) -> Change {
    Change::BeginEpoch {
        from,
        epoch,
        because: String::new(),
        prefer,
        accept_loss,
        without: None,
        evidence: Evidence::new(),
    }
}

fn elect_primary(epoch: Epoch, primary: NodeName, rule: SyncRule, position: Position) -> Change {
    Change::Elect { epoch, primary, rule, caretaker: false, position, evidence: Evidence::new() }
}

/// Removes everything that no rule reads. States that differ only in these parts then become equal.
fn clear_event_log(state: &mut ClusterState) {
    state.events.clear();
    state.last_event = 0;
    state.request_log.clear();
    state.troubles.retain(|_, trouble| trouble.is_held);
}

impl ModelCluster {
    /// Returns a report with the values that an election reads.
    pub(super) fn report_of(&self, report: SealReport) -> NodeReport {
        let epoch = Epoch(report.epoch.into());
        let lease_left = if report.leases_over { Duration::ZERO } else { Duration::from_nanos(1) };
        NodeReport {
            promised: epoch,
            seen: Epoch::ZERO,
            silence: Duration::ZERO,
            seal: Some(Seal { epoch, lease_left, position: report.position, log_reset: report.log_reset }),
            data: report.copy,
            database: DatabaseState::Sealed,
            floor: Epoch::ZERO,
            position: report.position,
            replay_lag: 0,
            failed: None,
            stepped_down: None,
            needs: None,
            standbys: BTreeMap::new(),
            reaches: BTreeSet::new(),
            short_of_room: false,
            acknowledged: if self.has_mutant(Mutant::NoFloor) {
                Position::default()
            } else {
                report.trust.floor
            },
            proof: self.proof(report.trust),
            is_clone: report.trust.is_clone,
            level: FeatureLevel::NEWEST,
        }
    }
}

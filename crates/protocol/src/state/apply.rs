//! The effect of each command on the state. Each kind of change has its own function. The functions for the
//! requests of people are in `requests.rs`, those for troubles in `troubles.rs`, and the texts of events in
//! `events.rs`.
//!
//! # Invariants
//! - The same commands in the same order give the same state on every node. So no code here reads a clock, a
//!   setting of this node, or anything else outside the state and the command.
//!   The texts of events are the exception: they may differ between two versions, and no rule reads them.
//! - A command that is refused changes nothing.
//! - The epoch never falls, and a primary is elected once in an epoch.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::events::{self, NewEvent};
use super::{ClusterState, EpochState, Leadership};
use crate::command::{Change, ClusterSettings, Command, EventKind, Evidence, Member};
use crate::{Disruption, Epoch, FeatureLevel, NodeName, Position, SyncRule};

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplyOutcome {
    /// The change was made. Contains the number of the latest request: for a request, its own number.
    Applied(u64),
    /// The command does not fit the state. Nothing changed. Contains the reason.
    Refused(String),
}

/// The event that a change leaves, if any, or the reason why the change is refused.
pub(super) type ChangeResult = Result<Option<NewEvent>, String>;

impl ClusterState {
    /// Applies a command to the state.
    pub fn apply(&mut self, command: &Command) -> ApplyOutcome {
        if let Err(why) = self.check_level(command) {
            return ApplyOutcome::Refused(why);
        }
        let sign = self.sign_of(command);
        let changed = self.change(command);
        if changed.is_ok() && matches!(command.change, Change::Create { .. } | Change::Reform { .. }) {
            self.group = command.at_ms;
        }
        match changed {
            Ok(entry) => {
                if let Some(entry) = entry {
                    self.record(command, entry);
                }
                self.heed(command, sign);
                ApplyOutcome::Applied(self.requests)
            }
            Err(why) => ApplyOutcome::Refused(why),
        }
    }

    /// Checks that every member understands this command.
    ///
    /// # Errors
    /// The command needs a higher feature level than the cluster has: not every member runs a version that
    /// understands the command.
    pub fn check_level(&self, command: &Command) -> Result<(), String> {
        let (has, needs) = (self.level, command.level());
        if needs <= has {
            return Ok(());
        }
        Err(format!("this needs feature level {needs}, but the cluster has {has}: upgrade every node first"))
    }

    /// Makes a change: calls the function for its kind.
    fn change(&mut self, command: &Command) -> ChangeResult {
        let by = &command.by;
        match &command.change {
            Change::Create { cluster, cluster_id, engine, settings, members, seed } => {
                self.create(cluster, cluster_id, engine, settings, members, seed)
            }
            Change::Reform { state } => self.reform(by, state),
            Change::Readmit { node } => self.readmit(node),
            Change::BeginEpoch { from, epoch, because, prefer, accept_loss, without, evidence } => {
                self.begin_epoch(*from, *epoch, because, prefer, *accept_loss, without, evidence)
            }
            Change::Elect { epoch, primary, rule, caretaker, position, evidence } => {
                self.elect(*epoch, primary, rule, *caretaker, *position, evidence)
            }
            Change::BarrierPassed { epoch } => self.open(*epoch),
            Change::ChangeRule { epoch, rule, because } => self.change_rule(*epoch, rule, because),
            Change::RuleRuns { epoch, rule, number } => self.complete_rule_change(*epoch, rule, *number),
            Change::Request { request, epoch, after } => {
                self.accept_request(request, *epoch, *after, Disruption::of(request))
            }
            Change::ForceSwitchover { epoch, after, to } => self.force_switchover(*epoch, *after, to.clone()),
            Change::LeaveSlowPrimary { epoch, after, to } => {
                self.leave_slow_primary(super::SlowMove { epoch: *epoch, at_ms: command.at_ms }, *after, to)
            }
            Change::ForgetSlowMove { epoch } => self.forget_slow_move(*epoch),
            Change::StartSwitchover { epoch, target } => self.start_switchover(*epoch, target),
            Change::EndRequest { number, outcome } => self.end_request(*number, outcome),
            Change::Pause { reason } => self.pause(reason),
            Change::Resume => self.resume(command),
            Change::Restrain(change) => self.restrain(command, change),
            Change::RaiseLevel { level } => self.raise_level(*level, command.at_ms),
            Change::RaiseAlarm { alarm, text, evidence } => self.hold(alarm, text, evidence, command.at_ms),
            Change::ClearAlarm { alarm } => self.release(alarm),
            Change::RecordEvent { kind, text, evidence } => Self::record_event(by, *kind, text, evidence),
            Change::BeginTrouble { id, about, severity, text, since_ms, evidence } => {
                self.begin_trouble(id, about.as_ref(), *severity, text, *since_ms, evidence)
            }
            Change::UpdateTrouble { id, since_ms, text, checks } => {
                self.update_trouble(id, *since_ms, text.as_deref(), checks)
            }
            Change::RaiseTrouble { id, since_ms, at_ms, evidence } => {
                self.raise_trouble(id, *since_ms, *at_ms, evidence)
            }
            Change::EndTrouble { id, since_ms, lasted_ms } => self.end_trouble(id, *since_ms, *lasted_ms),
            Change::AcknowledgeTrouble { id, since_ms, by } => self.acknowledge_trouble(id, *since_ms, by),
            Change::RecordDelivery { target, up_to } => self.record_delivery(target, *up_to),
            Change::Replace(step) => self.replace(command, step),
            Change::Revise(edit) => self.revise(command, edit),
            Change::Roll { epoch, after, step } => self.roll(command, *epoch, *after, step),
        }
    }

    /// Creates the cluster.
    ///
    /// # Invariants
    /// The only rule in force is that of the seed alone, so the first election needs the seed.
    fn create(
        &mut self,
        cluster: &str,
        cluster_id: &str,
        engine: &str,
        settings: &ClusterSettings,
        members: &BTreeMap<NodeName, Member>,
        seed: &NodeName,
    ) -> ChangeResult {
        if !self.members.is_empty() {
            return Err("the cluster already exists".to_owned());
        }
        if !members.contains_key(seed) {
            return Err(format!("the seed {seed} is not a member"));
        }
        cluster.clone_into(&mut self.cluster);
        cluster_id.clone_into(&mut self.cluster_id);
        engine.clone_into(&mut self.engine);
        self.settings = settings.clone();
        self.members = members.clone();
        self.seed = Some(seed.clone());
        self.guarding = vec![SyncRule::alone(seed.clone())];
        self.electorate = self.next_voters().cloned().collect();
        events::created(cluster, seed).about(Some(seed)).recorded()
    }

    /// Starts a reformed group with the survivor's state. A person accepts the loss of data that only the
    /// other nodes had.
    ///
    /// # Invariants
    /// Only the survivor votes, and every rule that was in force still guards the data.
    fn reform(&mut self, by: &NodeName, state: &Self) -> ChangeResult {
        if !self.members.is_empty() {
            return Err("the cluster already exists".to_owned());
        }
        if !state.members.contains_key(by) {
            return Err(format!("{by} is not a member"));
        }
        *self = state.clone();
        self.generation += 1;
        // The person knows what has failed, and the votes come back through the rollout.
        self.dismiss_caution();
        self.restraints.watched.clear();
        for (name, member) in &mut self.members {
            member.voter = name == by;
        }
        self.electorate = self.next_voters().cloned().collect();
        self.guarding = self.rules_in_force().into_iter().cloned().collect();
        self.guarded_until = None;
        // The lost majority may have begun epochs that the survivor does not know. The new epoch skips their
        // numbers, and is above every epoch that the survivor has promised.
        self.epoch = Epoch(self.epoch.0.saturating_add(100));
        self.request = None;
        // The state keeps this reason, so it must be the same in every version, unlike the texts of events.
        let because = "an operator has given up the majority of the voters".to_owned();
        let event = events::epoch_begun(self.epoch, &because);
        self.epoch_state =
            EpochState::Electing { because, prefer: Some(by.clone()), accept_loss: true, without: None };
        event.about(Some(by)).recorded()
    }

    /// Gives a member its vote back.
    ///
    /// # Invariants
    /// The electorate of the present epoch stays the same: the member votes from the next primary on.
    fn readmit(&mut self, node: &NodeName) -> ChangeResult {
        if self.specifies_members() {
            return Err("the rollout gives the votes".to_owned());
        }
        let member = self.members.get_mut(node).ok_or_else(|| format!("{node} is not a member"))?;
        if std::mem::replace(&mut member.voter, true) {
            return Ok(None);
        }
        events::readmitted(node).about(Some(node)).recorded()
    }

    /// Ends the present epoch, and begins the next, which has no primary yet.
    ///
    /// # Invariants
    /// From here on, every rule under which a commit may have been acknowledged is in `guarding`. An epoch
    /// that never opened has acknowledged no commit and shown no data, so its own rules are not added. The
    /// rules of the last open epoch still guard all earlier data.
    #[expect(clippy::too_many_arguments, reason = "they are the fields of the change")]
    pub(super) fn begin_epoch(
        &mut self,
        from: Epoch,
        epoch: Epoch,
        because: &str,
        prefer: &Option<NodeName>,
        accept_loss: bool,
        without: &Option<NodeName>,
        evidence: &Evidence,
    ) -> ChangeResult {
        if from != self.epoch || epoch <= from {
            return Err(format!("the current epoch is {}, not {from}", self.epoch));
        }
        let before = self.primary().cloned();
        if let Some(led) = self.leadership().filter(|h| h.opened) {
            self.guarding = std::iter::once(&led.rule).chain(&led.pending).cloned().collect();
            self.guarded_until = None;
        }
        self.epoch = epoch;
        if self.request.as_ref().is_some_and(|(_, r)| r.changes_primary()) {
            // The new epoch either fulfils the request or replaces it.
            self.request = None;
        }
        self.epoch_state = EpochState::Electing {
            because: because.to_owned(),
            prefer: prefer.clone(),
            accept_loss,
            without: without.clone(),
        };
        events::epoch_begun(epoch, because).about(before.as_ref()).with(evidence).recorded()
    }

    /// Gives the present epoch its primary.
    ///
    /// # Invariants
    /// `guarded_until` is the least position with which a primary was elected since the last open epoch. A
    /// position of zero means that the command named no position. Such an election proves nothing, and
    /// neither does an election in which a person accepts data loss.
    fn elect(
        &mut self,
        epoch: Epoch,
        primary: &NodeName,
        rule: &SyncRule,
        caretaker: bool,
        position: Position,
        evidence: &Evidence,
    ) -> ChangeResult {
        self.check_epoch(epoch)?;
        if self.leadership().is_some() {
            return Err(format!("epoch {epoch} already has a primary"));
        }
        if self.holds_elections() {
            return Err("the cluster does not lead".to_owned());
        }
        if !self.members.contains_key(primary) || rule.primary != *primary {
            return Err(format!("{primary} can't lead with this sync rule"));
        }
        let loss_accepted = matches!(self.epoch_state, EpochState::Electing { accept_loss: true, .. });
        let proven = Some(position).filter(|p| !loss_accepted && *p != Position::default());
        self.guarded_until = proven.map(|p| self.guarded_until.map_or(p, |least| least.min(p)));
        if proven.is_none() && self.level >= FeatureLevel::SPECIFICATION {
            self.last_loss = Some(epoch);
        }
        self.begun = true;
        self.adopt_timing();
        self.electorate = self.next_voters().cloned().collect();
        self.epoch_state = EpochState::Led(Leadership {
            primary: primary.clone(),
            rule: rule.clone(),
            pending: Vec::new(),
            changes: 0,
            opened: false,
            caretaker,
            successor: None,
            elected_at: position,
        });
        events::elected(primary, epoch, caretaker).about(Some(primary)).with(evidence).recorded()
    }

    /// Opens the epoch: one of its commits has passed the whole sync rule.
    ///
    /// # Invariants
    /// This rule now guards everything that earlier rules guarded, so the earlier rules no longer apply.
    fn open(&mut self, epoch: Epoch) -> ChangeResult {
        self.check_epoch(epoch)?;
        let led = self.leadership_mut()?;
        if led.opened {
            return Ok(None);
        }
        led.opened = true;
        let primary = led.primary.clone();
        self.guarding.clear();
        self.guarded_until = None;
        self.close_requests();
        events::opened(&primary).about(Some(&primary)).recorded()
    }

    /// Starts a change of the epoch's sync rule.
    ///
    /// # Invariants
    /// The old rule applies until the engine is known to run the new one. All pending rules apply, and the
    /// last one is the rule that the engine should run. Each rule is kept once, so pending rules can't pile
    /// up.
    fn change_rule(&mut self, epoch: Epoch, rule: &SyncRule, because: &str) -> ChangeResult {
        self.check_epoch(epoch)?;
        let known: BTreeSet<&NodeName> = self.members.keys().collect();
        if let Some(stranger) = rule.nodes().find(|n| !known.contains(n)) {
            return Err(format!("{stranger} is not a member"));
        }
        let led = self.leadership_mut()?;
        if rule.primary != led.primary || rule == led.target() {
            return Err("nothing to change".to_owned());
        }
        led.pending.retain(|r| r != rule);
        led.pending.push(rule.clone());
        led.changes += 1;
        events::rule_changing(rule, because).about(Some(&rule.primary)).recorded()
    }

    /// Completes a change of the sync rule: the engine runs the last pending rule, and a barrier has passed
    /// under it. The other rules no longer apply.
    ///
    /// # Invariants
    /// Only the latest change can complete. A delayed command can't complete a later change to the same rule.
    fn complete_rule_change(&mut self, epoch: Epoch, rule: &SyncRule, number: u64) -> ChangeResult {
        self.check_epoch(epoch)?;
        let led = self.leadership_mut()?;
        if led.pending.last() != Some(rule) || led.changes != number {
            return Err("the sync rule has changed in the meantime".to_owned());
        }
        led.rule = rule.clone();
        led.pending.clear();
        events::rule_changed(rule).about(Some(&rule.primary)).recorded()
    }

    /// Raises the feature level. An agent that does not know the new level exits.
    ///
    /// # Invariants
    /// The level never falls.
    fn raise_level(&mut self, level: FeatureLevel, at_ms: u64) -> ChangeResult {
        if level <= self.level {
            return Err(format!("the feature level is already {}", self.level));
        }
        self.level = level;
        self.move_held_troubles(at_ms);
        events::level_raised(level).recorded()
    }

    /// Records an event about something that the proposer did.
    ///
    /// # Invariants
    /// Nothing changes except the list of events.
    fn record_event(by: &NodeName, kind: EventKind, text: &str, evidence: &Evidence) -> ChangeResult {
        NewEvent::new(kind, text).about(Some(by)).with(evidence).recorded()
    }

    pub(super) fn check_epoch(&self, epoch: Epoch) -> Result<(), String> {
        if epoch == self.epoch {
            Ok(())
        } else {
            Err(format!("the current epoch is {}, not {epoch}", self.epoch))
        }
    }

    pub(super) fn leadership_mut(&mut self) -> Result<&mut Leadership, String> {
        match &mut self.epoch_state {
            EpochState::Led(h) => Ok(h),
            EpochState::Electing { .. } => Err("the epoch has no primary".to_owned()),
        }
    }
}

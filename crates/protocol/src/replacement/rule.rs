//! Decides which volume or machine is replaced, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::ReplacedPart::{self, Data, Log, Machine};
use super::ReplacementReason::{self, Failed, Lost, Slow};
use super::{ProbedDisks, Replacement, ReplacementHistory, ReplacementStep};
use crate::{AlarmKind, ClusterState, Disruption, Moment, NodeName, NodeReport, Readiness, SlowPart, admit};

/// After so many replacements in a row, the cause is something that a new part does not mend.
const MAX_IN_A_ROW: usize = 3;

/// A node that is well for this long begins a new row.
const WELL_FOR: Duration = Duration::from_secs(24 * 3600);

/// After so many attempts at a failed volume, its machine is replaced instead.
const VOLUME_ATTEMPTS: u32 = 5;

/// The pause after a failed attempt doubles from the first to the second of these.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));

/// The recent reports of the nodes. A node that is not here counts as away.
pub type ReplacementReports<'a> = BTreeMap<&'a NodeName, (&'a NodeReport, &'a ProbedDisks)>;

/// How long a fault must last until its part is replaced. `None`: it never is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplacementPolicy {
    /// For a disk that has failed.
    pub failed_after: Option<Duration>,
    /// For a slow volume or machine.
    pub slow_after: Option<Duration>,
    /// For a machine that does not report.
    pub lost_after: Option<Duration>,
    /// Whether a program provides machines.
    pub has_machines: bool,
}

/// The answer of [`ReplacementRule::next`], the most pressing kind first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextReplacement {
    /// Propose this step.
    Take(ReplacementStep),
    /// Run the program for machines: to provide one, or to deliver its file.
    Run(Replacement),
    /// A person should act. Contains the text of the alarm.
    Stopped(String),
    /// Something else has to happen first. Contains a text for people.
    Wait(String),
    /// Nothing needs a replacement.
    Nothing,
}

type Fault = (ReplacedPart, ReplacementReason);

/// Runs on the leader of consensus. Its memory only delays, so a new leader can begin without it.
#[derive(Debug, Default)]
pub struct ReplacementRule {
    /// Since when each node has had its fault, or none, with its present parts.
    faults: BTreeMap<NodeName, ((Option<Fault>, u64), Moment)>,
    /// Since when each node has had its number of failed attempts.
    failures: BTreeMap<NodeName, (u32, Moment)>,
    without_state: BTreeSet<NodeName>,
}

impl ReplacementRule {
    /// Sets the nodes that can't report, and say that their state's disk is the cause.
    pub fn set_without_state(&mut self, nodes: BTreeSet<NodeName>) {
        self.without_state = nodes;
    }

    /// Returns what has to happen next. Call it about once a second.
    pub fn next(
        &mut self,
        state: &ClusterState,
        reports: &ReplacementReports<'_>,
        policy: &ReplacementPolicy,
        now: Moment,
    ) -> NextReplacement {
        let (nodes, mut cases) = (&Readiness::with_disks(state, reports), Vec::new());
        for node in state.members.keys() {
            let history = state.replacements.nodes.get(node).cloned().unwrap_or_default();
            let mut fault = fault_of(state, reports, node);
            if !reports.contains_key(node) {
                fault = self.without_state.contains(node).then_some((Machine, Failed)).or(fault);
                // One late report does not end a fault.
                fault = fault.or_else(|| self.faults.get(node).and_then(|((known, _), _)| *known));
                fault = fault.filter(|_| state.trouble_of(AlarmKind::NotJoined, node).is_none());
            }
            // A person may have replaced the machine, too.
            let revoked = state.specification.machines.revoked.get(node).copied().unwrap_or(0);
            let lasted = age(&mut self.faults, node, (fault, revoked.wrapping_add(history.count)), now);
            let may_retry = age(&mut self.failures, node, history.failures, now) >= history.retry_pause();
            cases.push(Case { state, reports, nodes, policy, node, history, fault, lasted, may_retry });
        }
        let Some(current) = &state.replacements.current else {
            let rank = |next: &NextReplacement| match next {
                // A volume is there sooner than a machine.
                NextReplacement::Take(ReplacementStep::Begin(new)) if new.part != Machine => 0,
                NextReplacement::Take(_) | NextReplacement::Run(_) => 1,
                NextReplacement::Stopped(_) => 2,
                NextReplacement::Wait(_) => 3,
                NextReplacement::Nothing => 4,
            };
            return cases.iter().map(Case::begin).min_by_key(rank).unwrap_or(NextReplacement::Nothing);
        };
        let Some(case) = cases.iter().find(|case| *case.node == current.node) else {
            return call_off(current, "the node is removed");
        };
        let is_urgent = |other: &Case<'_>| match other.begin() {
            NextReplacement::Take(ReplacementStep::Begin(new)) => {
                new.node != current.node && new.part != Machine && state.writes_wait_for(&new)
            }
            _ => false,
        };
        let is_stuck =
            matches!(case.fault, Some((Machine, _))) || (current.new.is_some() && case.history.failures > 0);
        if is_stuck && cases.iter().any(is_urgent) {
            return call_off(current, "writes wait for the volume of another node");
        }
        case.go_on(current)
    }
}

impl ReplacementHistory {
    /// Returns the pause before the next attempt.
    #[must_use]
    pub fn retry_pause(&self) -> Duration {
        let (first, longest) = RETRY_PAUSES;
        let pause = |doublings| first.saturating_mul(2_u32.saturating_pow(doublings)).min(longest);
        self.failures.checked_sub(1).map_or(Duration::ZERO, pause)
    }
}

/// What is known about one node.
struct Case<'a> {
    state: &'a ClusterState,
    reports: &'a ReplacementReports<'a>,
    nodes: &'a Readiness,
    policy: &'a ReplacementPolicy,
    node: &'a NodeName,
    history: ReplacementHistory,
    fault: Option<Fault>,
    lasted: Duration,
    may_retry: bool,
}

impl Case<'_> {
    /// Returns the fault, and the time until its part is to be replaced.
    fn due(&self) -> Option<(Fault, Duration)> {
        let after = match self.fault?.1 {
            Failed => self.policy.failed_after,
            Slow => self.policy.slow_after,
            Lost => self.policy.lost_after,
        };
        Some((self.fault?, after?.saturating_sub(self.lasted)))
    }

    fn disks(&self) -> Option<&ProbedDisks> {
        self.reports.get(self.node).map(|(_, disks)| *disks)
    }

    fn begin(&self) -> NextReplacement {
        let Self { state, node, history, policy, .. } = self;
        let Some(((part, reason), left)) = self.due() else {
            let has_past = !history.in_a_row.is_empty() || history.failures > 0;
            return match has_past && self.fault.is_none() && self.lasted >= WELL_FOR {
                true => NextReplacement::Take(ReplacementStep::Forget((*node).clone())),
                false => NextReplacement::Nothing,
            };
        };
        if part != Machine && self.disks().is_none() {
            return NextReplacement::Nothing;
        }
        let has_volume = part != Machine && self.disks().is_some_and(|disks| disks.has_source);
        let is_hopeless = reason == Failed && history.failures >= VOLUME_ATTEMPTS;
        let part = if policy.has_machines && (!has_volume || is_hopeless) { Machine } else { part };
        let new = state.new_replacement(node, part, reason);
        let is_possible = has_volume || policy.has_machines;
        if !left.is_zero() {
            let text = format!("{new} is replaced in {} s, unless it recovers", left.as_secs() + 1);
            return if is_possible { NextReplacement::Wait(text) } else { NextReplacement::Nothing };
        }
        if !is_possible {
            let keys = if part == Machine { "replace.machine" } else { "replace.spares or replace.volume" };
            return self.by_hand(&new, &format!("trine.toml has no {keys}"));
        }
        if history.in_a_row.len() >= MAX_IN_A_ROW || (reason == Slow && history.in_a_row.contains(&part)) {
            return self.by_hand(&new, "earlier replacements have not helped, so look for another cause");
        }
        match admit(state, self.nodes, Disruption::Replace(&new)) {
            Err(why) => waits(&new, &why.to_string()),
            Ok(_) if self.may_retry => NextReplacement::Take(ReplacementStep::Begin(new)),
            Ok(_) => self.failed(&new),
        }
    }

    fn go_on(&self, current: &Replacement) -> NextReplacement {
        let Self { state, nodes, node, .. } = self;
        let works = nodes.works(node);
        let due = self.due().filter(|(_, left)| left.is_zero()).map(|(fault, _)| fault);
        if current.part != Machine && matches!(due, Some((Machine, Failed | Lost))) {
            return call_off(current, "the whole machine has failed");
        }
        let Some(new) = &current.new else {
            if works && self.fault.is_none() {
                return call_off(current, "it has recovered");
            }
            let step = Disruption::Replace(current);
            if let Err(why) = step.check_state(state) {
                return call_off(current, &why.to_string());
            }
            let admitted = admit(state, nodes, step).map_err(|why| why.to_string());
            return match admitted.and(state.check_give_up(current)) {
                Err(why) => waits(current, &why),
                Ok(()) if current.part == Machine => NextReplacement::Run(current.clone()),
                Ok(()) => under_way(current, &format!("{node} gets a new volume")),
            };
        };
        let is_shutting_out = state.is_leaving(node) || state.specification.machines.vacant.contains(*node);
        let uses_new = match current.part {
            Machine => !is_shutting_out && self.disks().is_some(),
            part => self.disks().and_then(|disks| disks.parts.get(&part)).is_some_and(|at| at.path == *new),
        };
        match current.part {
            _ if uses_new && works => {
                NextReplacement::Take(ReplacementStep::End { id: current.id.clone(), outcome: Ok(()) })
            }
            _ if uses_new && matches!(due, Some((_, Failed))) => call_off(current, "another disk has failed"),
            _ if uses_new => under_way(current, &format!("{node} copies the data to {new}")),
            Machine if is_shutting_out => under_way(current, "the old machine is shut out"),
            Machine if current.is_delivered && due.is_some() => {
                self.by_hand(current, &format!("the new machine at {new} has not joined"))
            }
            Machine if current.is_delivered => under_way(current, &format!("{new} has to join")),
            Machine if self.may_retry => NextReplacement::Run(current.clone()),
            _ if state.primary() == Some(*node) => call_off(current, "it has become the primary"),
            _ if self.history.failures == 0 => {
                let step = state.check_give_up(current).err();
                under_way(current, &step.unwrap_or_else(|| format!("{node} moves to {new}")))
            }
            _ if works && self.fault.is_none() => call_off(current, "it has recovered"),
            _ => self.failed(current),
        }
    }

    fn failed(&self, of: &Replacement) -> NextReplacement {
        let (why, pause) = (self.history.failure.as_deref().unwrap_or_default(), self.history.retry_pause());
        NextReplacement::Stopped(format!("can't replace {of} (tried again after {pause:?}): {why}"))
    }

    fn by_hand(&self, of: &Replacement, why: &str) -> NextReplacement {
        let (node, part) = (self.node, of.part);
        let (name, cure) = match part {
            Machine => (
                self.state.members.get(node).map(|m| format!("{} in zone {}", m.address, m.zone)),
                format!("run `trine node replace {node} --address ADDRESS`"),
            ),
            Data | Log => (
                self.disks().and_then(|disks| disks.parts.get(&part)).map(|disk| disk.name.clone()),
                format!("mount a new one, and run `trine disk accept {part} --at DIRECTORY` on {node}"),
            ),
        };
        let name = name.unwrap_or_default();
        NextReplacement::Stopped(format!("{of}, {name}, is not replaced: {why}. Repair it, or {cure}"))
    }
}

/// The part of [`admit`] that checks the copies of the other voters.
///
/// # Errors
/// What the replacement waits for.
pub fn check_other_copies(
    state: &ClusterState,
    reports: &ReplacementReports<'_>,
    of: &Replacement,
) -> Result<(), String> {
    Readiness::with_disks(state, reports).check_other_copies(state, of).map_err(|why| why.to_string())
}

fn fault_of(state: &ClusterState, reports: &ReplacementReports<'_>, node: &NodeName) -> Option<Fault> {
    let Some((_, disks)) = reports.get(node) else {
        // A node that has never joined has another trouble: a person is setting it up.
        return state.trouble_of(AlarmKind::AgentUnreachable, node).map(|_| (Machine, Lost));
    };
    if let Some((part, _)) = disks.parts.iter().find(|(_, disk)| disk.failure.is_some()) {
        return Some((*part, Failed));
    }
    state.slow_part(node).map(|part| match part {
        SlowPart::LogDisk if disks.parts.contains_key(&Log) => (Log, Slow),
        SlowPart::DataDisk | SlowPart::LogDisk => (Data, Slow),
        _ => (Machine, Slow),
    })
}

/// Returns for how long `node` has had this value.
fn age<T: Copy + PartialEq>(
    seen: &mut BTreeMap<NodeName, (T, Moment)>,
    node: &NodeName,
    value: T,
    now: Moment,
) -> Duration {
    let known = seen.entry(node.clone()).or_insert((value, now));
    if known.0 != value {
        *known = (value, now);
    }
    now.since(known.1)
}

fn call_off(current: &Replacement, why: &str) -> NextReplacement {
    NextReplacement::Take(ReplacementStep::End { id: current.id.clone(), outcome: Err(why.to_owned()) })
}

fn waits(of: &Replacement, why: &str) -> NextReplacement {
    NextReplacement::Wait(format!("the replacement of {of} waits: {why}"))
}

fn under_way(of: &Replacement, step: &str) -> NextReplacement {
    NextReplacement::Wait(format!("{of} is being replaced: {step}"))
}

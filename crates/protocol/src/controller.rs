//! The controller: runs on the Raft leader, looks at the whole state and proposes the next changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::command::{Change, Durability, Evidence, OperatorRequest};
use crate::election::{
    ElectionResult, are_leases_over, covered_by_others, elect, elect_without, is_chosen_by_person,
    missing_after_seals, proof_of, rule_for,
};
use crate::failure_history::FailureHistory;
use crate::problem::released::{NO_SAFE_ELECTION, STEPPED_DOWN, WAITS_FOR_APPLY};
use crate::problem::{NO_PRIMARY, NOT_OPEN, TOO_FEW_STANDBYS};
use crate::proposals::{begin_epoch, first_seen, raise_alarm};
use crate::report::{CopyState, DatabaseState, NodeReport, Repair, is_streaming};
use crate::stall::{StallDetector, StallReports};
use crate::state::{ClusterState, EpochState, Leadership, STOPPED};
use crate::successor::{awaits_proof, may_lead, switchover_target, urgent_successor};
use crate::survivor::end_exceptions;
use crate::{Epoch, FeatureLevel, Moment, NodeName, ObservedCluster, Proof};

/// The age from which a report no longer counts. Five polls of 100 ms.
const MAX_REPORT_AGE: Duration = Duration::from_millis(500);

/// How long an election that is already safe waits for nodes that are about to report, so that the first sync
/// rule includes them.
const ELECTION_DELAY: Duration = Duration::from_millis(150);

/// The same for the former primary while all disks are full. Its database has to start first.
const FULL_DISK_DELAY: Duration = Duration::from_secs(5);

/// How long an election waits for the seal of a copy that is trusted more than the winner, unless that copy
/// is known to get on with its replay.
const PROVED_SEAL_DELAY: Duration = Duration::from_secs(5);

/// How long a requested switchover waits for the comparison of its target. Clients are served meanwhile.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(20);

/// How long an election may be impossible before an alarm is raised.
const NO_PRIMARY_ALARM_AFTER: Duration = Duration::from_secs(5);

/// How long the open barrier may take before an alarm is raised. The alarm also allows a rebuild where a
/// rewind is forbidden. The time is long enough for a standby that was only restarting to come back.
const NOT_OPEN_ALARM_AFTER: Duration = Duration::from_secs(30);

/// How long the node of a requested rebuild may be silent before the request ends: long enough for a restart
/// of the machine's agent. Until the request ends, the cluster accepts no other request except a failover.
const REBUILD_REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a requested switchover waits for a standby's report. After a short stall of the controller's
/// machine, all reports are too old.
const SUCCESSOR_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the primary may take to stop in a switchover before the switchover is given up.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(24);

/// The same for a requested one, whose sessions first get 20 s to log in at the successor.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(44);

/// How long an election may be possible only with the copy of the node that it leaves out. After this time an
/// epoch begins that counts all nodes. A seal takes about 0.1 s, and the other nodes began theirs at the same
/// time.
const LEFT_OUT_TIMEOUT: Duration = Duration::from_secs(2);

/// The controller. What it remembers between steps only delays decisions and never allows one, so a new
/// leader can begin with an empty memory.
#[derive(Debug, Default)]
pub struct Controller {
    no_primary_since: Option<(Epoch, Moment)>,
    safe_since: Option<(Epoch, Moment)>,
    /// When each standby last streamed, in this epoch. The grace period of each standby begins anew with each
    /// primary.
    last_streamed: (Epoch, BTreeMap<NodeName, Moment>),
    switchover_since: Option<(Epoch, Moment)>,
    not_open_since: Option<(Epoch, Moment)>,
    /// The number of a request whose node does not report, and since when the node has been silent.
    silent_since: Option<(u64, Moment)>,
    /// The epoch in which an election is possible only with the copy of the node that is left out, and since
    /// when.
    left_out_since: Option<(Epoch, Moment)>,
    stall: StallDetector,
    failures: FailureHistory,
    /// When the election last waited only for nodes that still apply their log.
    waited_for_apply: Option<Moment>,
}

impl Controller {
    /// Returns the changes to propose next. Each change names the epoch in which it was decided, so consensus
    /// refuses a change that arrives too late.
    pub fn step(&mut self, state: &ClusterState, cluster: &ObservedCluster, now: Moment) -> Vec<Change> {
        if state.members.is_empty() {
            return Vec::new();
        }
        let fresh = cluster.fresh_reports(state, now, MAX_REPORT_AGE);
        let changes = match &state.epoch_state {
            EpochState::Electing { .. } => self.elect_primary(state, cluster, &fresh, now),
            EpochState::Led(led) => self.check_primary(
                state,
                led,
                StallReports { nodes: &fresh, services: &cluster.services },
                now,
            ),
        };
        new_level(state, &fresh).into_iter().chain(changes).collect()
    }

    /// Handles an epoch without a primary: elects a primary as soon as that is safe.
    fn elect_primary(
        &mut self,
        state: &ClusterState,
        cluster: &ObservedCluster,
        fresh: &BTreeMap<NodeName, &NodeReport>,
        now: Moment,
    ) -> Vec<Change> {
        if let Some(asked) = requested_failover(state, fresh) {
            return vec![asked];
        }
        if state.holds_elections() {
            let is_raised = state.holds(NO_PRIMARY);
            return Vec::from_iter(is_raised.then(|| Change::ClearAlarm { alarm: NO_PRIMARY.to_owned() }));
        }
        // In the cluster's first epoch, or after an existing database was adopted, the database's log may
        // already use this epoch number or higher ones.
        let known = |r: &&&NodeReport| r.data == CopyState::Complete && r.floor > Epoch::ZERO;
        let floor = fresh.values().filter(known).map(|r| r.floor).max();
        if let Some(floor) = floor.filter(|f| *f >= state.epoch) {
            let because = format!("the database's log already uses epochs up to {floor}");
            return restart_epoch(state, floor.next(), &because).into_iter().collect();
        }
        if state.epoch == Epoch::ZERO {
            // No epoch has begun: the seed makes the first copy.
            return Vec::new();
        }
        let since = first_seen(&mut self.no_primary_since, state.epoch, now);
        // A copy whose seal does not get on is not worth the wait, however sound it is.
        let is_stuck = |n: &NodeName, r: &NodeReport| {
            now.since(since) >= PROVED_SEAL_DELAY && is_replaying(state, r) && !cluster.applying.contains(n)
        };
        let doubt = |(n, r): (&NodeName, &&NodeReport)| {
            is_stuck(n, r).then(|| (n.clone(), NodeReport { proof: Proof::Damaged, ..(*r).clone() }))
        };
        let (stuck, mut fresh): (Vec<_>, _) = (fresh.iter().filter_map(doubt).collect(), fresh.clone());
        fresh.extend(stuck.iter().map(|(name, report)| (name.clone(), report)));
        let fresh = &fresh;
        let (covered, mut with_covered) = (covered_by_others(state, fresh, &cluster.services), fresh.clone());
        with_covered.extend(covered.iter().map(|(name, report)| (name.clone(), report)));
        let fresh = &with_covered;
        let mut verdict = elect(state, fresh);
        if let (ElectionResult::Wait(_), EpochState::Electing { without: Some(out), .. }) =
            (&verdict, &state.epoch_state)
        {
            verdict = elect_without(state, fresh, None);
            if let ElectionResult::Elect { .. } = verdict {
                let possible = first_seen(&mut self.left_out_since, state.epoch, now);
                if now.since(possible) < LEFT_OUT_TIMEOUT {
                    return Vec::new();
                }
                let because = format!(
                    "no primary can be elected without the copy of {out}; the next election counts all nodes"
                );
                return begin_epoch(state, state.epoch.next(), &because, None).into_iter().collect();
            }
        }
        match verdict {
            ElectionResult::Elect { primary, rule, caretaker, position, mut evidence } => {
                let replays = |n| (format!("position of {n}"), "no further, and it still replays".to_owned());
                evidence.extend(covered.keys().map(replays));
                let safe_since = first_seen(&mut self.safe_since, state.epoch, now);
                let is_wanted = |n: &NodeName| !state.is_slow(n) || rule.standbys.is_empty();
                let awaited = fresh.iter().any(|(n, r)| is_wanted(n) && is_about_to_seal(state, r));
                let delay = if returns_to_full_disk(state, fresh) { FULL_DISK_DELAY } else { ELECTION_DELAY };
                if (awaited || delay == FULL_DISK_DELAY) && now.since(safe_since) < delay {
                    return Vec::new();
                }
                if awaits_better_copy(state, fresh, proof_of(fresh, &primary), now.since(since)) {
                    return Vec::new();
                }
                let mut changes = Vec::from_iter(state.mark_survivor(&rule));
                changes.push(Change::Elect {
                    epoch: state.epoch,
                    primary,
                    rule,
                    caretaker,
                    position,
                    evidence,
                });
                changes
            }
            ElectionResult::Wait(_) => {
                if now.since(since) < NO_PRIMARY_ALARM_AFTER {
                    return Vec::new();
                }
                let missing = missing_after_seals(state, fresh, &cluster.applying);
                if missing.is_empty() {
                    self.waited_for_apply = Some(now);
                }
                // One late report of a busy node must not make people think of a loss.
                if self.waited_for_apply.is_some_and(|at| now.since(at) < NO_PRIMARY_ALARM_AFTER) {
                    return raise_alarm(state, NO_PRIMARY, WAITS_FOR_APPLY.to_owned());
                }
                let text = format!("{NO_SAFE_ELECTION}: {}", missing.join("; "));
                raise_alarm(state, NO_PRIMARY, text)
            }
        }
    }

    /// Handles an epoch with a primary: checks the primary, the sync rule and the requests.
    fn check_primary(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        reports: StallReports<'_>,
        now: Moment,
    ) -> Vec<Change> {
        let fresh = reports.nodes;
        let own = fresh.get(&led.primary).filter(|r| r.stepped_down != Some(state.epoch));
        if let Some((_, why)) = own.and_then(|r| r.failed.as_ref()).filter(|(epoch, _)| *epoch == state.epoch)
        {
            // A failover that a person requests does not wait for the end of the pause.
            return match requested_failover(state, fresh) {
                Some(asked) => vec![asked],
                None => {
                    let full = fresh.iter().map(|(name, report)| (name, report.short_of_room)).collect();
                    self.failures.epoch_failed(state, led, why, &full, now)
                }
            };
        }
        if let Some(over) = end_epoch(state, led, fresh) {
            return vec![over];
        }
        // A damaged primary finishes its transactions only if the epoch can't end without it.
        let is_damaged = proof_of(fresh, &led.primary) == Proof::Damaged;
        if !is_damaged && let Some(handing_over) = self.hand_over(state, led, reports, now) {
            return vec![handing_over];
        }
        if let Some(stalled) = self.stall.step(state, led, reports, now) {
            return vec![stalled];
        }
        if is_damaged && let Some(handing_over) = self.hand_over(state, led, reports, now) {
            return vec![handing_over];
        }
        let mut changes: Vec<Change> = self.failures.epoch_runs(state, led, now).into_iter().collect();
        if led.opened && state.holds(NO_PRIMARY) {
            changes.push(Change::ClearAlarm { alarm: NO_PRIMARY.to_owned() });
        }
        changes.extend(self.not_open_alarm(state, led, now));
        changes.extend(end_exceptions(state, led));
        let eligible = self.eligible(state, led, fresh, now);
        if led.successor.is_none() {
            changes.extend(sync_rule(state, led, &eligible, fresh));
        }
        changes.extend(self.request(state, led, &eligible, reports, now));
        changes
    }

    /// Moves the primary from a caretaker to a node that may lead, from a node whose disk is nearly full to a
    /// node that has room, or from a damaged copy to a better one.
    ///
    /// The move is a switchover, not a simple end of the epoch. If the old primary were just ended, it could
    /// have log entries that its successor lacks. Its copy could not follow while it is evidence, and the
    /// epoch could not open without this copy.
    fn hand_over(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        reports: StallReports<'_>,
        now: Moment,
    ) -> Option<Change> {
        let fresh = reports.nodes;
        let short = fresh.get(&led.primary).is_some_and(|r| r.short_of_room);
        let is_damaged = fresh.get(&led.primary).is_some_and(|r| r.proof == Proof::Damaged);
        if !(led.opened && (led.caretaker || short || is_damaged)) {
            return None;
        }
        let mut able = fresh.clone();
        // No request stands for this move, so nothing calls it off: the primary tries the paths beforehand.
        let tried = reports.services.get(&led.primary).and_then(|s| s.successors.as_ref());
        let tried = tried.filter(|_| short && !led.caretaker);
        able.retain(|node, _| reports.obstacle(node).is_none() && tried.is_none_or(|all| all.contains(node)));
        let do_clients_wait = led.caretaker || (led.successor.is_some() && state.request.is_none());
        let successor = urgent_successor(state, &able, led.caretaker)
            .or_else(|| urgent_successor(state, fresh, led.caretaker).filter(|_| do_clients_wait))?;
        if led.successor.is_none() {
            return Some(Change::StartSwitchover { epoch: state.epoch, target: successor });
        }
        let since = first_seen(&mut self.switchover_since, state.epoch, now);
        if now.since(since) < SWITCHOVER_TIMEOUT {
            return None;
        }
        let why = if short && !led.caretaker { "has little room on its disk" } else { "must not lead" };
        let because = format!("{} {why} and has not stopped within {SWITCHOVER_TIMEOUT:?}", led.primary);
        begin_epoch(state, state.epoch.next(), &because, Some(successor))
    }

    /// Raises or clears the alarm about an open barrier that does not pass.
    fn not_open_alarm(&mut self, state: &ClusterState, led: &Leadership, now: Moment) -> Vec<Change> {
        if led.opened {
            let raised = state.holds(NOT_OPEN);
            return raised.then(|| Change::ClearAlarm { alarm: NOT_OPEN.to_owned() }).into_iter().collect();
        }
        if now.since(first_seen(&mut self.not_open_since, state.epoch, now)) < NOT_OPEN_ALARM_AFTER {
            return Vec::new();
        }
        let text = format!(
            "{} is not open in epoch {}: its database is not ready, or no commit has passed the sync rule",
            led.primary, state.epoch
        );
        raise_alarm(state, NOT_OPEN, text)
    }

    /// Returns the standbys that may be in the sync rule. A standby that has lost its stream stays in the
    /// rule for the grace period.
    fn eligible(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        fresh: &BTreeMap<NodeName, &NodeReport>,
        now: Moment,
    ) -> BTreeSet<NodeName> {
        let grace = Duration::from_millis(state.settings.grace_ms);
        if self.last_streamed.0 != state.epoch {
            self.last_streamed = (state.epoch, BTreeMap::new());
        }
        let mut eligible = BTreeSet::new();
        for (name, member) in &state.members {
            if *name == led.primary || !member.voter {
                continue;
            }
            let report = fresh.get(name);
            // Both ends must report the stream: a receiver that hangs looks healthy from its own side.
            let sent = fresh.get(&led.primary).is_some_and(|r| r.standbys.contains_key(name));
            if sent && report.is_some_and(|r| is_streaming(r, state.epoch)) {
                self.last_streamed.1.insert(name.clone(), now);
                eligible.insert(name.clone());
                continue;
            }
            if report.is_some_and(|r| r.needs.is_some() || r.data != CopyState::Complete) {
                continue;
            }
            let last = *self.last_streamed.1.entry(name.clone()).or_insert(now);
            if led.target().standbys.contains(name) && now.since(last) < grace {
                eligible.insert(name.clone());
            }
        }
        // No commit may count on a copy that is about to be given up, unless commits need it.
        if eligible.len() > state.settings.acks {
            eligible.retain(|name| !state.is_being_replaced(name));
        }
        eligible
    }

    fn request(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        eligible: &BTreeSet<NodeName>,
        reports: StallReports<'_>,
        now: Moment,
    ) -> Vec<Change> {
        let fresh = reports.nodes;
        let Some((number, request)) = &state.request else { return Vec::new() };
        let refuse = |why: String| vec![Change::EndRequest { number: *number, outcome: Err(why) }];
        match request {
            OperatorRequest::Switchover { .. } if led.successor.is_some() => {
                let since = first_seen(&mut self.switchover_since, state.epoch, now);
                if now.since(since) < REQUEST_TIMEOUT {
                    return Vec::new();
                }
                self.switchover_since = None;
                refuse(format!(
                    "{} has not stopped within {REQUEST_TIMEOUT:?} and remains the primary",
                    led.primary
                ))
            }
            OperatorRequest::Switchover { .. } if !led.opened => Vec::new(),
            OperatorRequest::Switchover { to } => {
                let able = eligible.iter().filter(|n| reports.obstacle(n).is_none()).cloned().collect();
                let chosen = |among| switchover_target(state, to.as_ref(), among, fresh);
                let wanted = eligible.iter().filter(|n| to.as_ref().is_none_or(|to| to == *n));
                let patience = wanted.map(|n| match fresh.get(n) {
                    None => SUCCESSOR_REPORT_TIMEOUT,
                    Some(_) if awaits_proof(state, n, fresh) => COMPARISON_TIMEOUT,
                    Some(_) => Duration::ZERO,
                });
                let is_report_due = patience
                    .max()
                    .filter(|limit| !limit.is_zero())
                    .is_some_and(|limit| now.since(first_seen(&mut self.silent_since, *number, now)) < limit);
                match (chosen(&able), chosen(eligible)) {
                    (Ok(target), _) => vec![Change::StartSwitchover { epoch: state.epoch, target }],
                    _ if is_report_due => Vec::new(),
                    (Err(why), Ok(unable)) => refuse(reports.obstacle(&unable).unwrap_or(why)),
                    (Err(_), Err(why)) => refuse(why),
                }
            }
            OperatorRequest::Rebuild { node } => {
                if *node == led.primary {
                    return refuse(format!("{node} has become the primary"));
                }
                if fresh.contains_key(node) {
                    // The node ends the request itself when its new copy is complete.
                    self.silent_since = None;
                    return Vec::new();
                }
                let since = first_seen(&mut self.silent_since, *number, now);
                if now.since(since) < REBUILD_REPORT_TIMEOUT {
                    return Vec::new();
                }
                refuse(format!(
                    "{node} has not reported for {REBUILD_REPORT_TIMEOUT:?}; start its agent and try again"
                ))
            }
            OperatorRequest::Failover { .. } => Vec::new(),
        }
    }
}

/// Returns the change to the feature level that every member knows, if that level is higher than the
/// cluster's. A member that does not report may come back with an older version, so a new level waits for it.
/// The oldest supported level does not wait, because it is what keeps an unsupported version out.
fn new_level(state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> Option<Change> {
    // `None` (a member that does not report) is less than any level.
    let known = |name| fresh.get(name).map(|report| report.level);
    let oldest = Some(FeatureLevel::OLDEST_SUPPORTED);
    let has_majority = state.voters().filter(|voter| known(*voter) >= oldest).count() >= state.majority();
    let of_all = state.members.keys().map(known).min().flatten().filter(|_| state.is_open());
    let level = of_all.max(oldest.filter(|_| has_majority))?;
    (level > state.level).then_some(Change::RaiseLevel { level })
}

/// Returns the change to the sync rule that fits the standbys, if the present rule does not fit. Also raises
/// and clears the alarm about too few standbys.
fn sync_rule(
    state: &ClusterState,
    led: &Leadership,
    eligible: &BTreeSet<NodeName>,
    fresh: &BTreeMap<NodeName, &NodeReport>,
) -> Vec<Change> {
    let target = led.target();
    let rule = rule_for(state, led.primary.clone(), eligible.clone());
    let short = eligible.len() < state.settings.acks;
    let mut changes = Vec::new();
    // With strict durability and too few standbys, a smaller rule would not allow any more commits, and would
    // make the primary's copy the only evidence. So the present rule stays. The exception is a standby whose
    // copy needs a rewind, because a rewind needs rules that do not name the standby. The rules that a
    // pending change is to replace count too: that change may wait for a standby that never comes back.
    let mut named = std::iter::once(&led.rule).chain(&led.pending).flat_map(|r| &r.standbys);
    let someone_rewinds = named.any(|n| fresh.get(n).is_some_and(|r| waits_for_rewind(r)));
    let pointless = short && state.durability() == Durability::Strict && !someone_rewinds;
    // The rule does not change either while the primary is not known to run: a new rule would restrict the
    // next election and help nobody.
    let leads = |r: &&&NodeReport| r.database == DatabaseState::Primary { epoch: state.epoch };
    let is_there = fresh.get(&led.primary).filter(leads).is_some();
    // Before the epoch is open, each change of the rule delays the opening. So the first rule stays as long
    // as enough standbys stream.
    let streaming =
        target.standbys.iter().filter(|n| fresh.get(*n).is_some_and(|r| is_streaming(r, state.epoch)));
    let early = !led.opened && !target.standbys.is_empty() && streaming.count() >= target.acks;
    if rule != *target && !pointless && is_there && !early {
        let because = rule_change_reason(state, target.standbys.iter().collect(), eligible.iter().collect());
        changes.push(Change::ChangeRule { epoch: state.epoch, rule, because });
    }
    match (short, state.holds(TOO_FEW_STANDBYS)) {
        // A last survivor has alarms of its own.
        (true, false) if led.opened && !state.opens_alone() => {
            let text = match state.durability() {
                Durability::Strict => {
                    "too few standbys: commits wait until enough standbys are back (durability = strict)"
                }
                Durability::Available => {
                    "too few standbys: new commits may be only on the primary (durability = available)"
                }
            };
            changes.extend(raise_alarm(state, TOO_FEW_STANDBYS, text.to_owned()));
        }
        (false, true) => changes.push(Change::ClearAlarm { alarm: TOO_FEW_STANDBYS.to_owned() }),
        _ => {}
    }
    changes
}

/// Returns the change that begins the next epoch, if the present epoch is over.
fn end_epoch(
    state: &ClusterState,
    led: &Leadership,
    fresh: &BTreeMap<NodeName, &NodeReport>,
) -> Option<Change> {
    let own = fresh.get(&led.primary);
    if own.is_some_and(|r| r.stepped_down == Some(state.epoch)) {
        let because = match led.caretaker {
            true => format!("{} must not lead and has handed over its data", led.primary),
            false if led.successor.is_some() => "switchover".to_owned(),
            false => format!("{} {STEPPED_DOWN}", led.primary),
        };
        let stopped = (!led.caretaker && led.successor.is_none())
            .then(|| (STOPPED.to_owned(), led.primary.to_string()));
        let next = begin_epoch(state, state.epoch.next(), &because, led.successor.clone())?;
        return Some(with_evidence(next, stopped.into_iter().collect()));
    }
    if let Some(asked) = requested_failover(state, fresh) {
        return Some(asked);
    }
    if led.opened && led.successor.is_none() && have_voters_changed(state, led, fresh) {
        return begin_epoch(state, state.epoch.next(), "the voters have changed", Some(led.primary.clone()));
    }
    let suspect = Duration::from_millis(state.settings.suspect_ms);
    let silent: Vec<&NodeName> = state
        .voters()
        .filter(|n| fresh.get(*n).is_some_and(|r| r.seen == state.epoch && r.silence >= suspect))
        .collect();
    if silent.len() < state.majority() {
        return None;
    }
    let because =
        format!("{} may have failed: a majority of the voters has not renewed its lease", led.primary);
    begin_epoch(state, state.epoch.next(), &because, led.successor.clone())
        .map(|c| with_evidence(c, evidence_of(fresh)))
}

/// Returns `true` if the voters of the next epoch differ from those of the present epoch, and all of them are
/// healthy.
fn have_voters_changed(
    state: &ClusterState,
    led: &Leadership,
    fresh: &BTreeMap<NodeName, &NodeReport>,
) -> bool {
    let now: BTreeSet<&NodeName> = state.voters().collect();
    let then: BTreeSet<&NodeName> = state.next_voters().collect();
    let well = |n: &NodeName| *n == led.primary || fresh.get(n).is_some_and(|r| is_streaming(r, state.epoch));
    // The rollout does this with a switchover, which need not wait for the end of a lease.
    !state.specifies_members() && now != then && then.iter().all(|n| well(n))
}

/// Returns `true` if a complete copy must lose the end of its log before it can follow. (An incomplete copy
/// is no evidence and is rebuilt beside the old data. That needs no change of the rule.)
fn waits_for_rewind(report: &NodeReport) -> bool {
    report.data == CopyState::Complete && report.needs == Some(Repair::Rewind)
}

/// Returns `true` if the database runs as a standby and the node has not finished its seal. The node will
/// report the seal within milliseconds.
fn is_about_to_seal(state: &ClusterState, report: &NodeReport) -> bool {
    let done = report
        .seal
        .is_some_and(|s| s.epoch == state.epoch && s.position.is_some() && are_leases_over(state, &s));
    !done
        && report.data == CopyState::Complete
        && matches!(report.database, DatabaseState::Following { .. } | DatabaseState::Sealed)
}

fn is_replaying(state: &ClusterState, report: &NodeReport) -> bool {
    is_about_to_seal(state, report) && !has_position(state, report)
}

fn has_position(state: &ClusterState, report: &NodeReport) -> bool {
    report.seal.is_some_and(|seal| seal.epoch == state.epoch && seal.position.is_some())
}

/// Returns `true` if a copy that is trusted more than the winner's `proof` may be about to seal. Without the
/// winner, the election would wait for that copy, too.
fn awaits_better_copy(
    state: &ClusterState,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    proof: Proof,
    waited: Duration,
) -> bool {
    let is_better = |name: &NodeName| match fresh.get(name) {
        Some(report) => report.proof > proof && is_replaying(state, report),
        // The leader of consensus may have changed just now. The former primary has most likely crashed.
        None => waited < MAX_REPORT_AGE && state.guarding.iter().all(|rule| rule.primary != *name),
    };
    let is_open_choice = state.begun && proof < Proof::Proved && !is_chosen_by_person(state);
    is_open_choice && state.voters().any(|n| may_lead(state, n) && is_better(n))
}

/// Returns `true` if all disks are nearly full, and the preferred node has not sealed its copy yet.
fn returns_to_full_disk(state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> bool {
    let EpochState::Electing { prefer: Some(node), .. } = &state.epoch_state else { return false };
    fresh.values().all(|r| r.short_of_room) && fresh.get(node).is_some_and(|r| !has_position(state, r))
}

/// Returns the change that replaces an epoch without a primary by another epoch. The new epoch keeps the
/// settings of the old one, also a person's acceptance of data loss.
fn restart_epoch(state: &ClusterState, epoch: Epoch, because: &str) -> Option<Change> {
    match (begin_epoch(state, epoch, because, None)?, state.epoch_state.clone()) {
        (
            Change::BeginEpoch { from, epoch, because, evidence, .. },
            EpochState::Electing { prefer, accept_loss, without, .. },
        ) => Some(Change::BeginEpoch { from, epoch, because, prefer, accept_loss, without, evidence }),
        (other, _) => Some(other),
    }
}

fn requested_failover(state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> Option<Change> {
    let Some((_, OperatorRequest::Failover { to, accept_loss })) = &state.request else { return None };
    Some(Change::BeginEpoch {
        from: state.epoch,
        epoch: state.epoch.next(),
        because: "an operator requested a failover".to_owned(),
        prefer: to.clone(),
        accept_loss: *accept_loss,
        without: None,
        evidence: evidence_of(fresh),
    })
}

fn with_evidence(change: Change, new: Evidence) -> Change {
    match change {
        Change::BeginEpoch { from, epoch, because, prefer, accept_loss, without, .. } => {
            Change::BeginEpoch { from, epoch, because, prefer, accept_loss, without, evidence: new }
        }
        other => other,
    }
}

fn evidence_of(fresh: &BTreeMap<NodeName, &NodeReport>) -> Evidence {
    let about =
        |r: &NodeReport| format!("{}, has not renewed a lease for {} ms", r.database, r.silence.as_millis());
    fresh.iter().map(|(n, r)| (format!("report of {n}"), about(r))).collect()
}

fn rule_change_reason(state: &ClusterState, old: BTreeSet<&NodeName>, new: BTreeSet<&NodeName>) -> String {
    let mut parts: Vec<String> = new.difference(&old).map(|n| format!("{n} is streaming")).collect();
    let why = |n| match state.next_voters().any(|voter| voter == n) {
        true if state.is_being_replaced(n) => "gets a new volume or machine",
        true => "is not streaming",
        false => "has no vote",
    };
    parts.extend(old.difference(&new).map(|n| format!("{n} {}", why(*n))));
    if parts.is_empty() { "the settings have changed".to_owned() } else { parts.join(", ") }
}

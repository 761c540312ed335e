//! The election: which node may lead an epoch, decided from the reports of the nodes that have sealed the
//! epoch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::report::{CopyState, NodeReport, Seal, ServiceReport};
use crate::state::{ClusterState, EpochState};
use crate::successor::{Rank, may_lead};
use crate::{Durability, Epoch, Evidence, NodeName, Position, Proof, SyncRule, differing_copies};

/// The result of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElectionResult {
    /// The node `primary` is elected.
    Elect {
        /// The node whose data reaches furthest.
        primary: NodeName,
        /// The first sync rule of the epoch.
        rule: SyncRule,
        /// Whether the primary only hands its data on, because its priority is 0 or its copy is damaged.
        caretaker: bool,
        /// The position of the primary's data. Zero: the primary's log was reset, so its position says
        /// nothing.
        position: Position,
        /// The facts that were compared.
        evidence: Evidence,
    },
    /// No node can be elected yet. Contains what is missing, one sentence each.
    Wait(Vec<String>),
}

/// Decides who leads the epoch of `state`, which has no primary yet, from the reports of the nodes.
///
/// A report counts only if its seal is of this epoch: the node read its position after the promise was on
/// disk and after replication from older epochs was cut. As the promise of a voter, the report counts only
/// once the leases that the voter granted have run out.
///
/// The node that the state leaves out (`without`) is not elected. Its copy counts, as evidence and for the
/// first rule, if another copy reaches as far. If its copy reaches further than all others, only its promise
/// counts. Then the election must be safe without that copy, the best of the other nodes must be able to
/// lead, and the other nodes must be enough for the first rule. (The copy may need a rewind, and a rewind
/// that is not atomic waits while a rule names the copy.)
///
/// The winner must reach the floor that the voters report, whatever the copies say about themselves. And a
/// copy that is trusted less wins only if the others can't lead without a loss.
///
/// A person who accepts data loss accepts that of the preferred node, and no more. So an election that is not
/// safe waits for the copy of this node, without a time limit. If the node fails, the person decides again.
///
/// # Invariants
/// The position of a copy that counts says everything that the copy has. So a copy whose log was reset does
/// not count. Its node is elected only as the last resort: it was the primary under every rule in force, so
/// its data is complete, and the other copies are not safe, whatever the missing standbys will report.
#[must_use]
pub fn elect(state: &ClusterState, reports: &BTreeMap<NodeName, &NodeReport>) -> ElectionResult {
    let without = match &state.epoch_state {
        EpochState::Electing { without, .. } => without.as_ref(),
        EpochState::Led(_) => None,
    };
    elect_without(state, reports, without)
}

/// Like [`elect`], but the caller says which node is left out.
pub(crate) fn elect_without(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
    without: Option<&NodeName>,
) -> ElectionResult {
    let mut any = elect_among(state, reports, without, Proof::Damaged);
    let ElectionResult::Elect { primary, rule, caretaker, .. } = &mut any else { return any };
    if is_chosen_by_person(state) {
        return any;
    }
    let proof = proof_of(reports, primary);
    for least in [Proof::Proved, Proof::Unproved].into_iter().filter(|least| *least > proof) {
        let better = elect_among(state, reports, without, least);
        if let ElectionResult::Elect { primary, .. } = &better
            && reports.get(primary).is_some_and(|report| Rank::of(state, primary, report).is_fit())
        {
            return better;
        }
    }
    // The log of a damaged copy is needed, but no client should build on its rows.
    let is_heir = |n: &NodeName| may_lead(state, n) && proof_of(reports, n) > Proof::Damaged;
    *caretaker |= proof == Proof::Damaged && rule.standbys.iter().any(is_heir);
    any
}

/// Whether a person has accepted a loss, or has forced the switchover that this election completes.
pub(crate) fn is_chosen_by_person(state: &ClusterState) -> bool {
    let open = state.request_log.back().filter(|request| request.outcome.is_none());
    matches!(state.epoch_state, EpochState::Electing { accept_loss: true, .. })
        || open.is_some_and(|request| Some(request.number) == state.forced_request)
}

pub(crate) fn proof_of(reports: &BTreeMap<NodeName, &NodeReport>, node: &NodeName) -> Proof {
    reports.get(node).map_or(Proof::Damaged, |report| report.proof)
}

/// The election that leaves out the node `without`, and all copies whose proof is below `least`.
fn elect_among(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
    without: Option<&NodeName>,
    least: Proof,
) -> ElectionResult {
    let EpochState::Electing { prefer, accept_loss, .. } = &state.epoch_state else {
        return ElectionResult::Wait(vec!["the epoch already has a primary".to_owned()]);
    };
    let mut missing = Vec::new();

    let promised = state.voters().filter(|n| reports.get(n).is_some_and(|r| has_promised(state, r))).count();
    let lacks_seal = |n: &&NodeName| reports.get(*n).and_then(|r| sealed_copy(r, state.epoch)).is_none();
    let awaited = prefer.as_ref().filter(lacks_seal);
    let is_given_up = (*accept_loss && awaited.is_none()) || state.is_newly_promoted();
    if promised < state.majority() && !(is_given_up && next_voters_stand_in(state, reports)) {
        missing.push(format!(
            "only {promised} of the voters have sealed and have no lease running ({} are needed)",
            state.majority()
        ));
    }

    let (sealed, reset) = sealed_positions(state, reports);
    let is_doubted = |n: &NodeName| proof_of(reports, n) < least;
    let (left_out, sealed): (BTreeMap<_, _>, BTreeMap<_, _>) =
        sealed.into_iter().partition(|(n, _)| without == Some(n) || is_doubted(n));
    let furthest = sealed.values().max().copied();
    let (covered, passed_over): (Vec<_>, Vec<_>) = left_out.iter().partition(|(_, p)| furthest >= Some(**p));
    let names: BTreeSet<NodeName> = sealed.keys().chain(covered.iter().map(|(n, _)| *n)).cloned().collect();
    // The end of a doubted copy's log is not dropped on the word of another doubted copy.
    let drops_doubted = passed_over.iter().any(|(n, _)| without != Some(*n));
    let witnesses: BTreeSet<NodeName> =
        names.iter().filter(|n| !(drops_doubted && is_doubted(n))).cloned().collect();
    let proven = is_proven(state, furthest);
    for rule in state.rules_in_force() {
        if !rule.is_safe(&witnesses) && !proven && !accept_loss {
            let absent: Vec<&str> =
                rule.nodes().filter(|n| !witnesses.contains(*n)).map(NodeName::as_str).collect();
            missing.push(format!(
                "a commit acknowledged by {} and {} of its standbys may be only on {}",
                rule.primary,
                rule.acks,
                absent.join(", ")
            ));
        }
    }
    let is_safe = proven || state.rules_in_force().iter().all(|rule| rule.is_safe(&witnesses));
    let floor = floor(state, reports, &sealed).filter(|floor| furthest.is_some_and(|f| f < *floor));
    if let Some(floor) = floor.filter(|_| is_safe && !accept_loss) {
        missing.push(format!(
            "commits up to {floor} were acknowledged, but the log of each sealed copy ends before: a disk \
             has lost them"
        ));
    }
    let is_lossless = is_safe && floor.is_none();
    if let Some(chosen) = awaited.filter(|_| *accept_loss && !is_lossless) {
        missing.push(format!(
            "a person has accepted only the loss of what {chosen} lacks, and {chosen} has not sealed a \
             complete copy"
        ));
    }
    if !missing.is_empty() {
        let text = |n| format!("the log of {n} was reset or is damaged, so its copy proves nothing");
        missing.extend(reset.iter().map(text));
    }

    let Some(furthest) = furthest else {
        missing.push("no sealed node has a complete copy of the data".to_owned());
        return ElectionResult::Wait(missing);
    };
    let equals = sealed.iter().filter(|(_, p)| **p == furthest).map(|(n, _)| n);
    let may_lead = |n: &NodeName| may_lead(state, n);
    let best = equals.max_by_key(|n| {
        let rank = reports.get(*n).map(|r| (Rank::of(state, n, r), Reverse(r.replay_lag)));
        // A node of priority 0 loses even if it is the preferred node.
        (may_lead(n), prefer.as_ref() == Some(*n), rank, Reverse(*n))
    });
    let Some(primary) = best.cloned() else { return ElectionResult::Wait(missing) };
    let caretaker = !may_lead(&primary);
    if let Some(out) = without.filter(|_| caretaker) {
        missing.push(format!(
            "{primary} has the most data except for {out}, which is left out, but {primary} must not lead \
             (priority 0)"
        ));
    }
    if least > Proof::Damaged && caretaker {
        missing.push(format!("{primary} is trusted most, but must not lead (priority 0)"));
    }
    // Another node that may lead is enough, even if it has no copy yet: it gets a copy from the caretaker and
    // then takes over.
    if caretaker && !reports.keys().any(may_lead) {
        missing.push(format!(
            "{primary} has the data but must not lead (priority 0), and no node that may lead has reported"
        ));
    }
    let votes = |n: &NodeName| state.members.get(n).is_some_and(|m| m.voter);
    let standbys: BTreeSet<NodeName> = names.iter().filter(|n| **n != primary && votes(n)).cloned().collect();
    // With too few standbys, commits would wait, so the node that is left out may still be the better
    // primary. The exception is `proven`: then that node is known to be unable to lead, and an epoch that
    // waits for its first standby is better than none.
    let out = without.filter(|_| !proven).or(passed_over.first().filter(|_| drops_doubted).map(|(n, _)| *n));
    if let Some(out) = out.filter(|_| standbys.len() < state.settings.acks) {
        let (few, acks) = (standbys.len(), state.settings.acks);
        missing
            .push(format!("{primary} would have {few} standbys without {out}, but each commit needs {acks}"));
    }
    if !missing.is_empty() {
        return ElectionResult::Wait(missing);
    }

    let rule = rule_for(state, primary.clone(), standbys);
    let mut evidence: Evidence =
        sealed.iter().map(|(n, p)| (format!("position of {n}"), p.to_string())).collect();
    evidence.insert("sealed voters".to_owned(), promised.to_string());
    for rule in &state.guarding {
        evidence.insert(format!("safe under the rule of {}", rule.primary), rule.to_string());
    }
    if let Some(out) = without {
        evidence.insert("left out".to_owned(), out.to_string());
    }
    for (name, position) in left_out.iter().filter(|(n, _)| is_doubted(n)) {
        let proof = if proof_of(reports, name) == Proof::Damaged { "damaged" } else { "unproved" };
        evidence.insert(format!("position of {name}"), format!("{position}, but its copy is {proof}"));
    }
    ElectionResult::Elect { primary, rule, caretaker, position: furthest, evidence }
}

/// Returns the position that the winner among `sealed` must reach, if one applies.
fn floor(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
    sealed: &BTreeMap<NodeName, Position>,
) -> Option<Position> {
    // A sound copy whose log was reset is only here as the last resort, and has more than it can show.
    let is_reset = |r: &&NodeReport| r.proof > Proof::Damaged && r.seal.is_some_and(|seal| seal.log_reset);
    // A site that is promoted continues the log of another site, which may have given the commits up.
    let applies = !state.is_newly_promoted() && !sealed.keys().any(|n| reports.get(n).is_some_and(is_reset));
    reports.values().map(|report| report.acknowledged).max().filter(|_| applies)
}

/// Returns the reports of the nodes that still replay, but have received no more than a sealed copy has. Such
/// a copy counts in the election with the position zero: it adds nothing to the winner's log, and can't win.
pub(crate) fn covered_by_others(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
    services: &BTreeMap<NodeName, ServiceReport>,
) -> BTreeMap<NodeName, NodeReport> {
    let EpochState::Electing { prefer, without, .. } = &state.epoch_state else { return BTreeMap::new() };
    let (sealed, _) = sealed_positions(state, reports);
    // With the same log, a sound copy is worth the wait: clients would build on the other's wrong rows.
    let differing = differing_copies(state);
    let worth = |name: &NodeName, position: Position| (position, !differing.contains_key(name));
    // A copy may have received the beginning of a record beyond its position. No copy can replay that.
    let reach = |name: &NodeName, position: Position| {
        let received = services.get(name).and_then(|s| s.received).filter(|(epoch, _)| *epoch == state.epoch);
        received.map_or(position, |(_, received)| received.max(position))
    };
    let cover = |(name, report): (&NodeName, &&NodeReport)| {
        let (epoch, received) = services.get(name)?.received?;
        let seal = report.seal.filter(|seal| seal.epoch == epoch && seal.position.is_none())?;
        // A copy that is trusted less may be left out of the election.
        let stays = |n: &NodeName| without.as_ref() != Some(n) && proof_of(reports, n) >= report.proof;
        let best = sealed.iter().filter(|(n, _)| stays(n)).map(|(n, p)| worth(n, reach(n, *p))).max();
        let is_covered = Position::default() < received && Some(worth(name, received)) <= best;
        let seal = Some(Seal { position: Some(Position::default()), log_reset: false, ..seal });
        // Somebody wants the preferred node to win.
        (is_covered && prefer.as_ref() != Some(name))
            .then(|| (name.clone(), NodeReport { seal, ..(*report).clone() }))
    };
    reports.iter().filter_map(cover).collect()
}

/// Returns what an election will still miss once the nodes in `applying` have finished their seals. This is
/// only for people: the positions of these nodes are not final.
pub(crate) fn missing_after_seals(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
    applying: &BTreeSet<NodeName>,
) -> Vec<String> {
    let finish = |(name, report): (&NodeName, &&NodeReport)| {
        let mut report = (*report).clone();
        if let Some(seal) = report.seal.as_mut().filter(|_| applying.contains(name)) {
            seal.position.get_or_insert(report.position.unwrap_or_default());
        }
        report
    };
    let finished: Vec<NodeReport> = reports.iter().map(finish).collect();
    match elect_without(state, &reports.keys().cloned().zip(&finished).collect(), None) {
        ElectionResult::Elect { .. } => Vec::new(),
        ElectionResult::Wait(missing) => missing,
    }
}

/// Returns the sync rule for these standbys under the cluster's settings.
///
/// With fewer standbys than `acks`, strict durability gives the rule of the primary alone. Under this rule
/// nothing is acknowledged, and only the primary's copy counts as evidence. Data that is already on the
/// primary stays visible.
#[must_use]
pub fn rule_for(state: &ClusterState, primary: NodeName, standbys: BTreeSet<NodeName>) -> SyncRule {
    let acks = match state.durability() {
        Durability::Strict => state.settings.acks,
        Durability::Available => state.settings.acks.min(standbys.len()),
    };
    if acks == 0 || standbys.len() < acks {
        return SyncRule::alone(primary);
    }
    SyncRule { primary, standbys, acks }
}

/// Only an election renews the electorate, so one that is lost would hold up the cluster for good. Its
/// promises keep the last primary from serving. They are not needed if that primary's term is over, or a
/// person has given it up.
fn next_voters_stand_in(state: &ClusterState, reports: &BTreeMap<NodeName, &NodeReport>) -> bool {
    let promise = |node| reports.get(node).map(|report| has_promised(state, report));
    let promised = state.next_voters().filter(|node| promise(*node) == Some(true)).count();
    2 * promised > state.next_voters().count() && state.voters().all(|node| promise(node) != Some(false))
}

fn has_promised(state: &ClusterState, report: &NodeReport) -> bool {
    report.promised >= state.epoch
        && report.seal.is_some_and(|seal| seal.epoch == state.epoch && are_leases_over(state, &seal))
}

/// Returns `true` if no primary can have a lease from the voter of this seal.
///
/// A voter that starts assumes that it has granted a lease. In a new cluster of one node, only this node
/// could hold such a lease, and it has sealed. A new cluster of several nodes does wait: after a restore in
/// place, another node may still be the primary of the cluster before.
pub(crate) fn are_leases_over(state: &ClusterState, seal: &Seal) -> bool {
    seal.lease_left.is_zero() || (state.is_uninitialized() && state.members.len() == 1)
}

/// Returns the seal of a complete copy in `epoch`, with its position.
fn sealed_copy(report: &NodeReport, epoch: Epoch) -> Option<(Seal, Position)> {
    let counts = report.data == CopyState::Complete && report.promised >= epoch;
    let seal = report.seal.filter(|s| counts && s.epoch == epoch)?;
    Some((seal, seal.position?))
}

/// Returns `true` if a copy that reaches `furthest` has everything that the rules guard, whichever nodes are
/// missing. `guarded_until` is the least position with which a primary was elected since the last open epoch.
fn is_proven(state: &ClusterState, furthest: Option<Position>) -> bool {
    state.guarded_until.is_some_and(|until| furthest.is_some_and(|f| f >= until))
}

/// Returns the nodes whose data counts, with the position of each, and the nodes whose data does not count
/// because their logs were reset.
fn sealed_positions(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
) -> (BTreeMap<NodeName, Position>, BTreeSet<NodeName>) {
    let (mut sealed, mut reset) = (BTreeMap::new(), BTreeSet::new());
    for (name, report) in reports.iter().filter(|(name, _)| state.members.contains_key(*name)) {
        let Some((seal, position)) = sealed_copy(report, state.epoch) else { continue };
        // A promotion that has dropped the end of its log would win with its newer epoch.
        let is_short = |until: Position| position.epoch > until.epoch && position.offset < until.offset;
        if seal.log_reset || state.guarded_until.is_some_and(is_short) {
            reset.insert(name.clone());
        } else {
            sealed.insert(name.clone(), position);
        }
    }
    match last_resort(state, reports, &sealed, &reset) {
        // The state must not take the position of this copy for a proof (`guarded_until`). A position of zero
        // proves nothing.
        Some(node) => (BTreeMap::from([(node, Position::default())]), BTreeSet::new()),
        None => (sealed, reset),
    }
}

/// Returns the node that has to lead although its log was reset. `None`: the copies in `sealed` are safe, or
/// those of the missing standbys may still make them safe.
///
/// A person who accepts data loss does not wait for other copies. Then a former standby whose log was reset
/// may lead, too, if there is no other copy.
fn last_resort(
    state: &ClusterState,
    reports: &BTreeMap<NodeName, &NodeReport>,
    sealed: &BTreeMap<NodeName, Position>,
    reset: &BTreeSet<NodeName>,
) -> Option<NodeName> {
    let accept_loss = matches!(state.epoch_state, EpochState::Electing { accept_loss: true, .. });
    let names: BTreeSet<NodeName> = sealed.keys().cloned().collect();
    let rules = state.rules_in_force();
    let is_safe = rules.iter().all(|rule| rule.is_safe(&names));
    if reset.is_empty() || is_safe || is_proven(state, sealed.values().max().copied()) {
        return None;
    }
    let has_lost_copy = |n: &NodeName| {
        reports.get(n).is_some_and(|r| r.data != CopyState::Complete && has_promised(state, r))
    };
    // The standbys that count, and those that may still report a copy that counts.
    let possible: BTreeSet<NodeName> = rules
        .iter()
        .flat_map(|rule| &rule.standbys)
        .filter(|n| !reset.contains(*n) && !has_lost_copy(n))
        .chain(&names)
        .cloned()
        .collect();
    if !accept_loss && rules.iter().all(|rule| rule.is_safe(&possible)) {
        return None;
    }
    let has_all = |n: &&NodeName| rules.iter().all(|rule| rule.primary == **n);
    let any = || reset.first().filter(|_| accept_loss && names.is_empty());
    reset.iter().find(has_all).or_else(any).cloned()
}

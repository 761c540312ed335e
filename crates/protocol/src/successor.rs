//! The choice of the next primary among nodes that have the same data. No safety promise depends on it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::proof::best_proof;
use crate::report::{NodeReport, is_streaming};
use crate::{AlarmKind, ClusterState, Disruption, NodeName, Proof, Readiness, admit, differing_copies};

/// How much log the target of a switchover may still have to replay, in bytes. One WAL segment, which crosses
/// a network in about 0.1 s.
const SWITCHOVER_LAG: u64 = 16 << 20;

/// How good a node would be as the primary. The greater rank is better, and earlier fields weigh more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    copy_agrees: bool,
    can_serve: bool,
    has_room: bool,
    proof: Proof,
    is_fast: bool,
    is_zone_wanted: bool,
    stays: bool,
    votes: bool,
    was_fast: bool,
    priority: u32,
}

impl Rank {
    pub(crate) fn of(state: &ClusterState, node: &NodeName, report: &NodeReport) -> Self {
        Self {
            copy_agrees: report.proof > Proof::Damaged && !differing_copies(state).contains_key(node),
            can_serve: lasting_fault(state, node).is_none(),
            has_room: !report.short_of_room,
            proof: report.proof,
            is_fast: !state.is_slow(node),
            is_zone_wanted: !state.avoids(node),
            stays: !state.is_leaving(node),
            votes: state.next_voters().any(|voter| voter == node),
            was_fast: !state.was_left_as_slow(node),
            priority: state.members.get(node).map_or(0, |m| m.priority),
        }
    }

    /// Whether nothing is known that weighs more than the proof.
    pub(crate) fn is_fit(self) -> bool {
        self.copy_agrees && self.can_serve && self.has_room
    }
}

pub(crate) fn may_lead(state: &ClusterState, node: &NodeName) -> bool {
    state.members.get(node).is_some_and(|member| member.priority > 0)
}

/// Returns the trouble that would keep `node` from serving as the primary. A standby with it may look well.
fn lasting_fault(state: &ClusterState, node: &NodeName) -> Option<&'static str> {
    let faults = [
        (AlarmKind::Link, "has bad links"),
        (AlarmKind::Disk, "has a disk that fails"),
        (AlarmKind::Collation, "may sort text in another way than the indexes"),
    ];
    faults.into_iter().find_map(|(kind, text)| state.trouble_of(kind, node).map(|_| text))
}

impl ClusterState {
    /// Returns `true` if another node than the primary may lead.
    #[must_use]
    pub fn has_successor(&self) -> bool {
        self.possible_successors().next().is_some()
    }

    /// Returns why `node` should get no work that another node can do.
    #[must_use]
    pub fn handicap(&self, node: &NodeName) -> Option<String> {
        if self.is_slow(node) {
            return Some(format!("{node} is slow"));
        }
        if let Some(fault) = lasting_fault(self, node) {
            return Some(format!("{node} {fault}"));
        }
        self.avoids(node).then(|| format!("{node} is in an avoided zone"))
    }

    /// Returns the handicaps of the nodes that may take over, if each of them has one.
    #[must_use]
    pub fn no_good_successor(&self) -> Option<String> {
        let all: Vec<String> = self.possible_successors().map(|n| self.handicap(n)).collect::<Option<_>>()?;
        (!all.is_empty()).then(|| format!("there is no good successor: {}", all.join(", ")))
    }

    /// Returns `true` if the primary is slow, and the next epoch can open without it. Otherwise clients would
    /// wait for its crash recovery, which takes longer than the checkpoint.
    #[must_use]
    pub fn hands_over_without_checkpoint(&self) -> bool {
        let Some(led) = self.leadership() else { return false };
        let standbys = &led.target().standbys;
        self.is_slow(&led.primary)
            && standbys.len() > self.settings.acks
            && self.rules_in_force().iter().all(|rule| rule.is_safe(standbys))
    }

    /// Returns `true` if the primary is in an avoided zone, and a switchover can begin now.
    #[must_use]
    pub fn should_leave_zone(&self, fresh: &BTreeMap<NodeName, &NodeReport>) -> bool {
        let Some(led) = self.leadership() else { return false };
        let nodes = || Readiness::of(self, fresh.iter().map(|(node, report)| (node, *report)));
        self.avoids(&led.primary)
            && admit(self, &nodes(), Disruption::LeaveZone).is_ok()
            && switchover_target(self, None, &led.target().standbys, fresh).is_ok()
    }

    fn possible_successors(&self) -> impl Iterator<Item = &NodeName> {
        let may_lead = self.members.iter().filter(|(_, m)| m.voter && m.priority > 0);
        may_lead.map(|(name, _)| name).filter(|name| Some(*name) != self.primary())
    }
}

/// Returns the successor of a primary that can't stay: a standby that may lead, streams, and has entries of
/// the present epoch. A standby with little room on its disk, or with a copy that differs, takes over only
/// from a caretaker.
pub(crate) fn urgent_successor(
    state: &ClusterState,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    caretaker: bool,
) -> Option<NodeName> {
    let has_all =
        |r: &NodeReport| is_streaming(r, state.epoch) && r.position.is_some_and(|p| p.epoch == state.epoch);
    let ranked = fresh.iter().filter(|(_, r)| has_all(r)).map(|(n, r)| (Rank::of(state, n, r), Reverse(n)));
    let (rank, Reverse(best)) = ranked.filter(|(rank, _)| rank.priority > 0).max()?;
    (caretaker || (rank.copy_agrees && rank.has_room)).then(|| best.clone())
}

/// Returns `true` if `node` takes over only by force, until a comparison has proved its copy.
#[must_use]
pub fn awaits_proof(state: &ClusterState, node: &NodeName, fresh: &BTreeMap<NodeName, &NodeReport>) -> bool {
    let is_forced = state.request.as_ref().is_some_and(|(number, _)| Some(*number) == state.forced_request);
    let mut leaders = fresh.clone();
    leaders.retain(|n, _| may_lead(state, n));
    let is_unproved = fresh.get(node).is_some_and(|report| report.proof == Proof::Unproved);
    !is_forced && is_unproved && best_proof(state, &leaders) == Some(Proof::Proved)
}

/// Returns why a node for which [`awaits_proof`] holds does not take over.
#[must_use]
pub fn unproved_text(node: &NodeName) -> String {
    format!(
        "the copy of {node} is unproved since its crash: wait for the comparison, or accept the risk with \
         `trine switchover --force --to {node}`"
    )
}

/// Returns the node that is to take over in a switchover, or the reason why no node can.
pub(crate) fn switchover_target(
    state: &ClusterState,
    to: Option<&NodeName>,
    eligible: &BTreeSet<NodeName>,
    fresh: &BTreeMap<NodeName, &NodeReport>,
) -> Result<NodeName, String> {
    let fit = |n: &NodeName| -> Result<(Rank, u64), String> {
        if !may_lead(state, n) {
            return Err(format!("{n} must not lead: its priority is 0"));
        }
        let report = fresh.get(n).filter(|_| eligible.contains(n));
        let Some(report) = report.filter(|r| is_streaming(r, state.epoch)) else {
            return Err(format!("{n} is not streaming from the primary"));
        };
        if report.short_of_room {
            return Err(format!("{n} has little room on its disk"));
        }
        if report.replay_lag > SWITCHOVER_LAG {
            return Err(format!("{n} has too much left to replay: see its lag in `trine status`"));
        }
        // Clients wait while the rest of the log is replayed.
        let replayed = report.position.map_or(0, |p| p.offset).saturating_sub(report.replay_lag);
        Ok((Rank::of(state, n, report), replayed))
    };
    let proved =
        |n: &NodeName| if awaits_proof(state, n, fresh) { Err(unproved_text(n)) } else { Ok(n.clone()) };
    if let Some(to) = to {
        return fit(to).and_then(|_| proved(to));
    }
    let best = eligible.iter().filter_map(|n| Some((fit(n).ok()?, Reverse(n)))).max();
    let Some(((rank, _), Reverse(n))) = best else {
        return Err("no standby is streaming, is allowed to lead and has almost caught up".to_owned());
    };
    if !rank.copy_agrees {
        return Err(format!(
            "only a copy that differs could take over now: see `trine doctor`, or choose it with --to {n}"
        ));
    }
    match state.handicap(n) {
        Some(why) => Err(format!("{why}, and no better standby is ready: wait, or choose it with --to {n}")),
        None => proved(n),
    }
}

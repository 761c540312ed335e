//! Replaces a primary that keeps its lease and can't serve: the majority can't commit through it, and could
//! without it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::command::{Change, Evidence};
use crate::proposals::first_seen;
use crate::report::{CopyState, DatabaseState, NodeReport, ServiceReport, is_streaming};
use crate::state::{ClusterState, Leadership};
use crate::successor::Rank;
use crate::{Epoch, Moment, NodeName, Patience};

/// How long a stall lasts before the epoch ends, if the network explains it. A receiver reconnects within
/// tenths of a second.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The same if nothing explains it. By then, both ends have timed a dead stream out and tried a new one.
const UNEXPLAINED_TIMEOUT: Duration = Duration::from_secs(7);

/// The least time between two epochs that begin for a stall. In a network where every primary loses its
/// standbys again and again, more epochs do not help. It does not hold once the first fault is over.
const MIN_INTERVAL: Duration = Duration::from_secs(30);

/// The same if nothing explains the second stall: its cause may have moved along with the primary.
const UNEXPLAINED_INTERVAL: Duration = Duration::from_secs(600);

/// The fresh reports of the nodes.
#[derive(Clone, Copy)]
pub(crate) struct StallReports<'a> {
    pub(crate) nodes: &'a BTreeMap<NodeName, &'a NodeReport>,
    pub(crate) services: &'a BTreeMap<NodeName, ServiceReport>,
}

/// Why the majority can't commit through the primary.
enum Stall<'a> {
    /// The primary's own words.
    Fault(&'a str),
    /// These voters, a majority, can't lead their clients to the primary.
    NoSessions(Vec<&'a NodeName>),
    /// The same, and not even the primary's kernel answers them.
    Blocked(Vec<&'a NodeName>),
    /// Commits wait, and the standbys do not reach the primary.
    NoLog,
    /// Commits wait, although the network and the standbys seem well.
    Unexplained,
}

/// What the controller remembers about stalled epochs. This memory only delays decisions.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    /// Since when commits wait, and no further one was acknowledged.
    waiting: Option<(Epoch, Moment)>,
    /// Since when, moreover, no standby has received or replayed anything.
    still: Option<(Epoch, Moment)>,
    /// Since when a majority can't open sessions.
    shut_out: Option<(Epoch, Moment)>,
    /// Since when a majority finds the peer port blocked.
    blocked: Option<(Epoch, Moment)>,
    /// The most that was acknowledged, received and replayed in this epoch.
    furthest: (Epoch, [u64; 3]),
    /// The last epoch that ended for a stall, and when its end was proposed.
    ended: Option<(Epoch, Moment)>,
    /// Whether all nodes and paths have worked since then.
    has_healed: bool,
}

impl StallDetector {
    /// Returns the change to a new epoch that leaves the primary out, if another node would do better.
    pub(crate) fn step(
        &mut self,
        state: &ClusterState,
        led: &Leadership,
        reports: StallReports<'_>,
        now: Moment,
    ) -> Option<Change> {
        let primary = &led.primary;
        let stalls = self.stalls(state, led, reports, now);
        let last = self.ended.filter(|(epoch, _)| *epoch != state.epoch).map(|(_, at)| now.since(at));
        self.has_healed |= last.is_some() && reports.is_all_well(state, led);
        let interval = if self.has_healed { Duration::ZERO } else { MIN_INTERVAL };
        // A silent primary looks like a stall too. It keeps the time that a long lease gives it.
        let patience = Duration::from_millis(state.settings.suspect_ms).saturating_add(STALL_TIMEOUT / 2);
        let load = Patience::under_load(primary, reports.services);
        let (stall, lasted, (successor, witnesses)) = stalls.into_iter().find_map(|(stall, lasted)| {
            let (timeout, interval) = match stall {
                // The node has waited before it said so.
                Stall::Fault(_) => (Duration::ZERO, interval),
                // Load does not cause this, so it does not follow the primary either.
                Stall::Blocked(_) => (STALL_TIMEOUT.max(patience), Duration::ZERO),
                Stall::NoSessions(_) | Stall::NoLog => (load.limit(STALL_TIMEOUT.max(patience)), interval),
                Stall::Unexplained => (load.limit(UNEXPLAINED_TIMEOUT.max(patience)), UNEXPLAINED_INTERVAL),
            };
            let is_due = lasted >= timeout && last.is_none_or(|ago| ago >= interval);
            let better = is_due.then(|| successor(state, led, reports, &stall))??;
            Some((stall, lasted, better))
        })?;
        (self.ended, self.has_healed) = (Some((state.epoch, now)), false);
        let secs = lasted.as_secs_f64();
        let reach = format!("{} can reach {successor}", join(witnesses.iter().copied()));
        let because = match stall {
            Stall::Fault(why) => format!("{primary} reports: {why}; {reach}"),
            Stall::NoSessions(voters) | Stall::Blocked(voters) => {
                format!("{} could open no session on {primary} for {secs:.1} s; {reach}", join(voters))
            }
            Stall::NoLog => {
                let standbys = &led.target().standbys;
                let cut: Vec<&NodeName> = standbys.iter().filter(|n| reports.is_cut(state, led, n)).collect();
                let has = if cut.len() == 1 { "has" } else { "have" };
                format!(
                    "{} {has} received no replication stream from {primary} for {secs:.1} s; {reach} but \
                     not {primary}",
                    join(cut)
                )
            }
            Stall::Unexplained => {
                format!("no standby has taken more of the log of {primary} for {secs:.1} s; {reach}")
            }
        };
        let evidence = reports.nodes.iter().map(|(n, r)| (format!("report of {n}"), describe_report(r)));
        Some(Change::BeginEpoch {
            from: state.epoch,
            epoch: state.epoch.next(),
            because,
            prefer: Some(successor),
            accept_loss: false,
            without: Some(primary.clone()),
            evidence: evidence.collect::<Evidence>(),
        })
    }

    /// Returns the stalls that the reports show, and how long each has lasted. The primary need not report.
    fn stalls<'a>(
        &mut self,
        state: &'a ClusterState,
        led: &Leadership,
        reports: StallReports<'a>,
        now: Moment,
    ) -> Vec<(Stall<'a>, Duration)> {
        let (epoch, primary) = (state.epoch, &led.primary);
        // A primary that starts, stops or hands over has limits of its own.
        let leads = reports.nodes.get(primary).is_none_or(|r| r.database == DatabaseState::Primary { epoch });
        let is_judged = leads && led.successor.is_none();
        let since = |slot: &mut Option<(Epoch, Moment)>, holds: bool| {
            slot.take_if(|_| !holds);
            holds.then(|| now.since(first_seen(slot, epoch, now)))
        };
        let [acknowledges, receives, replays] = self.progress(state, led, reports);
        let waits = is_judged && !acknowledges && reports.commits_wait(state, led);
        let waiting = since(&mut self.waiting, waits);
        // The time of a cut does not count: when it heals, the streams need a moment to return.
        let is_explained = reports.nodes.keys().all(|n| n == primary || reports.is_cut(state, led, n));
        let still = since(&mut self.still, waits && led.opened && !receives && !replays && !is_explained);
        let is_shut_out = |n: &&NodeName| reports.service(n).is_some_and(|s| s.no_sessions.contains(primary));
        let voters: Vec<&NodeName> = state.voters().filter(is_shut_out).collect();
        let shut_out = since(&mut self.shut_out, is_judged && voters.len() >= state.majority());
        let is_blocked = |n: &&NodeName| reports.service(n).is_some_and(|s| s.blocked.contains(primary));
        let unanswered: Vec<&NodeName> = state.voters().filter(is_blocked).collect();
        let blocked = since(&mut self.blocked, is_judged && unanswered.len() >= state.majority());
        let fault = reports.service(primary).and_then(|s| s.fault.as_deref()).filter(|_| is_judged);
        let all = [
            fault.map(|why| (Stall::Fault(why), Duration::ZERO)),
            waiting.map(|lasted| (Stall::NoLog, lasted)),
            shut_out.map(|lasted| (Stall::NoSessions(voters), lasted)),
            blocked.map(|lasted| (Stall::Blocked(unanswered), lasted)),
            still.map(|lasted| (Stall::Unexplained, lasted)),
        ];
        all.into_iter().flatten().collect()
    }

    /// Returns whether more was acknowledged, received and replayed than ever before in this epoch. A stream
    /// that only comes and goes is no progress.
    fn progress(&mut self, state: &ClusterState, led: &Leadership, reports: StallReports<'_>) -> [bool; 3] {
        let standbys = || led.target().standbys.iter().filter_map(|n| reports.nodes.get(n));
        let received = |r: &&NodeReport| r.position.map_or(0, |p| p.offset);
        let present = [
            reports.acknowledged(led).unwrap_or(0),
            standbys().map(received).fold(0, u64::saturating_add),
            standbys().map(|r| received(r).saturating_sub(r.replay_lag)).fold(0, u64::saturating_add),
        ];
        if self.furthest.0 != state.epoch {
            self.furthest = (state.epoch, present);
        }
        let mut moved = [false; 3];
        for ((moved, most), present) in moved.iter_mut().zip(&mut self.furthest.1).zip(present) {
            (*moved, *most) = (present > *most, present.max(*most));
        }
        moved
    }
}

impl<'a> StallReports<'a> {
    fn service(self, node: &NodeName) -> Option<&'a ServiceReport> {
        self.services.get(node).filter(|_| self.nodes.contains_key(node))
    }

    /// Returns why `node` could not serve as the primary, if a report says so.
    pub(crate) fn obstacle(self, node: &NodeName) -> Option<String> {
        let misses = |s: &ServiceReport| s.no_sessions.contains(node) || s.no_log.contains(node);
        let from = join(self.nodes.keys().filter(|n| self.service(n).is_some_and(misses)));
        match self.service(node)?.fault.as_ref() {
            Some(fault) => Some(format!("{node} reports: {fault}")),
            None => (!from.is_empty()).then(|| format!("{from} can't reach {node}: see `trine status`")),
        }
    }

    fn is_all_well(self, state: &ClusterState, led: &Leadership) -> bool {
        let works = |n: &NodeName| {
            self.nodes.get(n).is_some_and(|r| *n == led.primary || is_streaming(r, state.epoch))
                && self.service(n).is_some()
                && self.obstacle(n).is_none()
        };
        led.opened && state.voters().all(works)
    }

    /// The offset up to which the primary has enough acknowledgements.
    fn acknowledged(self, led: &Leadership) -> Option<u64> {
        let (rule, own) = (led.target(), self.nodes.get(&led.primary)?);
        let mut offsets: Vec<u64> =
            rule.standbys.iter().filter_map(|n| Some(own.standbys.get(n)?.offset)).collect();
        offsets.sort_unstable_by_key(|offset| Reverse(*offset));
        offsets.get(rule.acks.checked_sub(1)?).copied()
    }

    /// Whether too few standbys stream, or the primary has log that too few have acknowledged. A standby that
    /// does not report may stream.
    fn commits_wait(self, state: &ClusterState, led: &Leadership) -> bool {
        let rule = led.target();
        let streams = |n: &&NodeName| self.nodes.get(*n).is_none_or(|r| is_streaming(r, state.epoch));
        let is_measured = self.service(&led.primary).is_some_and(|s| s.shows_progress);
        let end = self.nodes.get(&led.primary).and_then(|r| r.position).filter(|_| is_measured);
        let is_ahead = end.is_some_and(|end| self.acknowledged(led).is_none_or(|acked| acked < end.offset));
        rule.acks > 0 && (rule.standbys.iter().filter(streams).count() < rule.acks || is_ahead)
    }

    /// Whether the network keeps `standby` from the primary's log.
    fn is_cut(self, state: &ClusterState, led: &Leadership, standby: &NodeName) -> bool {
        let primary = &led.primary;
        let lasts = |s: &ServiceReport| s.no_log.contains(primary) || s.no_sessions.contains(primary);
        // Before the epoch is open, it is usual that nothing streams: one failed attempt says too little.
        let is_idle = |r: &&NodeReport| led.opened && !is_streaming(r, state.epoch);
        self.service(standby).is_some_and(lasts)
            || self.nodes.get(standby).is_some_and(|r| is_idle(r) && !r.reaches.contains(primary))
    }

    /// Whether nothing says that `standby` is itself the reason why it takes no log. A receiver that hangs
    /// still looks connected from its own side when the primary has given it up.
    fn is_blameless(self, state: &ClusterState, led: &Leadership, standby: &NodeName) -> bool {
        let is_sent = self.nodes.get(&led.primary).is_some_and(|r| r.standbys.contains_key(standby));
        self.service(standby).is_some_and(|s| !s.is_unwell)
            && self.nodes.get(standby).is_some_and(|r| is_sent || !is_streaming(r, state.epoch))
    }
}

/// Returns the node to elect without the primary's copy, and the standbys that would commit with it. `None`:
/// without the primary's copy an election is not safe, or the new primary would do no better.
fn successor<'a>(
    state: &ClusterState,
    led: &Leadership,
    reports: StallReports<'a>,
    stall: &Stall<'_>,
) -> Option<(NodeName, Vec<&'a NodeName>)> {
    let is_standby = |r: &NodeReport| {
        // A node that can't ask the primary for its history stays sealed.
        let runs = matches!(r.database, DatabaseState::Following { .. } | DatabaseState::Sealed);
        runs && r.seen == state.epoch && r.data == CopyState::Complete
    };
    let there = || reports.nodes.iter().filter(|(n, r)| **n != led.primary && is_standby(r));
    let names: BTreeSet<NodeName> = there().map(|(n, _)| n.clone()).collect();
    if !state.rules_in_force().iter().all(|rule| rule.is_safe(&names)) {
        return None;
    }
    let mut needed = led.target().acks.max(state.settings.acks);
    if let Stall::NoSessions(_) | Stall::Blocked(_) = stall {
        needed = needed.max(state.majority() - 1);
    }
    let is_fit = |n: &NodeName, r: &NodeReport| {
        r.needs.is_none()
            && reports.service(n).is_none_or(|s| s.fault.is_none() && !s.has_slow_disk)
            && (!matches!(stall, Stall::Unexplained) || reports.is_blameless(state, led, n))
    };
    let furthest = there().map(|(_, r)| r.position).max()?;
    let candidates = there().filter(|(n, r)| {
        let may_lead = state.members.get(*n).is_some_and(|m| m.priority > 0);
        may_lead && r.position == furthest && is_fit(n, r)
    });
    let with_witnesses = candidates.map(|(successor, report)| {
        let would_do_better = |n: &NodeName, r: &NodeReport| {
            r.reaches.contains(successor)
                && reports.service(n).is_none_or(|s| !s.no_sessions.contains(successor))
                && (!matches!(stall, Stall::NoLog) || reports.is_cut(state, led, n))
        };
        let votes = |n: &NodeName| state.members.get(n).is_some_and(|m| m.voter);
        let witnesses =
            there().filter(|(n, r)| *n != successor && votes(n) && is_fit(n, r) && would_do_better(n, r));
        let rank = (Rank::of(state, successor, report), Reverse(report.replay_lag));
        (successor, rank, witnesses.map(|(n, _)| n).collect::<Vec<_>>())
    });
    let best = with_witnesses.filter(|(.., witnesses)| witnesses.len() >= needed);
    // Chooses among equals in the same way as an election.
    let best = best.max_by_key(|(successor, rank, _)| (*rank, Reverse(*successor)));
    best.map(|(successor, _, witnesses)| (successor.clone(), witnesses))
}

fn describe_report(report: &NodeReport) -> String {
    match report.reaches.is_empty() {
        true => report.database.to_string(),
        false => format!("{}, reaches {}", report.database, join(&report.reaches)),
    }
}

fn join<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    names.into_iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

//! Keeps the list of the cluster's troubles up to date. `conditions.rs` says what is wrong now. This file
//! says since when, whether it is an alarm yet, and when it is over.

mod conditions;
mod shared_links;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use self::conditions::{PresentTrouble, is_unknown, present_troubles};
use crate::command::{Change, Evidence};
use crate::report::NodeReport;
use crate::state::{ClusterState, Trouble};
use crate::trouble::TroubleCheck;
use crate::{AlarmKind, Moment, NodeName};
use crate::{ObservedCluster, SlowPart};

/// The age from which a node without a new report counts as silent. Reports come five times a second.
const MAX_REPORT_AGE: Duration = Duration::from_secs(2);

/// The least time that a trouble must last before it is recorded and investigated. A failover and the restart
/// of a connection are shorter.
const MIN_DURATION: Duration = Duration::from_secs(2);

/// How long a trouble must be away before it is over. A trouble that comes and goes is one trouble.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The pause between two changes of the figures in a trouble's text, unless the trouble becomes an alarm.
const TEXT_INTERVAL: Duration = Duration::from_secs(30);

/// The time that counts between two steps at most. After a longer pause, nobody knows what was in between.
const MAX_STEP: Duration = Duration::from_secs(5);

/// The number of failed checks that the event of an alarm contains.
const CHECKS_IN_EVENT: usize = 8;

/// Finds the cluster's troubles. Runs on the leader of consensus, about once a second.
///
/// A new leader begins with an empty memory. The troubles themselves are in the cluster's state, so the new
/// leader continues them; only their alarms may come later.
#[derive(Debug, Default)]
pub struct TroubleMonitor {
    /// What this monitor remembers of each trouble, by id.
    seen: BTreeMap<String, Sighting>,
    /// When the last step was.
    stepped: Option<Moment>,
}

/// What the monitor remembers of a trouble.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    first: Moment,
    last: Moment,
    /// How long the trouble was there, without the pauses of a trouble that comes and goes.
    lasted: Duration,
    /// When the text was last changed.
    told: Moment,
}

impl Sighting {
    fn new(now: Moment) -> Self {
        Self { first: now, last: now, lasted: Duration::ZERO, told: now }
    }
}

impl TroubleMonitor {
    /// Returns the changes to propose next. `wall_ms` is the wall clock in milliseconds since the Unix epoch,
    /// for people to read. A change that is repeated, or that comes too late, is refused.
    pub fn step(
        &mut self,
        state: &ClusterState,
        cluster: &ObservedCluster,
        now: Moment,
        wall_ms: u64,
    ) -> Vec<Change> {
        let before = self.stepped.replace(now);
        let fresh = cluster.fresh_reports(state, now, MAX_REPORT_AGE);
        let mut present = present_troubles(state, &cluster.group, &cluster.problems, &fresh, &cluster.slow);
        for (node, part) in &cluster.slow_parts {
            present.entry(AlarmKind::Slow.id_for(node)).and_modify(|slow| slow.part = Some(*part));
        }
        shared_links::merge_links(state, &mut present);
        let mut changes = Vec::new();
        // The state has a limited number of troubles, so the worst ones come first.
        let mut worst_first: Vec<&PresentTrouble> = present.values().collect();
        worst_first.sort_by_key(|trouble| Reverse(trouble.severity));
        for trouble in worst_first {
            let seen = self.seen.entry(trouble.id.clone()).or_insert_with(|| Sighting::new(now));
            if before == Some(seen.last) {
                seen.lasted += now.since(seen.last).min(MAX_STEP);
            }
            seen.last = now;
            match state.troubles.get(&trouble.id) {
                Some(known) => {
                    changes.extend(changes_of(known, trouble, seen, evidence_of(state, &fresh), now, wall_ms))
                }
                None => changes.extend(begin(trouble, seen, evidence_of(state, &fresh), now, wall_ms)),
            }
        }
        for (id, known) in state.troubles.iter().filter(|(id, _)| !present.contains_key(*id)) {
            let seen = self.seen.entry(id.clone()).or_insert_with(|| Sighting::new(now));
            if is_unknown(id, state, &fresh) {
                seen.last = now;
            }
            let quiet = now.since(seen.last);
            let has_left = known.about.as_ref().is_some_and(|node| !state.members.contains_key(node));
            if quiet >= QUIET_TIME || has_left {
                let lasted_ms = wall_ms.saturating_sub(known.since_ms).saturating_sub(millis(quiet));
                changes.push(Change::EndTrouble { id: id.clone(), since_ms: known.since_ms, lasted_ms });
            }
        }
        self.seen.retain(|id, seen| state.troubles.contains_key(id) || now.since(seen.last) < QUIET_TIME);
        changes
    }
}

/// Returns the changes that record a new trouble, once it has lasted long enough.
fn begin(
    trouble: &PresentTrouble,
    seen: &Sighting,
    mut evidence: Evidence,
    now: Moment,
    wall_ms: u64,
) -> Vec<Change> {
    // A trouble that may last for minutes need not be recorded after seconds.
    let begins_after = trouble.alarm_after.min(MIN_DURATION.max(trouble.alarm_after / 10));
    if seen.lasted < begins_after {
        return Vec::new();
    }
    let since_ms = wall_ms.saturating_sub(millis(now.since(seen.first)));
    let id = trouble.id.clone();
    evidence.extend(trouble.part.map(|part| (Trouble::PART.to_owned(), part.as_str().to_owned())));
    let raised = (seen.lasted >= trouble.alarm_after).then(|| Change::RaiseTrouble {
        id: id.clone(),
        since_ms,
        at_ms: wall_ms,
        evidence: evidence.clone(),
    });
    let (about, severity, text) = (trouble.about.clone(), trouble.severity, trouble.text.clone());
    let begun = Change::BeginTrouble { id, about, severity, text, since_ms, evidence };
    std::iter::once(begun).chain(raised).collect()
}

/// Returns the changes of a trouble that is in the state already: its text, and whether it is an alarm.
fn changes_of(
    known: &Trouble,
    trouble: &PresentTrouble,
    seen: &mut Sighting,
    present: Evidence,
    now: Moment,
    wall_ms: u64,
) -> Vec<Change> {
    let (id, since_ms) = (trouble.id.clone(), known.since_ms);
    let mut changes = Vec::new();
    let is_due = known.alarm_since_ms.is_none() && seen.lasted >= trouble.alarm_after;
    let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let pause = if words(&known.text) == words(&trouble.text) { TEXT_INTERVAL } else { MIN_DURATION };
    let mut checks = Vec::new();
    let new_part = trouble.part.map(SlowPart::as_str).filter(|part| known.part() != Some(part));
    if let Some((part, node)) = new_part.zip(trouble.about.clone()) {
        checks.push(TroubleCheck { node, check: Trouble::PART.to_owned(), ok: false, text: part.to_owned() });
        let others = known.checks.iter().filter(|other| other.check != Trouble::PART);
        checks.extend(others.take(TroubleCheck::MAX_COUNT - 1).cloned());
    }
    if !checks.is_empty() || (known.text != trouble.text && (is_due || now.since(seen.told) >= pause)) {
        seen.told = now;
        let text = Some(trouble.text.clone());
        changes.push(Change::UpdateTrouble { id: id.clone(), since_ms, text, checks });
    }
    if is_due {
        let failed = known.checks.iter().filter(|check| !check.ok).take(CHECKS_IN_EVENT);
        let failed = failed.map(|c| (format!("{}, seen from {}", c.check, c.node), c.text.clone()));
        // The controller begins its troubles without evidence.
        let evidence = if known.evidence.is_empty() { present } else { known.evidence.clone() };
        let evidence = evidence.into_iter().chain(failed).collect();
        changes.push(Change::RaiseTrouble { id, since_ms, at_ms: wall_ms, evidence });
    }
    changes
}

/// Returns what each node reports about its database.
fn evidence_of(state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> Evidence {
    let said = |n: &NodeName| fresh.get(n).map_or_else(|| "none".to_owned(), |r| r.database.to_string());
    state.members.keys().map(|n| (format!("report of {n}"), said(n))).collect()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

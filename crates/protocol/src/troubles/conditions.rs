//! What is wrong with the cluster now, from its state and the reports of its nodes.
//!
//! The ids are stable: programs that handle alarms know them. A text may change while its trouble lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::goal::{SyncSetting, sync_setting};
use crate::problem::{AlarmKind, NO_PRIMARY, NOT_OPEN, Problem, Scope, TOO_FEW_STANDBYS};
use crate::report::{CopyState, NodeReport, is_streaming};
use crate::state::{ClusterState, cut_text};
use crate::trouble::TroubleSeverity;
use crate::{LateWrites, NodeName, Record as _, Site, SiteStage, SlowPart, SlowVerdicts};

/// The delay of the alarm about a link that is only slow. Peaks of load are shorter.
const SLOW_FOR: Duration = Duration::from_secs(180);
/// The same for a standby under repair. The copy of a small database takes less.
const REPAIR_FOR: Duration = Duration::from_secs(300);

/// The problems in the report of each node.
pub(super) type Problems = BTreeMap<NodeName, Vec<Problem>>;

/// The number of problems of one node that count.
const MAX_PROBLEMS: usize = 20;

/// Something that is wrong now.
#[derive(Debug)]
pub(super) struct PresentTrouble {
    pub(super) id: String,
    pub(super) about: Option<NodeName>,
    pub(super) severity: TroubleSeverity,
    /// How long the trouble must last before it becomes an alarm.
    pub(super) alarm_after: Duration,
    pub(super) part: Option<SlowPart>,
    pub(super) text: String,
}

impl PresentTrouble {
    fn new(kind: AlarmKind, text: &str) -> Self {
        let (row, text) = (kind.facts(), cut_text(text).to_owned());
        let id = row.id.to_owned();
        Self { id, about: None, severity: row.severity, alarm_after: row.delay, part: None, text }
    }

    pub(super) fn of(kind: AlarmKind, node: &NodeName, text: &str) -> Self {
        let text = format!("{node}: {text}");
        Self { id: kind.id_for(node), about: Some(node.clone()), ..Self::new(kind, &text) }
    }

    fn between(kind: AlarmKind, a: &NodeName, b: &NodeName, text: &str) -> Self {
        Self { id: pair_id(kind, a, b), ..Self::new(kind, text) }
    }
}

pub(super) fn pair_id(kind: AlarmKind, a: &NodeName, b: &NodeName) -> String {
    format!("{}/{}", kind.id_for(a.min(b)), a.max(b))
}

/// Returns everything that is wrong now, by id. `fresh` contains the reports of the nodes that are not
/// silent.
pub(super) fn present_troubles(
    state: &ClusterState,
    group: &BTreeSet<NodeName>,
    problems: &Problems,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    slow: &SlowVerdicts,
) -> BTreeMap<String, PresentTrouble> {
    let mut found: Vec<PresentTrouble> =
        state.held_troubles().map(|(name, text)| controller_alarm(state, name, text)).collect();
    found.extend(missing_primary(state));
    found.extend(lasting_caution(state));
    let late = LateWrites::of(state).filter(|late| late.cluster_id == state.cluster_id);
    found.extend(late.map(|late| PresentTrouble::new(AlarmKind::TwoWriters, &late.text)));
    found.extend(waiting_commits(state, fresh));
    found.extend(state.members.keys().filter_map(|node| missing_node(state, group, fresh, node)));
    for (node, problems) in problems.iter().filter(|(node, _)| fresh.contains_key(*node)) {
        let problems = problems.iter().take(MAX_PROBLEMS);
        found.extend(problems.filter_map(|problem| reported_problem(state, fresh, node, problem)));
    }
    found.extend(slow.nodes.iter().map(|(node, text)| PresentTrouble::of(AlarmKind::Slow, node, text)));
    for ([a, b], figures) in &slow.links {
        let link = PresentTrouble::between(AlarmKind::Link, a, b, &format!("between {a} and {b}, {figures}"));
        found.push(PresentTrouble { alarm_after: SLOW_FOR, ..link });
    }
    let mut by_id = BTreeMap::new();
    for trouble in found {
        // The alarms of the controller come first, because their texts say most.
        by_id.entry(trouble.id.clone()).or_insert(trouble);
    }
    // These troubles say why the writer endpoint serves nobody.
    let is_cause = |id: &&str| by_id.get(*id).is_some_and(|t| t.severity == TroubleSeverity::Critical);
    if [NO_PRIMARY, NOT_OPEN, TOO_FEW_STANDBYS, AlarmKind::LastSurvivor.facts().id].iter().any(is_cause) {
        by_id.remove(AlarmKind::WriterEndpoint.facts().id);
        by_id.remove(AlarmKind::ReadOnly.facts().id);
    }
    // Whoever is paged only for critical alarms must learn who holds the connections.
    let full = state.primary().and_then(|primary| by_id.get(&AlarmKind::Connections.id_for(primary)));
    if let Some(full) = full.map(|trouble| trouble.text.clone())
        && let Some(failing) = by_id.get_mut(AlarmKind::WriterEndpoint.facts().id)
    {
        failing.text = cut_text(&format!("{}. {full}", failing.text)).to_owned();
    }
    by_id
}

impl ClusterState {
    /// Returns the ids of the troubles that are away, and only stay in case they come back. `fresh` are the
    /// recent reports, and `problems` the problems in them.
    #[must_use]
    pub fn ending(&self, fresh: &BTreeMap<NodeName, &NodeReport>, problems: &Problems) -> BTreeSet<String> {
        // A silent node may be the one that knows of a trouble.
        if !self.members.keys().all(|node| fresh.contains_key(node)) {
            return BTreeSet::new();
        }
        let present = present_troubles(self, &BTreeSet::new(), problems, fresh, &SlowVerdicts::default());
        let is_away = |id: &&String| {
            // Reports do not say what is slow.
            !matches!(AlarmKind::of(id), AlarmKind::Slow | AlarmKind::Link)
                && !present.contains_key(*id)
                && !is_unknown(id, self, fresh)
        };
        self.troubles.keys().filter(is_away).cloned().collect()
    }
}

/// Returns `true` if the reports can't say whether this trouble is over: a node that the trouble names is
/// silent, or there is no open primary that a standby could follow, or that knows whether the copies differ.
pub(super) fn is_unknown(id: &str, state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> bool {
    let kind = AlarmKind::of(id);
    if matches!(kind, AlarmKind::AgentUnreachable | AlarmKind::NotJoined | AlarmKind::Slow) {
        return false;
    }
    // The reports of a lossy node come and go, and its own trouble says so.
    let is_gone = |n: &NodeName| !fresh.contains_key(n) && state.slow_part(n) != Some(SlowPart::Network);
    let is_silent = |node: &str| state.members.keys().any(|n| n.as_str() == node && is_gone(n));
    let has_primary = state.is_open() && state.primary().is_some_and(|primary| fresh.contains_key(primary));
    id.split('/').skip(1).any(is_silent)
        || (kind == AlarmKind::StandbyLost && !state.is_open())
        || (kind == AlarmKind::CopiesDiffer && !has_primary)
}

/// Returns the trouble for an alarm of the controller. The controller has its own reasons to raise the alarm
/// early, and people need not hear of it at once.
fn controller_alarm(state: &ClusterState, name: &str, text: &str) -> PresentTrouble {
    let severity = state.severity_of(name);
    // While commits go on, it is no more urgent than a lost standby.
    let like =
        if severity == TroubleSeverity::Warning { AlarmKind::StandbyLost } else { AlarmKind::of(name) };
    PresentTrouble { id: name.to_owned(), severity, ..PresentTrouble::new(like, text) }
}

fn missing_primary(state: &ClusterState) -> Option<PresentTrouble> {
    let epoch = state.epoch;
    match state.site().filter(Site::holds_elections) {
        Some(site) if matches!(site.stage, SiteStage::Following | SiteStage::Cancelled) => return None,
        Some(site) if state.leadership().is_none() => {
            return Some(controller_alarm(state, NO_PRIMARY, site.text()));
        }
        _ => {}
    }
    match state.leadership() {
        None => Some(controller_alarm(state, NO_PRIMARY, &format!("epoch {epoch} has no primary yet"))),
        Some(led) if !state.is_open() => {
            let text = format!("{} is not open in epoch {epoch} yet", led.primary);
            Some(controller_alarm(state, NOT_OPEN, &text))
        }
        Some(_) => None,
    }
}

/// Caution may hold the very replacement that would end it, so it calls a person while a node is in trouble.
fn lasting_caution(state: &ClusterState) -> Option<PresentTrouble> {
    let why = state.restraints.caution.as_ref()?;
    let node = state.members.keys().find(|node| state.is_in_trouble(node))?;
    let text = format!(
        "nothing is replaced or moved for {node}, because the cluster is cautious ({why}): repair {node}, or \
         run `trine resume`"
    );
    Some(PresentTrouble::new(AlarmKind::Caution, &text))
}

/// Returns the trouble that fewer standbys stream than must acknowledge.
fn waiting_commits(state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> Option<PresentTrouble> {
    let led = state.leadership().filter(|_| state.is_open())?;
    let own = fresh.get(&led.primary)?;
    let streams = |n: &&NodeName| {
        own.standbys.contains_key(*n) && fresh.get(*n).is_some_and(|r| is_streaming(r, state.epoch))
    };
    let (there, needed) = match sync_setting(state, led.target()) {
        SyncSetting::Alone => return None,
        SyncSetting::Wait => (0, state.settings.acks),
        SyncSetting::Any { acks, standbys } => (standbys.iter().filter(streams).count(), acks),
    };
    let text =
        format!("commits wait: {there} standbys receive the primary's log, and {needed} must acknowledge");
    (there < needed).then(|| controller_alarm(state, TOO_FEW_STANDBYS, &text))
}

/// Returns the trouble of a member that does not report, or that does not follow the primary.
fn missing_node(
    state: &ClusterState,
    group: &BTreeSet<NodeName>,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    node: &NodeName,
) -> Option<PresentTrouble> {
    let of = |kind, text| PresentTrouble::of(kind, node, text);
    let Some(report) = fresh.get(node) else {
        return Some(if group.contains(node) {
            of(AlarmKind::AgentUnreachable, "no report from its agent")
        } else {
            of(AlarmKind::NotJoined, "its agent has not joined the cluster: start the agent, or see its log")
        });
    };
    if !state.is_open() || state.primary() == Some(node) || is_streaming(report, state.epoch) {
        return None;
    }
    if report.data == CopyState::Complete && report.needs.is_none() {
        return Some(of(AlarmKind::StandbyLost, "its database does not receive the primary's log"));
    }
    let repair = of(AlarmKind::StandbyLost, "its copy of the data is missing, or is being repaired");
    Some(PresentTrouble { alarm_after: REPAIR_FOR, ..repair })
}

/// Returns the trouble for a problem that `node` reports.
fn reported_problem(
    state: &ClusterState,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    node: &NodeName,
    Problem { kind, other, text }: &Problem,
) -> Option<PresentTrouble> {
    match (kind.facts().scope, other) {
        (Scope::Cluster, _) => Some(PresentTrouble::new(*kind, text)),
        (_, Some(other)) if !state.members.contains_key(other) => None,
        // If the other node is silent, that is the trouble.
        (Scope::Pair, Some(other)) if !fresh.contains_key(other) => None,
        (Scope::Pair, Some(other)) => {
            Some(PresentTrouble::between(*kind, node, other, &format!("{node}: {text}")))
        }
        _ => Some(PresentTrouble::of(*kind, other.as_ref().unwrap_or(node), text)),
    }
}

//! What is wrong with the cluster now, from its state and the reports of its nodes.
//!
//! The ids are stable: programs that handle alarms know them. A text may change while its trouble lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::ObservedCluster;
use crate::controller::{NO_PRIMARY, NOT_OPEN, TOO_FEW_STANDBYS};
use crate::goal::{SyncSetting, sync_setting};
use crate::report::{CopyState, NodeReport, is_streaming};
use crate::state::{ClusterState, Trouble, cut_text};
use crate::trouble::{NodeProblem, ProblemKind, TroubleSeverity};
use crate::{LateWrites, NodeName, Record as _, Site, SiteStage, SlowPart, SlowVerdicts};

// After these times, a trouble becomes an alarm.

/// A person should know at once.
const AT_ONCE: Duration = Duration::ZERO;
/// A failover takes about a second.
const NO_PRIMARY_FOR: Duration = Duration::from_secs(5);
/// Clients give up after about this time.
const COMMITS_WAIT_FOR: Duration = Duration::from_secs(30);
/// A machine restarts within this time, or needs a person.
pub(super) const MISSING_FOR: Duration = Duration::from_secs(60);
/// Peaks of load are shorter.
const SLOW_FOR: Duration = Duration::from_secs(180);
/// The copy of a small database takes less.
const REPAIR_FOR: Duration = Duration::from_secs(300);

pub(super) const AGENT_UNREACHABLE: &str = "agent-unreachable";
const NOT_JOINED: &str = "not-joined";
pub(super) const STANDBY_LOST: &str = "standby-lost";
pub(crate) const LINK: &str = "link";
pub(crate) const DISK_FAILS: &str = "disk-fails";
const SLOW: &str = "slow";
const COPIES_DIFFER: &str = "copies-differ";
const WRITER_ENDPOINT: &str = "writer-endpoint";

/// The number of problems of one node that count. There are fewer kinds.
const MAX_PROBLEMS: usize = 20;

/// Something that is wrong now.
#[derive(Debug)]
pub(super) struct PresentTrouble {
    pub(super) id: String,
    pub(super) about: Option<NodeName>,
    pub(super) severity: TroubleSeverity,
    /// How long the trouble must last before it becomes an alarm.
    pub(super) alarm_after: Duration,
    pub(super) text: String,
}

impl PresentTrouble {
    fn new(id: String, severity: TroubleSeverity, alarm_after: Duration, text: &str) -> Self {
        Self { id, about: None, severity, alarm_after, text: cut_text(text).to_owned() }
    }

    /// A trouble of one node.
    pub(super) fn of(
        kind: &str,
        node: &NodeName,
        severity: TroubleSeverity,
        alarm_after: Duration,
        text: &str,
    ) -> Self {
        let text = format!("{node}: {text}");
        Self {
            about: Some(node.clone()),
            ..Self::new(format!("{kind}/{node}"), severity, alarm_after, &text)
        }
    }
}

/// Returns everything that is wrong now, by id. `fresh` contains the reports of the nodes that are not
/// silent.
pub(super) fn present_troubles(
    state: &ClusterState,
    cluster: &ObservedCluster,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    slow: &SlowVerdicts,
) -> BTreeMap<String, PresentTrouble> {
    let mut found: Vec<PresentTrouble> =
        state.held_troubles().map(|(name, text)| controller_alarm(state, name, text)).collect();
    found.extend(missing_primary(state));
    found.extend(lasting_caution(state));
    found.extend(LateWrites::of(state).filter(|late| late.cluster_id == state.cluster_id).map(|late| {
        PresentTrouble::new("two-writers".to_owned(), TroubleSeverity::Critical, AT_ONCE, &late.text)
    }));
    found.extend(waiting_commits(state, fresh));
    found.extend(state.members.keys().filter_map(|node| missing_node(state, cluster, fresh, node)));
    for (node, problems) in cluster.problems.iter().filter(|(node, _)| fresh.contains_key(*node)) {
        let problems = problems.iter().take(MAX_PROBLEMS);
        found.extend(problems.filter_map(|problem| reported_problem(state, fresh, node, problem)));
    }
    // The rule for slow nodes has waited long enough.
    let warning = TroubleSeverity::Warning;
    found
        .extend(slow.nodes.iter().map(|(node, text)| PresentTrouble::of(SLOW, node, warning, AT_ONCE, text)));
    for ([a, b], figures) in &slow.links {
        let text = format!("between {a} and {b}, {figures}");
        found.push(PresentTrouble::new(format!("{LINK}/{a}/{b}"), warning, SLOW_FOR, &text));
    }
    let mut by_id = BTreeMap::new();
    for trouble in found {
        // The alarms of the controller come first, because their texts say most.
        by_id.entry(trouble.id.clone()).or_insert(trouble);
    }
    // These troubles say why the writer endpoint serves nobody.
    let is_cause = |id: &&str| by_id.get(*id).is_some_and(|t| t.severity == TroubleSeverity::Critical);
    if [NO_PRIMARY, NOT_OPEN, TOO_FEW_STANDBYS].iter().any(is_cause) {
        by_id.remove(WRITER_ENDPOINT);
    }
    by_id
}

/// Returns the ids of the troubles that are away, and only stay in case they come back. `fresh` are the
/// recent reports, and `problems` the problems in them.
#[must_use]
pub fn ending_troubles(
    state: &ClusterState,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    problems: BTreeMap<NodeName, Vec<NodeProblem>>,
) -> BTreeSet<String> {
    // A silent node may be the one that knows of a trouble.
    if !state.members.keys().all(|node| fresh.contains_key(node)) {
        return BTreeSet::new();
    }
    let cluster = ObservedCluster { problems, ..ObservedCluster::default() };
    let present = present_troubles(state, &cluster, fresh, &SlowVerdicts::default());
    let is_away = |id: &&String| {
        // Reports do not say what is slow.
        !matches!(id.split('/').next(), Some(SLOW | LINK))
            && !present.contains_key(*id)
            && !is_unknown(id, state, fresh)
    };
    state.troubles.keys().filter(is_away).cloned().collect()
}

/// Returns `true` if the reports can't say whether this trouble is over: a node that the trouble names is
/// silent, or there is no open primary that a standby could follow, or that knows whether the copies differ.
pub(super) fn is_unknown(id: &str, state: &ClusterState, fresh: &BTreeMap<NodeName, &NodeReport>) -> bool {
    let mut parts = id.split('/');
    let kind = parts.next().unwrap_or_default();
    if [AGENT_UNREACHABLE, NOT_JOINED, SLOW].contains(&kind) {
        return false;
    }
    // The reports of a lossy node come and go, and its own trouble says so.
    let is_gone = |n: &NodeName| !fresh.contains_key(n) && state.slow_part(n) != Some(SlowPart::Network);
    let is_silent = |node: &str| state.members.keys().any(|n| n.as_str() == node && is_gone(n));
    let has_primary = state.is_open() && state.primary().is_some_and(|primary| fresh.contains_key(primary));
    parts.any(is_silent)
        || (kind == STANDBY_LOST && !state.is_open())
        || (kind == COPIES_DIFFER && !has_primary)
}

/// Returns the nodes whose copies differ from the others, with one sentence each, as the latest primary has
/// reported it. A new primary continues with these differences until it has compared the copies itself.
#[must_use]
pub fn differing_copies(state: &ClusterState) -> BTreeMap<NodeName, String> {
    let differs = |(id, trouble): (&String, &Trouble)| {
        let node = trouble.about.as_ref().filter(|_| id.split('/').next() == Some(COPIES_DIFFER))?;
        let text = trouble.text.strip_prefix(&format!("{node}: ")).unwrap_or(&trouble.text);
        Some((node.clone(), text.to_owned()))
    };
    state.troubles.iter().filter_map(differs).collect()
}

/// Returns the trouble for an alarm of the controller. The controller has its own reasons to raise the alarm
/// early, and people need not hear of it at once.
fn controller_alarm(state: &ClusterState, name: &str, text: &str) -> PresentTrouble {
    let severity = state.severity_of(name);
    let alarm_after = match name {
        _ if severity == TroubleSeverity::Warning => MISSING_FOR,
        NO_PRIMARY => NO_PRIMARY_FOR,
        NOT_OPEN | TOO_FEW_STANDBYS => COMMITS_WAIT_FOR,
        _ => AT_ONCE,
    };
    PresentTrouble::new(name.to_owned(), severity, alarm_after, text)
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
    Some(PresentTrouble::new("caution".to_owned(), TroubleSeverity::Warning, MISSING_FOR, &text))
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
    cluster: &ObservedCluster,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    node: &NodeName,
) -> Option<PresentTrouble> {
    let of = |kind, alarm_after, text| {
        Some(PresentTrouble::of(kind, node, TroubleSeverity::Warning, alarm_after, text))
    };
    let Some(report) = fresh.get(node) else {
        return if cluster.group.contains(node) {
            of(AGENT_UNREACHABLE, MISSING_FOR, "no report from its agent")
        } else {
            of(
                NOT_JOINED,
                MISSING_FOR,
                "its agent has not joined the cluster: start the agent, or see its log",
            )
        };
    };
    if !state.is_open() || state.primary() == Some(node) || is_streaming(report, state.epoch) {
        return None;
    }
    if report.data == CopyState::Complete && report.needs.is_none() {
        of(STANDBY_LOST, MISSING_FOR, "its database does not receive the primary's log")
    } else {
        of(STANDBY_LOST, REPAIR_FOR, "its copy of the data is missing, or is being repaired")
    }
}

/// Returns the trouble for a problem that `node` reports.
fn reported_problem(
    state: &ClusterState,
    fresh: &BTreeMap<NodeName, &NodeReport>,
    node: &NodeName,
    problem: &NodeProblem,
) -> Option<PresentTrouble> {
    use TroubleSeverity::{Critical, Warning};
    let (kind, severity, alarm_after) = match problem.kind {
        ProblemKind::GoalFails => ("goal-fails", Warning, MISSING_FOR),
        ProblemKind::CannotLead => ("cannot-lead", Warning, MISSING_FOR),
        // The engine has waited long enough before it reported these two.
        ProblemKind::Database => ("database", Warning, AT_ONCE),
        ProblemKind::ReplayStuck => ("replay-stuck", Warning, AT_ONCE),
        ProblemKind::NotReady => ("database-not-ready", Warning, MISSING_FOR),
        ProblemKind::Unwell => ("database-unwell", Warning, MISSING_FOR),
        ProblemKind::Disk => (DISK_FAILS, Warning, MISSING_FOR),
        ProblemKind::DiskSpace => ("disk-space", Critical, AT_ONCE),
        ProblemKind::DiskMissing => ("disk-missing", Warning, AT_ONCE),
        ProblemKind::Lag => ("lag", Warning, SLOW_FOR),
        ProblemKind::Link => (LINK, Warning, MISSING_FOR),
        ProblemKind::MemberLists => ("member-lists", Warning, MISSING_FOR),
        ProblemKind::Settings => ("settings-differ", Warning, MISSING_FOR),
        ProblemKind::CopiesDiffer => (COPIES_DIFFER, Critical, AT_ONCE),
        ProblemKind::Notifications => ("notifications-waiting", Warning, MISSING_FOR),
        ProblemKind::Rollout => ("rollout-stopped", Warning, SLOW_FOR),
        ProblemKind::Replacement => ("replacement-stopped", Warning, AT_ONCE),
        ProblemKind::DnsUpdate => ("dns-update-fails", Warning, MISSING_FOR),
        ProblemKind::WriterEndpoint => (WRITER_ENDPOINT, Critical, MISSING_FOR),
        ProblemKind::CertificateExpiry => ("certificate-expiry", Warning, AT_ONCE),
        ProblemKind::CertificateExpiryClose => ("certificate-expiry-close", Critical, AT_ONCE),
        ProblemKind::CertificateFiles => ("certificate-files", Warning, MISSING_FOR),
        ProblemKind::Store => ("store", Warning, MISSING_FOR),
        ProblemKind::Replicas => ("replicas", Warning, MISSING_FOR),
        ProblemKind::Autoscaling => ("autoscaling", Warning, MISSING_FOR),
        ProblemKind::Other if problem.text.starts_with(NodeProblem::EXPOSED_ACCOUNTS) => {
            return Some(PresentTrouble::new("exposed-accounts".to_owned(), Warning, AT_ONCE, &problem.text));
        }
        ProblemKind::Other if problem.text.starts_with(NodeProblem::TWO_WRITERS) => {
            return Some(PresentTrouble::new("two-writers".to_owned(), Critical, AT_ONCE, &problem.text));
        }
        ProblemKind::Other => ("other", Warning, MISSING_FOR),
    };
    if matches!(
        problem.kind,
        ProblemKind::Notifications
            | ProblemKind::Rollout
            | ProblemKind::Replacement
            | ProblemKind::DnsUpdate
            | ProblemKind::WriterEndpoint
            | ProblemKind::Replicas
            | ProblemKind::Autoscaling
    ) {
        // Whichever node reports this, it is a trouble of the cluster.
        return Some(PresentTrouble::new(kind.to_owned(), severity, alarm_after, &problem.text));
    }
    let Some(other) = &problem.other else {
        return Some(PresentTrouble::of(kind, node, severity, alarm_after, &problem.text));
    };
    if !state.members.contains_key(other) {
        return None;
    }
    if matches!(problem.kind, ProblemKind::CopiesDiffer | ProblemKind::DiskMissing) {
        return Some(PresentTrouble::of(kind, other, severity, alarm_after, &problem.text));
    }
    // Both nodes may report the problem between them: this is one trouble. If the other node is silent, that
    // is the trouble.
    fresh.contains_key(other).then(|| {
        let (first, second) = if node < other { (node, other) } else { (other, node) };
        let text = format!("{node}: {}", problem.text);
        PresentTrouble::new(format!("{kind}/{first}/{second}"), severity, alarm_after, &text)
    })
}

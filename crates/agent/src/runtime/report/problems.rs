//! The problems that this node reports.

use std::time::Duration;

use trine_engine_core::{Finding, Inspection, OffsetUnit, ProcessState, Role};
use trine_platform::{shorten, strip_os_error_codes};
use trine_protocol::{AlarmKind, CopyState, NodeName, Problem, SlowPart, TroubleSeverity};

use crate::failover;
use crate::features::store::{claim_problem, waiting_answers};
use crate::features::{availability, notifications, verify};
use crate::runtime::node::Node;
use crate::shared::{ProblemSource, ReconcilerState, lag_seconds};

/// From this age on, the data that readers see counts as old.
const MAX_LAG: Duration = Duration::from_secs(60);

/// A seal that takes longer than this is explained to people.
const SLOW_SEAL: Duration = Duration::from_secs(2);

/// After this time without work, a replay is not worth waiting for.
const MAX_STANDSTILL: Duration = Duration::from_secs(60);

/// A database that has not answered for this time hangs, and is not just busy.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// The maximum length of a problem's text in a report, in bytes. Each report goes to every node.
const MAX_TEXT_BYTES: usize = 500;

/// Leaves out the problems of a database that has only stopped because the claim is not renewed.
fn without_effects(node: &Node, mut problems: Vec<Problem>) -> Vec<Problem> {
    use AlarmKind::{CannotLead, GoalFails, Lag, NotReady, WriterEndpoint};
    if claim_problem(node).is_some() {
        problems.retain(|p| !matches!(p.kind, CannotLead | GoalFails | Lag | NotReady | WriterEndpoint));
    }
    problems
}

/// Whether the node still applies its log, and nothing says that it will fail.
pub(super) fn is_applying(node: &Node, seen: &Inspection, reconciler: &ReconcilerState) -> bool {
    waits_for_replay(node, seen, reconciler) && !stands_still(node, seen, reconciler)
}

/// Whether the replay for a seal has stopped. A database that starts shows its progress only by its work.
fn stands_still(node: &Node, seen: &Inspection, reconciler: &ReconcilerState) -> bool {
    let moved = reconciler.seal_began.unwrap_or_default().max(node.strain.last_work());
    let is_idle = node.clock.now().since(moved) > MAX_STANDSTILL;
    is_idle && (seen.process == ProcessState::Starting || seen.alarm.is_some())
}

fn waits_for_replay(node: &Node, seen: &Inspection, reconciler: &ReconcilerState) -> bool {
    let state = node.state();
    let is_sealing = reconciler.sealed == Some((state.epoch, None))
        && state.leadership().is_none()
        && reconciler.seal_began.is_some_and(|began| node.clock.now().since(began) >= SLOW_SEAL);
    let works = seen.process != ProcessState::Stopped && seen.silent < node.clock.patient(MAX_SILENCE);
    seen.copy == CopyState::Complete
        && (seen.applying.is_some() || (is_sealing && works && reconciler.problem.is_none()))
}

fn apply_progress(unit: OffsetUnit, seen: &Inspection) -> String {
    let left = seen.received.zip(seen.replayed).map_or(0, |(got, done)| got.saturating_sub(done));
    let bytes =
        (unit == OffsetUnit::Bytes && left > 0).then(|| format!("{} KiB are left", left.div_ceil(1024)));
    let progress = seen.applying.clone().or(bytes).map(|text| format!(" ({text})")).unwrap_or_default();
    format!("it still applies its log{progress}: wait, because a restart only makes this take longer")
}

pub(super) fn damage(node: &Node) -> Option<String> {
    node.damage().map(|what| format!("its copy is damaged: {what}"))
}

/// The problems of this node alone, the most important first. `trine status` shows the first one beside the
/// node.
pub(super) fn own_problems(node: &Node, seen: &Inspection, reconciler: &ReconcilerState) -> Vec<Problem> {
    if let Some(missing) = node.disks.missing.borrow().as_ref() {
        // Any other problem would be an effect of this one.
        return vec![Problem::new(AlarmKind::DiskMissing, missing.to_string())];
    }
    let space = [ProblemSource::HeldLog, ProblemSource::TempDisk].map(|source| node.problems.get(source));
    let low = node.disks.low_space.borrow().clone();
    let space =
        low.into_iter().chain(space.into_iter().flatten()).reduce(|low, held| format!("{low}; {held}"));
    let applying =
        waits_for_replay(node, seen, reconciler).then(|| match stands_still(node, seen, reconciler) {
            true => {
                "its database does not get on with its log, and does no work: see log/database.log".to_owned()
            }
            false => apply_progress(node.engine.offset_unit(), seen),
        });
    let disk = node.failover.investigation.check_disk(&*node.clock).and_then(Result::err);
    let disk = disk.map(|why| format!("its disk fails: {why}")).or_else(|| damage(node));
    // The only alarms of a standby are about its replay.
    let alarm = if seen.role == Some(Role::Standby) { AlarmKind::ReplayStuck } else { AlarmKind::Database };
    let claim = claim_problem(node);
    let waiting = waiting_answers(node);
    let clone = node.problems.get(ProblemSource::Clone);
    let admission = (node.serving.awaits_admission() && reconciler.leading.is_some())
        .then(|| "clients wait until the store has a base backup and the log of this epoch".to_owned());
    let replay = node.engine.replay_fault().and_then(|mut fault| fault.nodes.remove(node.me()));
    let replay = replay.map(|error| format!("it can't apply the primary's log: {error}"));
    let source = node.site.report.borrow().problem.clone();
    let sites = node.problems.get(ProblemSource::Site);
    let all = [
        // This causes many of the others.
        (AlarmKind::Disk, disk.as_ref()),
        (AlarmKind::Store, claim.as_ref()),
        (AlarmKind::Store, waiting.as_ref()),
        (AlarmKind::Store, clone.as_ref()),
        (AlarmKind::ReplayStuck, replay.as_ref()),
        (AlarmKind::NotReady, applying.as_ref()),
        (AlarmKind::GoalFails, reconciler.problem.as_ref()),
        (AlarmKind::GoalFails, source.as_ref()),
        (AlarmKind::Store, sites.as_ref()),
        (AlarmKind::CannotLead, reconciler.failed.as_ref().map(|(_, why)| why)),
        (alarm, seen.alarm.as_ref()),
        (AlarmKind::NotReady, seen.not_ready.as_ref()),
        (AlarmKind::Collation, seen.other_order.as_ref()),
        (AlarmKind::NotReady, admission.as_ref()),
        // A rebuild ends the old database on purpose.
        (
            AlarmKind::Unwell,
            seen.unwell.as_ref().filter(|_| reconciler.needs != Some(trine_protocol::Repair::Rebuild)),
        ),
        (AlarmKind::DiskSpace, space.as_ref()),
    ];
    let problem =
        |(kind, text): (AlarmKind, Option<&String>)| Some(Problem::new(kind, strip_os_error_codes(text?)));
    without_effects(node, all.into_iter().filter_map(problem).collect())
}

/// The findings of `trine doctor` about the problems that this node reports, and on the leader of consensus
/// about the cluster's critical alarms: the critical findings, and the others. Leaves out what the findings
/// in `found` say already.
pub(crate) fn problem_findings(node: &Node, found: &[Finding]) -> [Vec<Finding>; 2] {
    use AlarmKind::{CopiesDiffer, ExposedAccounts, Link, MemberLists, Notifications, Settings, Store};
    let (seen, reconciler) = (node.inspection.borrow().clone(), node.reconciler.borrow().clone());
    let (state, mut problems) = (node.state(), all_problems(node, &seen, &reconciler));
    for (id, trouble) in state.troubles.iter().filter(|_| node.consensus.is_leader()) {
        let is_critical = trouble.severity == TroubleSeverity::Critical && trouble.alarm_since_ms.is_some();
        if is_critical && trouble.about.is_none() && problems.iter().all(|p| p.kind != AlarmKind::of(id)) {
            problems.push(Problem::new(AlarmKind::of(id), &trouble.text));
        }
    }
    if node.consensus.leader().borrow().is_none() {
        problems.push(Problem::new(AlarmKind::NoMajority, "this node reaches no majority of the voters"));
    }
    let has_bad_links = |end: &NodeName| {
        state.slow_part(end) == Some(SlowPart::Network) || state.trouble_of(Link, end).is_some()
    };
    problems.retain(|p| {
        // These kinds have findings of their own.
        !matches!(p.kind, CopiesDiffer | ExposedAccounts | MemberLists | Notifications | Settings | Store)
            && p.kind != AlarmKind::Finding
            // The good end of a link has no problem.
            && (p.kind != Link || !p.other.as_ref().is_some_and(has_bad_links))
            && (p.kind != AlarmKind::DiskMissing || p.other.is_none())
            && !found.iter().any(|finding| finding.places.iter().any(|place| is_told_by(p, place)))
    });
    let finding = |kind: &AlarmKind| {
        let row = kind.facts();
        let what = format!("{} ({})", row.title, row.id);
        let places = problems.iter().filter(|p| p.kind == *kind).map(|p| p.text.clone()).collect();
        Finding::warning(
            &what,
            places,
            "This is an alarm, or becomes one: see docs/alarms.md.",
            &kind.remedy(None),
        )
    };
    // A failover has critical problems for a moment.
    let has_lasted = |kind: AlarmKind| match kind {
        AlarmKind::NoMajority => !node.cluster_view.borrow().is_current(&*node.clock),
        _ => state.troubles.iter().any(|(id, t)| AlarmKind::of(id) == kind && t.alarm_since_ms.is_some()),
    };
    let is_critical =
        |kind: AlarmKind| kind.facts().severity == TroubleSeverity::Critical && has_lasted(kind);
    [true, false].map(|wanted| {
        AlarmKind::ALL.iter().filter(|kind| is_critical(**kind) == wanted).filter_map(finding).collect()
    })
}

/// A problem's text may go on with its cure.
fn is_told_by(problem: &Problem, place: &str) -> bool {
    problem.text == place || (problem.kind == AlarmKind::Autoscaling && problem.text.starts_with(place))
}

/// All problems that this node knows: its own, and those between this node and others.
pub(super) fn all_problems(node: &Node, seen: &Inspection, reconciler: &ReconcilerState) -> Vec<Problem> {
    let mut all = own_problems(node, seen, reconciler);
    let lag = lag_seconds(node, seen).into_iter().chain(node.age_of(&node.site.report.borrow()));
    if lag.fold(0.0, f64::max) > MAX_LAG.as_secs_f64() {
        let text = format!("its readers see data that is more than {} s old", MAX_LAG.as_secs());
        all.push(Problem::new(AlarmKind::Lag, text));
    }
    all.extend(failover::link_problems(&node.failover));
    all.extend(verify::problems(&node.verify, reconciler.leading.is_some()));
    all.extend(availability::problem(&node.availability));
    all.extend(node.operations.borrow().problems());
    // The first cause in the store explains the others.
    all.extend(node.problems.of(ProblemSource::is_store).into_iter().take(1));
    all.extend(node.problems.of(|source| {
        matches!(
            source,
            ProblemSource::ClientTls | ProblemSource::ClientCertificate(_) | ProblemSource::Kind(_)
        )
    }));
    if all.iter().all(|problem| problem.kind != AlarmKind::Memory) {
        all.extend(node.problems.of(|source| source == ProblemSource::MemoryKill));
    }
    all.extend(node.settings.files.problems());
    all.extend(node.disks.waiting_nodes(node.clock.now()));
    all.extend(notifications::overdue_problem(&node.notifications));
    for problem in &mut all {
        problem.text = shorten(&strip_os_error_codes(&problem.text), MAX_TEXT_BYTES);
    }
    without_effects(node, all)
}

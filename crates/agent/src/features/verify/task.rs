//! Compares the content of the copies with each other: after a crash or a new copy, from time to time, and
//! when an operator asks.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use trine_api::{Accepted, ApiError, VerificationStatus};
use trine_engine_core::{Difference, OffsetUnit, Remedy, Verification, Verifier};
use trine_protocol::{ClusterState, Epoch, EventKind, Evidence, Moment, NodeName, differing_copies};

use super::Context;
use super::proving::{Attempts, Round, unchecked_rebuild};

/// The pause between two checks of whether a comparison is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The same while a difference is known. After each pause, the tables that differ are compared again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// For a database that keeps its copies equal itself: the pause between two quick checks for data that exists
/// on one node only, most likely a restored dump. Also how soon after a failover everything is compared, and
/// how soon again while a known difference exists.
const QUICK_CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// The pause between two checks of whether a copy waits for its proof.
const PROOF_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The highest speed of an automatic comparison of such a database, in bytes per second.
const MAX_BYTES_PER_SECOND: u64 = 16 << 20;

/// How long the primary may take to confirm that it begins, and consensus to record a difference.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the primary to compare the copies, on behalf of an operator.
pub(crate) async fn request_verification(node: &Arc<Context>) -> Result<Accepted, ApiError> {
    let primary = comparing_node(&node.state())?;
    let begun = if primary == *node.me() {
        start_verification(node)
    } else {
        let answer = node.peers.call(&primary, "engine/verify", &(), RESPONSE_TIMEOUT).await;
        answer.map_err(|e| ApiError::failed(format!("{primary}, the primary, does not answer: {e}")))?
    };
    begun.map_err(ApiError::failed)?;
    Ok(Accepted { request: None, message: format!("{primary} compares the copies"), estimate: None })
}

/// The node that compares the copies.
pub(crate) fn comparing_node(state: &ClusterState) -> Result<NodeName, ApiError> {
    state.primary().cloned().ok_or_else(|| ApiError::failed("there is no primary to compare the copies"))
}

/// Starts a comparison on this node at full speed. A comparison that already runs at full speed goes on; a
/// slow one starts again at full speed.
pub(crate) fn start_verification(node: &Arc<Context>) -> Result<(), String> {
    if !leads(node) {
        return Err(format!("{} does not lead an open epoch now", node.me()));
    }
    node.comparisons.start_now.notify_one();
    Ok(())
}

/// Takes over the differences that the former primary has found. They count until this node has compared the
/// copies itself.
pub(crate) fn take_over_differences(node: &Context) {
    let known = differing_copies(&node.state());
    node.comparisons.verdicts.send_replace(BTreeMap::new());
    node.comparisons.checked_request.send_replace(0);
    node.comparisons.latest.send_modify(|latest| {
        if latest.is_some() || !known.is_empty() {
            latest.get_or_insert_default().problems = known;
        }
    });
}

pub(super) fn leads(node: &Context) -> bool {
    let state = node.state();
    state.is_open()
        && state.primary() == Some(node.me())
        && node.reconciler.borrow().leading == Some(state.epoch)
}

/// When the copies were last checked and last compared in an epoch. Used for a database that keeps its copies
/// equal itself.
#[derive(Debug)]
struct VerifySchedule {
    epoch: Epoch,
    last_check: Moment,
    last_comparison: Option<Moment>,
    /// Everything that differs. Empty if that is not known, as after a failover.
    suspects: Vec<String>,
}

impl VerifySchedule {
    const fn new(epoch: Epoch, now: Moment) -> Self {
        Self { epoch, last_check: now, last_comparison: None, suspects: Vec::new() }
    }

    /// Whether the next quick check is due. If it is, the pause begins again.
    fn start_quick_check(&mut self, now: Moment) -> bool {
        let due = now.since(self.last_check) >= QUICK_CHECK_INTERVAL;
        if due {
            self.last_check = now;
        }
        due
    }

    /// Whether a complete comparison is due, whatever the quick check finds.
    fn is_comparison_due(&self, now: Moment, every: Duration, differ: bool) -> bool {
        self.last_comparison.is_none_or(|last| differ || now.since(last) >= every)
    }
}

/// Why a comparison can't wait for its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Call {
    Operator,
    /// The request with this number is about to give up a copy.
    Rebuild(u64),
    Proof,
}

/// Waits for a call. `is_busy` says whether a paced comparison is under way, and whether it proves a copy.
async fn next_call(node: &Context, attempts: &Attempts, is_busy: impl Fn() -> Option<bool>) -> Call {
    loop {
        if timeout(PROOF_CHECK_INTERVAL, node.comparisons.start_now.notified()).await.is_ok() {
            return Call::Operator;
        }
        if !leads(node) {
            continue;
        }
        let (round, busy) = (Round::of(node, true), is_busy());
        if let Some((number, whose)) = unchecked_rebuild(node) {
            if round.goes_before_rebuild(node, &whose) {
                return Call::Rebuild(number);
            }
            node.comparisons.checked_request.send_replace(number);
            node.report_now.notify_one();
        }
        if busy != Some(true) && attempts.is_due(&round, busy.is_some(), node.clock.now()) {
            return Call::Proof;
        }
    }
}

pub(super) async fn verify_when_due(node: &Arc<Context>, engine: &dyn Verifier) {
    let (mut schedule, mut attempts) =
        (VerifySchedule::new(Epoch::ZERO, node.clock.now()), Attempts::default());
    loop {
        let pause = match known_problems(node).is_empty() {
            true => CHECK_INTERVAL,
            // Each comparison of pages begins with a checkpoint.
            false if node.config().volume.is_none() && is_physical(node) => QUICK_CHECK_INTERVAL,
            false => RECHECK_INTERVAL,
        };
        let mut call = timeout(pause, next_call(node, &attempts, || None)).await.ok();
        if !leads(node) {
            continue;
        }
        let (epoch, config) = (node.state().epoch, node.config());
        if schedule.epoch != epoch {
            (schedule, attempts) = (VerifySchedule::new(epoch, node.clock.now()), Attempts::default());
        }
        let is_time = match &config.volume {
            _ if call.is_some() => true,
            // A volume would read all of its data, whatever the rate of the hydration.
            _ if node.store.is_hydrating.load(Ordering::Relaxed) => false,
            Some(volume) => match volume.verify_every {
                Some(every) => engine.is_verification_due(every).await,
                None => false,
            },
            None => is_due(node, engine, &mut schedule).await,
        };
        // A whole comparison may take hours, and an alarm should not outlast a rebuild by that long.
        if !is_time || (call == Some(Call::Proof) && !schedule.suspects.is_empty()) {
            tokio::select! {
                other = next_call(node, &attempts, || Some(is_time)) => call = Some(other),
                () = recheck(node, engine, &mut schedule.suspects) => if !is_time { continue },
            }
        }
        loop {
            // Unless somebody waits for the result, a comparison must leave the disks to the database.
            let rate = config.volume.as_ref().map_or(MAX_BYTES_PER_SECOND, |volume| volume.verify_rate);
            let pace = matches!(call, None | Some(Call::Proof)).then_some(rate);
            // The engine compares the standbys that the last inspection has found. A standby may have come
            // back since then.
            node.inspect().await;
            let round = Round::of(node, call == Some(Call::Proof));
            let next = verify(node, engine, &round, pace, &attempts, &mut schedule.suspects).await;
            attempts.record(&round, node.clock.now());
            if let Some(Call::Rebuild(number)) = call.filter(|_| next.is_none()) {
                node.comparisons.checked_request.send_replace(number);
                node.report_now.notify_one();
            }
            let Some(next) = next else { break };
            call = Some(next);
        }
        schedule.last_comparison = Some(node.clock.now());
    }
}

/// Whether the copies can differ only by damage. A log of statements and rows can be bypassed.
fn is_physical(node: &Context) -> bool {
    node.engine.offset_unit() == OffsetUnit::Bytes
}

pub(super) fn known_problems(node: &Context) -> BTreeMap<NodeName, String> {
    node.comparisons.latest.borrow().as_ref().map(|v| v.problems.clone()).unwrap_or_default()
}

/// What differs, if this comparison lists all of it.
fn all_differences(node: &Context, seen: &Verification) -> Vec<String> {
    let is_complete = seen.more == 0 && known_problems(node).keys().all(|n| seen.compared.contains(n));
    seen.differences.iter().filter(|_| is_complete).map(|d| d.what.clone()).collect()
}

/// Compares what is known to differ, so that the alarm ends soon after a table is dropped or a copy rebuilt.
async fn recheck(node: &Arc<Context>, engine: &dyn Verifier, suspects: &mut Vec<String>) {
    let before = known_problems(node);
    if !before.keys().any(|n| n == node.me() || node.inspection.borrow().standbys.contains_key(n)) {
        return;
    }
    let round = Round::of(node, false);
    let sender = watch::Sender::new(Verification { only: suspects.clone(), ..round.start.clone() });
    let ended = engine.verify(Some(MAX_BYTES_PER_SECOND), &sender).await;
    let seen = weighed(node, &round, sender.borrow().clone());
    // A table that can't be read now may still differ.
    if ended.is_err() || seen.compared.is_empty() || !(suspects.is_empty() || seen.left_out.is_empty()) {
        return;
    }
    let known = node.comparisons.latest.borrow().iter().flat_map(|v| v.differences.clone()).collect();
    record_differences(node, &seen, &known, &mut 0).await;
    // A part of the data proves no copy.
    judge(node, &round, &Verification { comparing: BTreeSet::new(), ..seen.clone() });
    let mut problems = problems(&seen, &before);
    // Two copies can't tell which of them is wrong.
    problems.retain(|n, _| seen.compared.len() > 2 || before.contains_key(n));
    node.comparisons.latest.send_modify(|latest| {
        let latest = latest.get_or_insert_default();
        (latest.differences, latest.unrepaired) = (descriptions(&seen), seen.differences.len());
        latest.problems = problems;
    });
    if suspects.is_empty() {
        *suspects = all_differences(node, &seen);
    }
}

/// Leaves those differences to a person that are no reason to give a copy up.
fn weighed(node: &Context, round: &Round, mut seen: Verification) -> Verification {
    // Clients have seen the primary's result of DDL.
    let spares_primary = !node.comparisons.differing.borrow().is_empty() || node.has_unchecked_ddl();
    // Rows beside a table that only one node has are most likely those of a dump.
    let for_person = seen.differences.iter().filter(|d| d.outcome == Remedy::Person);
    let with_dump: BTreeSet<NodeName> = for_person.flat_map(|d| d.nodes.clone()).collect();
    for difference in &mut seen.differences {
        let has_dump = !difference.nodes.is_disjoint(&with_dump);
        let is_spared = match difference.outcome {
            Remedy::Primary => has_dump || spares_primary,
            // An older version takes no verdict.
            Remedy::Rebuild => has_dump || !difference.nodes.iter().all(|name| round.has(name)),
            _ => false,
        };
        if is_spared {
            difference.outcome = Remedy::Person;
        }
    }
    seen
}

/// Tells the nodes what `seen` says about their copies. Returns the copies that it has proved.
fn judge(node: &Context, round: &Round, seen: &Verification) -> Vec<String> {
    let verdicts = round.verdicts(seen, !is_physical(node));
    let proved = round.newly_proved(&verdicts).into_iter().map(str::to_owned).collect();
    verdicts.get(node.me()).inspect(|own| node.proof.adopt(own, node.clock.wall_ms()));
    node.comparisons.verdicts.send_modify(|all| all.extend(verdicts));
    if !seen.compared.is_empty() || !seen.differences.is_empty() {
        node.report_now.notify_one();
    }
    proved
}

async fn is_due(node: &Context, engine: &dyn Verifier, schedule: &mut VerifySchedule) -> bool {
    let Some(every) = node.config().engine.verify_every else { return false };
    let now = node.clock.now();
    let differ = !known_problems(node).is_empty();
    schedule.start_quick_check(now)
        && (schedule.is_comparison_due(now, every, differ) || engine.is_verification_due(every).await)
}

/// Runs one comparison. Returns the call for which a paced one was given up.
async fn verify(
    node: &Arc<Context>,
    engine: &dyn Verifier,
    round: &Round,
    pace: Option<u64>,
    attempts: &Attempts,
    suspects: &mut Vec<String>,
) -> Option<Call> {
    let before = node.comparisons.latest.borrow().clone().unwrap_or_default();
    let number = before.number + 1;
    let (sender, mut receiver) = watch::channel(round.start.clone());
    let show = |seen: &Verification, running, problem| {
        let status = verification_status(seen, problems(seen, &before.problems), number, running, problem);
        node.comparisons.latest.send_replace(Some(VerificationStatus { paced: pace.is_some(), ..status }));
    };
    show(&Verification::default(), true, None);
    let mut said = 0;
    let known: BTreeSet<String> = before.differences.iter().cloned().collect();
    let ended = {
        let mut work = pin!(engine.verify(pace, &sender));
        let mut call = pin!(next_call(node, attempts, || Some(round.is_proving(&sender.borrow()))));
        loop {
            tokio::select! {
                ended = &mut work => break ended,
                Ok(()) = receiver.changed() => {
                    let seen = weighed(node, round, receiver.borrow_and_update().clone());
                    show(&seen, true, None);
                    record_differences(node, &seen, &known, &mut said).await;
                    judge(node, round, &Verification { compared: BTreeSet::new(), ..seen });
                }
                call = &mut call, if pace.is_some() => return Some(call),
            }
        }
    };
    let seen = weighed(node, round, sender.borrow().clone());
    let problem = ended.err().map(|error| error.chain()).or_else(|| not_compared(node, &seen));
    tracing::info!(
        bytes = seen.done,
        differences = seen.differences.len(),
        ?problem,
        "the copies were compared"
    );
    record_differences(node, &seen, &known, &mut said).await;
    if let Some(more) = describe_omitted(&seen) {
        node.record_event(EventKind::Failure, more, Evidence::default()).await;
    }
    show(&seen, true, None);
    let proved = judge(node, round, &seen);
    if !proved.is_empty() {
        let text = format!("proved by a comparison with the other copies: {}", proved.join(", "));
        node.spawn_record_event(EventKind::Recovery, text, Evidence::default());
    }
    *suspects = all_differences(node, &seen);
    // Elections read the cluster's state. It should have the differences before a person hears of them.
    let (known, mut states) = (known_problems(node), node.consensus.state());
    let recorded = states.wait_for(|state| known.keys().all(|n| differing_copies(state).contains_key(n)));
    let _ = timeout(RESPONSE_TIMEOUT, recorded).await;
    if pace.is_none() {
        // Requests that arrived during this comparison are answered by it.
        let _ = futures::FutureExt::now_or_never(node.comparisons.start_now.notified());
    }
    show(&seen, false, problem);
    None
}

/// Names the members whose copies were not compared. A standby that has just come back may not receive the
/// log yet.
fn not_compared(node: &Context, seen: &Verification) -> Option<String> {
    let config = node.config();
    let members = config.members.iter().map(|m| &m.name).filter(|name| *name != node.me());
    let missing: Vec<String> =
        members.filter(|name| !seen.compared.contains(name)).map(ToString::to_string).collect();
    (!missing.is_empty())
        .then(|| format!("it does not include {}: see `trine status`, then retry", missing.join(", ")))
}

/// Records an event for each new difference. Leaves out differences that are `known` and wait for a person.
/// `said` is the number of differences that were handled before.
async fn record_differences(node: &Context, seen: &Verification, known: &BTreeSet<String>, said: &mut usize) {
    for difference in seen.differences.iter().skip(*said) {
        let text = describe(difference);
        if !needs_person(difference) || !known.contains(&text) {
            if needs_person(difference) {
                tracing::error!(%text, "the database's copies differ");
            }
            node.record_event(EventKind::Failure, text, Evidence::default()).await;
        }
        *said += 1;
    }
}

fn needs_person(difference: &Difference) -> bool {
    matches!(difference.outcome, Remedy::Person | Remedy::Undecided)
}

/// The differences that a person has to resolve, by node. An earlier difference stays until its node is
/// compared again.
fn problems(seen: &Verification, before: &BTreeMap<NodeName, String>) -> BTreeMap<NodeName, String> {
    let mut differ: BTreeMap<&NodeName, Vec<&str>> = BTreeMap::new();
    for difference in seen.differences.iter().filter(|d| needs_person(d)) {
        difference.nodes.iter().for_each(|node| differ.entry(node).or_default().push(&difference.what));
    }
    let text = |whats: Vec<&str>| {
        let more = whats.len().saturating_sub(1) as u64 + seen.more;
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("its copy differs from the others: {}{more}", whats.first().copied().unwrap_or_default())
    };
    let known = before.iter().filter(|(node, _)| !seen.compared.contains(node));
    let mut problems: BTreeMap<NodeName, String> =
        known.map(|(node, text)| (node.clone(), text.clone())).collect();
    problems.extend(differ.into_iter().map(|(node, whats)| (node.clone(), text(whats))));
    problems
}

fn verification_status(
    seen: &Verification,
    problems: BTreeMap<NodeName, String>,
    number: u64,
    running: bool,
    problem: Option<String>,
) -> VerificationStatus {
    VerificationStatus {
        number,
        running,
        paced: false,
        done_bytes: seen.done,
        total_bytes: seen.total,
        copies: seen.copies.unwrap_or(0),
        differences: descriptions(seen),
        unrepaired: seen.differences.iter().filter(|d| d.outcome != Remedy::Repaired).count(),
        problems,
        left_out: seen.left_out.clone(),
        problem,
    }
}

fn descriptions(seen: &Verification) -> Vec<String> {
    seen.differences.iter().map(describe).chain(describe_omitted(seen)).collect()
}

fn describe_omitted(seen: &Verification) -> Option<String> {
    (seen.more > 0).then(|| format!("and {} more parts", seen.more))
}

fn describe(difference: &Difference) -> String {
    let Difference { what, nodes, outcome } = difference;
    let nodes = nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
    match outcome {
        Remedy::Repaired => format!("{what} differed on {nodes}, and was repaired from the others"),
        Remedy::Primary => {
            format!(
                "{what} differs on {nodes}, the primary: another node takes over, and its copy is rebuilt"
            )
        }
        Remedy::Rebuild => format!("{what} differs on {nodes}: its copy is rebuilt"),
        Remedy::Undecided => format!("{what} differs between {nodes}, and no majority says which is right"),
        Remedy::Busy => format!("{what} differs on {nodes}, and changes too often to be repaired now"),
        Remedy::Person => {
            format!("{what} differs on {nodes}: nothing was changed, `trine doctor` says what to do")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_repaired_counts_as_repaired() {
        let difference =
            |outcome| Difference { what: "a".into(), nodes: ["n2".parse().unwrap()].into(), outcome };
        let differences = [Remedy::Repaired, Remedy::Undecided, Remedy::Busy].map(difference).into();
        let seen =
            Verification { done: 5, total: 9, copies: Some(2), differences, more: 7, ..Default::default() };
        let shown = verification_status(&seen, BTreeMap::new(), 3, true, None);
        assert_eq!((shown.unrepaired, shown.differences.len(), shown.copies), (2, 4, 2));
        assert_eq!(shown.differences.last().unwrap(), "and 7 more parts");
        assert_eq!(shown.differences.first().unwrap(), "a differed on n2, and was repaired from the others");
    }

    #[test]
    fn a_known_difference_is_reported_until_its_node_is_compared_again() {
        let node = |n: u8| -> NodeName { format!("n{n}").parse().unwrap() };
        let difference = |what: &str, n| Difference {
            what: what.into(),
            nodes: [node(n)].into(),
            outcome: Remedy::Person,
        };
        let mut seen =
            Verification { differences: vec![difference("a", 1), difference("b", 1)], ..Default::default() };
        seen.compared = [node(1), node(2)].into();
        let first = problems(&seen, &BTreeMap::new());
        assert_eq!(first.keys().collect::<Vec<_>>(), [&node(1)]);
        assert!(first[&node(1)].contains("a and 1 more"), "{first:?}");
        assert_eq!(problems(&Verification::default(), &first), first, "nothing is compared yet");
        let again = Verification { compared: [node(2), node(3)].into(), ..Default::default() };
        assert_eq!(problems(&again, &first), first, "another one was");
        let again = Verification { compared: [node(1)].into(), ..Default::default() };
        assert!(problems(&again, &first).is_empty());
    }

    #[test]
    fn it_is_time_soon_after_a_failover_and_then_now_and_then() {
        let (day, at) = (Duration::from_secs(86_400), |s: u64| Moment::from_nanos(s * 1_000_000_000));
        let mut schedule = VerifySchedule::new(Epoch(2), at(1000));
        assert_eq!([1599, 1600, 1601].map(|s| schedule.start_quick_check(at(s))), [false, true, false]);
        assert!(schedule.is_comparison_due(at(1600), day, false));
        schedule.last_comparison = Some(at(1700));
        assert!(!schedule.is_comparison_due(at(2200), day, false));
        assert!(schedule.is_comparison_due(at(2200), day, true));
        assert!(schedule.is_comparison_due(at(1700 + 86_400), day, false));
    }
}

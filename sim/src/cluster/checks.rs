//! The checks at the end of a run.

use std::collections::BTreeMap;
use std::ops::Range;

use trine_engine_core::CopyState;
use trine_history::{list, register};

use super::client::ClientHistory;
use super::database::Database;
use super::entry::EntryKind;
use super::plan::{Alteration, Fault, Plan, Step};
use super::product::Product;
use super::world::{MS, World};

/// Returns everything that is wrong at the end of a run.
pub(super) fn check_run(world: &World, history: &ClientHistory, plan: &Plan) -> Vec<String> {
    let mut failures = world.violations.clone();
    let Some(primary) = primary(world) else { return vec!["there is no primary".to_owned()] };
    let list = appended(primary);
    failures
        .extend(list::check(&history.appends, &history.reads, &list).iter().take(5).map(ToString::to_string));
    for (key, operations) in &history.registers {
        failures.extend(register::check(operations).err().map(|f| format!("register {key}: {f}")));
    }
    // If a commit needs more than one acknowledgement, a standby shows commits that are not acknowledged yet.
    // PostgreSQL itself behaves like this. The same happens if a wait ends without an acknowledgement of a
    // standby. In both cases these reads are not checked.
    let ends_waits = |step: &Step| match step.fault {
        Fault::WaitsCancelled => plan.product != Product::MySql,
        Fault::ForeignReceiver(_) | Fault::LogReset(_) | Fault::Alter(Alteration::Acks(_)) => true,
        _ => false,
    };
    if plan.acks == 1 && !plan.steps.iter().any(ends_waits) {
        let dirty = history.standby_reads.iter().filter(|r| match r.length.checked_sub(1) {
            None => r.last.is_some(),
            Some(at) => list.get(at).copied() != r.last,
        });
        failures.extend(dirty.take(3).map(|r| format!("a standby showed what was taken back: {r:?}")));
    }
    failures
}

/// Checks that each read at a reader endpoint has all values that were acknowledged before it was sent.
pub(super) fn check_strong_reads(world: &mut World, history: &ClientHistory) {
    let list = primary(world).map(appended).unwrap_or_default();
    let acknowledged: BTreeMap<u64, u64> =
        history.appends.iter().filter(|a| a.span.is_answered()).map(|a| (a.value, a.span.end())).collect();
    world.trace(format!("{} strong reads", history.standby_reads.len()));
    for read in &history.standby_reads {
        let is_due = |value: &&u64| acknowledged.get(value).is_some_and(|at| *at < read.span.asked);
        if let Some(value) = list.iter().skip(read.length).find(is_due) {
            return world.report_violation(format!("a strong read lacks {value}: {read:?}"));
        }
    }
}

fn appended(db: &Database) -> Vec<u64> {
    let value = |kind| if let EntryKind::Append(value) = kind { Some(value) } else { None };
    db.log.iter().filter_map(|entry| value(entry.kind)).collect()
}

/// Checks that each client wrote again during a fault of the node `faulty`, and through each other node.
pub(super) fn check_service(
    world: &mut World,
    history: &ClientHistory,
    faulty: usize,
    during: Range<u64>,
    max_pause_ms: u64,
) {
    let writes = || history.writes.iter().filter(|write| during.contains(&write.at));
    let longest_pause = |client: &usize| {
        let times = writes().filter(|write| write.client == *client).map(|write| write.at);
        let times: Vec<u64> = [during.start].into_iter().chain(times).chain([during.end]).collect();
        times.iter().zip(times.iter().skip(1)).map(|(before, after)| after - before).max()
    };
    let worst = history.served.keys().filter_map(longest_pause).max().unwrap_or(0) / MS;
    world.trace(format!("the worst client waited for {worst} ms"));
    if worst > max_pause_ms {
        world.report_violation(format!("a client waited for {worst} ms"));
    }
    let late = during.start + 10_000 * MS;
    for node in (0..world.machines.len()).filter(|node| *node != faulty) {
        if !writes().any(|write| write.node == node && write.at >= late) {
            world.report_violation(format!("nobody writes through {} any more", world.name(node)));
        }
    }
}

/// Returns the node whose database is the newest primary.
fn newest_primary(world: &World) -> Option<usize> {
    let leading = world.machines.iter().enumerate().filter(|(_, m)| m.db.is_primary());
    leading.max_by_key(|(_, m)| m.db.epoch).map(|(i, _)| i)
}

pub(super) fn primary(world: &World) -> Option<&Database> {
    world.machines.get(newest_primary(world)?).map(|m| &m.db)
}

/// Returns `true` if there is a primary and all other nodes stream from it.
pub(super) fn is_healthy(world: &World) -> bool {
    let Some(primary) = primary(world) else { return false };
    let follows = |db: &Database| db.is_running() && db.copy == CopyState::Complete && db.is_streaming();
    let follows = world.members().filter(|m| follows(&m.db)).count();
    let connected_count = match world.product.is_semisync() {
        true => newest_primary(world).map_or(0, |i| world.connected_count(i)),
        false => {
            primary.confirmed.keys().filter(|i| world.machines.get(**i).is_some_and(|m| m.is_member)).count()
        }
    };
    follows + 1 == world.members().count() && connected_count + 1 >= world.members().count()
}

/// Returns `true` if all copies are equal.
pub(super) fn copies_are_equal(world: &World) -> bool {
    let Some(primary) = primary(world) else { return false };
    let all = primary.flushed == primary.log.len() && primary.visible() == primary.log.len();
    let all = all && primary.semi.pending.is_empty();
    all && world
        .members()
        .all(|m| m.db.flushed == m.db.log.len() && m.db.log == primary.log && !m.db.is_rotten)
}

/// Returns a description of all databases, for people who look for a problem.
pub(super) fn describe(world: &World) -> String {
    let machine = |m: &super::world::Machine| {
        let db = &m.db;
        let what = match (db.is_running(), db.is_primary(), &db.receiver) {
            (false, ..) => "stopped".to_owned(),
            (true, true, _) => {
                format!("primary of {} under {:?}, confirmed {:?}", db.epoch, db.settings, db.confirmed)
            }
            (true, false, Some(r)) => format!("follows n{} in {} ({:?})", r.upstream + 1, r.epoch, r.link),
            (true, false, None) => "sealed".to_owned(),
        };
        let (name, log, flushed) = (&m.name, db.log.len(), db.flushed);
        if world.product.is_semisync() {
            let (applied, semi) = (db.replayed, db.semi.describe());
            return format!(
                "{name} {what}, {:?}, {flushed} of {log} on disk, {applied} applied, {semi}",
                db.copy
            );
        }
        format!("{name} {what}, {:?}, {flushed} of {log} on disk, timeline {}", db.copy, db.timeline())
    };
    world.machines.iter().map(machine).chain(world.unfinished.clone()).collect::<Vec<_>>().join("; ")
}

//! What the nodes and the people do in a run. Each party ignores errors, and tries again later.

use std::sync::atomic::Ordering::Relaxed;

use trine_protocol::Position;
use trine_store::{
    BackupVerification, BaseWriter, Catalog, ExpiryPlan, FileChunk, HoldScope, LogHistory, Manifest, Mark,
    Marks, NewBackup, NewHold, RestoreTarget, StoreError,
};

use super::bucket::{DAY_MS, HOUR_MS, START_MS};
use super::world::{BYTE_MS, Party, World, restore};
use crate::fixture::{history, log_bytes};

/// The log has a mark after this many bytes.
const MARK_BYTES: usize = 24;

async fn ship(party: &Party, line: &LogHistory, from: u64, to: u64) -> Result<(), StoreError> {
    let mut marks = Marks::default();
    for offset in (0..=to).step_by(MARK_BYTES) {
        // The clock of the second primary is an hour behind.
        let time_ms = START_MS + offset * BYTE_MS - (line.epoch_before(offset).0 - 1) * HOUR_MS;
        marks.add(Mark { time_ms, offset });
    }
    party.store.write_log(line.epoch, from, log_bytes(line, from..to), &marks).await
}

/// Ships the log in pieces of at most `piece_bytes`. Two shippers cut the same log in different ways.
pub(super) async fn shipper(world: &World, piece_bytes: u64) {
    let party = world.party().await;
    while world.goes_on(2 * DAY_MS).await {
        let line = world.history.borrow().clone();
        let mut from = world.stored.get().saturating_sub(world.storage.below(3));
        while from < world.log_end() {
            let to = world.log_end().min(from + piece_bytes);
            if ship(&party, &line, from, to).await.is_err() {
                break;
            }
            acknowledge(world, &line, to);
            from = to;
        }
    }
}

fn acknowledge(world: &World, line: &LogHistory, to: u64) {
    let shared = world.history.borrow().shared_with(line.epoch).unwrap();
    world.stored.set(world.stored.get().max(to.min(shared)));
}

/// A failover. The old primary does not notice it: it goes on shipping, and makes a backup.
pub(super) async fn stale_primary(world: &World) {
    let (party, old) = (world.party().await, history(&[], 1));
    if !world.goes_on(10 * DAY_MS).await {
        return;
    }
    let (mut from, fork) = (world.stored.get(), world.log_end().saturating_sub(world.storage.below(4)));
    world.history.replace(history(&[(1, fork)], 2));
    world.stored.set(from.min(fork));
    world.truth.write_history(&history(&[(1, fork)], 2)).await.unwrap();
    while world.goes_on(3 * DAY_MS).await {
        let to = world.log_end();
        if from < to && ship(&party, &old, from, to).await.is_ok() {
            world.count("a stale primary ships");
            let _ = back_up(world, &party, &old, None).await;
            from = to;
        }
    }
}

async fn back_up(
    world: &World,
    party: &Party,
    line: &LogHistory,
    name: Option<String>,
) -> Result<(), StoreError> {
    let (start, started_ms) = (world.log_end().saturating_sub(2), party.clock_ms());
    let newest = party.store.backups().await?.into_iter().rfind(|backup| backup.name.is_none());
    let parent = newest.filter(|_| !world.storage.one_in(4));
    let has_name = name.is_some();
    let new = NewBackup { name, node: "n1".into(), started_ms, parent };
    let mut writer = BaseWriter::begin(&party.store, new).await?;
    // A full backup stays a source until both "slow" and "variable" have changed.
    for (path, value) in [("constant", 0), ("slow", started_ms / (2 * DAY_MS)), ("variable", started_ms)] {
        writer
            .add(FileChunk { path: path.into(), offset: 0, bytes: Some(value.to_le_bytes().into()) })
            .await?;
    }
    if has_name && world.storage.one_in(2) {
        world.storage.pause(6 * DAY_MS).await;
    }
    // As in the agent, the store has the log before it gets the manifest.
    let end = Position { epoch: line.epoch, offset: world.log_end().max(start + 1) };
    let from = world.stored.get().min(start);
    ship(party, line, from, end.offset).await?;
    acknowledge(world, line, end.offset);
    let finished = writer.finish(start, end, party.clock_ms()).await;
    if matches!(finished, Err(StoreError::Expired)) {
        world.count("a backup comes too late");
    }
    world.backups.borrow_mut().push(finished?);
    Ok(())
}

/// Makes backups, with or without a name, with pauses of at most `pause_ms`.
pub(super) async fn backup_writer(world: &World, pause_ms: u64, has_name: bool) {
    let party = world.party().await;
    while world.goes_on(pause_ms).await {
        let line = world.history.borrow().clone();
        let _ = back_up(world, &party, &line, has_name.then(|| format!("at-{}", party.clock_ms()))).await;
    }
}

/// Runs rounds of expiry, and is killed in some of them.
pub(super) async fn janitor(world: &World) {
    let party = world.party().await;
    while world.goes_on(2 * DAY_MS).await {
        party.connection.requests_left.store(u32::MAX, Relaxed);
        let Ok(plan) = ExpiryPlan::new(&party.store, &world.policy, party.clock_ms()).await else { continue };
        let (deletes, joins) = (plan.deleted_objects(), plan.joined_pieces());
        if world.storage.one_in(3) {
            let requests = world.storage.below((deletes + joins) as u64 + 1);
            party.connection.requests_left.store(requests.try_into().unwrap(), Relaxed);
        }
        match plan.carry_out().await {
            Ok(_) if joins > 0 => world.count("a janitor joins pieces"),
            Ok(_) if deletes > 0 => world.count("a janitor deletes"),
            Err(_) if deletes > 0 => world.count("a janitor is interrupted"),
            _ => {}
        }
    }
}

/// Restores an old state slowly, with a hold.
pub(super) async fn restorer(world: &World) {
    let party = world.party().await;
    while world.goes_on(4 * DAY_MS).await {
        let _ = restore_with_hold(world, &party).await;
        party.connection.has_faults.store(true, Relaxed);
    }
}

async fn restore_with_hold(world: &World, party: &Party) -> Result<(), StoreError> {
    let began_ms = world.storage.now_ms();
    let catalog = Catalog::read(&party.store).await?;
    let Some(window) = catalog.windows().pop() else { return Ok(()) };
    let plan =
        catalog.plan(&RestoreTarget::Offset(window.from.position.offset + world.storage.below(30))).await?;
    if world.storage.one_in(4) {
        world.storage.pause(5 * DAY_MS).await;
    }
    let (created_ms, name) = (party.clock_ms(), format!("restore-{began_ms}"));
    let expires_ms = created_ms + 4 * DAY_MS;
    let scope = if world.storage.one_in(8) { HoldScope::Everything } else { HoldScope::of(&plan) };
    let is_for_plan = matches!(scope, HoldScope::Restore(..));
    let new = NewHold { name: name.clone(), created_ms, expires_ms: Some(expires_ms), scope };
    if let Err(error) = party.store.add_hold(new).await {
        if matches!(error, StoreError::NoSuchBackup(_)) {
            world.count("a hold comes too late");
        }
        return restore(&party.store, plan).await;
    }
    // Small pieces that a restore has listed stay for twelve hours without a hold.
    let is_plan_fresh = world.storage.now_ms() - began_ms < 10 * HOUR_MS;
    world.storage.pause(4 * DAY_MS).await;
    if is_for_plan && world.storage.now_ms() < expires_ms {
        let mut catalog = Catalog::read(&world.truth).await.unwrap();
        catalog.backups.retain(|backup| *backup == plan.backup);
        if catalog.contains(plan.point.position) {
            let again = catalog.plan(&RestoreTarget::Offset(plan.point.position.offset)).await.unwrap();
            restore(&world.truth, again).await.unwrap();
        }
        if is_plan_fresh {
            party.connection.has_faults.store(false, Relaxed);
            restore(&party.store, plan).await.unwrap();
            world.count("a held restore ends");
        }
    }
    if world.storage.one_in(3) { Ok(()) } else { party.store.remove_hold(&name).await }
}

/// Records verifications of backups that it has listed some time ago.
pub(super) async fn verifier(world: &World) {
    let party = world.party().await;
    while world.goes_on(6 * DAY_MS).await {
        let backups = party.store.backups().await.unwrap_or_default();
        let Some(backup) = backups.into_iter().rfind(|backup: &Manifest| backup.name.is_none()) else {
            continue;
        };
        world.storage.pause(2 * DAY_MS).await;
        world.verified.borrow_mut().1.push(backup.clone());
        let verification =
            BackupVerification { time_ms: party.clock_ms(), version: "1".into(), replay: None };
        match party.store.record_verified(&backup.id, verification).await {
            Ok(()) => world.verified.borrow_mut().0.push(backup),
            Err(StoreError::NoSuchBackup(_)) => world.count("a verification comes too late"),
            Err(_) => {}
        }
    }
}

//! A week of a store, with the real code and a simulated bucket. The seed decides everything.
//!
//! Two shippers, a stale primary, two writers of backups, two janitors, a restore and a verifier work at the
//! same time, and their clocks are up to an hour off. Requests and replies are lost or days late, listings
//! are old and repeat objects, the bucket is full for a while, and janitors are killed.
//!
//! `TRINE_STORE_SEEDS=17..18` runs other seeds.

mod bucket;
mod parties;
mod world;

use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::atomic::Ordering::Relaxed;

use bucket::DAY_MS;
use world::{Counts, World};

const SEEDS: Range<u64> = 0..2000;
const THREADS: usize = 2;

async fn simulate(seed: u64) -> Counts {
    let world = &World::new(seed).await;
    let piece_bytes = if world.storage.one_in(8) { 5 } else { 100 };
    let observer = async {
        while world.goes_on(7 * DAY_MS).await {
            world.check_window().await;
        }
    };
    futures::join!(
        parties::shipper(world, piece_bytes),
        parties::shipper(world, 70),
        parties::stale_primary(world),
        parties::backup_writer(world, 3 * DAY_MS / 2, false),
        parties::backup_writer(world, 8 * DAY_MS, true),
        parties::janitor(world),
        parties::janitor(world),
        parties::restorer(world),
        parties::verifier(world),
        observer,
    );
    world.check_window().await;
    world.check_backups().await;
    world.counts.borrow_mut().insert("requests", world.storage.requests.load(Relaxed));
    world.counts.take()
}

fn run(seed: u64) -> Counts {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(simulate(seed))
}

#[test]
fn the_store_keeps_its_promises() {
    let parse = |text: String| text.split_once("..").map(|(a, b)| a.parse().unwrap()..b.parse().unwrap());
    let seeds = std::env::var("TRINE_STORE_SEEDS").ok().and_then(parse).unwrap_or(SEEDS);
    let share = |thread| {
        let own = seeds.clone().skip(thread).step_by(THREADS);
        move || own.map(|seed| catch_unwind(|| run(seed)).map_err(|_| seed)).collect::<Vec<_>>()
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|thread| scope.spawn(share(thread))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let failed: Vec<u64> = results.iter().filter_map(|result| result.as_ref().err().copied()).collect();
    let mut total = Counts::new();
    for (what, count) in results.into_iter().flatten().flatten() {
        *total.entry(what).or_default() += count;
    }
    println!("{total:#?}");
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    assert!(seeds != SEEDS || total.len() == 9, "a race has never happened");
}

#[test]
fn a_seed_always_has_the_same_run() {
    for seed in 0..50 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
}

//! The promises of the protocol, checked under any order of messages, crashes and lost packets. See `world`.

use std::collections::BTreeSet;

use crate::world::{History, Mutant, Setup, World, action, setup};
use proptest::prelude::*;
use proptest::test_runner::{FileFailurePersistence, RngSeed};

/// The largest error of the clock rates that the lease allows for, in parts per million: 1 % each.
const WITHIN: i64 = 9_900;
/// A much larger error of the clock rates, in parts per million. The safety of the data must not depend on
/// clock rates.
const WILD: i64 = 600_000;

fn history(length: usize) -> impl Strategy<Value = History> {
    proptest::collection::vec(action(), 1..length).prop_map(History)
}

fn play(setup: Setup, actions: &History, away: &BTreeSet<usize>) -> Result<(), String> {
    let mut world = World::new(setup);
    world.run(actions)?;
    world.check_recovery(away)
}

fn away(nodes: usize) -> impl Strategy<Value = BTreeSet<usize>> {
    proptest::collection::btree_set(0..nodes, 0..=nodes / 2)
}

/// Returns the settings of a test with this many cases. The number is small enough for every run of the
/// suite, and every run uses the same cases, so that the result depends on the change under test and not on
/// luck. `PROPTEST_CASES` sets another number and makes the cases random.
fn config(cases: u32) -> ProptestConfig {
    let asked = std::env::var("PROPTEST_CASES").is_ok();
    let regressions =
        FileFailurePersistence::Direct(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/properties.regressions"));
    let default = ProptestConfig {
        max_shrink_iters: 20_000,
        failure_persistence: Some(Box::new(regressions)),
        ..Default::default()
    };
    if asked { default } else { ProptestConfig { cases, rng_seed: RngSeed::Fixed(1), ..default } }
}

proptest! {
    #![proptest_config(config(3000))]

    #[test]
    fn three_nodes_keep_the_promises(setup in setup(3, WITHIN, Mutant::None), actions in history(60),
    away in away(3)) {
        play(setup, &actions, &away).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn atomic_rewinds_keep_the_promises(setup in setup(3, WITHIN, Mutant::None), actions in history(60),
    away in away(3)) {
        play(Setup { atomic_rewind: true, ..setup }, &actions, &away).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn no_data_is_lost_whatever_the_clocks_do(setup in setup(3, WILD, Mutant::None), actions in history(60)) {
        World::new(setup).run(&actions).map_err(TestCaseError::fail)?;
    }
}

proptest! {
    #![proptest_config(config(1000))]

    #[test]
    fn five_nodes_keep_the_promises(setup in setup(5, WITHIN, Mutant::None), actions in history(60),
    away in away(5)) {
        play(setup, &actions, &away).map_err(TestCaseError::fail)?;
    }
}

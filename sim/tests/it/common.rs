//! Helpers for the tests with simulated clusters.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use trine_sim::cluster::{Campaign, Fault, InjectedBug, Plan, PlanRunner, Product, RunOutcome, Step};

/// The number of seeds within which wrong database behaviour must be noticed.
const MAX_SEEDS: u64 = 300;

pub(crate) fn runner(dir: &Path, verbose: bool) -> PlanRunner {
    PlanRunner::new(Path::new(env!("CARGO_BIN_EXE_trine-sim")), dir, verbose).unwrap()
}

/// The seeds of `make test`.
pub(crate) const FIRST_SEEDS: RangeInclusive<u64> = 1..=8;

/// The seeds that `make test-all` adds. `TRINE_SIM_SEEDS` sets another `last` one.
pub(crate) fn further_seeds(last: u64) -> RangeInclusive<u64> {
    FIRST_SEEDS.end() + 1..=std::env::var("TRINE_SIM_SEEDS").map_or(last, |n| n.parse().unwrap())
}

/// Checks that all these seeds pass.
pub(crate) fn campaign(product: Product, seeds: RangeInclusive<u64>) {
    campaign_with(product, seeds, false);
}

pub(crate) fn campaign_with(product: Product, seeds: RangeInclusive<u64>, changes: bool) {
    let dir = tempfile::tempdir().unwrap();
    let (from, seeds) = (*seeds.start(), seeds.count() as u64);
    // The other half is for the tests that run meanwhile.
    let cores = std::thread::available_parallelism().map_or(1, |all| all.get().div_ceil(2));
    let runners: Vec<PlanRunner> =
        (0..cores).map(|i| runner(&dir.path().join(i.to_string()), false)).collect();
    let campaign = Campaign { from, seeds, product, changes, twice: false, keep_going: false };
    let sum = campaign.run(&runners, &AtomicBool::new(false)).unwrap();
    println!("{product}: {sum}");
    assert!(sum.failed.is_empty(), "{:?}", sum.failed);
    assert_eq!(sum.runs, seeds);
}

/// Checks that each seed gives exactly the same run twice: the same trace lines and the same hash of all
/// lines.
pub(crate) fn assert_reproducible(product: Product, seeds: u64) {
    let dir = tempfile::tempdir().unwrap();
    let runner = runner(dir.path(), true);
    for seed in 1..=seeds {
        let plan = Plan::from_seed(seed).with_product(product);
        assert_eq!(runner.run(&plan).unwrap(), runner.run(&plan).unwrap(), "seed {seed}");
    }
}

/// Returns a plan with three equal nodes.
pub(crate) fn plan(seed: u64, product: Product, steps: &[Step]) -> Plan {
    Plan {
        seed,
        product,
        atomic_rewind: false,
        nodes: 3,
        acks: 1,
        available: false,
        priorities: vec![100; 3],
        clocks: vec![(0, 0); 3],
        sync: 3,
        steps: steps.to_vec(),
        cheat: None,
    }
}

pub(crate) const fn step(at: u64, lasts: u64, fault: Fault) -> Step {
    Step { at, lasts, fault }
}

/// Runs a healthy cluster of three nodes with these faults. The first node leads at the beginning.
pub(crate) fn outcome(seed: u64, product: Product, steps: &[Step]) -> RunOutcome {
    let dir = tempfile::tempdir().unwrap();
    runner(dir.path(), false).run(&plan(seed, product, steps)).unwrap()
}

/// Runs three nodes whose databases behave wrongly, with one seed after another, until the checkers notice.
/// The same run without the wrong behaviour must pass.
pub(crate) fn assert_noticed(product: Product, bug: InjectedBug, steps: &[Step]) {
    assert_plan_noticed(&plan(0, product, steps), bug);
}

/// The same as [`assert_noticed`] for any plan. If `TRINE_SIM_STORY` is set, the trace of the run is printed.
pub(crate) fn assert_plan_noticed(plan: &Plan, bug: InjectedBug) {
    let dir = tempfile::tempdir().unwrap();
    let runner = runner(dir.path(), false);
    let run = |seed, bug| -> RunOutcome {
        runner.run(&Plan { seed, sync: 60, cheat: bug, ..plan.clone() }).unwrap()
    };
    let product = plan.product;
    let found =
        (1..=MAX_SEEDS).map(|seed| (seed, run(seed, Some(bug)))).find(|(_, o)| !o.failures.is_empty());
    let Some((seed, outcome)) = found else {
        if std::env::var_os("TRINE_SIM_STORY").is_some() {
            println!("{}", run(1, Some(bug)).story);
        }
        panic!("nothing notices {bug:?} of {product}");
    };
    if std::env::var_os("TRINE_SIM_STORY").is_some() {
        println!("{}", outcome.story);
    }
    println!("{bug:?} of {product}: noticed with seed {seed}: {}", outcome.failures.join("; "));
    assert_eq!(run(seed, None).failures, Vec::<String>::new());
}

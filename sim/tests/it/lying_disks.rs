//! One disk lies. No commit is lost and no sound copy is replaced, unless a safeguard is taken away.

use trine_sim::cluster::{DiskLie, Fault, InjectedBug, Plan, Product, TargetNode};

use crate::common::{assert_noticed, outcome, plan, runner, step};

const PRODUCTS: [Product; 3] = [Product::Postgres, Product::MariaDb, Product::MySql];

#[test]
fn a_crashed_copy_with_wrong_data_is_found_and_rebuilt() {
    for (seed, product) in (1..).zip(PRODUCTS) {
        for target in [TargetNode::Primary, TargetNode::Standby(0)] {
            let run = outcome(seed, product, &[step(500, 50, Fault::DiskLies(target, DiskLie::Data))]);
            assert_eq!(run.failures, Vec::<String>::new(), "{product}, {target:?}");
            assert!(run.story.contains("differs from two equal copies"), "{product}, {target:?}");
        }
    }
}

#[test]
fn a_crashed_primary_leads_again_only_if_its_crash_is_forgotten() {
    for product in [Product::Postgres, Product::MySql] {
        let steps = [step(500, 50, Fault::DiskLies(TargetNode::Primary, DiskLie::Data))];
        assert_noticed(product, InjectedBug::CrashForgotten, &steps);
    }
}

/// Only n2 acknowledges. Then it comes back with half of its log, long before the primary.
#[test]
fn only_the_floor_notices_that_a_log_has_lost_its_end() {
    let steps = [
        step(1000, 2100, Fault::PowerOff(TargetNode::Node(2))),
        step(3000, 100, Fault::DiskLies(TargetNode::Node(1), DiskLie::Log)),
        step(3000, 8000, Fault::PowerOff(TargetNode::Node(0))),
    ];
    for product in [Product::Postgres, Product::MariaDb] {
        assert_noticed(product, InjectedBug::NoFloor, &steps);
    }
}

/// No comparison knows of this damage yet. The cluster then waits for a person, with both sound copies.
#[test]
fn standbys_that_stop_at_the_same_transaction_keep_their_copies() {
    let dir = tempfile::tempdir().unwrap();
    let lost_write = [step(2000, 0, Fault::DiskLies(TargetNode::Primary, DiskLie::LostWrite))];
    for cheat in [None, Some(InjectedBug::PrimaryAlwaysRight)] {
        let run =
            runner(dir.path(), false).run(&Plan { cheat, ..plan(1, Product::MariaDb, &lost_write) }).unwrap();
        let is_replaced = run.failures.iter().any(|failure| failure.contains("is replaced by a damaged one"));
        assert_eq!(is_replaced, cheat.is_some(), "{:?}", run.failures);
        assert_eq!(run.story.contains("Both standbys stop"), cheat.is_none());
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-all runs it"]
    fn no_timing_lets_a_lie_spread() {
        for seed in crate::common::further_seeds(68) {
            let target =
                if seed % 4 < 3 { TargetNode::Primary } else { TargetNode::Standby(seed as usize / 4) };
            let lie = if seed % 5 == 0 { DiskLie::Log } else { DiskLie::Data };
            let steps = [step(1500 + seed * 37 % 500, seed * 97 % 1500, Fault::DiskLies(target, lie))];
            let run = outcome(seed, PRODUCTS[seed as usize % 3], &steps);
            assert_eq!(run.failures, Vec::<String>::new(), "seed {seed}");
        }
    }
}

//! With every message scrambled, the same things happen in the same microseconds.

use trine_sim::cluster::{Fault, Plan, Product, RunConditions, TargetNode, draw_operations, draw_sites};

use crate::common::{further_seeds, plan, runner, step};

/// Returns the story of the scrambled run.
fn assert_same(plan: &Plan, mut conditions: RunConditions) -> String {
    let dir = tempfile::tempdir().unwrap();
    let runner = runner(dir.path(), false);
    let [plain, scrambled] = [false, true].map(|scrambles| {
        conditions.scrambles = Some(scrambles);
        runner.run_with(plan, &conditions).unwrap()
    });
    assert_eq!(scrambled.failures, Vec::<String>::new(), "seed {}", plan.seed);
    // A dropped proposal is logged each time.
    let lines = [&plain, &scrambled].map(|run| run.story.lines().filter(|line| !line.contains("RaiseAlarm")));
    for (one, other) in lines[0].clone().zip(lines[1].clone()) {
        let is_same = one.chars().zip(other.chars()).all(|(a, b)| a == b || b == '~');
        assert!(is_same, "seed {}:\n{one}\n{other}", plan.seed);
    }
    assert_eq!((plain.acknowledged, plain.simulated_ms), (scrambled.acknowledged, scrambled.simulated_ms));
    scrambled.story
}

fn assert_seed(seed: u64) {
    assert_same(&Plan::from_seed(seed).with_changes(), RunConditions::default());
    let (plan, chores) = draw_operations(seed, Product::MariaDb);
    assert_same(&plan, RunConditions::with_chores(chores));
}

#[test]
fn a_slow_primary_is_left_and_its_part_is_known() {
    let slow = step(12_000, 40_000, Fault::DiskSlow(TargetNode::Node(0), 60));
    // The reason for the next epoch quotes a report.
    let crash = step(50_000, 0, Fault::DatabaseKilled(TargetNode::Primary));
    let story = assert_same(&plan(1, Product::Postgres, &[slow, crash]), RunConditions::default());
    assert!(story.contains("disk is slow") && story.contains("~~~"));
}

#[test]
fn faults_and_operations_take_the_same_course() {
    (1..=2).for_each(assert_seed);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-all runs it"]
    fn so_do_further_seeds_and_two_sites() {
        for seed in further_seeds(20) {
            assert_seed(seed);
            let (plan, sites) = draw_sites(seed);
            assert_same(&plan, RunConditions::with_sites(sites));
        }
    }
}

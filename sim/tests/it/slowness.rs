//! Simulated clusters whose disks and links are slow for minutes. Each delay is drawn from a distribution.

use trine_sim::cluster::Fault::{DiskSlow, PowerOff, SlowLinks, SlowNetwork};
use trine_sim::cluster::TargetNode::{Node, Primary};
use trine_sim::cluster::{Product, Step};

use crate::common::{outcome, step};

/// By then, the nodes know what is usual.
const FROM: u64 = 12_000;

/// Returns how often the primary has changed. Nothing may be lost.
fn moves(seed: u64, product: Product, steps: &[Step]) -> usize {
    let run = outcome(seed, product, steps);
    assert_eq!(run.failures, Vec::<String>::new(), "{product}, seed {seed}");
    run.story.matches("change=StartSwitchover").count()
}

fn slow_disks(nodes: usize, lasts: u64) -> Vec<Step> {
    (0..nodes).map(|i| step(FROM, lasts, DiskSlow(Node(i), 60))).collect()
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-all runs it"]
    fn a_slow_primary_is_left_unless_all_are_slow() {
        assert_eq!(moves(1, Product::Postgres, &slow_disks(1, 40_000)), 1);
        assert_eq!(moves(1, Product::Postgres, &slow_disks(3, 40_000)), 0);
    }
}

mod very_slow {
    use super::*;

    fn assert_moves(steps: &[Step], expected: usize) {
        for (seed, product) in (2..).zip([Product::Postgres, Product::MariaDb, Product::MySql]) {
            assert_eq!(moves(seed, product, steps), expected, "{product}: {steps:?}");
        }
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn nothing_moves_without_a_better_place() {
        assert_moves(&slow_disks(2, 50_000), 0);
        assert_moves(&[step(FROM, 50_000, SlowNetwork(150))], 0);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn a_primary_with_slow_links_is_left_once() {
        assert_moves(&[step(FROM, 60_000, SlowLinks(Primary, 200))], 1);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn slowness_that_follows_the_primary_moves_it_once() {
        let follows = |i: u64| step(FROM + i * 5000, 5000, DiskSlow(Primary, 60));
        assert_moves(&(0..36).map(follows).collect::<Vec<_>>(), 1);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn nothing_is_lost_if_a_node_fails_around_the_move() {
        let mut moved = 0;
        for (seed, node) in (1..=9_u64).zip((0..3).cycle()) {
            let mut steps = slow_disks(1, 35_000);
            steps.push(step(FROM + 23_000 + seed * 600, 3000, PowerOff(Node(node))));
            moved += moves(seed, Product::Postgres, &steps);
        }
        assert!(moved > 0);
    }
}

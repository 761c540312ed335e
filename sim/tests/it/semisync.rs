//! Tests with simulated clusters of MariaDB and MySQL: the seeds of every test run, and wrong database
//! behaviour that must be noticed.

use trine_sim::cluster::{Fault, InjectedBug, Plan, Product, Step, TargetNode};

use crate::common::{
    self, assert_noticed, assert_plan_noticed, assert_reproducible, campaign, outcome, plan, step,
};

const BOTH: [Product; 2] = [Product::MariaDb, Product::MySql];

/// The number of seeds for each product.
const SEEDS: u64 = 30;

fn assert_both_notice(bug: InjectedBug, steps: &[Step]) {
    for product in BOTH {
        assert_noticed(product, bug, steps);
    }
}

#[test]
fn seeds_of_mariadb() {
    campaign(Product::MariaDb, common::FIRST_SEEDS);
}

#[test]
fn seeds_of_mysql() {
    campaign(Product::MySql, common::FIRST_SEEDS);
}

#[test]
fn a_failover_does_not_wait_for_the_slower_standby() {
    for product in BOTH {
        let lost = step(3000, 12_000, Fault::PowerOff(TargetNode::Node(0)));
        let steps = [step(100, 14_900, Fault::SlowReplay(TargetNode::Node(1))), lost];
        // With some seeds, only n2 has received the last commit, and the election has to wait.
        let runs = (1..=4).map(|seed| (seed, outcome(seed, product, &steps)));
        let (seed, slow) = runs
            .inspect(|(_, run)| assert_eq!(run.failures, Vec::<String>::new(), "{product}"))
            .find(|(_, run)| !run.story.contains("n2 is sealed at"))
            .unwrap_or_else(|| panic!("{product}: each election has waited"));
        let (some, all) = (slow.acknowledged, outcome(seed, product, &[lost]).acknowledged);
        assert!(4 * some > 3 * all, "{product}: {some} instead of {all} acknowledged");
    }
}

/// Another node takes over, and the former primary gets a new copy.
#[test]
fn a_primary_whose_log_is_reset_is_replaced() {
    for product in BOTH {
        for seed in 1..=2 {
            let clock = step(500, 10_000, Fault::WallClock(TargetNode::Node(2), 5));
            let quiet = outcome(seed, product, &[clock]);
            let reset = outcome(seed, product, &[step(500, 10_000, Fault::LogReset(TargetNode::Node(0)))]);
            assert_eq!(reset.failures, Vec::<String>::new(), "{product}, seed {seed}");
            assert!(reset.epoch > quiet.epoch, "{product}, seed {seed}: the primary was not replaced");
            let (some, all) = (reset.acknowledged, quiet.acknowledged);
            assert!(2 * some > all, "{product}, seed {seed}: {some} instead of {all} acknowledged");
        }
    }
}

/// Besides the first node, only the second node has the last acknowledged commits. The second node loses its
/// power, and then the log of the first node is reset. The third node must not lead.
#[test]
fn a_reset_log_does_not_make_a_standby_safe_that_lacks_commits() {
    let steps = [
        step(500, 9000, Fault::ReplicationCut(TargetNode::Node(2))),
        step(2000, 5000, Fault::PowerOff(TargetNode::Node(1))),
        step(2020, 1000, Fault::LogReset(TargetNode::Node(0))),
    ];
    for product in BOTH {
        for seed in 1..=3 {
            let found = outcome(seed, product, &steps);
            assert_eq!(found.failures, Vec::<String>::new(), "{product}, seed {seed}");
        }
    }
}

/// One standby gets a new copy, and the other standby is lost for a minute, before or during the copy. The
/// commits wait for the new standby, and the copy waits for the commits. After 15 s the primary restarts and
/// can be copied.
#[test]
fn a_copy_does_not_wait_for_commits_that_wait_for_it() {
    let rebuild = |at| step(at, 0, Fault::Rebuild(1));
    let lost = |at| step(at, 60_000, Fault::PowerOff(TargetNode::Node(2)));
    for product in BOTH {
        for seed in 1..=2 {
            for steps in [[rebuild(500), lost(540)], [lost(500), rebuild(1500)]] {
                let found = outcome(seed, product, &steps);
                assert_eq!(found.failures, Vec::<String>::new(), "{product}, seed {seed}, {steps:?}");
                let served = found.acknowledged;
                println!("{product}, seed {seed}: {served} appends");
                assert!(
                    served > 300,
                    "{product}, seed {seed}, {steps:?}: closed for a minute, {served} appends"
                );
            }
        }
    }
}

mod very_slow {
    use super::*;

    /// The standbys come back first, and one of them leads. Applied records are on a standby's disk, so the
    /// standbys must apply slowly.
    #[test]
    #[ignore = "make test-all runs it"]
    fn standbys_that_acknowledge_what_is_not_on_disk_are_noticed() {
        let steps = [
            step(300, 4000, Fault::SlowReplay(TargetNode::Node(1))),
            step(300, 4000, Fault::SlowReplay(TargetNode::Node(2))),
            step(1500, 200, Fault::AllOff(TargetNode::Primary, 6000)),
        ];
        assert_both_notice(InjectedBug::ConfirmsUnsynced, &steps);
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-all runs it"]
    fn a_seed_gives_one_run() {
        for product in BOTH {
            assert_reproducible(product, 2);
        }
    }

    /// The first node leads. Clients reach it, and the other nodes do not.
    #[test]
    #[ignore = "make test-all runs it"]
    fn commits_that_nobody_acknowledges_are_noticed() {
        assert_both_notice(
            InjectedBug::CommitsAlone,
            &[step(500, 4000, Fault::Pair(0, 1)), step(500, 4000, Fault::Pair(0, 2))],
        );
    }

    /// The last of five nodes does not report and is removed from the rule. But it still receives the log,
    /// and for a moment it is the only node that does. Then the first node is lost. According to the rule,
    /// the other three nodes are enough.
    #[test]
    #[ignore = "make test-all runs it"]
    fn acknowledgements_of_whom_the_rule_does_not_name_are_noticed() {
        let mut steps = vec![step(500, 15_000, Fault::AgentsCut(TargetNode::Node(4)))];
        steps.extend([1, 2, 3].map(|i| step(7000, 600, Fault::ReplicationCut(TargetNode::Node(i)))));
        steps.push(step(7600, 7000, Fault::PowerOff(TargetNode::Node(0))));
        for product in BOTH {
            let five = Plan {
                nodes: 5,
                priorities: vec![100; 5],
                clocks: vec![(0, 0); 5],
                ..plan(0, product, &steps)
            };
            assert_plan_noticed(&five, InjectedBug::AnybodyAcknowledges);
        }
    }

    /// The primary serves until its lease runs out, and a sealed standby still receives its log.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_seal_whose_receiver_goes_on_is_noticed() {
        assert_both_notice(InjectedBug::StreamsOn, &[step(500, 4000, Fault::AgentsCut(TargetNode::Primary))]);
    }

    /// The primary is lost while a reader blocks a standby from applying what it has received.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_seal_that_waits_for_a_reader_is_noticed() {
        let steps = [
            step(500, 8000, Fault::ReaderBlocks(TargetNode::Node(1))),
            step(1500, 4000, Fault::PowerOff(TargetNode::Primary)),
        ];
        assert_both_notice(InjectedBug::WaitsForReaders, &steps);
    }

    /// The only standby with the last commits lags, and then the primary loses its disk. With another copy of
    /// them, the agents would mend the mistake.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_promotion_that_throws_the_received_log_away_is_noticed() {
        let steps = [
            step(500, 4000, Fault::SlowReplay(TargetNode::Node(1))),
            step(500, 2000, Fault::ReplicationCut(TargetNode::Node(2))),
            step(2500, 3000, Fault::Wiped(TargetNode::Node(0))),
        ];
        assert_both_notice(InjectedBug::DropsReceived, &steps);
    }

    /// Both standbys lag and lose their power, and the primary loses its disk.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_start_that_throws_the_received_log_away_is_noticed() {
        let steps = [
            step(500, 4000, Fault::SlowReplay(TargetNode::Node(1))),
            step(500, 4000, Fault::SlowReplay(TargetNode::Node(2))),
            step(2500, 6000, Fault::Wiped(TargetNode::Node(0))),
            step(2500, 200, Fault::PowerOff(TargetNode::Node(1))),
            step(2500, 200, Fault::PowerOff(TargetNode::Node(2))),
        ];
        assert_both_notice(InjectedBug::ForgetsReceived, &steps);
    }

    /// The third node lags. The first node has lost its power and with it the end of its log. The second node
    /// comes back too late.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_tail_that_is_cut_off_and_not_set_aside_is_noticed() {
        let steps = [
            step(500, 3000, Fault::ReplicationCut(TargetNode::Node(2))),
            step(1500, 200, Fault::AllOff(TargetNode::Node(1), 6000)),
        ];
        assert_noticed(Product::MariaDb, InjectedBug::DropsTail, &steps);
    }

    /// An administrator resets the log of the first node, which leads. Later this node is lost.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_reset_log_that_nobody_notices_is_noticed() {
        let steps = [
            step(500, 3000, Fault::LogReset(TargetNode::Node(0))),
            step(4000, 4000, Fault::PowerOff(TargetNode::Node(0))),
        ];
        assert_both_notice(InjectedBug::OverlooksLogReset, &steps);
    }

    /// The first node writes records that no other node receives, and then follows another node.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_tail_that_nobody_notices_is_noticed() {
        let steps = [step(500, 4000, Fault::Pair(0, 1)), step(500, 4000, Fault::Pair(0, 2))];
        assert_noticed(Product::MySql, InjectedBug::TailUnnoticed, &steps);
    }

    /// The first primary is cut off with additional records in its log. The second primary also has
    /// additional records when it loses its power, before the first has a new copy. The third node can't be
    /// copied while a barrier waits.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_barrier_that_waits_for_nobody_is_noticed() {
        let steps = [
            step(500, 2500, Fault::Pair(0, 1)),
            step(500, 2500, Fault::Pair(0, 2)),
            step(2950, 2500, Fault::PowerOff(TargetNode::Primary)),
        ];
        assert_noticed(Product::MySql, InjectedBug::BarrierAtOnce, &steps);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn further_seeds_of_mariadb() {
        campaign(Product::MariaDb, common::further_seeds(SEEDS));
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn further_seeds_of_mysql() {
        campaign(Product::MySql, common::further_seeds(SEEDS));
    }
}

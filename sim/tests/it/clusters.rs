//! Tests with simulated clusters: the seeds of every test run, wrong database behaviour that must be noticed,
//! and regressions.

use trine_sim::cluster::{
    Alteration, Campaign, Chore, Fault, InjectedBug, Plan, Product, RunConditions, TargetNode,
};

use crate::common::{self, assert_noticed, assert_reproducible, campaign, outcome, plan, runner, step};

const POSTGRES: Product = Product::Postgres;

/// The number of seeds.
const SEEDS: u64 = 30;

#[test]
fn seeds() {
    campaign(POSTGRES, common::FIRST_SEEDS);
}

#[test]
fn changes_and_faults_end_in_the_wanted_state() {
    for product in [POSTGRES, Product::MariaDb] {
        common::campaign_with(product, common::further_seeds(14), true);
    }
}

#[test]
fn operations_of_all_kinds_end_among_crashes() {
    let dir = tempfile::tempdir().unwrap();
    let runners = [common::runner(dir.path(), false)];
    for product in [POSTGRES, Product::MariaDb] {
        let seeds = common::further_seeds(14).count() as u64;
        let campaign = Campaign { from: 1, seeds, product, changes: false, twice: false, keep_going: false };
        let sum = campaign.run_operations(&runners, &false.into()).unwrap();
        assert_eq!((sum.runs, sum.failed), (seeds, Vec::new()), "{product}");
    }
}

#[test]
fn nothing_but_force_takes_the_last_standby() {
    let dir = tempfile::tempdir().unwrap();
    let run = |faults: &[_], chores: &[Chore]| {
        let steps = [&[step(100, 7000, Fault::PowerOff(TargetNode::Node(1)))], faults].concat();
        let conditions = RunConditions::with_chores(chores.iter().map(|chore| (4000, *chore)).collect());
        common::runner(dir.path(), false).run_with(&common::plan(1, POSTGRES, &steps), &conditions).unwrap()
    };
    let chores = [Chore::Alter(Alteration::Restart(1)), Chore::AvoidZone(0), Chore::Drill(2), Chore::Upgrade];
    let careful = run(&[step(4000, 0, Fault::Rebuild(2))], &chores);
    assert_eq!(careful.failures, Vec::<String>::new());
    assert!(careful.story.contains("n3 can't be spared: n2 has to stream first. Writes would wait"));
    assert_eq!(run(&[], &[Chore::ForceRebuild(2)]).failures, ["commits needed n3"]);
}

#[test]
fn only_a_restart_or_a_new_lease_costs_an_epoch() {
    use Alteration::{Fatal, Lease, Reload, Restart};
    let before = outcome(1, POSTGRES, &[]).epoch;
    for (alteration, epochs) in [(Reload(1), 0), (Fatal, 0), (Restart(1), 1), (Lease(2000), 1)] {
        let run = outcome(1, POSTGRES, &[step(500, 0, Fault::Alter(alteration))]);
        assert_eq!((run.failures, run.epoch), (Vec::new(), before + epochs), "{alteration:?}");
        assert_eq!(run.story.contains("rejects the values"), alteration == Fatal);
    }
}

/// The third node is away, so the second one keeps the untried value until its start fails once.
#[test]
fn one_failed_start_rolls_nothing_back() {
    let steps = [
        step(100, 8000, Fault::PowerOff(TargetNode::Node(2))),
        step(3000, 0, Fault::Alter(Alteration::Restart(1))),
        step(5000, 2000, Fault::RefusesStart(TargetNode::Node(1), 1)),
    ];
    let run = outcome(1, POSTGRES, &steps);
    assert_eq!(run.failures, Vec::<String>::new());
    let (before, after) = run.story.split_once("it refuses").unwrap();
    assert!(before.contains("step=n2 reloads") && !after.contains("rejects the values"), "{}", run.story);
}

/// Commits wait in vain, somebody cancels their waits, and the primary is lost.
#[test]
fn answers_after_a_cancelled_wait_are_noticed() {
    let steps = [
        step(500, 3000, Fault::ReplicationCut(TargetNode::Node(0))),
        step(800, 1, Fault::WaitsCancelled),
        step(1200, 4000, Fault::PowerOff(TargetNode::Node(0))),
    ];
    for product in [Product::Postgres, Product::MariaDb] {
        assert_noticed(product, InjectedBug::AnswersAtOnce, &steps);
    }
}

/// The lease is a second.
#[test]
fn a_single_node_opens_without_waiting_for_a_lease() {
    let (dir, only) = (tempfile::tempdir().unwrap(), TargetNode::Node(0));
    let steps = [step(100, 50, Fault::AgentKilled(only)), step(3000, 50, Fault::PowerOff(only))];
    let runner = runner(dir.path(), false);
    let opened_ms = (1..=5).map(|seed| {
        let run = runner.run(&Plan { nodes: 1, acks: 0, ..plan(seed, POSTGRES, &steps) }).unwrap();
        assert_eq!(run.failures, Vec::<String>::new(), "seed {seed}");
        run.opened_ms
    });
    let opened_ms: Vec<u64> = opened_ms.collect();
    assert!(opened_ms.iter().any(|ms| *ms < 1000), "{opened_ms:?}");
}

/// If the old copy does not answer an inspection, the rebuild must still cut it off. Otherwise the copy would
/// continue to acknowledge commits.
#[test]
fn a_copy_that_does_not_answer_is_cut_off_before_it_is_made_anew() {
    for product in [Product::Postgres, Product::MariaDb] {
        for seed in 1..=5 {
            let steps =
                [step(500, 1, Fault::Rebuild(2)), step(500, 1500, Fault::DatabaseHangs(TargetNode::Node(2)))];
            assert_eq!(
                outcome(seed, product, &steps).failures,
                Vec::<String>::new(),
                "{product}, seed {seed}"
            );
        }
    }
}

/// The third node lags, and the primary loses its disks. The second node has all commits, but replays them
/// slowly. A person who chooses the second node loses nothing, although the third node seals
/// first. The same run loses commits if the person chooses the third node.
#[test]
fn an_election_with_accepted_loss_waits_for_the_chosen_node() {
    let loses = |seed, chosen| {
        let steps = [
            step(100, 12_000, Fault::SlowReplay(TargetNode::Node(1))),
            step(500, 6000, Fault::ReplicationCut(TargetNode::Node(2))),
            step(5000, 500, Fault::Wiped(TargetNode::Node(0))),
            step(7000, 1, Fault::AcceptLoss(chosen)),
        ];
        let run = outcome(seed, POSTGRES, &steps);
        let is_accepted = |line: &str| line.contains("asks AcceptDataLoss") && line.ends_with(": accepted");
        assert!(run.story.lines().any(is_accepted), "seed {seed}: {}", run.story);
        run.failures
    };
    for seed in 1..=2 {
        assert_eq!(loses(seed, 1), Vec::<String>::new(), "seed {seed}");
        assert_ne!(loses(seed, 2), Vec::<String>::new(), "seed {seed}");
    }
}

mod slow {
    use super::*;

    /// A node is cut off while the lease changes between those of `wan` and `fast`, so it keeps the old
    /// timing.
    #[test]
    #[ignore = "make test-all runs it"]
    fn nodes_may_disagree_about_the_timing() {
        for seed in 0..6 {
            let (from, to) = if seed < 4 { (3000, 400) } else { (400, 3000) };
            let steps = [
                step(100, 0, Fault::Alter(Alteration::Lease(from))),
                step(4000, 0, Fault::Alter(Alteration::Lease(to))),
                step(4150 + 150 * (seed % 4), 4500, Fault::AgentsCut(TargetNode::Primary)),
                step(6500, 50, Fault::AgentKilled(TargetNode::Standby(0))),
            ];
            assert_eq!(outcome(seed, POSTGRES, &steps).failures, Vec::<String>::new(), "seed {seed}");
        }
    }

    /// Another node takes over and accepts writes while the cut lasts. There is only one failover.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_primary_whose_log_nobody_can_take_is_replaced_once() {
        for seed in 1..=4 {
            let quiet =
                outcome(seed, POSTGRES, &[step(500, 20_000, Fault::WallClock(TargetNode::Node(2), 5))]);
            let cut =
                outcome(seed, POSTGRES, &[step(500, 20_000, Fault::ReplicationCut(TargetNode::Primary))]);
            assert_eq!(cut.failures, Vec::<String>::new(), "seed {seed}");
            assert_eq!(cut.epoch, quiet.epoch + 1, "seed {seed}");
            let (some, all) = (cut.acknowledged, quiet.acknowledged);
            assert!(2 * some > all, "seed {seed}: {some} instead of {all} acknowledged");
        }
    }

    /// The first node is lost with commits that no standby has, and comes back. The third node can't take the
    /// new primary's log. So the epoch opens only after the first node has removed these commits.
    #[test]
    #[ignore = "make test-all runs it"]
    fn an_atomic_rewind_lets_the_epoch_open() {
        let steps = [
            step(400, 600, Fault::ReplicationCut(TargetNode::Node(0))),
            step(400, 20_000, Fault::ReplicationCut(TargetNode::Node(2))),
            step(900, 3000, Fault::PowerOff(TargetNode::Node(0))),
        ];
        let dir = tempfile::tempdir().unwrap();
        let runner = runner(dir.path(), false);
        for seed in 1..=3 {
            let [waits, atomic] = [false, true].map(|atomic_rewind| {
                runner.run(&Plan { atomic_rewind, ..plan(seed, POSTGRES, &steps) }).unwrap()
            });
            assert_eq!(atomic.failures, Vec::<String>::new(), "seed {seed}");
            let (few, many) = (waits.acknowledged, atomic.acknowledged);
            println!("seed {seed}: {few} and {many} acknowledged");
            assert!(many > 3 * few, "seed {seed}: {many} acknowledged, and {few} without: {}", atomic.story);
        }
    }

    /// No other node's log could be received either, so a failover would not help.
    #[test]
    #[ignore = "make test-all runs it"]
    fn where_no_database_reaches_another_nobody_is_replaced() {
        for seed in 1..=4 {
            let all = [0, 1, 2].map(|i| step(500, 30_000, Fault::ReplicationCut(TargetNode::Node(i))));
            let quiet = outcome(seed, POSTGRES, &[step(500, 500, Fault::WallClock(TargetNode::Node(2), 5))]);
            let cut = outcome(seed, POSTGRES, &all);
            assert_eq!((cut.failures, cut.epoch), (Vec::new(), quiet.epoch), "seed {seed}");
        }
    }

    /// The primary is lost for 20 s while readers block the replay of both standbys. Clients can write again
    /// about as soon as without the readers.
    #[test]
    #[ignore = "make test-all runs it"]
    fn readers_do_not_hold_up_a_failover() {
        for seed in 1..=3 {
            let lost = step(1500, 20_000, Fault::PowerOff(TargetNode::Node(0)));
            let reader = |i| step(500, 21_000, Fault::ReaderBlocks(TargetNode::Node(i)));
            let quiet = outcome(seed, POSTGRES, &[lost]);
            let blocked = outcome(seed, POSTGRES, &[reader(1), reader(2), lost]);
            assert_eq!(blocked.failures, Vec::<String>::new(), "seed {seed}");
            let (some, all) = (blocked.acknowledged, quiet.acknowledged);
            assert!(3 * some > all, "seed {seed}: {some} instead of {all} acknowledged");
        }
    }

    /// The first inspection ends the connection of the foreign receiver. From then on, the standbys
    /// acknowledge commits as before.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_foreign_receiver_is_ended_soon() {
        for product in [Product::Postgres, Product::MariaDb, Product::MySql] {
            for seed in 1..=2 {
                let clock = step(500, 10_000, Fault::WallClock(TargetNode::Node(2), 5));
                let quiet = outcome(seed, product, &[clock]);
                let foreign =
                    outcome(seed, product, &[step(500, 10_000, Fault::ForeignReceiver(TargetNode::Primary))]);
                assert_eq!(foreign.failures, Vec::<String>::new(), "{product}, seed {seed}");
                let (some, all) = (foreign.acknowledged, quiet.acknowledged);
                assert!(2 * some > all, "{product}, seed {seed}: {some} instead of {all} acknowledged");
            }
        }
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn a_seed_gives_one_run() {
        assert_reproducible(POSTGRES, 3);
    }

    /// The first node leads. Clients reach it, and the other nodes do not.
    #[test]
    #[ignore = "make test-all runs it"]
    fn commits_that_wait_for_nobody_are_noticed() {
        let steps = [step(500, 4000, Fault::Pair(0, 1)), step(500, 4000, Fault::Pair(0, 2))];
        assert_noticed(POSTGRES, InjectedBug::CommitsAlone, &steps);
    }

    /// The standbys come back first, and one of them leads.
    #[test]
    #[ignore = "make test-all runs it"]
    fn standbys_that_confirm_what_is_not_on_disk_are_noticed() {
        assert_noticed(
            POSTGRES,
            InjectedBug::ConfirmsUnsynced,
            &[step(500, 200, Fault::AllOff(TargetNode::Primary, 6000))],
        );
    }

    /// The primary is lost while a reader blocks the replay of a standby.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_seal_that_waits_for_a_reader_is_noticed() {
        let steps = [
            step(500, 8000, Fault::ReaderBlocks(TargetNode::Node(1))),
            step(1500, 4000, Fault::PowerOff(TargetNode::Primary)),
        ];
        assert_noticed(POSTGRES, InjectedBug::WaitsForReaders, &steps);
    }

    /// A client that is not a member acknowledges commits. Then the first node, which leads, is cut off from
    /// the other nodes, and clients still reach this node.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_foreign_receiver_that_stays_is_noticed() {
        let steps = [
            step(500, 6000, Fault::ForeignReceiver(TargetNode::Primary)),
            step(1500, 4000, Fault::Pair(0, 1)),
            step(1500, 4000, Fault::Pair(0, 2)),
        ];
        for product in [Product::Postgres, Product::MariaDb, Product::MySql] {
            assert_noticed(product, InjectedBug::OverlooksForeigners, &steps);
        }
    }

    /// The primary serves until its lease runs out, and a sealed standby still receives its log.
    #[test]
    #[ignore = "make test-all runs it"]
    fn a_seal_that_does_not_cut_is_noticed() {
        assert_noticed(
            POSTGRES,
            InjectedBug::StreamsOn,
            &[step(500, 4000, Fault::AgentsCut(TargetNode::Primary))],
        );
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn further_seeds() {
        campaign(POSTGRES, common::further_seeds(SEEDS));
    }
}

//! Simulated clusters whose nodes count as overloaded.

use trine_sim::cluster::{Fault, Product, RunConditions, RunOutcome, TargetNode};

use crate::common::{outcome, plan, runner, step};

/// The first node leads. The fault begins when all nodes know of the strain.
fn run(strained: Option<usize>, fault: Fault, lasts: u64) -> RunOutcome {
    let (dir, mut conditions) = (tempfile::tempdir().unwrap(), RunConditions::default());
    conditions.strains.extend(strained.map(|node| (0, node, 8)));
    let plan = plan(1, Product::Postgres, &[step(3000, lasts, fault)]);
    let run = runner(dir.path(), false).run_with(&plan, &conditions).unwrap();
    assert_eq!(run.failures, Vec::<String>::new());
    run
}

#[test]
fn the_strain_of_a_standby_stays_there_and_that_of_the_primary_spreads() {
    let patient_nodes = [None, Some(1), Some(0)].map(|strained| {
        let story = run(strained, Fault::WallClock(TargetNode::Node(2), 5), 1).story;
        story.matches("the time limits change factor=8").count()
    });
    assert_eq!(patient_nodes, [0, 1, 3]);
}

/// This limit comes from the node's clock, so the clocks of the simulated nodes are separate.
#[test]
fn only_a_node_s_own_patience_delays_the_end_of_its_sessions() {
    let gives_up = [1, 2].map(|strained| {
        let story = run(Some(strained), Fault::AgentsCut(TargetNode::Node(2)), 8000).story;
        assert!(story.contains("is_cut_off=true"), "no load explains ports that accept nothing");
        story.contains("to=no database (n3 is cut off")
    });
    assert_eq!(gives_up, [true, false]);
}

/// Consensus stops at its first write, and no controller tells the primary about the other disks.
#[test]
fn a_primary_leaves_its_hanging_disk_only_for_a_better_one() {
    let gives_up = [1, 3].map(|disks| {
        let hang = |node| step(3000, 15_000, Fault::DiskHangs(TargetNode::Node(node)));
        let run = outcome(1, Product::Postgres, &(0..disks).map(hang).collect::<Vec<_>>());
        assert_eq!(run.failures, Vec::<String>::new());
        assert!(run.story.contains("a disk fails"));
        run.story.contains("fenced: this node has stopped serving")
    });
    assert_eq!(gives_up, [true, false]);
}

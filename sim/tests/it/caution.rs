//! What makes a simulated cluster cautious, and what does not.

use trine_sim::cluster::TargetNode::{Node, Primary};
use trine_sim::cluster::{Alteration, Fault, Product, Step};

use crate::common::{outcome, step};

const BEGINS: &str = "caution begins";
const HELD: &str = "the administrator resumes";
const RESTART: Fault = Fault::Alter(Alteration::Restart(1));

/// Checks that the run passes, and that its trace has these texts in this order. Without any, there must be
/// no caution.
fn assert_story(steps: &[Step], texts: &[&str]) {
    let run = outcome(1, Product::Postgres, steps);
    assert_eq!(run.failures, Vec::<String>::new());
    let places: Option<Vec<usize>> = texts.iter().map(|text| run.story.find(text)).collect();
    assert!(places.is_some_and(|places| places.is_sorted()), "{}", run.story);
    assert_eq!(run.story.contains(BEGINS), !texts.is_empty(), "{}", run.story);
}

/// The first failover also takes the leader of consensus, and the fourth happens in caution.
#[test]
fn three_failovers_hold_a_rollout_but_no_failover() {
    let mut steps =
        [3000, 11_000, 19_000, 27_000].map(|at| step(at, 4000, Fault::PowerOff(Primary))).to_vec();
    steps.push(step(35_000, 0, RESTART));
    assert_story(&steps, &["three failovers", HELD, "restarts for"]);
}

#[test]
fn caution_for_two_nodes_survives_a_power_cut_and_ends_by_itself() {
    let steps = [
        step(3000, 12_000, Fault::PowerOff(Node(1))),
        step(18_000, 14_000, Fault::PowerOff(Node(0))),
        step(35_000, 1000, Fault::AllOff(Node(2), 0)),
        step(115_000, 0, Fault::Switchover(None)),
    ];
    assert_story(&steps, &["n1 in zone n1 and n2 in zone n2", "caution ends"]);
}

#[test]
fn a_node_that_stays_away_calls_a_person() {
    let steps =
        [step(3000, 12_000, Fault::PowerOff(Node(1))), step(18_000, 75_000, Fault::PowerOff(Node(2)))];
    assert_story(&steps, &[BEGINS, "alarm=\"caution\""]);
}

#[test]
fn two_nodes_at_once_count_although_nobody_can_record_it() {
    let off = |i| step(3000, 20_000, Fault::PowerOff(Node(i)));
    assert_story(&[off(0), off(1), step(30_000, 0, RESTART)], &["a majority of the voters was away", HELD]);
}

#[test]
fn one_node_that_is_cut_off_and_planned_changes_do_not_count() {
    let mut steps = vec![step(3000, 20_000, Fault::Isolated(Primary))];
    steps.extend([28_000, 31_000, 34_000].map(|at| step(at, 0, Fault::Switchover(None))));
    steps.push(step(37_000, 0, RESTART));
    assert_story(&steps, &[]);
}

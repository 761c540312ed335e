use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{ClusterState, Epoch};

use super::*;
use crate::observe::own_report;
use crate::restart::RestartReason;
use crate::testing::{TestNode, finish, name, wait_for};

#[tokio::test(start_paused = true)]
async fn changes_are_proposed_only_by_the_leader_of_consensus() {
    let t = TestNode::new("n1").await;
    // With the report of a node that has a copy, the first epoch can begin.
    let report = || t.node.record_report(name("n1"), own_report(&t.node));
    tokio::spawn(run_controller(t.node.clone()));
    report();
    sleep(Duration::from_secs(5)).await;
    assert!(t.consensus.proposed().is_empty());
    t.consensus.set_leader(Some("n1"));
    report();
    wait_for(t.node.consensus.state(), |state| state.epoch > Epoch::ZERO).await;
    assert!(!t.consensus.proposed().is_empty());
    t.consensus.set_leader(Some("n2"));
    sleep(Duration::from_secs(1)).await;
    assert!(t.node.reports.received().is_empty(), "the next time, old reports must not count");
}

#[tokio::test(start_paused = true)]
async fn a_reform_is_completed_after_the_restart() {
    let t = TestNode::new("n1").await;
    let before = t.node.state();
    prepare_restart(&*t.disk, &RestartReason::Reform { state: before, actor: None }).unwrap();
    let pending = pending_reform(&*t.disk).unwrap().expect("the file is there");
    // The new consensus group is empty, and this node is its only voter.
    t.consensus.edit(|state| *state = ClusterState::default());
    t.consensus.set_leader(Some("n1"));
    finish(complete_reform(t.node.clone(), t.disk.clone(), pending)).await;
    let state = t.node.state();
    assert_eq!((state.generation, state.members.len()), (1, 3));
    assert_eq!(state.voters().collect::<Vec<_>>(), [&name("n1")]);
    assert!(pending_reform(&*t.disk).unwrap().is_none());
}

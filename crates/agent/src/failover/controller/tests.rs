use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;
use trine_protocol::{ClusterState, Epoch, Member};

use super::new_vote::leave_damaged_log;
use super::reform::{complete_reform, pending_reform, prepare_restart, run_peer_checks};
use super::runner::run_controller;
use super::votes::{are_votes_settled, vote_problems};
use super::{second_group, votes};
use crate::restart::RestartReason;
use crate::runtime::report::own_report;
use crate::testing::{TestNode, finish, name, wait_for, wait_until};

#[tokio::test(start_paused = true)]
async fn changes_are_proposed_only_by_the_leader_of_consensus() {
    let t = TestNode::new("n1").await;
    // With the report of a node that has a copy, the first epoch can begin.
    let report = || t.node.failover.record_report(name("n1"), own_report(&t.node));
    tokio::spawn(run_controller(t.node.failover.clone()));
    report();
    sleep(Duration::from_secs(5)).await;
    assert!(t.consensus.proposed().is_empty());
    t.consensus.set_leader(Some("n1"));
    report();
    wait_for(t.node.consensus.state(), |state| state.epoch > Epoch::ZERO).await;
    assert!(!t.consensus.proposed().is_empty());
    t.consensus.set_leader(Some("n2"));
    sleep(Duration::from_secs(1)).await;
    assert!(t.node.failover.reports.received().is_empty(), "the next time, old reports must not count");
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
    finish(complete_reform(t.node.failover.clone(), t.disk.clone(), pending)).await;
    let state = t.node.state();
    assert_eq!((state.generation, state.members.len()), (1, 3));
    assert_eq!(state.voters().collect::<Vec<_>>(), [&name("n1")]);
    assert!(pending_reform(&*t.disk).unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_log_is_set_aside_only_by_a_node_that_can_join_others() {
    use trine_consensus::{ConsensusError, RaftLogError, StartMode};

    use crate::errors::AgentError;
    let t = TestNode::new("n1").await;
    t.node.failover.voter.promise(Epoch(3)).await.unwrap();
    t.disk.write("consensus.redb", b"old").unwrap();
    let leave = |config: &trine_config::Config, mode| {
        let damage = RaftLogError::Damaged { file: String::new(), reason: String::new() };
        leave_damaged_log(AgentError::Consensus(ConsensusError::Store(damage)), (config, mode), &*t.disk, 7)
    };
    let (config, mut alone) = (t.node.config(), (*t.node.config()).clone());
    alone.members.truncate(1);
    for (config, mode) in [(&alone, StartMode::Join), (&config, StartMode::CreateOrJoin)] {
        assert!(matches!(leave(config, mode), AgentError::NoGroupToJoin(_)));
        assert_eq!(t.disk.list().unwrap(), ["consensus.redb", "promise.json"]);
    }
    let AgentError::Restart(restart) = leave(&config, StartMode::Join) else { panic!("no restart") };
    prepare_restart(&*t.disk, &restart).unwrap();
    assert_eq!(t.disk.list().unwrap(), ["damaged-7-consensus.redb", "gone-back"]);
}

/// Starts the checks of n2, and waits until they are done with n1 for the first time.
async fn check_n1(t: &TestNode) {
    tokio::spawn(run_peer_checks(t.node.failover.clone()));
    wait_until(|| t.node.failover.investigation.broken_links.lock().contains_key(&name("n3"))).await;
}

fn problem_in_status(t: &TestNode, row: usize) -> String {
    crate::runtime::api::status(&t.node).nodes.remove(row).problem.unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_joins_a_reformed_group_during_a_check_stays_in_it() {
    let t = TestNode::with_answers("n2", |method, consensus| {
        if method == "cluster/group" {
            let member = Member { zone: "a".into(), address: "::1".into(), voter: true, priority: 100 };
            consensus.edit(|state| (state.generation, state.members) = (1, [(name("n2"), member)].into()));
        }
        (method == "cluster/generation").then(|| json!(1))
    })
    .await;
    t.consensus.edit(|state| *state = ClusterState::default());
    check_n1(&t).await;
    assert_eq!(t.node.state().generation, 1);
    assert!(t.node.failover.restart.borrow().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_older_generation_leaves_its_group() {
    let t =
        TestNode::with_answers("n2", |method, _| (method == "cluster/generation").then(|| json!(1))).await;
    check_n1(&t).await;
    assert!(matches!(*t.node.failover.restart.borrow(), Some(RestartReason::Superseded)));
}

#[tokio::test(start_paused = true)]
async fn the_votes_of_strangers_are_shown_and_the_primary_removes_the_silent_ones_first() {
    let t = TestNode::new("n1").await;
    t.consensus.strangers.lock().extend(["n4", "n5"].map(name));
    assert!(!are_votes_settled(&t.node));
    assert!(problem_in_status(&t, 0).contains("n4 votes in consensus"));
    assert_eq!(votes::vote_finding(&t.node.failover).unwrap().places.len(), 2);
    votes::remove_stranger(&t.node.failover).await;
    assert!(t.consensus.removed().is_empty());

    t.lead(2).await;
    let mut view = t.node.failover.record_report(name("n4"), own_report(&t.node));
    view.at = Some(t.node.clock.now());
    t.node.cluster_view.send_replace(view);
    tokio::spawn(run_peer_checks(t.node.failover.clone()));
    wait_until(|| are_votes_settled(&t.node)).await;
    assert_eq!(t.consensus.removed(), ["n5", "n4"].map(name));
    assert!(t.node.state().events.iter().any(|e| e.text.starts_with("n5 has lost its vote")));
    assert!(vote_problems(&t.node.failover).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_file_that_adds_or_drops_a_voter_is_shown() {
    let t = TestNode::new("n1").await;
    t.consensus.edit(|state| {
        let member = state.members.remove(&name("n3")).unwrap();
        state.members.insert(name("n4"), member);
    });
    assert!(problem_in_status(&t, 0).contains("n4 is a voter, but not in trine.toml"));
    assert!(problem_in_status(&t, 2).contains("n3 is not a member"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_no_majority_can_give_a_vote_is_shown() {
    let t = TestNode::with_answers("n2", |_, _| Some(json!(null))).await;
    second_group::compare_group(&t.node.failover, &name("n1")).await;
    assert!(vote_problems(&t.node.failover).is_empty(), "it joins in a moment");
    t.consensus.set_leader(None);
    second_group::compare_group(&t.node.failover, &name("n1")).await;
    assert!(problem_in_status(&t, 0).contains("n1 runs without a vote"));
}

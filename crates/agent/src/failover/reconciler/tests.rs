use tokio::time::sleep;
use trine_engine_core::{CopyId, CopyState, StandbyStatus};
use trine_protocol::{AlarmKind, Change, Evidence, Position, Problem, TroubleSeverity};

use super::create::create;
use super::*;
use crate::failover::lease::{run_fencing, run_lease_renewal};
use crate::runtime::report::own_report;
use crate::shared::FullReport;
use crate::testing::{POSITION, TestNode, finish, name, wait_for};

/// Begins an epoch, waits for the seal, and elects this node with data up to `position`.
async fn elect(t: &TestNode, epoch: u64, position: Position) {
    t.consensus.begin_epoch(epoch);
    assert_eq!(t.sealed(epoch).await, POSITION);
    t.consensus.elect(t.node.me().as_str(), position);
}

/// Grants the lease that the voters would grant.
fn grant_lease(t: &TestNode, epoch: u64) {
    let until = t.node.clock.now() + Duration::from_secs(1);
    t.node.failover.lease.send_replace(Some((Epoch(epoch), until)));
}

#[tokio::test(start_paused = true)]
async fn a_position_is_reported_only_after_the_promise_and_the_seal() {
    let t = TestNode::new("n2").await;
    t.engine.hold("seal");
    t.consensus.begin_epoch(5);
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    t.engine.called("seal").await;
    let reported = || own_report(&t.node).report.seal.map(|seal| (seal.epoch, seal.position));
    assert_eq!(t.node.failover.voter.promised(), Epoch(5));
    assert_eq!(reported(), Some((Epoch(5), None)));
    t.engine.resume();
    t.sealed(5).await;
    assert_eq!(reported(), Some((Epoch(5), Some(POSITION))));
}

#[tokio::test(start_paused = true)]
async fn a_seal_says_whether_the_log_was_reset() {
    let t = TestNode::new("n2").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    let reported = || own_report(&t.node).report.seal.map(|seal| (seal.epoch, seal.log_reset));
    t.consensus.begin_epoch(5);
    t.sealed(5).await;
    assert_eq!(reported(), Some((Epoch(5), false)));
    t.engine.reset_log();
    t.consensus.begin_epoch(6);
    t.sealed(6).await;
    assert_eq!(reported(), Some((Epoch(6), true)));
}

/// The node does not know whether its own copy is lost: a person may put it back.
#[tokio::test(start_paused = true)]
async fn data_of_another_cluster_has_no_position_and_is_not_replaced() {
    let t = TestNode::new("n2").await;
    let what = "the directory data".to_owned();
    t.engine.fail("start", EngineError::OtherCluster { what, found: CopyId(2), expected: CopyId(1) });
    t.consensus.begin_epoch(5);
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    wait_for(t.node.reconciler.subscribe(), |r| r.problem.is_some()).await;
    let FullReport { report, status, .. } = own_report(&t.node);
    assert_eq!(report.seal.map(|seal| (seal.epoch, seal.position)), Some((Epoch(5), None)));
    assert_eq!(report.needs, None);
    let problem = status.problem.unwrap();
    assert!(problem.contains("the directory data contains the data of cluster 2"), "{problem}");
}

#[tokio::test(start_paused = true)]
async fn a_node_leads_only_with_a_lease_and_the_data_that_it_was_elected_with() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    elect(&t, 5, Position { offset: POSITION.offset + 1, ..POSITION }).await;
    grant_lease(&t, 5);
    wait_for(t.node.reconciler.subscribe(), |r| r.failed.as_ref().is_some_and(|f| f.0 == Epoch(5))).await;
    elect(&t, 6, POSITION).await;
    sleep(Duration::from_secs(5)).await;
    assert!(!t.engine.calls().contains(&"promote"), "it has less data in epoch 5, and no lease in epoch 6");
    grant_lease(&t, 6);
    wait_for(t.node.reconciler.subscribe(), |r| r.leading == Some(Epoch(6))).await;
    assert_eq!(t.node.serving.epoch(), Some(Epoch(6)));
}

#[tokio::test(start_paused = true)]
async fn a_late_record_of_a_fence_does_not_stay_with_the_next_epoch() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    elect(&t, 5, POSITION).await;
    t.node.failover.update_reconciler(|r| r.failed = Some((Epoch(4), "epoch 5 has begun".to_owned())));
    grant_lease(&t, 5);
    wait_for(t.node.reconciler.subscribe(), |r| r.leading == Some(Epoch(5))).await;
    t.node.inspect().await;
    let status = own_report(&t.node).status;
    assert_eq!((status.state, status.problem), (trine_api::NodeState::Running, None));
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_knows_which_copies_differ() {
    let t = TestNode::new("n1").await;
    t.consensus.apply(Change::BeginTrouble {
        id: "copies-differ/n3".to_owned(),
        about: Some(name("n3")),
        severity: TroubleSeverity::Critical,
        text: "n3: its copy differs".to_owned(),
        since_ms: 7,
        evidence: Evidence::new(),
    });
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    elect(&t, 5, POSITION).await;
    grant_lease(&t, 5);
    wait_for(t.node.reconciler.subscribe(), |r| r.leading == Some(Epoch(5))).await;
    let (other, text) = (name("n3"), "its copy differs".to_owned());
    let expected = Problem::with(&other, AlarmKind::CopiesDiffer, text);
    assert!(own_report(&t.node).problems.contains(&expected));
}

#[tokio::test(start_paused = true)]
async fn a_database_whose_promotion_fails_is_killed() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    t.engine.fail("promote", EngineError::PromoteFailed { epoch: Epoch(5), why: "a test".to_owned() });
    elect(&t, 5, POSITION).await;
    grant_lease(&t, 5);
    t.engine.called("kill").await;
    let state = wait_for(t.node.reconciler.subscribe(), |r| r.failed.is_some()).await;
    assert_eq!((state.failed.map(|(epoch, _)| epoch), state.leading), (Some(Epoch(5)), None));
    assert_eq!(t.node.serving.epoch(), None);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_promise_leaves_its_database_alone_until_consensus_answers() {
    let t = TestNode::without_promise("n2").await;
    t.consensus.begin_epoch(5);
    t.consensus.set_leader(None);
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    sleep(Duration::from_secs(60)).await;
    assert!(t.engine.calls().is_empty());
    t.consensus.set_leader(Some("n3"));
    t.sealed(5).await;
    assert_eq!(t.engine.calls(), ["start", "seal"]);
}

#[tokio::test(start_paused = true)]
async fn the_latest_renewal_of_the_lease_counts_after_a_slow_change_of_the_sync_rule() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    t.engine.hold("set_sync");
    elect(&t, 5, POSITION).await;
    grant_lease(&t, 5);
    t.engine.called("set_sync").await;
    sleep(Duration::from_secs(2)).await;
    grant_lease(&t, 5);
    t.engine.resume();
    wait_for(t.node.reconciler.subscribe(), |r| r.leading == Some(Epoch(5))).await;
    assert!(t.engine.deadline() > Some(t.node.clock.now()), "the guard kills the database at once");
}

#[tokio::test(start_paused = true)]
async fn a_database_has_more_time_for_its_clean_stop_than_the_length_of_a_lease() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    tokio::spawn(run_lease_renewal(t.node.failover.clone()));
    tokio::spawn(run_fencing(t.node.failover.clone()));
    elect(&t, 5, POSITION).await;
    // This node alone grants the lease, because no other node can be reached.
    t.consensus.edit(|state| state.electorate = [name("n1")].into());
    wait_for(t.node.consensus.state(), |state| state.is_open()).await;
    let flushed = Some(POSITION.offset);
    let n2 = StandbyStatus { streaming: true, flushed, replayed: flushed, replay_lag: None };
    t.engine.change(|seen| seen.standbys = [(name("n2"), n2)].into());
    t.engine.hold("stop");
    t.consensus.apply(Change::StartSwitchover { epoch: Epoch(5), target: name("n2") });
    t.engine.called("stop").await;
    assert!(!t.engine.calls().contains(&"kill"));
    sleep(Duration::from_secs(3)).await;
    assert!(!t.engine.calls().contains(&"kill"), "killed during its clean stop");
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_released_even_if_the_next_epoch_interrupts_a_switchover() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    elect(&t, 5, POSITION).await;
    grant_lease(&t, 5);
    wait_for(t.node.consensus.state(), |state| state.is_open()).await;
    t.node.failover.voter.renew(&name("n1"), Epoch(5), Duration::from_secs(50)).await.unwrap();
    let flushed = Some(POSITION.offset);
    let n2 = StandbyStatus { streaming: true, flushed, replayed: flushed, replay_lag: None };
    t.engine.change(|seen| seen.standbys = [(name("n2"), n2)].into());
    t.engine.fail("stop", EngineError::StopFailed("a test".to_owned()));
    t.engine.hold("kill");
    t.consensus.apply(Change::StartSwitchover { epoch: Epoch(5), target: name("n2") });
    t.engine.called("kill").await;
    t.consensus.begin_epoch(6);
    wait_for(t.node.reconciler.subscribe(), |r| r.stepped_down.is_none()).await;
    assert!(t.node.failover.voter.lease_left() > Duration::from_secs(40), "the database still runs");
    t.engine.hold("start");
    t.engine.end();
    // A voter that has just started waits for one ordinary lease in any case.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(t.node.failover.voter.lease_left(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn only_the_seed_creates_the_first_copy_and_only_if_consensus_answers() {
    for (me, copies) in [("n1", 1), ("n2", 0)] {
        let t = TestNode::new(me).await;
        t.engine.change(|seen| seen.copy = CopyState::Missing);
        t.node.inspect().await;
        t.consensus.set_leader(None);
        tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
        let created = || t.engine.calls().iter().filter(|call| **call == "bootstrap").count();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(created(), 0);
        t.consensus.set_leader(Some("n3"));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(created(), copies, "{me}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_seed_creates_the_cluster_once_and_then_removes_its_marker() {
    let t = TestNode::new("n1").await;
    let marker = t.node.config().seed_marker();
    std::fs::write(&marker, "").unwrap();
    t.consensus.edit(|state| *state = trine_protocol::ClusterState::default());
    let task = tokio::spawn(create(
        t.node.failover.clone(),
        t.disk.clone(),
        trine_protocol::NodeSpecification::default(),
    ));
    sleep(Duration::from_secs(10)).await;
    assert!(marker.exists() && t.consensus.proposed().is_empty());
    t.consensus.set_leader(Some("n1"));
    finish(task).await.unwrap();
    assert!(matches!(t.consensus.proposed()[..], [Change::Create { .. }, Change::RaiseLevel { .. }]));
    assert!(!marker.exists());
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_disk_waits_for_a_lease_that_is_longer_than_its_file_says() {
    let t = TestNode::without_promise("n2").await;
    t.consensus.begin_epoch(5);
    t.consensus.edit(|state| state.settings.lease_ms = 9000);
    super::restore_promise(&t.node.failover, &*t.engine).await;
    let in_file = t.node.config().timing.lease;
    let restarted = crate::shared::LocalVoter::open(t.node.clock.clone(), t.disk.clone(), in_file).unwrap();
    assert!(t.node.failover.voter.lease_left() > 8 * in_file && restarted.lease_left() > 8 * in_file);
}

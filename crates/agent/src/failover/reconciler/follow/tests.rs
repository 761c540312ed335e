use tokio::time::sleep;
use trine_protocol::{Change, OperatorRequest, SyncRule};

use super::*;
use crate::failover::reconciler::run_reconciler;
use crate::shared::Work;
use crate::testing::{POSITION, TestNode, name, wait_for};

const EPOCH: Epoch = Epoch(5);

/// Creates n2 as a standby that the sync rule of the primary n1 names. The reconciler begins when the test
/// waits for the first time.
async fn standby() -> TestNode {
    let t = TestNode::with_primary("n2").await;
    t.consensus.begin_epoch(EPOCH.0);
    t.consensus.elect("n1", POSITION);
    t.consensus.open();
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    t
}

async fn follows(t: &TestNode) {
    wait_for(t.node.reconciler.subscribe(), |r| r.following == Some(EPOCH) && r.needs.is_none()).await;
}

/// The calls so far. Repetitions of a call count once.
fn steps(t: &TestNode) -> Vec<&'static str> {
    let mut calls = t.engine.calls();
    calls.dedup();
    calls
}

/// The two changes that remove n2 from the sync rule.
fn leave_sync_rule(t: &TestNode) -> [Change; 2] {
    let rule = SyncRule { primary: name("n1"), standbys: [name("n3")].into(), acks: 1 };
    let number = t.node.state().leadership().unwrap().changes + 1;
    [
        Change::ChangeRule { epoch: EPOCH, rule: rule.clone(), because: "a test".to_owned() },
        Change::RuleRuns { epoch: EPOCH, rule, number },
    ]
}

#[tokio::test(start_paused = true)]
async fn a_standby_promises_the_epoch_before_it_follows() {
    let t = standby().await;
    t.engine.hold("follow");
    t.engine.called("follow").await;
    assert_eq!(t.node.failover.voter.promised(), EPOCH);
    assert_eq!(t.node.reconciler.borrow().following, None);
    t.engine.resume();
    follows(&t).await;
    assert_eq!(steps(&t), ["start", "follow"]);
}

#[tokio::test(start_paused = true)]
async fn an_old_primary_is_killed_before_it_follows() {
    let t = standby().await;
    t.engine.change(|seen| (seen.process, seen.role) = (ProcessState::Running, Some(Role::Primary)));
    follows(&t).await;
    assert_eq!(steps(&t), ["kill", "start", "follow"]);
}

#[tokio::test(start_paused = true)]
async fn a_rewind_waits_until_no_sync_rule_names_the_node() {
    let t = standby().await;
    t.engine.answer_follow(FollowOutcome::Diverged("a test".to_owned()));
    wait_for(t.node.reconciler.subscribe(), |r| r.needs == Some(Repair::Rewind)).await;
    for change in leave_sync_rule(&t) {
        sleep(Duration::from_secs(10)).await;
        assert_eq!(steps(&t), ["start", "follow"]);
        t.consensus.apply(change);
    }
    follows(&t).await;
    assert_eq!(steps(&t), ["start", "follow", "rejoin", "follow"]);
}

#[tokio::test(start_paused = true)]
async fn an_impossible_rewind_becomes_a_rebuild() {
    let t = standby().await;
    t.engine.answer_follow(FollowOutcome::Diverged("a test".to_owned()));
    t.engine.fail("rejoin", EngineError::NeedsRebuild("a test".to_owned()));
    for change in leave_sync_rule(&t) {
        t.consensus.apply(change);
    }
    follows(&t).await;
    assert_eq!(steps(&t), ["start", "follow", "rejoin", "seal", "rebuild_from", "follow"]);
    wait_event(&t, "n2 needs a whole new copy: it can't be rewound: a test").await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_seals_the_old_copy_and_does_not_wait_for_the_sync_rule() {
    let t = standby().await;
    t.engine.answer_follow(FollowOutcome::TooFarBehind("a test".to_owned()));
    follows(&t).await;
    assert_eq!(steps(&t), ["start", "follow", "seal", "rebuild_from", "follow"]);
}

#[tokio::test(start_paused = true)]
async fn a_requested_rebuild_happens_once_and_ends_the_request() {
    let t = standby().await;
    t.consensus.apply(t.node.state().new_request(OperatorRequest::Rebuild { node: name("n2") }));
    follows(&t).await;
    assert!(t.engine.calls().starts_with(&["rebuild_from", "start", "follow"]), "{:?}", t.engine.calls());
    assert!(t.node.state().request.is_none());
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_copy_is_rebuilt_only_after_the_pause() {
    let t = standby().await;
    t.engine.change(|seen| seen.copy = CopyState::Incomplete);
    t.consensus.apply(Change::Pause { reason: "a test".to_owned() });
    wait_for(
        t.node.reconciler.subscribe(),
        |r| matches!(r.work, Some(Work::Other(work)) if work.contains("paused")),
    )
    .await;
    assert!(steps(&t).is_empty());
    t.consensus.apply(Change::Resume);
    follows(&t).await;
    assert_eq!(steps(&t), ["rebuild_from", "start", "follow"]);
}

async fn wait_event(t: &TestNode, text: &str) {
    wait_for(t.node.consensus.state(), |state| state.events.iter().any(|event| event.text == text)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rewind_goes_on_while_its_copy_is_incomplete() {
    let t = standby().await;
    t.engine.answer_follow(FollowOutcome::Diverged("a test".to_owned()));
    t.engine.hold("rejoin");
    for change in leave_sync_rule(&t) {
        t.consensus.apply(change);
    }
    t.engine.called("rejoin").await;
    t.engine.change(|seen| seen.copy = CopyState::Incomplete);
    t.node.inspect().await;
    sleep(Duration::from_secs(10)).await;
    // The inspections are late, too.
    t.engine.resume();
    sleep(Duration::from_secs(10)).await;
    t.engine.change(|seen| seen.copy = CopyState::Complete);
    follows(&t).await;
    assert_eq!(steps(&t), ["start", "follow", "rejoin", "follow"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_rebuild_leaves_the_old_copy_to_follow() {
    let t = standby().await;
    follows(&t).await;
    t.engine.hold("rebuild_from");
    t.consensus.apply(t.node.state().new_request(OperatorRequest::Rebuild { node: name("n2") }));
    t.engine.called("rebuild_from").await;
    t.consensus.apply(Change::EndRequest { number: 1, outcome: Err("cancelled".to_owned()) });
    follows(&t).await;
    assert_eq!(steps(&t), ["start", "follow", "seal", "rebuild_from", "follow"]);
}

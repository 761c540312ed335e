use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::ProcessState;
use trine_protocol::{Change, Epoch, EventKind, Evidence, FeatureLevel};

use crate::failover::run_inspector;
use crate::features::events;
use crate::features::events::{events_after, run_event_writer};
use crate::testing::{TestNode, wait_until};

#[tokio::test(start_paused = true)]
async fn events_that_the_state_no_longer_has_come_from_disk() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_event_writer(t.node.events.clone()));
    for _ in 0..5 {
        for _ in 0..50 {
            let (kind, text) = (EventKind::Notification, "a test".to_owned());
            t.consensus.apply(Change::RecordEvent { kind, text, evidence: Evidence::new() });
        }
        wait_until(|| t.node.events.log.last() == t.node.state().last_event).await;
    }
    let state = t.node.state();
    let first = state.events.front().unwrap().number;
    assert!(first > 100, "the state has only the latest events");
    let numbers = async |after, limit| -> Vec<u64> {
        events_after(&t.node.events, after, 0, limit).await.unwrap().iter().map(|e| e.number).collect()
    };
    assert_eq!(numbers(0, 1000).await, (1..=state.last_event).collect::<Vec<_>>());
    assert_eq!(numbers(0, 3).await, [1, 2, 3]);
    assert_eq!(numbers(first - 2, 3).await, [first - 1, first, first + 1]);
}

#[tokio::test(start_paused = true)]
async fn the_first_feature_level_waits_until_the_events_are_on_disk() {
    let t = TestNode::new("n1").await;
    t.consensus.edit(|state| state.level = FeatureLevel(0));
    for _ in 0..300 {
        let (kind, text) = (EventKind::Notification, "a test".to_owned());
        t.consensus.apply(Change::RecordEvent { kind, text, evidence: Evidence::new() });
    }
    let ready = || events::ready_level(&t.node.events, &t.node.state());
    // A crash has interrupted the first copy.
    t.node.events.log.append(t.node.state().events.iter().take(100).cloned().collect()).await.unwrap();
    assert_eq!(ready(), FeatureLevel(0));
    tokio::spawn(run_event_writer(t.node.events.clone()));
    wait_until(|| ready() == FeatureLevel::NEWEST).await;
    t.consensus.apply(Change::RaiseLevel { level: FeatureLevel::NEWEST });
    let all = events_after(&t.node.events, 0, 0, 1000).await.unwrap();
    assert!(all.iter().map(|e| e.number).eq(1..=t.node.state().last_event));
}

#[tokio::test(start_paused = true)]
async fn a_primary_is_fenced_when_its_database_has_hung_for_four_seconds() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let hangs_for = |seconds| {
        t.engine.change(|seen| {
            (seen.process, seen.silent) = (ProcessState::Hung, Duration::from_secs(seconds));
        });
    };
    hangs_for(4);
    tokio::spawn(run_inspector(t.node.failover.clone()));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(t.node.serving.epoch(), Some(Epoch(5)));
    hangs_for(5);
    t.engine.called("kill").await;
    assert_eq!(t.node.serving.epoch(), None);
}

#[tokio::test(start_paused = true)]
async fn an_alarm_of_the_database_is_recorded_once() {
    let t = TestNode::new("n1").await;
    t.engine.change(|seen| seen.alarm = Some("a page is damaged".to_owned()));
    tokio::spawn(run_inspector(t.node.failover.clone()));
    sleep(Duration::from_secs(10)).await;
    let state = t.node.state();
    let recorded = state.events.iter().filter(|e| e.text == "n1: a page is damaged");
    assert_eq!(recorded.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn doctor_names_the_problems_that_the_agent_knows() {
    let t = crate::testing::TestNode::new("n1").await;
    assert_eq!(super::problems::problem_findings(&t.node, &[]), [[], []]);
    t.node.failover.reconciler_state.send_modify(|state| state.problem = Some("no start".into()));
    t.node.inspection.send_modify(|seen| {
        (seen.alarm, seen.unwell) = (Some("commits wait".into()), Some("no answer".into()));
    });
    let [_, found] = super::problems::problem_findings(&t.node, &[]);
    assert_eq!(
        Vec::from_iter(found.iter().flat_map(|f| &f.places)),
        ["no start", "commits wait", "no answer"]
    );
    assert_eq!(found[0].remedy, trine_protocol::AlarmKind::GoalFails.remedy(None));
    assert_eq!(super::problems::problem_findings(&t.node, &found), [[], []], "nothing is said twice");
    t.consensus.set_leader(None);
    let [critical, _] = super::problems::problem_findings(&t.node, &found);
    assert!(critical[0].what.contains("no-majority"));
}

#[tokio::test(start_paused = true)]
async fn nobody_is_told_to_wait_for_a_start_that_does_no_work() {
    let t = TestNode::new("n1").await;
    t.consensus.edit(|state| state.epoch_state = trine_protocol::EpochState::default());
    t.engine.change(|seen| seen.process = ProcessState::Starting);
    t.node.inspect().await;
    let (epoch, now) = (t.node.state().epoch, t.node.clock.now());
    t.node.failover.update_reconciler(|r| (r.sealed, r.seal_began) = (Some((epoch, None)), Some(now)));
    let says = |text| super::reporter::own_report(&t.node).status.problem.unwrap().contains(text);
    sleep(Duration::from_secs(70)).await;
    assert!(says("does no work") && !super::reporter::own_report(&t.node).is_applying);
    let work = trine_protocol::NodeWork { cores: 1.0, ..Default::default() };
    t.node.strain.record_work(t.node.clock.now(), work, 1.0);
    assert!(says("wait") && super::reporter::own_report(&t.node).is_applying);
}

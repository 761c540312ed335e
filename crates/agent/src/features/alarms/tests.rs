use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{ClusterState, TroubleCheck};

use super::checks::{CheckRequest, own_checks};
use super::monitor::run_trouble_monitor;
use crate::runtime::report::{own_report, run_reporter};
use crate::testing::{TestNode, name, wait_for};

/// Returns whether a check was good. `None`: it was not made.
fn outcome(checks: &[TroubleCheck], check: &str) -> Option<bool> {
    checks.iter().find(|c| c.node == name("n1") && c.check == check).map(|c| c.ok)
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_investigated_and_becomes_an_alarm_until_it_is_back() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    t.consensus.set_leader(Some("n1"));
    tokio::spawn(run_reporter(t.node.clone()));
    tokio::spawn(run_trouble_monitor(t.node.alarms.clone()));
    let id = "agent-unreachable/n2";
    let state = |fits: fn(&trine_protocol::Trouble) -> bool| {
        let fits = move |s: &Arc<ClusterState>| s.troubles.get(id).is_some_and(fits);
        wait_for(t.node.consensus.state(), fits)
    };
    let investigated = state(|trouble| !trouble.checks.is_empty()).await;
    let trouble = &investigated.troubles[id];
    assert_eq!(trouble.alarm_since_ms, None);
    for check in ["agent n2", "agent n3", "database n2"] {
        assert_eq!(outcome(&trouble.checks, check), Some(false), "{:?}", trouble.checks);
    }
    sleep(Duration::from_secs(40)).await;
    assert_eq!(t.node.state().troubles[id].alarm_since_ms, None, "an alarm before its time");
    state(|trouble| trouble.alarm_since_ms.is_some()).await;

    let report = own_report(&TestNode::new("n2").await.node);
    let node = t.node.clone();
    tokio::spawn(async move {
        for _ in 0..100 {
            node.failover.record_report(name("n2"), report.clone());
            sleep(Duration::from_millis(500)).await;
        }
    });
    let over = wait_for(t.node.consensus.state(), |s| !s.troubles.contains_key(id)).await;
    let is_told = over.events.iter().any(|e| e.text.starts_with("over after") && e.about == Some(name("n2")));
    assert!(is_told, "{:?}", over.events);
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_of_consensus_keeps_the_troubles() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_trouble_monitor(t.node.alarms.clone()));
    sleep(Duration::from_secs(100)).await;
    assert!(t.consensus.proposed().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_takes_no_writes_fails_its_check() {
    let t = TestNode::new("n1").await;
    let disk = async || outcome(&own_checks(&t.node.alarms, &CheckRequest::default()).await, "disk");
    assert_eq!(disk().await, None, "nothing is known yet");
    t.node.failover.investigation.record_write(t.node.clock.now(), Ok(()));
    assert_eq!(disk().await, Some(true));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(disk().await, Some(false));
}

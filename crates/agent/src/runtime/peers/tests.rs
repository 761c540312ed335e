use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Builder;
use tokio::time::sleep;
use trine_availability::{ProbeOutcome, ProbeRecord};
use trine_protocol::{Epoch, Grant, Position, TroubleCheck};
use trine_transport::{CallRefused, Service};

use super::service::NodeService;
use crate::failover::HistoryResponse;
use crate::failover::lease::{ReleaseRequest, RenewRequest};
use crate::testing::{POSITION, TestNode, name};

/// Calls the service of this node as the node `from`.
async fn call<T: DeserializeOwned>(
    t: &TestNode,
    from: &str,
    method: &str,
    request: &impl Serialize,
) -> Result<T, CallRefused> {
    let body = Bytes::from(serde_json::to_vec(request).unwrap());
    let answer = NodeService::new(t.node.clone()).call(&name(from), method, body).await?;
    Ok(serde_json::from_slice(&answer).unwrap())
}

#[tokio::test(start_paused = true)]
async fn only_members_get_answers() {
    let t = TestNode::new("n1").await;
    let position = async |from| call::<Option<Position>>(&t, from, "node/position", &()).await;
    assert_eq!(position("n2").await, Ok(Some(POSITION)));
    assert!(matches!(position("n4").await, Err(CallRefused::Failed(why)) if why.contains("not a member")));
}

#[tokio::test(start_paused = true)]
async fn a_release_before_the_latest_gets_no_vote() {
    let t = TestNode::new("n1").await;
    for (version, is_refused) in [("0.3.0", false), ("0.2.0", true)] {
        let mut report = crate::runtime::report::own_report(&t.node);
        report.status.agent_version = Some(version.to_owned());
        t.node.cluster_view.send_modify(|view| {
            (view.reports, view.at) = ([(name("n2"), report)].into(), Some(t.node.clock.now()));
        });
        let answer = call::<()>(&t, "n2", "consensus/vote", &()).await;
        assert_eq!(matches!(answer, Err(CallRefused::Unavailable(_))), is_refused, "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_makes_its_checks_for_another_node() {
    let t = TestNode::new("n1").await;
    let request = serde_json::json!({"about": "n3", "a field of a newer version": 1});
    let checks: Vec<TroubleCheck> = call(&t, "n2", "alarms/check", &request).await.unwrap();
    assert!(checks.iter().any(|c| c.node == name("n1") && c.check == "database n3"), "{checks:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_tells_others_which_minutes_it_has_probed() {
    let t = TestNode::new("n1").await;
    for minute in [7, 8, 5000] {
        let (began_ms, outcome) = (minute * 60_000, ProbeOutcome::Served);
        t.node.availability.probes.record(&ProbeRecord {
            began_ms,
            ended_ms: began_ms,
            outcome,
            planned: false,
        });
    }
    let request = serde_json::json!({"from": 0, "until": 6000, "a field of a newer version": 1});
    let page: serde_json::Value = call(&t, "n2", "availability/minutes", &request).await.unwrap();
    let minute = serde_json::json!({"connected": true, "written": 1});
    let expected = serde_json::json!({"minutes": [[7, minute], [8, minute]], "next": 1440, "oldest": 7});
    assert_eq!(page, expected);
}

#[tokio::test(start_paused = true)]
async fn only_the_holder_of_a_lease_can_release_it() {
    let t = TestNode::new("n1").await;
    t.consensus.begin_epoch(5);
    t.consensus.elect("n2", POSITION);
    let (epoch, lease) = (Epoch(5), Duration::from_secs(50));
    let grant = call(
        &t,
        "n2",
        "lease/renew",
        &RenewRequest { epoch, lease, strain: 1, acknowledged: Default::default() },
    )
    .await;
    assert_eq!(grant, Ok(Grant::Granted));
    // A longer lease would keep the others from an election for as long.
    let endless =
        RenewRequest { epoch, lease: Duration::from_secs(61), strain: 1, acknowledged: Default::default() };
    let refused = call::<Grant>(&t, "n2", "lease/renew", &endless).await;
    assert!(matches!(&refused, Err(CallRefused::NotAllowed(why)) if why.contains("too long")), "{refused:?}");
    // This voter may have granted another lease just before it started. That lease is over now.
    sleep(Duration::from_secs(2)).await;
    let release = async |from| call::<()>(&t, from, "lease/release", &ReleaseRequest { epoch }).await;
    assert!(matches!(release("n3").await, Err(CallRefused::NotAllowed(_))));
    assert!(t.node.failover.voter.lease_left() > Duration::from_secs(40));
    assert_eq!(release("n2").await, Ok(()));
    assert!(t.node.failover.voter.lease_left().is_zero());
}

/// The runtime for the other calls does not run, as if its tasks did not yield.
#[test]
fn a_lease_is_renewed_while_no_other_call_is_answered() {
    let [heartbeat, control] = [0; 2].map(|_| Builder::new_current_thread().enable_all().build().unwrap());
    heartbeat.block_on(async {
        let t = TestNode::new("n1").await;
        t.consensus.begin_epoch(5);
        t.consensus.elect("n2", POSITION);
        let service = {
            let _context = control.enter();
            NodeService::new(t.node.clone())
        };
        let request = RenewRequest {
            epoch: Epoch(5),
            lease: Duration::from_secs(1),
            strain: 1,
            acknowledged: Default::default(),
        };
        let (n2, renewal) = (name("n2"), Bytes::from(serde_json::to_vec(&request).unwrap()));
        let answer = tokio::select! {
            biased;
            position = service.call(&n2, "node/position", Bytes::from_static(b"null")) => position,
            grant = service.call(&n2, "lease/renew", renewal) => grant,
        };
        let grant = serde_json::from_slice::<Grant>(&answer.unwrap());
        assert_eq!(grant.ok(), Some(Grant::Granted), "the other call was answered first");
    });
}

#[tokio::test(start_paused = true)]
async fn the_history_of_the_log_is_given_once_the_node_leads_the_epoch() {
    let t = TestNode::new("n1").await;
    let history = async |epoch| {
        let answer = call::<Option<HistoryResponse>>(&t, "n2", "engine/history", &Epoch(epoch)).await;
        answer.unwrap().map(|response| response.history.epoch)
    };
    assert_eq!(history(5).await, None);
    let promotion = async {
        sleep(Duration::from_millis(100)).await;
        t.engine.change(|seen| seen.timeline = Some(5));
        t.node.failover.update_reconciler(|r| r.leading = Some(Epoch(5)));
    };
    let (answer, ()) = tokio::join!(history(5), promotion);
    assert_eq!(answer, Some(Epoch(5)));
    assert_eq!(history(6).await, None);
}

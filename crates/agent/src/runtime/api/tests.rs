use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_api::{AvailabilityReport, AvailabilitySummary, Control, ErrorCode, Health, NodeState, Request};
use trine_availability::{ProbeOutcome, ProbeRecord};
use trine_endpoint::{Endpoint, EndpointKind, EndpointLimits, WireProtocol};
use trine_engine_core::{ProcessState, Role};
use trine_metrics::{DEFINITIONS, HostReader};
use trine_protocol::{Actor, ActorRole, AlarmKind, Change, Epoch, Evidence, Problem, TroubleSeverity};

use super::control::NodeControl;
use super::{status, status_source};
use crate::features::endpoints::NodeDialer;
use crate::features::metrics::run_metrics;
use crate::restart::RestartReason;
use crate::runtime::report::own_report;
use crate::shared::{ClusterView, FullReport};
use crate::testing::{POSITION, TestNode, name, wait_until};

fn actor() -> Actor {
    Actor { name: "test".to_owned(), role: ActorRole::Operator, from: IpAddr::V4(Ipv4Addr::LOCALHOST) }
}

/// Lets the node `t` receive a report of n2 from the controller.
async fn receive_report_of_n2(t: &TestNode) {
    let n2 = TestNode::new("n2").await;
    let reports = [(name("n2"), own_report(&n2.node))].into();
    let at = Some(t.node.clock.now());
    t.node.cluster_view.send_replace(ClusterView { from: Some(name("n3")), reports, at });
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_recent_report_is_shown_as_unreachable() {
    let t = TestNode::new("n1").await;
    let control = NodeControl(t.node.clone());
    let states = async || control.status().await.unwrap().nodes.iter().map(|n| n.state).collect::<Vec<_>>();
    receive_report_of_n2(&t).await;
    assert_eq!(states().await, [NodeState::Stopped, NodeState::Stopped, NodeState::Unreachable]);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(states().await, [NodeState::Stopped, NodeState::Unreachable, NodeState::Unreachable]);
}

#[tokio::test(start_paused = true)]
async fn clients_learn_the_instance_endpoint_of_each_node() {
    let t = TestNode::new("n1").await;
    let control = NodeControl(t.node.clone());
    let uris = control.uris().await.unwrap().instances;
    let addresses = ["10.0.0.1:6434", "10.0.0.2:6434", "10.0.0.3:6434"];
    assert_eq!(control.status().await.unwrap().endpoints.instance, addresses);
    assert_eq!(uris.len(), addresses.len());
    for (uri, address) in uris.iter().zip(addresses) {
        assert!(uri.contains(&format!("@{address}/app")), "{uri}");
    }
}

/// The report of a standby that streams in epoch 5.
async fn standby_report(standby: &str, alarm: Option<&str>) -> FullReport {
    let t = TestNode::new(standby).await;
    t.engine.change(|seen| {
        (seen.process, seen.role, seen.streaming) = (ProcessState::Running, Some(Role::Standby), true);
        seen.alarm = alarm.map(str::to_owned);
    });
    t.node.inspect().await;
    t.node.failover.update_reconciler(|r| r.following = Some(Epoch(5)));
    own_report(&t.node)
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_degraded_while_a_standby_does_not_apply_what_it_receives() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let control = NodeControl(t.node.clone());
    for (alarm, health) in [(None, Health::Healthy), (Some("the replay is paused"), Health::Degraded)] {
        let reports =
            [(name("n2"), standby_report("n2", alarm).await), (name("n3"), standby_report("n3", None).await)];
        let at = Some(t.node.clock.now());
        t.node.cluster_view.send_replace(ClusterView { from: Some(name("n3")), reports: reports.into(), at });
        assert_eq!(control.status().await.unwrap().health, health);
    }
}

#[tokio::test(start_paused = true)]
async fn no_cluster_is_healthy_beside_a_critical_alarm() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let reports =
        [(name("n2"), standby_report("n2", None).await), (name("n3"), standby_report("n3", None).await)];
    let at = Some(t.node.clock.now());
    t.node.cluster_view.send_replace(ClusterView { from: None, reports: reports.into(), at });
    for id in AlarmKind::ALL.iter().map(|kind| kind.facts().id).chain(["of-a-later-version"]) {
        assert_eq!(status::status(&t.node).health, Health::Healthy);
        let alarm = serde_json::json!({
            "severity": "critical", "text": "", "since_ms": 1, "alarm_since_ms": 1, "evidence": {},
            "checks": [],
        });
        t.consensus
            .edit(|state| state.troubles = [(id.into(), serde_json::from_value(alarm).unwrap())].into());
        assert_eq!(status::status(&t.node).health, Health::Degraded, "{id}");
        t.consensus.edit(|state| state.troubles.clear());
    }
}

/// All databases run, and clients may still have trouble now or after the next failure.
#[tokio::test(start_paused = true)]
async fn a_cluster_is_degraded_while_a_node_reports_a_risk() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let control = NodeControl(t.node.clone());
    let (n2, n3) = (standby_report("n2", None).await, standby_report("n3", None).await);
    let kinds = [
        (AlarmKind::Notifications, Health::Healthy),
        (AlarmKind::DnsUpdate, Health::Degraded),
        (AlarmKind::Lag, Health::Degraded),
        (AlarmKind::TwoWriters, Health::Degraded),
    ];
    for (kind, health) in kinds {
        let mut n2 = n2.clone();
        n2.problems.push(Problem::new(kind, "a test".to_owned()));
        let (reports, at) = ([(name("n2"), n2), (name("n3"), n3.clone())].into(), Some(t.node.clock.now()));
        t.node.cluster_view.send_replace(ClusterView { from: Some(name("n3")), reports, at });
        assert_eq!(control.status().await.unwrap().health, health, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_requests_for_the_same_state_one_is_refused() {
    let t = TestNode::new("n1").await;
    t.consensus.begin_epoch(5);
    t.consensus.elect("n2", POSITION);
    t.consensus.open();
    let control = NodeControl(t.node.clone());
    let switchover = |to| control.request(Request::Switchover { to: Some(name(to)) }, actor());
    let (first, second) = tokio::join!(switchover("n1"), switchover("n3"));
    let (accepted, refused) = if first.is_ok() { (first, second) } else { (second, first) };
    assert_eq!(accepted.unwrap().request, Some(1));
    let refused = refused.unwrap_err();
    assert!(refused.message.contains("request 1 was accepted in the meantime"), "{refused}");
    assert_eq!(t.node.state().requests, 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_runs_keeps_its_vote() {
    let t = TestNode::new("n1").await;
    let control = NodeControl(t.node.clone());
    let replace = || control.request(Request::Replace { node: name("n2") }, actor());
    receive_report_of_n2(&t).await;
    assert_eq!(replace().await.unwrap_err().code, ErrorCode::Unsafe);
    assert!(t.consensus.removed().is_empty());
    sleep(Duration::from_secs(2)).await;
    replace().await.unwrap();
    assert_eq!(t.consensus.removed(), [name("n2")]);
}

#[tokio::test(start_paused = true)]
async fn a_node_goes_on_alone_only_after_the_loss_is_confirmed() {
    let t = TestNode::new("n1").await;
    t.consensus.begin_epoch(5);
    t.consensus.elect("n2", POSITION);
    t.consensus.open();
    t.consensus.set_leader(None);
    let control = NodeControl(t.node.clone());
    let accept = |confirm| {
        control.request(
            Request::AcceptDataLoss { node: None, confirm, read_positions: false, from_store: false },
            actor(),
        )
    };
    let estimate = accept(false).await.unwrap().estimate.unwrap();
    assert_eq!(estimate.node, name("n1"));
    assert!(t.node.failover.restart.borrow().is_none());
    accept(true).await.unwrap();
    let restart = t.node.failover.restart.borrow();
    assert!(matches!(&*restart, Some(RestartReason::Reform { state, .. }) if state.epoch.0 == 5));
}

#[tokio::test(start_paused = true)]
async fn a_person_sees_troubles_and_acknowledges_them() {
    let t = TestNode::new("n1").await;
    let control = NodeControl(t.node.clone());
    let acknowledge = |id: &str| control.request(Request::Acknowledge { trouble: id.to_owned() }, actor());
    assert_eq!(acknowledge("lag/n2").await.unwrap_err().code, ErrorCode::WrongUse);
    let (id, since_ms, text) = ("lag/n2".to_owned(), 7, "n2 lags".to_owned());
    t.consensus.apply(Change::BeginTrouble {
        id: id.clone(),
        about: Some(name("n2")),
        severity: TroubleSeverity::Warning,
        text: text.clone(),
        since_ms,
        evidence: Evidence::new(),
    });
    acknowledge("lag/n2").await.unwrap();
    let shown = control.status().await.unwrap();
    assert_eq!(shown.troubles[0].acknowledged_by.as_deref(), Some("test"));
    assert!(shown.alarms.is_empty(), "it is not an alarm yet");
    t.consensus.apply(Change::RaiseTrouble { id, since_ms, at_ms: 9, evidence: Evidence::new() });
    assert_eq!(control.status().await.unwrap().alarms, [text]);
}

#[tokio::test(start_paused = true)]
async fn a_trouble_is_ending_once_all_nodes_report_without_it() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    t.consensus.apply(Change::BeginTrouble {
        id: "replay-stuck/n2".to_owned(),
        about: Some(name("n2")),
        severity: TroubleSeverity::Warning,
        text: "n2: paused".to_owned(),
        since_ms: 7,
        evidence: Evidence::new(),
    });
    let control = NodeControl(t.node.clone());
    assert!(!control.status().await.unwrap().troubles[0].ending, "n2 is silent");
    for alarm in [Some("paused"), None] {
        let reports =
            [(name("n2"), standby_report("n2", alarm).await), (name("n3"), standby_report("n3", None).await)];
        let at = Some(t.node.clock.now());
        t.node.cluster_view.send_replace(ClusterView { from: Some(name("n3")), reports: reports.into(), at });
        assert_eq!(control.status().await.unwrap().troubles[0].ending, alarm.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_scrape_has_every_metric_and_asks_nobody() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    for (kind, endpoint) in [
        (EndpointKind::Writer, &t.node.endpoints.ports.writer),
        (EndpointKind::Reader, &t.node.endpoints.ports.reader),
        (EndpointKind::Instance, &t.node.endpoints.ports.instance),
    ] {
        let (dialer, clock) =
            (Arc::new(NodeDialer { node: t.node.endpoints.clone(), kind }), t.node.clock.clone());
        let (wire, limits) = (WireProtocol::Postgres, EndpointLimits::default());
        let routes = t.node.endpoints.routes.writer.subscribe();
        let _ = endpoint.set(Endpoint::new(kind, wire, limits, dialer, routes, clock, None));
    }
    let host = HostReader::new(Path::new("/"), vec![("data", t.node.config().dir.clone())]);
    tokio::spawn(run_metrics(
        t.node.monitoring.clone(),
        t.engine.clone(),
        Some(host),
        status_source(&t.node),
    ));
    let control = NodeControl(t.node.clone());
    let scrape = || control.metrics("text/plain").text;
    wait_until(|| scrape().contains("trine_cpu_seconds_total{") && scrape().contains("trine_info{")).await;
    t.engine.called("measure").await;
    wait_until(|| scrape().contains("trine_database_connections_max{cluster=\"test\",node=\"n1\"} 100.0\n"))
        .await;

    let (text, calls) = (scrape(), t.engine.calls());
    for metric in DEFINITIONS.iter().filter(|metric| metric.condition.is_empty()) {
        assert!(text.contains(&format!("# TYPE {} ", metric.full_name())), "{} is missing", metric.name);
    }
    for endpoint in ["writer", "reader", "instance"] {
        let sessions =
            format!("trine_sessions{{cluster=\"test\",node=\"n1\",endpoint=\"{endpoint}\"}} 0.0\n");
        assert!(text.contains(&sessions), "{endpoint}");
    }
    for figure in ["trine_nodes{cluster=\"test\",node=\"n1\"} 3.0\n", "trine_lease_seconds{cluster="] {
        assert!(text.contains(figure), "{figure}");
    }
    assert!(text.len() < 200_000, "{} bytes", text.len());
    std::fs::remove_dir_all(&t.node.config().dir).unwrap();
    for _ in 0..100 {
        assert!(scrape().contains("trine_filesystem_free_bytes{"));
    }
    assert_eq!(t.engine.calls(), calls);

    let series = ["trine_sessions{endpoint=\"writer\"}".to_owned()];
    assert!(control.history_series().contains(&series[0]));
    let history = control.history(&series, 1, 0).unwrap();
    assert_eq!(history.series[&series[0]].last(), Some(&Some(0.0)));
    assert_eq!(control.history(&series, 2, 0).unwrap_err().code, ErrorCode::WrongUse);
}

/// The nodes send each other megabytes for such a report, and everybody on this machine may ask for it.
#[tokio::test(start_paused = true)]
async fn an_earlier_month_is_collected_once_for_many_callers() {
    let t = TestNode::new("n1").await;
    let control = NodeControl(t.node.clone());
    let present = AvailabilitySummary { month: "1970-02".to_owned(), ..AvailabilitySummary::default() };
    let present = AvailabilityReport { summary: present, ..AvailabilityReport::default() };
    t.node.availability.probes.report.send_replace(Some(Arc::new(present)));
    let fail_in_second = |second: u64| {
        let (began_ms, ended_ms, outcome) = (second * 1000, second * 1000, ProbeOutcome::Failed);
        t.node.availability.probes.record(&ProbeRecord { began_ms, ended_ms, outcome, planned: false });
    };
    let seconds_lost = async || {
        let report = control.availability(Some("1970-01".parse().unwrap())).await.unwrap();
        report.summary.seconds_without_writes
    };
    fail_in_second(1);
    assert_eq!(seconds_lost().await, 1);
    fail_in_second(3);
    assert_eq!(seconds_lost().await, 1);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(seconds_lost().await, 2);
}

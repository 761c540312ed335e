use std::sync::atomic::AtomicBool;

use trine_engine_core::Measurements;
use trine_metrics::ExpositionFormat;
use trine_protocol::{Change, ClusterState, EpochState, Evidence, TroubleSeverity};

use super::changes::FailoverMeter;
use super::{cluster, commits, *};
use crate::testing::{POSITION, TestNode, name, wait_until};

/// Ends an epoch, elects the primary of the next one, and returns the states on the way.
fn change_primary(t: &TestNode, epoch: u64, primary: &str) -> [Arc<ClusterState>; 3] {
    t.consensus.begin_epoch(epoch);
    let begun = t.node.state();
    t.consensus.elect(primary, POSITION);
    let elected = t.node.state();
    t.consensus.open();
    [begun, elected, t.node.state()]
}

#[tokio::test(start_paused = true)]
async fn the_time_without_a_primary_begins_with_its_last_sign_of_life() {
    let t = TestNode::new("n1").await;
    let at = |ms| Moment::ZERO + Duration::from_millis(ms);
    let mut meter = FailoverMeter::new(&t.node.state());
    let mut update = |state: &ClusterState, silent, now| {
        let ended = meter.update(state, Duration::from_millis(silent), at(now));
        ended.map(|(kind, duration)| (kind, duration.as_millis()))
    };
    let [begun, elected, opened] = change_primary(&t, 5, "n1");
    assert_eq!([update(&begun, 0, 1000), update(&elected, 0, 1100), update(&opened, 0, 1200)], [None; 3]);

    let [begun, elected, opened] = change_primary(&t, 6, "n2");
    assert_eq!([update(&begun, 600, 5000), update(&elected, 900, 5300)], [None; 2]);
    assert_eq!(update(&opened, 50, 5400), Some(("failover", 1000)));
    assert_eq!(update(&opened, 50, 9000), None);

    // The first switchover is cancelled.
    t.consensus.edit(|state| {
        if let EpochState::Led(led) = &mut state.epoch_state {
            led.successor = Some(name("n3"));
        }
    });
    let handing_over = t.node.state();
    assert_eq!([update(&handing_over, 50, 10_000), update(&opened, 50, 10_100)], [None; 2]);
    assert_eq!(update(&handing_over, 50, 20_000), None);
    let [begun, _, opened] = change_primary(&t, 7, "n3");
    assert_eq!(update(&begun, 10, 20_100), None);
    assert_eq!(update(&opened, 10, 20_200), Some(("switchover", 200)));

    let [begun, _, opened] = change_primary(&t, 8, "n3");
    assert_eq!([update(&begun, 0, 30_000), update(&opened, 0, 30_300)], [None, Some(("restart", 300))]);
}

#[tokio::test(start_paused = true)]
async fn a_trouble_is_shown_once_it_is_an_alarm() {
    let t = TestNode::new("n1").await;
    let alarms = || {
        cluster::update(&t.node.monitoring, &crate::runtime::api::status(&t.node), &Measurements::default());
        let text = t.node.metrics.encode(ExpositionFormat::Prometheus);
        text.lines().filter(|line| line.starts_with("trine_alarm{")).map(str::to_owned).collect::<Vec<_>>()
    };
    let (id, since_ms) = ("lag/n2".to_owned(), 7);
    t.consensus.apply(Change::BeginTrouble {
        id: id.clone(),
        about: Some(name("n2")),
        severity: TroubleSeverity::Warning,
        text: "n2 lags".to_owned(),
        since_ms,
        evidence: Evidence::new(),
    });
    assert!(alarms().is_empty());
    t.consensus.apply(Change::RaiseTrouble { id, since_ms, at_ms: 9, evidence: Evidence::new() });
    let alarm = "trine_alarm{cluster=\"test\",node=\"n1\",alarm=\"lag/n2\",severity=\"warning\"} 1.0";
    assert_eq!(alarms(), [alarm]);
}

#[tokio::test(start_paused = true)]
async fn only_the_primary_shows_how_long_commits_take() {
    let t = TestNode::new("n1").await;
    let node = t.node.clone();
    let engine = t.engine.clone();
    tokio::spawn(async move { commits::measure_commits(&node.monitoring, &*engine).await });
    let series = || -> Vec<String> {
        let text = t.node.metrics.encode(ExpositionFormat::Prometheus);
        text.lines().filter(|line| line.starts_with("trine_commit_seconds{")).map(str::to_owned).collect()
    };
    // The fake database does not report the local part.
    t.node.task_metrics.disk_probes.observe(Duration::from_millis(4));
    change_primary(&t, 5, "n1");
    let part =
        |part, time| format!("trine_commit_seconds{{cluster=\"test\",node=\"n1\",part=\"{part}\"}} {time}");
    let both = [part("local", 0.004), part("replication", 0.002)];
    wait_until(|| series() == both).await;
    change_primary(&t, 6, "n2");
    wait_until(|| series().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn the_updates_begin_again_after_a_panic() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let t = TestNode::new("n1").await;
    let source = crate::runtime::api::status_source(&t.node);
    let status = Arc::new(move || {
        assert!(HAS_FAILED.swap(true, Relaxed), "the first update of this test fails");
        source()
    });
    let (monitoring, engine) = (t.node.monitoring.clone(), t.engine.clone());
    let metrics = move || run_metrics(monitoring.clone(), engine.clone(), None, status.clone());
    tokio::spawn(crate::shared::keep_running(trine_platform::RelayThreads::inline(), metrics));
    let text = || t.node.metrics.encode(ExpositionFormat::Prometheus);
    wait_until(|| text().contains("\ntrine_writable{cluster=\"test\",node=\"n1\"} 0.0\n")).await;
    t.consensus.begin_epoch(5);
    let event = "trine_events_total{cluster=\"test\",node=\"n1\",kind=\"failover\"} 1.0\n";
    wait_until(|| text().contains(event)).await;
}

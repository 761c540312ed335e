use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use trine_availability::{MinuteRecord, ProbeOutcome, ProbeRecord};
use trine_endpoint::Route;
use trine_engine_core::{ProbeAnswer, ProbeError, ProbeTls, WriterProbe};
use trine_metrics::{Instrument, Reading};
use trine_platform::{BoxStream, Listener};
use trine_protocol::{AlarmKind, Epoch, OperatorRequest};

use super::prober::Prober;
use super::*;
use crate::runtime::report::own_report;
use crate::shared::ClusterView;
use crate::testing::{POSITION, TestNode, name, wait_for, wait_until};

/// Accepts all connections, except those to nodes that are lost.
#[derive(Debug, Default)]
struct FakeNetwork {
    lost: Mutex<BTreeSet<IpAddr>>,
    connections: Mutex<Vec<IpAddr>>,
}

#[async_trait]
impl Network for FakeNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
        self.connections.lock().push(to.ip());
        if self.lost.lock().contains(&to.ip()) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(Box::new(tokio::io::duplex(1024).0))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A client that waits while there is no primary.
#[derive(Debug)]
struct FakeClient {
    has_primary: watch::Sender<bool>,
}

#[async_trait]
impl WriterProbe for FakeClient {
    async fn run(
        &self,
        _: BoxStream,
        _: Option<&dyn ProbeTls>,
        _: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        let _ = self.has_primary.subscribe().wait_for(|has_primary| *has_primary).await;
        Ok(ProbeAnswer::Written)
    }
}

/// A client whose commit takes three seconds, and which does not write while another commit waits.
#[derive(Debug, Default)]
struct SlowCommits(tokio::sync::Mutex<()>);

#[async_trait]
impl WriterProbe for SlowCommits {
    async fn run(
        &self,
        _: BoxStream,
        _: Option<&dyn ProbeTls>,
        connected: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        connected.store(true, std::sync::atomic::Ordering::Relaxed);
        let Ok(_commit) = self.0.try_lock() else { return Ok(ProbeAnswer::WritesWait) };
        sleep(Duration::from_millis(2900)).await;
        Ok(ProbeAnswer::Written)
    }
}

/// A client that can begin with TLS.
#[derive(Debug)]
struct FakeTlsClient;

#[async_trait]
impl WriterProbe for FakeTlsClient {
    async fn run(
        &self,
        stream: BoxStream,
        tls: Option<&dyn ProbeTls>,
        _: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        tls.unwrap().encrypt(stream, &[]).await?;
        Ok(ProbeAnswer::Written)
    }
}

/// A client that can only connect.
#[derive(Debug)]
struct FakeSilentClient;

#[async_trait]
impl WriterProbe for FakeSilentClient {
    async fn run(
        &self,
        _: BoxStream,
        _: Option<&dyn ProbeTls>,
        _: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        Ok(ProbeAnswer::Accepted)
    }
}

struct TestProber {
    t: TestNode,
    network: Arc<FakeNetwork>,
    client: Arc<FakeClient>,
}

impl TestProber {
    /// Creates the node n1 of an open cluster.
    async fn new() -> Self {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        let client = Arc::new(FakeClient { has_primary: watch::Sender::new(true) });
        Self { t, network: Arc::default(), client }
    }

    fn prober(&self) -> Prober {
        Prober::new(self.t.node.availability.clone(), self.network.clone(), self.client.clone())
    }

    /// From now on, the node hears of all three nodes.
    fn hear_all_nodes(&self) {
        let node = self.t.node.clone();
        tokio::spawn(async move {
            loop {
                let reports = ["n1", "n2", "n3"].into_iter().map(|n| (name(n), own_report(&node))).collect();
                node.cluster_view.send_replace(ClusterView {
                    from: None,
                    reports,
                    at: Some(node.clock.now()),
                });
                sleep(Duration::from_millis(500)).await;
            }
        });
    }

    /// The last parts of the addresses to which this node has connected.
    fn connections(&self) -> Vec<u8> {
        let connections = std::mem::take(&mut *self.network.connections.lock());
        let last = |address: IpAddr| match address {
            IpAddr::V4(address) => address.octets()[3],
            IpAddr::V6(address) => address.octets()[15],
        };
        connections.into_iter().map(last).collect()
    }

    /// All minutes that the node has recorded, as one.
    async fn merged(&self) -> MinuteRecord {
        let mut merged = MinuteRecord::default();
        let minutes = self.t.node.availability.probes.minutes(0..1000).await.unwrap();
        minutes.iter().for_each(|(_, record)| merged.merge(record));
        merged
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_lasts_from_the_first_probe_that_waits_to_its_answer() {
    let p = TestProber::new().await;
    tokio::spawn(p.prober().run());
    sleep(Duration::from_secs(5)).await;
    let healthy = p.merged().await;
    assert!(healthy.written.count_ones() >= 4 && healthy.waited == 0, "{healthy:?}");
    p.client.has_primary.send_replace(false);
    sleep(Duration::from_secs(27)).await;
    p.client.has_primary.send_replace(true);
    sleep(Duration::from_secs(5)).await;
    let lost = p.merged().await.without_writes().count_ones();
    assert!((26..=28).contains(&lost), "{lost} s");
}

#[tokio::test(start_paused = true)]
async fn a_slow_login_is_no_outage_while_other_sessions_write() {
    let p = TestProber::new().await;
    tokio::spawn(p.prober().run());
    p.client.has_primary.send_replace(false);
    for tick in 0..32 {
        // The log stands still for the last three of these eight seconds.
        p.t.node.inspection.send_modify(|seen| (seen.streaming, seen.received) = (true, Some(tick.min(20))));
        sleep(Duration::from_millis(250)).await;
    }
    p.client.has_primary.send_replace(true);
    sleep(Duration::from_secs(1)).await;
    let lost = p.merged().await.without_writes().count_ones();
    assert!((2..=4).contains(&lost), "{lost} s");
}

#[tokio::test(start_paused = true)]
async fn slow_commits_count_only_while_they_wait_although_log_arrives() {
    let p = TestProber::new().await;
    tokio::spawn(
        Prober::new(p.t.node.availability.clone(), p.network.clone(), Arc::new(SlowCommits::default())).run(),
    );
    for tick in 0..124 {
        p.t.node.inspection.send_modify(|seen| (seen.streaming, seen.received) = (true, Some(tick)));
        sleep(Duration::from_millis(250)).await;
    }
    let record = p.merged().await;
    let (written, lost) = (record.written.count_ones(), record.without_writes().count_ones());
    assert!((9..=11).contains(&written) && (18..=21).contains(&lost), "{written} and {lost} s");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_probed_before_the_cluster_has_ever_been_open() {
    let mut p = TestProber::new().await;
    p.t = TestNode::new("n1").await;
    tokio::spawn(p.prober().run());
    sleep(Duration::from_secs(20)).await;
    assert!(p.connections().is_empty());
    p.t.lead(5).await;
    sleep(Duration::from_secs(3)).await;
    assert!(!p.connections().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_standby_counts_a_short_failover_whenever_it_begins() {
    for begins_ms in (3050..6050).step_by(200) {
        let mut p = TestProber::new().await;
        p.t = TestNode::new("n2").await;
        p.t.consensus.begin_epoch(5);
        p.t.consensus.elect("n1", POSITION);
        p.t.consensus.open();
        p.hear_all_nodes();
        tokio::spawn(p.prober().run());
        sleep(Duration::from_millis(begins_ms)).await;
        assert_eq!(p.merged().await.without_writes(), 0);
        p.client.has_primary.send_replace(false);
        sleep(Duration::from_millis(600)).await;
        p.t.consensus.begin_epoch(6);
        sleep(Duration::from_millis(500)).await;
        p.t.consensus.elect("n3", POSITION);
        p.t.consensus.open();
        p.client.has_primary.send_replace(true);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(p.merged().await.without_writes().count_ones(), 1, "from {begins_ms} ms on");
        let probes = p.t.node.metrics.probe_database_seconds.with(["commit"]).reading();
        assert!(matches!(probes, Reading::Histogram(read) if read.count >= 5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_primary_leaves_the_probes_to_the_standbys_while_it_has_its_lease() {
    let p = TestProber::new().await;
    p.hear_all_nodes();
    tokio::spawn(p.prober().run());
    sleep(Duration::from_secs(59)).await;
    assert!(p.connections().is_empty());
    sleep(Duration::from_secs(3)).await;
    assert!(!p.connections().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_probe_goes_on_to_the_endpoint_of_another_node() {
    let p = TestProber::new().await;
    let mut prober = p.prober();
    let mut probe = async || {
        let outcome = prober.probe().await.outcome;
        (outcome, p.connections())
    };
    assert_eq!(probe().await, (ProbeOutcome::Served, vec![2]));
    p.network.lost.lock().insert([10, 0, 0, 2].into());
    assert_eq!(probe().await, (ProbeOutcome::Served, vec![2, 3]));
    assert_eq!(probe().await, (ProbeOutcome::Served, vec![3]));
    p.network.lost.lock().insert([10, 0, 0, 3].into());
    assert_eq!(probe().await, (ProbeOutcome::Served, vec![3, 2, 1]));
    p.network.lost.lock().insert([10, 0, 0, 1].into());
    assert_eq!(probe().await, (ProbeOutcome::Failed, vec![2, 3, 1]));
}

#[tokio::test(start_paused = true)]
async fn probes_that_keep_failing_are_a_problem() {
    let p = TestProber::new().await;
    tokio::spawn(p.prober().run());
    let is_problem =
        || own_report(&p.t.node).problems.iter().any(|problem| problem.kind == AlarmKind::WriterEndpoint);
    let all = [1, 2, 3].map(|last: u8| IpAddr::from([10, 0, 0, last]));
    p.network.lost.lock().extend(all);
    sleep(Duration::from_secs(3)).await;
    assert!(!is_problem());
    wait_until(is_problem).await;
    // A lucky probe is not the end, but ten are.
    for (lucky_s, is_remembered) in [(2, true), (12, false)] {
        p.network.lost.lock().clear();
        sleep(Duration::from_secs(lucky_s)).await;
        assert!(!is_problem());
        p.network.lost.lock().extend(all);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(is_problem(), is_remembered);
    }
}

/// The servers of the fake network have no certificate.
#[tokio::test(start_paused = true)]
async fn a_probe_logs_in_only_to_a_node() {
    let p = TestProber::new().await;
    let mut prober = Prober::new(p.t.node.availability.clone(), p.network.clone(), Arc::new(FakeTlsClient));
    assert_eq!(prober.probe().await.outcome, ProbeOutcome::Failed);
    assert_eq!(p.connections(), [2, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn only_what_follows_a_persons_request_is_planned() {
    for is_lost_before in [false, true] {
        let p = TestProber::new().await;
        let mut prober = p.prober();
        p.client.has_primary.send_replace(!is_lost_before);
        assert!(!prober.probe().await.planned);
        let request = OperatorRequest::Switchover { to: Some(name("n2")) };
        p.t.consensus.apply(p.t.node.state().new_request(request));
        p.client.has_primary.send_replace(false);
        for _ in 0..2 {
            assert_eq!(prober.probe().await.planned, !is_lost_before);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_report_names_the_events_of_an_outage() {
    let p = TestProber::new().await;
    let node = &p.t.node;
    let began_ms = node.clock.wall_ms();
    let outcome = ProbeOutcome::Failed;
    node.availability.probes.record(&ProbeRecord {
        began_ms,
        ended_ms: began_ms + 3000,
        outcome,
        planned: false,
    });
    // All other events have the time 0.
    p.t.consensus.edit(|state| state.events.back_mut().unwrap().at_ms = began_ms + 1000);
    tokio::spawn(count_minutes(node.availability.clone()));
    let report = wait_for(node.availability.probes.report.subscribe(), Option::is_some).await.unwrap();
    assert_eq!((report.summary.month.as_str(), report.summary.seconds_without_writes), ("1970-01", 4));
    assert_eq!((report.outages.len(), &report.outages[0].events), (1, &vec![node.state().last_event]));
    let down = wait_for(node.availability.probes.report.subscribe(), |report| {
        report.as_ref().is_some_and(|report| report.summary.down_minutes == 1)
    });
    assert_eq!(down.await.unwrap().summary.percent, Some(0.0));
    sleep(Duration::from_secs(200)).await;
    let counted = |verdict| node.metrics.availability_minutes.with([verdict]).reading();
    assert_eq!((counted("down"), counted("up")), (Reading::Counter(1.0), Reading::Counter(0.0)));
    let seconds = |kind| node.metrics.unavailable_seconds.with([kind]).reading();
    assert_eq!((seconds("unplanned"), seconds("planned")), (Reading::Counter(4.0), Reading::Counter(0.0)));
    let now_ms = node.clock.wall_ms();
    node.availability.probes.record(&ProbeRecord {
        began_ms: now_ms,
        ended_ms: now_ms,
        outcome,
        planned: true,
    });
    sleep(Duration::from_secs(200)).await;
    assert_eq!((seconds("unplanned"), seconds("planned")), (Reading::Counter(4.0), Reading::Counter(1.0)));
}

#[tokio::test(start_paused = true)]
async fn a_mere_connection_is_not_served_while_the_old_primary_stops() {
    let p = TestProber::new().await;
    let mut prober =
        Prober::new(p.t.node.availability.clone(), p.network.clone(), Arc::new(FakeSilentClient));
    for (drains, outcome) in [(false, ProbeOutcome::Served), (true, ProbeOutcome::Failed)] {
        p.t.node.endpoints.routes.writer.send_replace(Route::remote(Epoch(5), name("n2")).draining(drains));
        assert_eq!(prober.probe().await.outcome, outcome);
    }
}

//! Measures what a host without credentials can do to the primary's lease. Such a host, the neighbour, floods
//! the primary's node. The result is how much of the lease is left at each renewal.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};
use trine_tests::cluster::PEER_PORT;
use trine_tests::health_poller::HEALTH_PORT;
use trine_tests::machine_lock::lock_machine;
use trine_tests::{Cluster, Options};

use crate::http::API_PORT;
use crate::results::{Results, Section};
use crate::statistics::Spread;

const WRITER_PORT: u16 = 6432;
/// The log filter with which the agents log each renewal of the lease.
const LOG_FILTER: &str = "info,trine_agent::lease=trace";
/// The number of connections that begin a TLS handshake and do not finish it.
const HALF_OPEN: usize = 5000;
/// The number of handshakes that begin in each tick: 2,000 per second.
const HANDSHAKES_PER_TICK: usize = 10;
const TICK: Duration = Duration::from_millis(5);
/// The number of clients that connect again and again, without a pause.
const CONNECTORS: usize = 256;
/// The number of concurrent clients of the API.
const API_CLIENTS: usize = 64;
/// The number of connections that scrape the metrics once in each tick: 10,000 scrapes per second.
const SCRAPERS: usize = 50;

#[derive(Parser)]
pub(crate) struct FloodArguments {
    /// Duration of each flood, in seconds.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
}

/// The kind of flood that the neighbour sends.
#[derive(Clone, Copy)]
enum Flood {
    Connections(u16),
    HalfOpen(u16),
    Handshakes(u16),
    Requests,
    Scrapes,
}

/// What the neighbour does, one after another: the text for people, and the floods at the same time.
const SCENARIOS: [(&str, &[Flood]); 14] = [
    ("nothing", &[]),
    ("connections without a pause, peer port", &[Flood::Connections(PEER_PORT)]),
    ("connections without a pause, API", &[Flood::Connections(API_PORT)]),
    ("connections without a pause, writer endpoint", &[Flood::Connections(WRITER_PORT)]),
    ("5,000 half-open handshakes, peer port", &[Flood::HalfOpen(PEER_PORT)]),
    ("5,000 half-open handshakes, API", &[Flood::HalfOpen(API_PORT)]),
    ("5,000 half-open handshakes, writer endpoint", &[Flood::HalfOpen(WRITER_PORT)]),
    ("2,000 handshakes a second, peer port", &[Flood::Handshakes(PEER_PORT)]),
    ("2,000 handshakes a second, API", &[Flood::Handshakes(API_PORT)]),
    ("2,000 handshakes a second, writer endpoint", &[Flood::Handshakes(WRITER_PORT)]),
    ("64 callers of the API without a token", &[Flood::Requests]),
    ("up to 10,000 scrapes a second, health port", &[Flood::Scrapes]),
    (
        "half-open on all three ports, handshakes on the peer port, and callers",
        &[
            Flood::HalfOpen(PEER_PORT),
            Flood::HalfOpen(API_PORT),
            Flood::HalfOpen(WRITER_PORT),
            Flood::Handshakes(PEER_PORT),
            Flood::Requests,
        ],
    ),
    ("nothing again", &[]),
];

/// The node that the neighbour floods.
#[derive(Clone)]
struct FloodTarget {
    address: IpAddr,
    ca: PathBuf,
    /// The number of answers that the neighbour received.
    answered: Arc<AtomicU64>,
}

pub(crate) fn run(a: &FloodArguments, results: &mut Results) -> Result<()> {
    let _lock = lock_machine()?;
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, maximum: files.maximum })?;
    let options = Options { log: Some(LOG_FILTER), ..Options::network() }.set("metrics.public=true");
    let cluster = Cluster::up("bench-flood", &options)?;
    let status = cluster.wait_healthy()?;
    let primary = status.primary.context("a healthy cluster has a primary")?;
    let node = cluster.nodes().iter().find(|n| n.name == primary).context("the primary is a node")?;
    let (mut rows, mut data) = (Vec::new(), Vec::new());
    for (what, floods) in SCENARIOS {
        let to = FloodTarget {
            address: node.address.parse()?,
            ca: node.dir.join("tls/ca.pem"),
            answered: Arc::default(),
        };
        let answered = to.answered.clone();
        let before = node.agent_log().len();
        let time = Duration::from_secs(a.seconds);
        cluster.client_namespace().block_on(async move || {
            let mut running = JoinSet::new();
            for flood in floods {
                running.spawn(run_flood(*flood, to.clone()));
            }
            // A flood ends only if it can't begin. What is under way after `time` is dropped.
            tokio::select! {
                () = sleep(time) => Ok(()),
                Some(ended) = running.join_next() => ended?,
            }
        })?;
        let said = node.agent_log();
        let said = said.get(before..).unwrap_or_default();
        let left: Vec<f64> = said.lines().filter_map(lease_left).collect();
        let left =
            Spread::of(&left).with_context(|| format!("{primary} has not renewed its lease: {said}"))?;
        let late = said.lines().filter(|l| l.contains("the heartbeat is late")).count();
        let rate = answered.load(Relaxed) / a.seconds.max(1);
        rows.push(vec![
            what.to_owned(),
            rate.to_string(),
            left.runs.to_string(),
            format!("{:.0}", left.median * 1e3),
            format!("{:.0}", left.least * 1e3),
            late.to_string(),
        ]);
        data.push(json!({"neighbour": what, "answered_a_second": rate, "left_seconds": left,
        "late_heartbeats": late}));
    }
    let epoch = cluster.wait_healthy()?.epoch;
    let head = [
        "the neighbour does",
        "answers/s",
        "renewals",
        "ms left, median",
        "ms left, least",
        "late heartbeats",
    ];
    results.save(
        "Floods",
        Section {
            how: format!(
                "What was left of the primary's lease of 1 s (its holder counts on 0.89 s) each time that it \
                 was renewed, every 0.1 s, while a neighbour flooded its node for {} s. Less is later; at 0 \
                 the primary is fenced. The epoch was {} before, and {epoch} after it.",
                a.seconds, status.epoch
            ),
            head: head.map(str::to_owned).to_vec(),
            rows,
            data: json!(data),
        },
    )?;
    ensure!(epoch == status.epoch, "a flood has ended epoch {}: the epoch is now {epoch}", status.epoch);
    Ok(())
}

/// Returns how much of the lease was left at a renewal, in seconds. `line` is a line of the agent's log.
fn lease_left(line: &str) -> Option<f64> {
    let (_, left) = line.split_once("the lease is renewed")?.1.split_once("left=")?;
    left.split_whitespace().next()?.parse().ok()
}

/// Floods the node until the future is dropped.
async fn run_flood(flood: Flood, to: FloodTarget) -> Result<()> {
    let mut tasks = JoinSet::new();
    match flood {
        Flood::Connections(port) => {
            for _ in 0..CONNECTORS {
                let to = to.clone();
                tasks.spawn(async move {
                    loop {
                        match TcpStream::connect((to.address, port)).await {
                            // The connection ends with a reset, so that its port is free again at once.
                            Ok(stream) => {
                                let _ = stream.set_zero_linger();
                            }
                            Err(_) => sleep(TICK).await,
                        }
                    }
                });
            }
        }
        Flood::HalfOpen(port) => {
            let client_hello = client_hello()?;
            for _ in 0..HALF_OPEN {
                let (to, client_hello) = (to.clone(), client_hello.clone());
                tasks.spawn(async move {
                    loop {
                        let begun = client_hello.get(..client_hello.len() / 2).unwrap_or_default();
                        let _ = send_handshake(&to, port, begun, Duration::from_secs(3600)).await;
                        sleep(Duration::from_millis(500)).await;
                    }
                });
            }
        }
        Flood::Handshakes(port) => {
            let (client_hello, mut ticks) = (client_hello()?, interval(TICK));
            loop {
                ticks.tick().await;
                for _ in 0..HANDSHAKES_PER_TICK {
                    let (to, client_hello) = (to.clone(), client_hello.clone());
                    tasks.spawn(async move {
                        let _ = send_handshake(&to, port, &client_hello, Duration::from_secs(1)).await;
                    });
                }
                while tasks.try_join_next().is_some() {}
            }
        }
        Flood::Scrapes => {
            let mut scrapers: JoinSet<_> = (0..SCRAPERS).map(|_| scrape(to.clone())).collect();
            while let Some(ended) = scrapers.join_next().await {
                ended??;
                scrapers.spawn(scrape(to.clone()));
            }
        }
        Flood::Requests => {
            let url = trine_api::api_url(SocketAddr::new(to.address, API_PORT));
            let client = trine_api::Client::new(&[url], Some("wrong".to_owned()), Some(&to.ca))?;
            for _ in 0..API_CLIENTS {
                let (to, client) = (to.clone(), client.clone());
                tasks.spawn(async move {
                    loop {
                        if let Err(trine_api::ClientError::Refused(_)) = client.status().await {
                            to.answered.fetch_add(1, Relaxed);
                        }
                    }
                });
            }
        }
    }
    while tasks.join_next().await.is_some() {}
    Ok(())
}

/// Scrapes the metrics in each tick, or as fast as the node answers, until the node closes the connection.
async fn scrape(to: FloodTarget) -> Result<()> {
    let mut stream = BufReader::new(TcpStream::connect((to.address, HEALTH_PORT)).await?);
    let (mut ticks, mut body) = (interval(TICK), Vec::new());
    while stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: trine\r\n\r\n").await.is_ok() {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let Ok(1..) = stream.read_line(&mut head).await else { return Ok(()) };
        }
        ensure!(head.starts_with("HTTP/1.1 200"), "a scrape is answered with {head}");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        body.resize(length.context("an answer without a length")?.parse()?, 0);
        if stream.read_exact(&mut body).await.is_err() {
            break;
        }
        to.answered.fetch_add(1, Relaxed);
        ticks.tick().await;
    }
    Ok(())
}

/// Connects, sends `say`, and waits for an answer, for the end of the connection, or until `patience` is
/// over.
async fn send_handshake(to: &FloodTarget, port: u16, say: &[u8], patience: Duration) -> Result<()> {
    let mut stream = TcpStream::connect((to.address, port)).await?;
    stream.write_all(say).await?;
    if let Ok(Ok(1..)) = timeout(patience, stream.read(&mut [0; 512])).await {
        to.answered.fetch_add(1, Relaxed);
    }
    Ok(())
}

/// Returns a TLS ClientHello. The flood sends the same bytes in each handshake: a handshake costs the
/// neighbour nothing, and costs the server a signature.
fn client_hello() -> Result<Vec<u8>> {
    let provider = trine_platform::tls_provider();
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    config.alpn_protocols = vec![b"trine-rpc/1".to_vec(), b"http/1.1".to_vec(), b"postgresql".to_vec()];
    let mut client_hello = Vec::new();
    ClientConnection::new(Arc::new(config), "n1".try_into()?)?.write_tls(&mut client_hello)?;
    Ok(client_hello)
}

//! Helpers for the tests: a group of nodes in one process, connected by real TLS on loopback.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, dead_code, unreachable_pub)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trine_consensus::{
    CONSENSUS_FILES, Consensus, ConsensusConfig, ConsensusError, Membership, RaftConsensus, StartMode,
};
use trine_platform::{BoxStream, FileDisk, Listener, Network, RelayThreads, TcpNetwork};
use trine_protocol::{ApplyOutcome, Change, ClusterState, Command, NodeName};
use trine_transport::{Authority, CallRefused, Identity, PeerServer, Peers, Service};

use crate::slow_disk::SlowDisk;

/// The timeout for anything that must happen.
pub const LONG: Duration = Duration::from_secs(30);

pub fn name(n: &str) -> NodeName {
    n.parse().unwrap()
}

/// Returns a command that always applies and leaves an alarm in the state.
pub fn command(n: usize) -> Command {
    let (alarm, text) = (format!("a{n}"), String::new());
    Command::new(name("n1"), 0, Change::RaiseAlarm { alarm, text, evidence: BTreeMap::new() })
}

/// Returns `true` if the state contains the alarms of the commands 0 to n-1.
pub fn has(state: &ClusterState, n: usize) -> bool {
    (0..n).all(|i| state.alarms.contains_key(&format!("a{i}")))
}

struct ConsensusService(Arc<RaftConsensus>);

#[async_trait]
impl Service for ConsensusService {
    async fn call(&self, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused> {
        self.0.handle_call(from, method, body).await
    }

    async fn stream(&self, _from: NodeName, _preface: serde_json::Value, _stream: BoxStream) {}
}

pub struct Node {
    pub name: NodeName,
    pub consensus: Arc<RaftConsensus>,
    pub peers: Arc<Peers>,
    identity: Arc<Identity>,
    address: SocketAddr,
    server: Option<(CancellationToken, JoinHandle<()>)>,
}

impl Node {
    /// Stops the node's server. No other node can reach this node any more.
    pub async fn stop_server(&mut self) {
        if let Some((stop, task)) = self.server.take() {
            stop.cancel();
            task.await.unwrap();
        }
    }

    pub async fn start_server(&mut self) {
        let listener = TcpNetwork.listen(self.address).await.unwrap();
        self.serve(listener);
    }

    fn serve(&mut self, listener: Box<dyn Listener>) {
        let (stop, service) = (CancellationToken::new(), Arc::new(ConsensusService(self.consensus.clone())));
        let task = tokio::spawn(PeerServer::run(
            listener,
            self.identity.clone(),
            service,
            RelayThreads::inline(),
            Handle::current(),
            Arc::new(trine_platform::BootClock),
            stop.clone(),
        ));
        self.server = Some((stop, task));
    }

    /// Stops the node as if its process had been killed.
    pub async fn stop(mut self) {
        self.stop_server().await;
        self.consensus.shutdown().await;
    }

    pub async fn propose(&self, n: usize) {
        let command = Command { by: self.name.clone(), ..command(n) };
        let outcome = self.consensus.propose(command, LONG).await.unwrap();
        assert!(matches!(outcome, ApplyOutcome::Applied(_)), "{outcome:?}");
    }

    pub async fn until_has(&self, n: usize) {
        let mut state = self.consensus.state();
        let there = tokio::time::timeout(LONG, state.wait_for(|s| has(s, n))).await;
        assert!(there.is_ok(), "{} did not get {n} commands: {:?}", self.name, self.consensus.status());
    }

    pub async fn until_membership(&self, wanted: Membership) {
        let mut membership = self.consensus.membership();
        let there = tokio::time::timeout(LONG, membership.wait_for(|s| *s == wanted)).await;
        assert!(there.is_ok(), "{} is not {wanted:?}: {:?}", self.name, self.consensus.status());
    }
}

pub struct Group {
    ca: Authority,
    pub dirs: BTreeMap<NodeName, TempDir>,
    addresses: BTreeMap<NodeName, SocketAddr>,
    pub snapshot_every: u64,
    /// After this time without a leader the other nodes elect one.
    pub election_timeout: Duration,
    /// The time that each sync of a node's log takes, in milliseconds.
    pub sync_ms: BTreeMap<NodeName, Arc<AtomicU64>>,
}

impl Group {
    /// Creates folders and addresses for this many nodes. No node runs yet.
    pub async fn new(size: u8) -> Self {
        let _ = tracing_subscriber::fmt()
            .with_env_filter(
                std::env::var("RUST_LOG").unwrap_or_else(|_| "off,trine_consensus=info".to_owned()),
            )
            .with_test_writer()
            .try_init();
        let mut addresses = BTreeMap::new();
        for i in 1..=size {
            // The port was just free, and only this test uses the address.
            let listener = TcpNetwork.listen(SocketAddr::from(([127, 0, 0, i], 0))).await.unwrap();
            addresses.insert(name(&format!("n{i}")), listener.local_addr().unwrap());
        }
        let dirs = addresses.keys().map(|n| (n.clone(), tempfile::tempdir().unwrap())).collect();
        let sync_ms = addresses.keys().map(|n| (n.clone(), Arc::default())).collect();
        let ca = Authority::create("c1").unwrap();
        let usual = ConsensusConfig::new(name("n1"), "c1");
        let (snapshot_every, election_timeout) = (usual.snapshot_every, usual.election_timeout);
        Self { ca, dirs, addresses, snapshot_every, election_timeout, sync_ms }
    }

    pub async fn start(&self, node: &str, start_mode: StartMode) -> Node {
        self.try_start(node, start_mode).await.unwrap()
    }

    pub async fn try_start(&self, node: &str, start_mode: StartMode) -> Result<Node, ConsensusError> {
        let name = name(node);
        let address = self.addresses[&name];
        let (cert, key) = self.ca.issue(&name, &[address.ip().into()]).unwrap();
        let identity = Arc::new(Identity::load(&self.ca.to_pem().0, &cert, &key, "c1").unwrap());
        let peers = Arc::new(Peers::new(identity.clone(), Arc::new(TcpNetwork), self.addresses.clone()));
        let listener = TcpNetwork.listen(address).await.unwrap();
        let config = ConsensusConfig {
            start_mode,
            snapshot_every: self.snapshot_every,
            election_timeout: self.election_timeout,
            ..ConsensusConfig::new(name.clone(), "c1")
        };
        let disk = FileDisk::open(self.dirs[&name].path()).unwrap();
        let disk = Arc::new(SlowDisk { disk, sync_ms: self.sync_ms[&name].clone() });
        let consensus = RaftConsensus::start(config, disk, peers.clone()).await?;
        let mut node = Node { name, consensus, peers, identity, address, server: None };
        node.serve(listener);
        Ok(node)
    }

    /// Starts all nodes as voters. The first node founds the group.
    pub async fn start_all(&self) -> Vec<Node> {
        let mut nodes = Vec::new();
        for (i, node) in self.addresses.keys().enumerate() {
            let start_mode = if i == 0 { StartMode::CreateOrJoin } else { StartMode::Join };
            nodes.push(self.start(node.as_str(), start_mode).await);
        }
        for node in &nodes {
            until_voters(node, self.addresses.keys()).await;
        }
        nodes
    }

    /// Deletes the node's consensus files, as if its disk had been replaced.
    pub fn wipe(&self, node: &str) {
        for file in CONSENSUS_FILES {
            std::fs::remove_file(self.dirs[&name(node)].path().join(file)).unwrap();
        }
    }
}

/// Waits until the node sees exactly these voters and no other members.
pub async fn until_voters(node: &Node, wanted: impl IntoIterator<Item = &NodeName>) {
    let wanted: BTreeSet<NodeName> = wanted.into_iter().cloned().collect();
    until(|| {
        let s = node.consensus.status();
        s.voters == wanted && s.learners.is_empty() && !s.changing
    })
    .await;
}

/// Checks the condition repeatedly until it is true.
pub async fn until(mut there: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + LONG;
    while !there() {
        assert!(tokio::time::Instant::now() < deadline, "it did not happen");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the index of the leader once all nodes agree on it.
pub async fn leader_of(nodes: &[Node]) -> usize {
    let agreed = || {
        let names: BTreeSet<_> = nodes.iter().map(|n| n.consensus.status().leader).collect();
        let name = names.first().cloned().flatten().filter(|_| names.len() == 1)?;
        nodes.iter().position(|n| n.name == name)
    };
    until(|| agreed().is_some()).await;
    agreed().unwrap_or_default()
}

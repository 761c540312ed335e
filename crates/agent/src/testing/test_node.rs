//! One node of a cluster of three.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use tokio::sync::{Notify, watch};
use trine_config::{Config, Secrets};
use trine_engine_core::{CopyState, Engine, Inspection, ProcessState};
use trine_metrics::{Metrics, SeriesHistory};
use trine_platform::{Clock, Disk, FileDisk, Network};
use trine_protocol::{Epoch, Position};
use trine_transport::{Authority, Identity, Peers};

use super::fake_primary::{Answers, FakePrimary};
use super::{FakeConsensus, FakeEngine, NoNetwork, POSITION, TestClock, name, wait_for};
use crate::node::{
    Availability, ClusterView, DrillStore, EventLog, Investigation, LocalVoter, Node, Notifier,
    ReconcilerState, ReplicaRegistry, ReportStore, RouteTable, Serving, TaskMetrics, Ticks,
};

const CLUSTER: &str = "test";

/// A node of the cluster n1, n2, n3. None of its tasks runs: a test starts those that it is about.
#[derive(Debug)]
pub(crate) struct TestNode {
    pub(crate) node: Arc<Node>,
    pub(crate) engine: Arc<FakeEngine>,
    pub(crate) consensus: Arc<FakeConsensus>,
    /// The folder of the agent's own state.
    pub(crate) disk: Arc<dyn Disk>,
    _folder: TempDir,
}

impl TestNode {
    /// Creates the node `me`, which knows that it has promised nothing yet.
    pub(crate) async fn new(me: &str) -> Self {
        let new = Self::without_promise(me).await;
        new.node.voter.restore_promise(Epoch::ZERO).await.unwrap();
        new
    }

    /// Creates the node `me` with an empty disk. It does not know what it has promised.
    pub(crate) async fn without_promise(me: &str) -> Self {
        Self::create(me, None).await
    }

    /// Like [`new`](Self::new), but n1 can be reached, and answers with the history of its log.
    pub(crate) async fn with_primary(me: &str) -> Self {
        Self::with_answers(me, |_, _| None).await
    }

    /// Like [`with_primary`](Self::with_primary), with more answers of n1.
    pub(crate) async fn with_answers(me: &str, answers: Answers) -> Self {
        let new = Self::create(me, Some(answers)).await;
        new.node.voter.restore_promise(Epoch::ZERO).await.unwrap();
        new
    }

    async fn create(me: &str, primary: Option<Answers>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = config(me, folder.path());
        let clock: Arc<dyn Clock> = Arc::new(TestClock::start());
        let disk: Arc<dyn Disk> = Arc::new(FileDisk::open(config.state_dir()).unwrap());
        let engine = Arc::new(FakeEngine::new());
        let parts = engine.clone().optional_parts();
        let consensus = Arc::new(FakeConsensus::new(&config));
        let metrics = Metrics::new(&config.cluster, config.node.as_str());
        let node = Arc::new(Node {
            reports: ReportStore::new(config.node.clone(), clock.clone()),
            ticks: Ticks::start(std::time::Duration::ZERO),
            fencing: engine.clone(),
            connections: engine.clone(),
            diagnostics: engine.clone(),
            parameters: parts.parameters,
            accounts: parts.accounts,
            sessions: parts.sessions,
            switchover: parts.switchover,
            account_lock: Arc::default(),
            voter: LocalVoter::open(clock.clone(), disk.clone(), config.timing.lease).unwrap(),
            events: Arc::new(EventLog::open(disk.clone())),
            pulse: watch::Sender::new(clock.now()),
            drills: DrillStore::open(disk.clone()),
            notifier: Notifier::new(Vec::new(), clock.clone(), Arc::new(NoNetwork)),
            availability: Availability::new(disk.clone()),
            routes: RouteTable::default(),
            endpoints: crate::node::Endpoints::default(),
            drill_work: crate::node::DrillWork::default(),
            comparisons: crate::node::Comparisons::default(),
            operations: crate::node::OperationState::default(),
            lease: watch::Sender::default(),
            last_streaming: watch::Sender::default(),
            sealed_copy: Mutex::default(),
            paths: crate::node::PathTable::new(clock.clone()),
            strain: crate::node::Strain::new(clock.clone()),
            reconciler: watch::Sender::new(ReconcilerState::default()),
            positions: Mutex::default(),
            files: crate::node::FileComparison::default(),
            investigation: Investigation::default(),
            latencies: crate::node::Latencies::default(),
            disks: crate::node::DiskState::default(),
            replicas: ReplicaRegistry::new(&config, Arc::new(NoNetwork)),
            restart: watch::Sender::default(),
            inspect_now: Notify::new(),
            metrics_history: SeriesHistory::default(),
            rotation: crate::node::RotationState::default(),
            secrets: watch::Sender::new(Arc::new(Secrets {
                api_token: "test-token".to_owned(),
                superuser_password: "not used".to_owned(),
                app_password: "not used".to_owned(),
                notify: std::collections::BTreeMap::new(),
            })),
            core: Arc::new(crate::node::Core {
                floor: crate::node::Saved::floor(disk.clone()),
                barriers: engine.clone(),
                problems: watch::Sender::default(),
                clock: clock.clone(),
                engine: engine.clone(),
                consensus: consensus.clone(),
                peers: Arc::new(peers(&config, primary, consensus.clone())),
                serving: Arc::new(Serving::new(clock.clone())),
                site: crate::node::SiteState::default(),
                host: Arc::new(crate::replacement::ThisHost),
                inspection: watch::Sender::new(Inspection::of(CopyState::Missing, ProcessState::Stopped)),
                proof: crate::node::Saved::proof(disk.clone()),
                cluster_view: watch::Sender::new(ClusterView::default()),
                progress: watch::Sender::default(),
                store: crate::node::StoreState::default(),
                claim: None,
                report_now: Notify::new(),
                task_metrics: TaskMetrics::new(&metrics, &config),
                name: config.node.clone(),
                configs: watch::Sender::new(Arc::new(config)),
            }),
            metrics,
        });
        node.inspect().await;
        Self { node, engine, consensus, disk, _folder: folder }
    }

    /// Makes this node the open primary of `epoch`, with a lease of one minute.
    pub(crate) async fn lead(&self, epoch: u64) {
        self.consensus.begin_epoch(epoch);
        self.consensus.elect(self.node.me().as_str(), POSITION);
        self.consensus.open();
        self.engine.change(|seen| seen.process = ProcessState::Running);
        self.node.inspect().await;
        self.node.serving.begin(Epoch(epoch), self.node.clock.now() + Duration::from_secs(60));
        self.node.update_reconciler(|r| r.leading = Some(Epoch(epoch)));
    }

    /// Waits until the reconciler has sealed `epoch`, and returns the position.
    pub(crate) async fn sealed(&self, epoch: u64) -> Position {
        let position = |r: &ReconcilerState| r.sealed.filter(|(of, _)| *of == Epoch(epoch))?.1;
        position(&wait_for(self.node.reconciler.subscribe(), |r| position(r).is_some()).await).unwrap()
    }
}

fn config(me: &str, folder: &Path) -> Config {
    let mut text = format!(
        "cluster = '{CLUSTER}'\ncluster_id = '{CLUSTER}'\nnode = '{me}'\ndir = '{}'\n",
        folder.display()
    );
    for i in 1..=3 {
        text += &format!("[[members]]\nname = 'n{i}'\nzone = 'z{i}'\naddress = '10.0.0.{i}'\n");
    }
    text += "[engine]\nkind = 'postgres'\n";
    Config::parse(Path::new("trine.toml"), &text).unwrap()
}

fn peers(config: &Config, primary: Option<Answers>, consensus: Arc<FakeConsensus>) -> Peers {
    let authority = Authority::create(CLUSTER).unwrap();
    let identity = |node: &str| {
        let (cert, key) = authority.issue(&name(node), std::slice::from_ref(&config.me.address)).unwrap();
        Arc::new(Identity::load(&authority.to_pem().0, &cert, &key, CLUSTER).unwrap())
    };
    let network: Arc<dyn Network> = match primary {
        Some(answers) => FakePrimary::start(identity("n1"), answers, consensus),
        None => Arc::new(NoNetwork),
    };
    let addresses = config.members.iter().map(|m| (m.name.clone(), m.socket_address(config.ports.peer)));
    Peers::new(identity(config.node.as_str()), network, addresses.collect())
}

//! One node of a cluster of three.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use trine_config::{Config, Secrets};
use trine_engine_core::ProcessState;
use trine_platform::{Clock, Disk, FileDisk, Network};
use trine_protocol::{Epoch, Position};
use trine_transport::{Authority, Identity, Peers};

use super::fake_primary::{Answers, FakePrimary};
use super::{FakeConsensus, FakeEngine, NoNetwork, POSITION, TestClock, name, wait_for};
use crate::features::events::EventLog;
use crate::features::notifications::Notifier;
use crate::features::replacement;
use crate::runtime::{Node, Setup};
use crate::shared::{LocalVoter, ReconcilerState};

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
        new.node.failover.voter.restore_promise(Epoch::ZERO).await.unwrap();
        new
    }

    /// Creates the node `me` with an empty disk. It does not know what it has promised.
    pub(crate) async fn without_promise(me: &str) -> Self {
        Self::create(me, None, |_| {}).await
    }

    /// Like [`new`](Self::new), but n1 can be reached, and answers with the history of its log.
    pub(crate) async fn with_primary(me: &str) -> Self {
        Self::with_answers(me, |_, _| None).await
    }

    /// Like [`with_primary`](Self::with_primary), with more answers of n1.
    pub(crate) async fn with_answers(me: &str, answers: Answers) -> Self {
        let new = Self::create(me, Some(answers), |_| {}).await;
        new.node.failover.voter.restore_promise(Epoch::ZERO).await.unwrap();
        new
    }

    /// Like [`new`](Self::new), after `adjust` has changed what the node is made of.
    pub(crate) async fn with_setup(me: &str, adjust: impl FnOnce(&mut Setup)) -> Self {
        let new = Self::create(me, None, adjust).await;
        new.node.failover.voter.restore_promise(Epoch::ZERO).await.unwrap();
        new
    }

    async fn create(me: &str, primary: Option<Answers>, adjust: impl FnOnce(&mut Setup)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = config(me, folder.path());
        let clock: Arc<dyn Clock> = Arc::new(TestClock::start());
        let disk: Arc<dyn Disk> = Arc::new(FileDisk::open(config.state_dir()).unwrap());
        let engine = Arc::new(FakeEngine::new());
        let consensus = Arc::new(FakeConsensus::new(&config));
        let mut setup = Setup {
            secrets: Secrets {
                api_token: "test-token".to_owned(),
                superuser_password: "not used".to_owned(),
                app_password: "not used".to_owned(),
                notify: std::collections::BTreeMap::new(),
            },
            network: Arc::new(NoNetwork),
            disk: disk.clone(),
            engine: engine.clone(),
            host: Arc::new(replacement::ThisHost),
            consensus: consensus.clone(),
            peers: Arc::new(peers(&config, primary, consensus.clone())),
            voter: LocalVoter::open(clock.clone(), disk.clone(), config.timing.lease).unwrap(),
            claim: None,
            events: Arc::new(EventLog::open(disk.clone())),
            notifier: Notifier::new(Vec::new(), clock.clone(), Arc::new(NoNetwork)),
            rotation: Default::default(),
            upgrades: Default::default(),
            disks: Default::default(),
            store: Default::default(),
            site: Default::default(),
            config,
            clock,
        };
        adjust(&mut setup);
        let node = Node::new(setup);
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
        self.node.failover.update_reconciler(|r| r.leading = Some(Epoch(epoch)));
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

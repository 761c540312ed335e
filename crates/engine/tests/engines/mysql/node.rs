//! Nodes whose engines are connected to each other within the test process.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, Row};
use tokio::sync::watch;
use trine_engine_core::engine::*;
use trine_engine_core::guard::GuardCommand;
use trine_engine_core::{
    CopyId, FollowOutcome, PeerConnector, PeerRequest, ProcessState, Progress, ReplicationStopped, Role,
    SyncSetting, Upstream,
};
use trine_engine_mysql::{Dialect, MysqlConfig, MysqlEngine, server_id};
use trine_platform::{BootClock, BoxStream, Clock};
use trine_protocol::{Epoch, Moment, NodeName};

pub(crate) use crate::wait::wait_until;

pub(crate) const PASSWORD: &str = "super'secret";
pub(crate) const APP_PASSWORD: &str = "app-secret";

/// The machine's clock, which a test can set forward, or stop.
#[derive(Debug, Default)]
pub(crate) struct TestClock(Mutex<Duration>, OnceLock<Moment>);

impl TestClock {
    pub(crate) fn stop(&self) {
        self.1.set(BootClock.now()).unwrap();
    }

    pub(crate) fn skip(&self, time: Duration) {
        *self.0.lock().unwrap() += time;
    }
}

impl Clock for TestClock {
    fn now(&self) -> Moment {
        self.1.get().copied().unwrap_or_else(|| BootClock.now()) + *self.0.lock().unwrap()
    }

    fn wall(&self) -> Duration {
        BootClock.wall()
    }
}

/// The engines by the names of their nodes.
#[derive(Debug, Default)]
struct Engines(Mutex<BTreeMap<NodeName, MysqlEngine>>);

/// The connections from one node to the others.
#[derive(Debug)]
struct PeerConnections {
    from: NodeName,
    engines: Arc<Engines>,
}

#[async_trait]
impl PeerConnector for PeerConnections {
    async fn open(&self, node: &NodeName, request: PeerRequest) -> std::io::Result<BoxStream> {
        let engine = self.engines.0.lock().unwrap().get(node).cloned();
        let engine = engine.ok_or(std::io::ErrorKind::ConnectionRefused)?;
        let (here, there) = tokio::io::duplex(64 << 10);
        let from = self.from.clone();
        tokio::spawn(async move { engine.serve(&from, request, Box::new(there)).await });
        Ok(Box::new(here))
    }
}

/// A folder for nodes with the same kind of database.
pub(crate) struct Cluster {
    dir: tempfile::TempDir,
    dialect: Dialect,
    engines: Arc<Engines>,
}

pub(crate) struct Node {
    pub(crate) engine: MysqlEngine,
    pub(crate) config: MysqlConfig,
    pub(crate) clock: Arc<TestClock>,
}

impl Cluster {
    pub(crate) fn new(dialect: Dialect) -> Self {
        crate::logs::start();
        let dir =
            tempfile::Builder::new().prefix("trine-e-").tempdir_in(crate::machine::test_root()).unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o711)).unwrap();
        Self { dir, dialect, engines: Arc::default() }
    }

    pub(crate) fn config(&self, name: &str) -> MysqlConfig {
        let me: NodeName = name.parse().unwrap();
        MysqlConfig {
            dialect: self.dialect,
            dir: self.dir.path().join(name),
            bin_dir: (self.dialect == Dialect::MySql).then(mysql_folder),
            allow_unknown_version: false,
            user: None,
            parameters: BTreeMap::new(),
            superuser_password: PASSWORD.into(),
            app_password: APP_PASSWORD.into(),
            guard: GuardCommand { program: env!("CARGO_BIN_EXE_guard_for_tests").into(), args: Vec::new() },
            server_id: server_id(&me),
            identity: CopyId(7),
            me,
        }
    }

    pub(crate) fn is_mysql(&self) -> bool {
        self.dialect == Dialect::MySql
    }

    pub(crate) fn open(&self, config: MysqlConfig) -> Node {
        let clock = Arc::new(TestClock::default());
        let engine = MysqlEngine::open(config.clone(), clock.clone()).unwrap();
        engine.set_peers(Arc::new(PeerConnections {
            from: config.me.clone(),
            engines: Arc::clone(&self.engines),
        }));
        self.engines.0.lock().unwrap().insert(config.me.clone(), engine.clone());
        Node { engine, config, clock }
    }

    /// A primary of epoch 2 whose commits do not wait for standbys.
    pub(crate) async fn primary(&self, config: MysqlConfig) -> Node {
        let node = self.open(config);
        node.engine.bootstrap().await.unwrap();
        node.engine.start().await.unwrap();
        node.promote_in(2).await;
        node
    }

    /// A standby that has a copy of the primary's data and follows the primary.
    pub(crate) async fn standby(&self, name: &str, primary: &Node) -> Node {
        self.standby_as(self.config(name), primary).await
    }

    pub(crate) async fn standby_as(&self, config: MysqlConfig, primary: &Node) -> Node {
        let node = self.open(config);
        node.copy(primary).await.unwrap();
        node.engine.start().await.unwrap();
        node.follow(primary).await;
        node
    }
}

fn mysql_folder() -> PathBuf {
    std::env::var_os("TRINE_TEST_MYSQL")
        .map_or_else(|| "/var/cache/trine-mysql".into(), PathBuf::from)
        .join("quick")
}

impl Node {
    /// Promotes the node in `epoch`. Commits do not wait for standbys.
    pub(crate) async fn promote_in(&self, epoch: u64) {
        let sealed = self.engine.seal().await.unwrap();
        self.engine.set_sync(&SyncSetting::Alone).await.unwrap();
        self.engine.promote(Epoch(epoch), &[].into(), sealed).await.unwrap();
        self.pass_barrier(epoch).await;
    }

    /// Passes the barrier. Retries after a failure, as an agent does.
    pub(crate) async fn pass_barrier(&self, epoch: u64) {
        wait_until("the barrier passes", || async {
            self.engine.barrier(Epoch(epoch)).await.inspect_err(|e| eprintln!("{}", e.chain())).is_ok()
        })
        .await;
    }

    pub(crate) fn upstream(&self) -> Upstream {
        Upstream { node: self.config.me.clone(), address: "127.0.0.1:1".parse().unwrap() }
    }

    pub(crate) async fn copy(&self, primary: &Self) -> Result<(), trine_engine_core::EngineError> {
        let progress = watch::channel(Progress::default()).0;
        self.engine
            .rebuild_from(&primary.upstream(), ReplicationStopped::of(&self.engine).await, None, &progress)
            .await
    }

    pub(crate) async fn follow(&self, primary: &Self) {
        let history = primary.engine.history().await.unwrap();
        wait_until("it streams", || async {
            match self.engine.follow(&primary.upstream(), &history).await.unwrap() {
                FollowOutcome::Streaming => true,
                FollowOutcome::Connecting => false,
                other => panic!("{other:?}"),
            }
        })
        .await;
    }

    /// Waits until this standby has applied what the primary has now.
    pub(crate) async fn catch_up(&self, primary: &Self) {
        let end = primary.engine.history().await.unwrap().end;
        wait_until("it has caught up", || async {
            self.engine.read_offset(Role::Standby).await.unwrap() >= end
        })
        .await;
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.config.dir.join("data")
    }

    /// Opens a session as this user.
    pub(crate) async fn session(&self, user: &str, password: &str) -> Result<Session, mysql_async::Error> {
        let socket = self.config.dir.join("run/db/mysqld.sock").display().to_string();
        let options = OptsBuilder::default().socket(Some(socket)).user(Some(user)).pass(Some(password));
        Conn::new(options.max_allowed_packet(Some(16 << 20)).wait_timeout(Some(28800))).await.map(Session)
    }

    /// Opens a session as the superuser.
    pub(crate) async fn root(&self) -> Session {
        self.session("trine", PASSWORD).await.unwrap()
    }

    /// Opens a superuser's session that can write to a standby. Nothing is written to the binary log.
    pub(crate) async fn unlogged_session(&self) -> Session {
        let mut root = self.root().await;
        if self.config.dialect == Dialect::MySql {
            root.run("set global super_read_only = OFF").await;
        }
        root.run("set sql_log_bin = 0").await;
        root
    }

    pub(crate) async fn kill_and_wait(&self) {
        self.engine.kill();
        self.engine.process().wait_for(|p| *p == ProcessState::Stopped).await.unwrap();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A standby that connects again needs the lock, and would block a thread of the runtime meanwhile.
        let engines = self.engines.0.lock().unwrap().clone();
        for engine in engines.values() {
            engine.kill();
            for _ in 0..1000 {
                if *engine.process().borrow() == ProcessState::Stopped {
                    break;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

pub(crate) struct Session(Conn);

impl Session {
    pub(crate) async fn try_run(&mut self, sql: &str) -> Result<(), mysql_async::Error> {
        self.0.query_drop(sql).await
    }

    pub(crate) async fn run(&mut self, sql: &str) {
        self.try_run(sql).await.unwrap_or_else(|e| panic!("{sql}: {e}"));
    }

    /// The first field of the first row, as text.
    pub(crate) async fn value(&mut self, sql: &str) -> String {
        let row: Option<Row> = self.0.query_first(sql).await.unwrap_or_else(|e| panic!("{sql}: {e}"));
        row.and_then(|r| r.get_opt::<String, _>(0)?.ok()).unwrap_or_default()
    }
}

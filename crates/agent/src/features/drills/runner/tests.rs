use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;
use parking_lot::Mutex;
use trine_api::{ClientError, DrillState, ErrorCode, Request};
use trine_drill::{DrillSession, DrillSessionError, DrillStatementError};
use trine_protocol::ActorRole;

use super::*;
use crate::features::drills::records::DrillStore;
use crate::testing::{TestNode, finish, wait_until};

/// The label and the rows of a drill's table.
type DrillTable = (String, BTreeSet<i64>);

/// A database whose commits are never lost. Contains the drill's table, if this table exists.
#[derive(Clone, Default)]
struct FakeDatabase(Arc<Mutex<Option<DrillTable>>>);

impl FakeDatabase {
    /// Creates the table of another drill.
    fn set_label(&self, label: &str) {
        *self.0.lock() = Some((label.to_owned(), BTreeSet::new()));
    }

    fn has_table(&self) -> bool {
        self.0.lock().is_some()
    }
}

#[async_trait]
impl DrillDatabase for FakeDatabase {
    async fn open(&self, _: usize) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        Ok(Box::new(self.clone()))
    }

    fn location(&self) -> (&'static str, &'static str) {
        ("table trine_drill", "drop table trine_drill")
    }
}

#[async_trait]
impl DrillSession for FakeDatabase {
    async fn create_table(&mut self, label: &str) -> Result<(), DrillStatementError> {
        if self.has_table() {
            return Err(DrillStatementError::AlreadyExists);
        }
        self.set_label(label);
        Ok(())
    }

    async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError> {
        let mut table = self.0.lock();
        let (_, rows) = table.as_mut().ok_or(DrillStatementError::Failed("no table".to_owned()))?;
        rows.insert(id);
        Ok(())
    }

    async fn ids(&mut self, last: i64) -> Result<BTreeSet<i64>, DrillStatementError> {
        let rows = self.0.lock().as_ref().map(|(_, rows)| rows.clone()).unwrap_or_default();
        assert_eq!(rows.last(), Some(&last), "the agent must not read the rows of others into its memory");
        Ok(rows)
    }

    async fn label(&mut self) -> Result<Option<String>, DrillStatementError> {
        Ok(self.0.lock().as_ref().map(|(label, _)| label.clone()))
    }

    async fn remove_table(&mut self) -> Result<(), DrillStatementError> {
        *self.0.lock() = None;
        Ok(())
    }
}

/// A healthy cluster. A database that is killed runs again at once, as another process.
struct FakeCluster(Mutex<Status>);

impl FakeCluster {
    fn new() -> Arc<Self> {
        let node = |name: &str, role: &str| {
            serde_json::json!({"name": name, "zone": name, "address": "127.0.0.1", "role": role,
                "state": "running", "agent_pid": 1, "guard_pid": 2, "database_pid": 3, "database_port": 6500,
                "data_dir": "/d", "data_epoch": 4, "position": "0/4", "lag_bytes": 0, "lag_seconds": 0.0})
        };
        let status = serde_json::from_value(serde_json::json!({
            "cluster": "demo", "engine": "postgres", "epoch": 4, "primary": "n1", "health": "healthy",
            "paused": null, "sync": {"standbys": ["n2", "n3"], "acks": 1},
            "endpoints": {"writer": [], "reader": [], "api": []},
            "nodes": [node("n1", "primary"), node("n2", "standby"), node("n3", "standby")],
            "writable": true, "leader": "n1",
        }));
        Arc::new(Self(Mutex::new(status.unwrap())))
    }
}

#[async_trait]
impl DrillCluster for FakeCluster {
    async fn status(&self) -> Result<Status, ClientError> {
        Ok(self.0.lock().clone())
    }

    async fn request(&self, request: &Request) -> Result<Accepted, ClientError> {
        let Request::EndDatabase { node: killed } = request else { panic!("{request:?}") };
        let mut status = self.0.lock();
        let nodes = status.nodes.iter_mut().filter(|node| node.name == *killed);
        nodes.for_each(|node| node.database_pid = Some(99));
        Ok(Accepted::default())
    }
}

fn actor() -> Actor {
    Actor { name: "test".to_owned(), role: ActorRole::Operator, from: IpAddr::V4(Ipv4Addr::LOCALHOST) }
}

/// Starts the task that runs drills.
fn run(t: &TestNode, database: &FakeDatabase) {
    let database: Arc<dyn DrillDatabase> = Arc::new(database.clone());
    tokio::spawn(run_drills(t.node.drills.clone(), RelayThreads::inline(), Some(database)));
}

/// The texts of all events of the person who runs these tests.
fn events(t: &TestNode) -> Vec<String> {
    let state = t.node.state();
    let own = state.events.iter().filter(|e| e.actor.as_ref() == Some(&actor()));
    own.map(|e| e.text.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_drill_shows_its_steps_and_leaves_a_report() {
    let t = TestNode::new("n1").await;
    let database = FakeDatabase::default();
    run(&t, &database);
    let start = || {
        let database = Arc::new(database.clone());
        finish(start_drill(&t.node.drills, actor(), FakeCluster::new(), database, None, false))
    };
    database.set_label("drill n2-1");
    let refused = start().await.unwrap_err();
    assert!(refused.code == ErrorCode::Unsafe && refused.message.contains("drop table"), "{refused}");
    assert!(t.node.drills.records.all().is_empty() && database.has_table());

    *database.0.lock() = None;
    assert!(start().await.unwrap().message.contains("n1-2"));
    let refused = start().await.unwrap_err();
    assert!(refused.code == ErrorCode::Unsafe && refused.message.contains("n1-2"), "{refused}");

    wait_until(|| events(&t).len() == 2).await;
    assert!(events(&t)[0].contains("n1-2 has begun") && events(&t)[1].contains("n1-2 is done"));
    let all = t.node.drills.records.all();
    let [drill] = all.as_slice() else { panic!("{all:?}") };
    assert_eq!((drill.state, &drill.problem, &drill.actor), (DrillState::Done, &None, &Some(actor())));
    assert!(drill.steps.iter().all(|s| s.ok == Some(true) && s.ms.is_some()), "{:?}", drill.steps);
    assert_eq!((drill.steps.len(), drill.steps[1].text.as_str()), (4, "database of standby n2 killed"));
    let rows = &drill.report.as_ref().unwrap()["verified"];
    assert!(rows["lost"] == 0 && rows["acknowledged"].as_u64() > Some(0), "{rows}");
    assert!(!database.has_table());
    wait_until(|| DrillStore::open(t.disk.clone()).all() == all).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_own_table_of_an_interrupted_drill_is_removed() {
    for (label, stays) in [("drill n1-1", false), ("drill n2-1", true)] {
        let t = TestNode::new("n1").await;
        let (number, _) = t.node.drills.records.begin(t.node.me(), 1, actor()).unwrap();
        t.node.drills.records.update(number, |stored| stored.end(Some("a test".to_owned())));
        let database = FakeDatabase::default();
        database.set_label(label);
        run(&t, &database);
        wait_until(|| events(&t).len() == 1).await;
        assert!(events(&t)[0].contains("n1-1 has failed: a test"), "{:?}", events(&t));
        assert_eq!(database.has_table(), stays, "{label}");
        assert!(t.node.drills.records.left_behind().is_none());
    }
}

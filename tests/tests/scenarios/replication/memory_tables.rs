//! What the log of MariaDB and MySQL does not keep: the rows of MEMORY tables, which each start of a database
//! loses, the state of scheduled events, and the counters of `AUTO_INCREMENT`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Options, Scenario, on_both, scenario_on, wait_until};

use crate::backups::semisync::restore;
use crate::copies::semisync_repairs::rebuilt;

const SOON: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const TABLES: [&str; 8] = [
    "create temporary table app.scratch (i int) engine = memory",
    "create table app.m (i int auto_increment primary key, v int) engine = memory comment 'it''s ours'",
    "insert into app.m values (1, 0), (2, 0), (3, 0)",
    "create trigger app.raise before insert on app.m for each row set new.v = new.v + 100",
    // Without a key, the applier needs each value exactly.
    "create table app.k (v int, f float, d double, b bit(64), e enum('1', '0'), s set('a', 'b'), y year, \
     t timestamp(6) null, n decimal(30, 9), l char(4) charset latin1, u varchar(9), x binary(3)) \
     engine = memory",
    "insert into app.k values (0, 1.2345678, 1e-300 / 3, ~0, '0', 'b', 0, now(6), -1 / 3, x'e427', '😀', 0)",
    "insert into app.k (v, u) values (0, ''), (0, '')",
    "create table app.gate (i int primary key)",
];
const UPDATES: [&str; 2] = ["update app.m set v = v + 1", "update app.k set v = v + 1"];

on_both!(
    rows_last_until_all_nodes_are_down,
    events_keep_their_state,
    no_switchover_repeats_a_number,
    rows_come_back_on_the_rare_paths,
    a_large_table_is_restored_once_it_is_durable
);

fn on_primary(s: &Scenario, statements: &[&str]) -> Result<()> {
    let session = NodeSession::of(&s.cluster, &s.cluster.primary()?)?;
    statements.iter().try_for_each(|statement| session.rows(statement).map(drop))
}

/// Waits until the nodes have equal tables with this many rows, and with their first definitions.
fn wait_rows(s: &Scenario, nodes: &[&str], count: usize) -> Result<()> {
    wait_until("equal MEMORY tables", SOON, || {
        let mut all = Vec::new();
        for node in nodes {
            let session = NodeSession::of(&s.cluster, node)?;
            let shape = session.rows(
                "select engine, table_comment, create_options, (select count(*) from \
                 information_schema.triggers where trigger_name = 'raise') \
                 from information_schema.tables where table_schema = 'app' and table_name = 'm'",
            )?;
            ensure!(shape == [["MEMORY", "it's ours", "", "1"]], "{node}: {shape:?}");
            let rows = session.rows("select m.*, k.v, f + 0e0, u from app.m, app.k order by 1, 4")?;
            ensure!(rows.len() == count * count, "{node}: {rows:?}");
            all.push(rows);
        }
        Ok(all.iter().all(|rows| *rows == all[0]))
    })
    .map(drop)
}

/// Runs `work` while the tables change all the time, and until the cluster is healthy.
fn under_updates(s: &Scenario, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let (session, done) = (NodeSession::of(&s.cluster, &s.cluster.primary()?)?, AtomicBool::new(false));
    thread::scope(|scope| {
        let updates = scope.spawn(|| {
            for update in UPDATES.iter().cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                session.rows(update)?;
                thread::sleep(Duration::from_millis(10));
            }
            Ok(())
        });
        let result = work().and_then(|()| s.cluster.wait_healthy());
        done.store(true, Ordering::Relaxed);
        result.and(updates.join().unwrap())
    })
}

fn has_loss_event(s: &Scenario) -> Result<bool> {
    let is_loss = |text: &str| text.contains("could supply their rows: app.k, app.m");
    Ok(s.cluster.events()?.iter().any(|event| event["text"].as_str().is_some_and(is_loss)))
}

fn copies(s: &Scenario) -> Result<usize> {
    NODES.iter().map(|node| rebuilt(s, node)).sum()
}

/// Keeps a standby from applying the next changes, which it still acknowledges.
fn hold_applier(s: &Scenario, node: &str) -> Result<NodeSession> {
    let session = NodeSession::of(&s.cluster, node)?;
    session.rows("lock tables app.m read, app.k read").map(|_| session)
}

fn rows_last_until_all_nodes_are_down(database: TestDatabase) {
    scenario_on(database, "memory", Options::local(), |s| {
        let cluster = &s.cluster;
        on_primary(s, &TABLES)?;
        wait_rows(s, &NODES, 3)?;
        let had = copies(s)?;

        let (before, lost) = (cluster.status()?, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        under_updates(s, || cluster.start_node(&lost))?;
        wait_rows(s, &NODES, 3)?;
        cluster.trine_ok(&["switchover", "--to", &lost])?;
        under_updates(s, || Ok(()))?;
        wait_rows(s, &NODES, 3)?;
        ensure!(!has_loss_event(s)?);

        let standbys = cluster.wait_healthy()?.standbys();
        let held = [hold_applier(s, &standbys[0])?, hold_applier(s, &standbys[1])?];
        on_primary(s, &[UPDATES[0], UPDATES[1], "insert into app.gate values (1)"])?;
        cluster.kill_nodes(&NODES)?;
        drop(held);
        NODES.iter().try_for_each(|node| cluster.start_node(node))?;
        cluster.wait_healthy()?;
        wait_rows(s, &NODES, 0)?;
        wait_until("the event", SOON, || has_loss_event(s))?;
        let has_replayed = |node: &String| cluster.node(node).agent_log().contains("applying transactions");
        ensure!(standbys.iter().any(has_replayed), "no relay log was applied at a start");
        ensure!(copies(s)? == had, "a node was rebuilt");
        on_primary(s, &["drop table app.m, app.k"])
    });
}

fn rows_come_back_on_the_rare_paths(database: TestDatabase) {
    scenario_on(database, "memory-rare", Options::local(), |s| {
        let cluster = &s.cluster;
        on_primary(s, &TABLES)?;
        on_primary(
            s,
            &["create table app.a (i int primary key) engine = memory", "insert app.a values (1)"],
        )?;
        let [one, other] = &cluster.wait_healthy()?.standbys()[..] else { anyhow::bail!("no standbys") };
        let had = copies(s)?;
        under_updates(s, || cluster.trine_ok(&["node", "rebuild", one]).map(drop))?;
        wait_until("the new copy", SOON, || Ok(copies(s)? == had + 1))?;
        wait_rows(s, &NODES, 3)?;

        // The log changes the definitions of placeholders.
        cluster.wait_healthy()?;
        cluster.kill_node(one)?;
        on_primary(s, &["alter table app.k comment 'new'", "alter table app.a rename app.b, engine innodb"])?;
        under_updates(s, || cluster.start_node(one))?;
        wait_rows(s, &NODES, 3)?;
        ensure!(NodeSession::of(cluster, one)?.value("select i from app.b")? == "1");

        // The node with the longest log has started anew. Only a standby that lags has the rows.
        let (before, primary) = (cluster.status()?, cluster.primary()?);
        let agent = cluster.agent(other)?;
        cluster.signal(agent, rustix::process::Signal::STOP)?;
        on_primary(s, &UPDATES)?;
        cluster.kill_nodes(&[&primary, one])?;
        cluster.signal(agent, rustix::process::Signal::KILL)?;
        cluster.start_node(one)?;
        cluster.start_node(other)?;
        ensure!(cluster.wait_new_primary(before.epoch)?.primary.as_ref() == Some(one));
        cluster.start_node(&primary)?;
        cluster.wait_healthy()?;
        wait_rows(s, &NODES, 3)?;
        ensure!(!has_loss_event(s)?);
        on_primary(s, &["drop table app.m, app.k"])
    });
}

fn a_large_table_is_restored_once_it_is_durable(database: TestDatabase) {
    let store = TestStore::create(&format!("memory-{database:?}")).unwrap();
    scenario_on(database, "memory-store", store.options(Options::local()), |s| {
        let (cluster, had) = (&s.cluster, copies(s)?);
        let session = NodeSession::of(cluster, &cluster.primary()?)?;
        session.rows("set max_heap_table_size = 1 << 40")?;
        ensure!(session.value("select @@max_heap_table_size = @@global.max_heap_table_size")? == "1");
        session.rows("create table app.m (i serial, v varchar(10000)) engine = memory")?;
        session.rows(&format!("insert app.m (v) values {}", ["('x')"; 500].join(",")))?;
        wait_restorable(cluster)?;
        cluster.trine_ok(&["backup"])?;
        let backups =
            || anyhow::Ok(store.json(cluster, &["backup", "list"])?["backups"].as_array().unwrap().len());
        let before = backups()?;
        session.rows("alter table app.m engine = InnoDB")?;
        wait_until("another base backup", SOON, || backups().map(|now| now > before))?;
        wait_restorable(cluster)?;
        let options = Options { database, ..Options::network() };
        let (_new, session) = crate::backups::semisync::restore(&store, cluster, "latest", &options)?;
        ensure!(session.value("select count(*) from app.m")? == "500");
        ensure!(copies(s)? == had, "a node was rebuilt");
        Ok(())
    });
}

fn events_keep_their_state(database: TestDatabase) {
    const RUNS: &str = "select group_concat(name order by name) from app.runs";
    const ENABLED: &str = "select group_concat(event_name order by event_name) \
        from information_schema.events where status = 'ENABLED'";
    const FOREIGN: &str = "select count(*) from information_schema.events where originator <> @@server_id";
    const UNRECORDED: &str = "select count(*) from information_schema.events \
        where (event_name, unix_timestamp(last_altered)) not in (select name, altered from trine.event)";
    let store = TestStore::create(&format!("events-{database:?}")).unwrap();
    let options = store.options(Options::network()).set("engine.parameters.event_scheduler='ON'");
    scenario_on(database, "events", options, |s| {
        let cluster = &s.cluster;
        let wait = |query: &str, wanted: &str| {
            wait_until(query, SOON, || {
                Ok(NodeSession::of(cluster, &cluster.primary()?)?.value(query)? == wanted)
            })
        };
        let expect = |wanted: &str| {
            wait(FOREIGN, "0")?;
            let primary = NodeSession::of(cluster, &cluster.primary()?)?;
            let found = [primary.value(ENABLED)?, primary.value(RUNS)?];
            ensure!(found == [wanted, "once"], "enabled, and run: {found:?}");
            Ok(())
        };
        let create = |name: &str, when: &str| {
            let run = format!("insert into app.runs values ('{name}')");
            on_primary(s, &[&format!("create event app.{name} on schedule {when} do {run}")])
        };
        wait_restorable(cluster)?;
        on_primary(s, &["create table app.runs (name char(9))"])?;
        create("once", "at now() + interval 1 second on completion preserve")?;
        wait(RUNS, "once")?;
        create("off", "every 1 second disable")?;
        create("later", "at now() + interval 1 day")?;
        for name in ["a", "b", "c"] {
            create(name, "every 1 day starts now() + interval 1 day")?;
        }
        cluster.trine_ok(&["switchover"])?;
        expect("a,b,c,later")?;

        on_primary(s, &["alter event app.b disable"])?;
        let b = "select state from trine.event where name = 'b'";
        wait(b, "DISABLED")?;
        wait(UNRECORDED, "0")?;
        let time = wait_restorable(cluster)?;
        // The primary is lost before it can record this change.
        let (before, lost) = (cluster.wait_healthy()?, cluster.primary()?);
        let lock = NodeSession::of(cluster, &lost)?;
        lock.rows("begin")?;
        lock.rows("select * from trine.event for update")?;
        on_primary(s, &["set timestamp = unix_timestamp() + 1", "alter event app.c disable"])?;
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        expect("a,later")?;
        wait_event(cluster, &["the event app.c stays disabled"], SOON)?;
        cluster.start_node(&lost)?;

        let options = store.options(Options::network().with(database));
        let (_new, restored) = restore(&store, cluster, &time, &options)?;
        wait_until(FOREIGN, SOON, || Ok(restored.value(FOREIGN)? == "0"))?;
        let found = [restored.value(ENABLED)?, restored.value(RUNS)?];
        ensure!(found == ["a,c,later", "once"], "enabled, and run after a restore: {found:?}");
        Ok(())
    });
}

fn no_switchover_repeats_a_number(database: TestDatabase) {
    scenario_on(database, "counters", Options::local(), |s| {
        let tables = ["app.`a-b`", "app.fired", "app.parts"];
        let columns = "(i int auto_increment primary key, v int)";
        on_primary(
            s,
            &[
                &format!("create table app.`a-b` {columns}"),
                &format!("create table app.fired {columns}"),
                &format!("create table app.parts {columns} partition by hash (i) partitions 2"),
                "create trigger app.raise before insert on app.fired for each row set new.v = 1",
            ],
        )?;
        let mut last = [0; 3];
        for round in 0..3 {
            s.cluster.wait_healthy()?;
            if round > 0 {
                s.cluster.trine_ok(&["switchover"])?;
                s.cluster.wait_healthy()?;
            }
            let session = NodeSession::of(&s.cluster, &s.cluster.primary()?)?;
            session.rows("begin")?;
            for (table, last) in tables.iter().zip(&mut last) {
                session.rows(&format!("insert into {table} values ()"))?;
                let number: u64 = session.value("select last_insert_id()")?.parse()?;
                ensure!(number > *last, "{table} gives {number} after {last}");
                *last = number;
            }
            session.rows("rollback")?;
        }
        Ok(())
    });
}

//! Backups and restores of real clusters of MariaDB and MySQL.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::replica::TestReplica;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, store_status, verify_deep, wait_restorable};
use trine_tests::{Cluster, Options, WriterOptions, checks, on_both, scenario_on, wait_until};

use super::basics::shipper;

const SOON: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const STEPS: &str = "select group_concat(step order by step) from app.steps";
const LARGE: &str = "select concat(count(*), ' ', sum(crc32(bytes))) from app.large";

on_both!(each_time_is_restored_and_the_new_cluster_goes_on);

fn on_primary(cluster: &Cluster, statements: &[&str]) -> Result<String> {
    let session = NodeSession::of(cluster, &cluster.primary()?)?;
    statements.iter().try_fold(String::new(), |_, statement| session.value(statement))
}

fn add_step(cluster: &Cluster, step: &str) -> Result<()> {
    let create = "create table if not exists app.steps (step char(1) primary key)";
    on_primary(cluster, &[create, &format!("insert into app.steps (step) values ('{step}')")]).map(drop)
}

fn windows(store: &TestStore, cluster: &Cluster) -> Result<Vec<Value>> {
    store.json(cluster, &["backup", "list"])?["restorable"].as_array().cloned().context("no list")
}

/// Restores `target` into the first node of a new cluster, and starts this node.
pub(crate) fn restore(
    store: &TestStore,
    old: &Cluster,
    target: &str,
    options: &Options,
) -> Result<(Cluster, NodeSession)> {
    let new = Cluster::create("restored", options)?;
    new.init(options)?;
    // The old cluster goes on, and may have the same store.
    NODES
        .iter()
        .try_for_each(|node| new.edit_config(node, |c| drop(c.insert("cluster".into(), "copy".into()))))?;
    store.json(old, &["restore", "--to", target, "--config", &new.config("n1").to_string_lossy()])?;
    NODES.iter().try_for_each(|node| new.start_node(node))?;
    new.wait_healthy().with_context(|| new.describe())?;
    let session = NodeSession::of(&new, &new.primary()?)?;
    Ok((new, session))
}

fn each_time_is_restored_and_the_new_cluster_goes_on(database: TestDatabase) {
    let store = TestStore::create(&format!("{database:?}")).unwrap();
    scenario_on(database, "store", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        // The first base backup is of an idle cluster. So a restore replays all that follows.
        wait_restorable(cluster)?;
        let options = WriterOptions { dsn: cluster.writers()?, ..WriterOptions::default() };
        let written = format!("select number from app.{}", options.table);
        let writer = s.writer_with(options)?;
        add_step(cluster, "a")?;
        let large = on_primary(
            cluster,
            &[
                "create table app.large (id int primary key, bytes longblob)",
                "insert into app.large select n, repeat(sha2(n, 256), 50000) from \
                 (select 1 n union select 2 union select 3) numbers",
                "create user reports@'%' identified by 'secret'",
                "create event app.nightly on schedule every 1 day do select 1",
                "flush binary logs",
                LARGE,
            ],
        )?;
        let xa = ["xa start 'x'", "insert into app.steps values ('x')", "xa end 'x'", "xa prepare 'x'"];
        on_primary(cluster, &[&xa[..], &["xa commit 'x'", "alter table app.steps add note int"]].concat())?;

        let recorded = || Ok(on_primary(cluster, &["select state from trine.event"])? == "ENABLED");
        wait_until("the record of the event", SOON, recorded)?;

        // The primary is lost before its last commit is in the store.
        add_step(cluster, "b")?;
        let (before, lost) = (cluster.status()?, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        cluster.start_node(&lost)?;
        cluster.wait_healthy()?;
        wait_restorable(cluster)?;

        // Another node goes on when the shipper is lost.
        let lost = Some(shipper(cluster)?).filter(|node| cluster.primary().is_ok_and(|p| p != *node));
        let lost = lost.or(cluster.status()?.standbys().pop()).context("no standby")?;
        cluster.kill_node(&lost)?;
        add_step(cluster, "c")?;
        wait_restorable(cluster)?;
        cluster.start_node(&lost)?;
        let acknowledged = writer.stop()?.acked_ids();
        // The last file of the log has one XID several times.
        for change in ["update app.steps set note = 1", "update app.steps set note = 2"].repeat(2) {
            on_primary(cluster, &["xa start 'x'", change, "xa end 'x'", "xa prepare 'x'", "xa commit 'x'"])?;
        }
        let rows = |session: &NodeSession| -> Result<BTreeSet<i64>> {
            session.rows(&written)?.iter().flatten().map(|number| Ok(number.parse()?)).collect()
        };
        let (time, expected) =
            (wait_restorable(cluster)?, rows(&NodeSession::of(cluster, &cluster.primary()?)?)?);
        ensure!(expected.is_superset(&acknowledged));
        on_primary(cluster, &["drop table app.steps"])?;
        wait_restorable(cluster)?;
        ensure!(windows(&store, cluster)?.len() == 1, "a gap");
        store.json(cluster, &["backup", "verify"])?;
        ensure!(verify_deep(cluster)?["checks"] == serde_json::json!(["check table"]));

        let (new, session) =
            restore(&store, cluster, &time, &store.options(Options::network().with(database)))?;
        ensure!(
            session.value(STEPS)? == "a,b,c,x"
                && session.value(LARGE)? == large
                && rows(&session)? == expected
        );
        ensure!(session.value("select count(*) from mysql.user where user = 'reports'")? == "1");
        ensure!(session.value("select status from information_schema.events")? == "ENABLED");
        new.trine_ok(&["switchover"])?;
        add_step(&new, "d")?;
        wait_restorable(&new).with_context(|| new.describe())?;
        ensure!(store_status(&new)?["series"] != store_status(cluster)?["series"]);
        new.wait_healthy()?;
        checks::copies_consistent(&new, &[])
    });
}

/// Makes a base backup while the standbys have prepared the step `c`, which waits for the step `b`.
fn back_up_between_two_commits(cluster: &Cluster) -> Result<()> {
    let standbys = cluster.status()?.standbys();
    let on_standbys = |statement: &str| -> Result<Vec<NodeSession>> {
        let open = |node| NodeSession::of(cluster, node).and_then(|s| s.rows(statement).map(|_| s));
        standbys.iter().map(|node| open(node)).collect()
    };
    let backup_locks = on_standbys("backup stage start")?;
    let wait_for_threads = |condition: &str, count: usize| {
        let threads = format!("select 1 from information_schema.processlist where {condition} limit 1");
        wait_until(condition, SOON, || {
            Ok(backup_locks.iter().filter(|s| s.value(&threads).is_ok_and(|v| v == "1")).count() == count)
        })
    };
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| cluster.trine_ok(&["backup"]));
        wait_for_threads("info like 'backup stage start'", 1)?;
        let row_locks = on_standbys("begin")?;
        for session in &row_locks {
            ensure!(session.value("select step from app.steps where step = 'a' for update")? == "a");
        }
        on_primary(cluster, &["update app.steps set step = 'b'", "insert into app.steps values ('c')"])?;
        wait_for_threads("state = 'Waiting for prior transaction to commit'", 2)?;
        backup_locks.iter().try_for_each(|session| session.rows("backup stage end").map(drop))?;
        backup.join().unwrap()?;
        wait_for_threads("state = 'Waiting for prior transaction to commit'", 2)
    })
}

#[test]
fn a_backup_of_mariadb_with_a_prepared_transaction_of_the_applier_opens() {
    let store = TestStore::create("prepared").unwrap();
    scenario_on(TestDatabase::Mariadb, "prepared", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        add_step(cluster, "a")?;
        wait_restorable(cluster)?;
        back_up_between_two_commits(cluster)?;
        wait_restorable(cluster)?;
        ensure!(verify_deep(cluster)?["checks"] == serde_json::json!(["check table"]));
        let mut replica = TestReplica::new(cluster, &store, &[])?;
        replica.start()?;
        replica.wait_result(STEPS, "b,c")?;
        ensure!(replica.copies() == 1);
        Ok(())
    });
}

#[test]
fn mariadb_keeps_its_log_for_the_store_and_a_purge_is_a_declared_gap() {
    let store = TestStore::create("purge").unwrap();
    scenario_on(TestDatabase::Mariadb, "store-gap", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        add_step(cluster, "a")?;
        wait_restorable(cluster)?;
        let away = store.objects().with_extension("away");
        fs::rename(store.objects(), &away)?;
        add_step(cluster, "b")?;
        let expiry = |node| NodeSession::of(cluster, node)?.value("select @@binlog_expire_logs_seconds");
        for node in NODES {
            let session = NodeSession::of(cluster, node)?;
            wait_until("the row", SOON, || Ok(session.value(STEPS)? == "a,b"))?;
            session.rows("flush local binary logs")?;
        }
        for node in NODES {
            wait_until("the expiry to be off", SOON, || Ok(expiry(node)? == "0"))?;
            let session = NodeSession::of(cluster, node)?;
            wait_until("the purge", SOON, || {
                session.rows(&format!("purge binary logs to '{}'", session.value("show master status")?))?;
                Ok(session.rows("show binary logs")?.len() == 1)
            })?;
        }
        fs::rename(&away, store.objects())?;
        wait_event(cluster, &["the store has a gap"], SOON)?;
        wait_restorable(cluster)?;

        // An incremental backup under load, and a restore to a position after it.
        let writer = s.writer()?;
        cluster.trine_ok(&["backup"])?;
        writer.stop()?;
        add_step(cluster, "c")?;
        wait_restorable(cluster)?;
        let all = windows(&store, cluster)?;
        ensure!(all.len() == 2, "{all:?}");
        let position = format!("position:{}", all[1]["to"]["position"].as_str().context("no position")?);
        let expected = NodeSession::of(cluster, &cluster.primary()?)?.checksums()?;
        add_step(cluster, "d")?;
        wait_restorable(cluster)?;
        let (_new, session) =
            restore(&store, cluster, &position, &Options::network().with(TestDatabase::Mariadb))?;
        ensure!(session.value(STEPS)? == "a,b,c" && session.checksums()? == expected);
        wait_until("the expiry to be on", SOON, || Ok(expiry("n1")? == "259200"))
    });
}

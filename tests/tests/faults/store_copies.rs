//! Nodes of real clusters that take their data from the store.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, checks};

use crate::restore::{check_steps, commit_step, with_cluster};
use crate::survivor::remove_copy;

const SOON: Duration = Duration::from_secs(60);

/// Returns the node that has made the only base backup, and a standby that has not.
fn backup_node_and_other(cluster: &Cluster, store: &TestStore) -> Result<(String, String)> {
    let list = store.json(cluster, &["backup", "list"])?;
    let node = list["backups"][0]["node"].as_str().context("no backup")?.to_owned();
    let other = cluster.wait_healthy()?.standbys().into_iter().find(|standby| *standby != node);
    Ok((node, other.context("no standby")?))
}

/// Takes a standby's copy away. Returns the texts of the events up to its next copy.
fn lose_copy(cluster: &Cluster, node: &str) -> Result<String> {
    cluster.kill_node(node)?;
    remove_copy(cluster, node)?;
    events_of_copy(cluster, node, || cluster.start_node(node))
}

fn events_of_copy(cluster: &Cluster, node: &str, cause: impl FnOnce() -> Result<()>) -> Result<String> {
    let before = cluster.events()?.last().and_then(|event| event["number"].as_u64());
    cause()?;
    let texts = trine_tests::wait_for("a new copy", SOON, || {
        let events = cluster.events()?;
        let new = events.iter().filter(|event| event["number"].as_u64() > before);
        let texts = new.map(ToString::to_string).collect::<Vec<_>>().join("\n");
        Ok(texts.contains(&format!("{node} has a fresh copy")).then_some(texts))
    })?;
    cluster.wait_healthy().map(|_| texts)
}

/// The log since the base backup has two epochs. Returns the node with the new copy.
fn a_new_copy_comes_from_the_store(cluster: &Cluster, store: &TestStore) -> Result<String> {
    commit_step(cluster, "a")?;
    cluster.trine_ok(&["switchover"])?;
    commit_step(cluster, "b")?;
    let (_, node) = backup_node_and_other(cluster, store)?;
    let events = lose_copy(cluster, &node)?;
    ensure!(events.contains("has a fresh copy from the store"), "{events}");
    commit_step(cluster, "c")?;
    checks::copies_consistent(cluster, &[])?;
    Ok(node)
}

fn nodes_take_their_data_from_the_store(cluster: &Cluster, store: &TestStore) -> Result<()> {
    let node = a_new_copy_comes_from_the_store(cluster, store)?;
    cluster.trine_ok(&["switchover", "--to", &node])?;
    check_steps(cluster, "abc")
}

#[test]
fn postgres() -> Result<()> {
    with_cluster("copies", Options::local(), nodes_take_their_data_from_the_store)
}

#[test]
fn mariadb() -> Result<()> {
    with_cluster(
        "m-copies",
        Options::local().with(TestDatabase::Mariadb),
        nodes_take_their_data_from_the_store,
    )
}

#[test]
fn mysql() -> Result<()> {
    with_cluster("y-copies", Options::local().with(TestDatabase::Mysql), nodes_take_their_data_from_the_store)
}

#[test]
fn a_volume() -> Result<()> {
    with_cluster("v-copies", Options::local().volume("redis"), nodes_take_their_data_from_the_store)
}

#[test]
fn a_standby_that_is_too_far_behind_uses_the_store_unless_it_is_in_doubt() -> Result<()> {
    let small = ["max_slot_wal_keep_size=32MB", "wal_keep_size=0", "min_wal_size=32MB"];
    let options =
        small.iter().fold(Options::local(), |o, setting| o.set(&format!("engine.parameters.{setting}")));
    with_cluster("copies-behind", options, |cluster, store| {
        let (backup_node, node) = backup_node_and_other(cluster, store)?;
        cluster.kill_node(&node)?;
        commit_step(cluster, "a")?;
        let sql = cluster.sql(&cluster.primary()?, "postgres")?;
        let is_lost =
            format!("select wal_status = 'lost' from pg_replication_slots where slot_name = 'trine_{node}'");
        // The store must not lose the log, too.
        trine_tests::wait_until("the primary to remove the log", SOON * 2, || {
            sql.value("select pg_logical_emit_message(true, 'test', ''); select pg_switch_wal()")?;
            wait_restorable(cluster)?;
            Ok(sql.value(&format!("checkpoint; {is_lost}"))? != "f")
        })?;
        let events = events_of_copy(cluster, &node, || cluster.start_node(&node))?;
        ensure!(events.contains("has a fresh copy from the store"), "{events}");

        let clones = |events: String| {
            ensure!(events.contains("has a fresh copy of the data of"), "{events}");
            Ok(())
        };
        if backup_node != cluster.primary()? {
            clones(lose_copy(cluster, &backup_node)?).context("the backup is of the node's own files")?;
        }
        // The restart lets the node forget its last copy from the store.
        cluster.kill_node(&node)?;
        cluster.start_node(&node)?;
        cluster.wait_healthy()?;
        clones(events_of_copy(cluster, &node, || cluster.trine_ok(&["node", "rebuild", &node]).map(drop))?)?;

        let list = store.json(cluster, &["backup", "list"])?;
        let (series, id) =
            list["series"].as_str().zip(list["backups"][0]["id"].as_str()).context("no backup")?;
        fs::write(store.objects().join(format!("{series}/data/{id}/{id}/pack-0")), vec![0; 9 << 20])?;
        clones(lose_copy(cluster, &node)?)?;
        wait_event(cluster, &["instead of using the store", "damaged"], SOON)?;
        check_steps(cluster, "a")?;
        checks::copies_identical(cluster)
    })
}

//! Nodes of real clusters that take their data from the store.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, checks, wait_for, wait_until};

use crate::failover::survivor::{go_on_with, remove_copy, start_failover};
use crate::restore::{check_steps, commit_step, with_cluster};

const SOON: Duration = Duration::from_secs(60);

/// Returns the node that has made the only base backup, and a standby that has not.
fn backup_node_and_other(cluster: &Cluster, store: &TestStore) -> Result<(String, String)> {
    let list = store.json(cluster, &["backup", "list"])?;
    let node = list["backups"][0]["node"].as_str().context("no backup")?.to_owned();
    let other = cluster.wait_healthy()?.standbys().into_iter().find(|standby| *standby != node);
    Ok((node, other.context("no standby")?))
}

/// Takes a standby's copy away. Returns the texts of the events up to its next copy.
pub(crate) fn lose_copy(cluster: &Cluster, node: &str) -> Result<String> {
    cluster.kill_node(node)?;
    remove_copy(cluster, node)?;
    events_of_copy(cluster, node, || cluster.start_node(node))
}

fn events_of_copy(cluster: &Cluster, node: &str, cause: impl FnOnce() -> Result<()>) -> Result<String> {
    let before = cluster.events()?.last().and_then(|event| event["number"].as_u64());
    cause()?;
    let texts = wait_for("a new copy", SOON, || {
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
    // The harness can't compare the copies of a volume without ending the cluster.
    if cluster.is_on_volume() {
        cluster.trine_ok(&["verify"])?;
    } else {
        checks::copies_consistent(cluster, &[])?;
    }
    Ok(node)
}

fn nodes_take_their_data_from_the_store(cluster: &Cluster, store: &TestStore) -> Result<()> {
    let node = a_new_copy_comes_from_the_store(cluster, store)?;
    a_survivor_takes_what_it_lacks(cluster, store, &node)
}

/// The names in a node's folder that begin with `prefix`.
fn count_entries(cluster: &Cluster, node: &str, prefix: &str) -> Result<usize> {
    let entries = fs::read_dir(&cluster.node(node).dir)?.flatten();
    Ok(entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).count())
}

/// The survivor has missed a commit and a whole epoch.
fn a_survivor_takes_what_it_lacks(cluster: &Cluster, store: &TestStore, survivor: &str) -> Result<()> {
    cluster.kill_node(survivor)?;
    commit_step(cluster, "d")?;
    let (primary, standbys) = (cluster.primary()?, cluster.status()?.standbys());
    let other = standbys.iter().find(|node| *node != survivor).context("no standby")?;
    // The survivor may have led consensus, and the next leader has no reports yet.
    wait_until("the switchover", SOON, || cluster.trine_ok(&["switchover", "--to", other]).map(|_| true))?;
    commit_step(cluster, "e")?;
    wait_restorable(cluster)?;
    cluster.kill_nodes(&[&primary, other])?;
    cluster.start_node(survivor)?;
    let failover = |arguments: &[&str], code: i32, words: &str| {
        let output = cluster.trine(&[&["failover", "--accept-data-loss"], arguments].concat())?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(code) && said.contains(words), "{}: {said}", output.status);
        println!("{said}");
        Ok(())
    };
    cluster.forget_epoch();
    cluster.wait_status("the survivor's agent", SOON, |_| true)?;
    failover(&[], 3, "the loss is not known yet")?;
    let is_untouched = cluster.status()?.node(survivor).is_some_and(|node| node.database_pid.is_none());
    ensure!(is_untouched, "the database was started without a confirmation");

    // A damaged piece stops the failover.
    let series = fs::read_dir(store.objects())?.next().context("no series")??.path();
    let pieces = fs::read_dir(series.join("log"))?.flatten().map(|entry| entry.path());
    // An upload that was interrupted has `#` in its name.
    let piece = pieces.filter(|path| !path.to_string_lossy().contains('#')).max().context("no log")?;
    let content = fs::read(&piece)?;
    fs::write(&piece, "damaged")?;
    failover(&["--yes"], 1, "No failover has begun")?;
    fs::write(&piece, content)?;
    // MariaDB and MySQL stop the old database for the replay, so their position must be read again.
    let is_stopped = matches!(cluster.status()?.more["engine"].as_str(), Some("mariadb" | "mysql"));
    failover(
        &[],
        3,
        if is_stopped { "the loss is not known yet" } else { "lost: nothing that the store has" },
    )?;
    ensure!(count_entries(cluster, survivor, "before-failover-")? == 0);

    // The power fails again. Without the command, the node does no more than catch up.
    let mut command = start_failover(cluster)?;
    let begun = cluster.wait_status("the catch-up", SOON, |now| {
        let has = |prefix| count_entries(cluster, survivor, prefix).is_ok_and(|count| count > 0);
        now.node(survivor).is_some_and(|node| node.state == "rebuilding") || has("before-failover-")
    });
    command.kill()?;
    command.wait()?;
    begun?;
    cluster.kill_nodes(&[survivor])?;
    cluster.start_node(survivor)?;

    go_on_with(cluster, survivor)?;
    check_steps(cluster, "abcde")?;
    ensure!(count_entries(cluster, survivor, "data.fetch-")? == 0);
    checks::copies_consistent(cluster, &[])
}

#[test]
fn postgres() -> Result<()> {
    with_cluster("copies", Options::local(), nodes_take_their_data_from_the_store)
}

/// Consensus has a majority, so the cluster goes on in the same series.
#[test]
fn a_survivor_with_a_majority_takes_what_it_lacks() -> Result<()> {
    with_cluster("copies-majority", Options::local(), |cluster, store| {
        let (primary, standbys) = (cluster.primary()?, cluster.wait_healthy()?.standbys());
        let (survivor, other) = (standbys[0].as_str(), standbys[1].as_str());
        cluster.kill_node(survivor)?;
        commit_step(cluster, "a")?;
        wait_restorable(cluster)?;
        cluster.kill_nodes(&[&primary, other])?;
        [primary.as_str(), other].iter().try_for_each(|node| remove_copy(cluster, node))?;
        [survivor, other].iter().try_for_each(|node| cluster.start_node(node))?;
        cluster.wait_status("the election to fail", SOON, |now| {
            let is_sealed = now.node(survivor).is_some_and(|node| node.state == "sealed");
            is_sealed && now.primary.is_none() && !now.alarms.is_empty()
        })?;
        cluster.trine_ok(&["failover", "--accept-data-loss", "--yes"])?;
        cluster.start_node(&primary)?;
        cluster.wait_healthy()?;
        commit_step(cluster, "b")?;
        check_steps(cluster, "ab")?;
        ensure!(count_entries(cluster, survivor, "before-failover-")? == 1);
        wait_restorable(cluster)?;
        let steps = store.restored_value(
            cluster,
            "latest",
            "select string_agg(step, '' order by step) from steps",
        )?;
        ensure!(steps == "ab", "the store has {steps}");
        Ok(())
    })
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
fn a_copy_from_the_store_needs_no_login() -> Result<()> {
    with_cluster("copies-closed", Options::local(), |cluster, store| {
        let _open = crate::replication::closed_standbys::leave_savepoints_open(cluster)?;
        let (_, node) = backup_node_and_other(cluster, store)?;
        let events = lose_copy(cluster, &node)?;
        ensure!(events.contains("has a fresh copy from the store"), "{events}");
        crate::replication::closed_standbys::wait_closed(cluster, &node)
    })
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
        wait_until("the primary to remove the log", SOON * 2, || {
            sql.value("select pg_logical_emit_message(true, 'test', ''); select pg_switch_wal()")?;
            wait_restorable(cluster)?;
            Ok(sql.value(&format!("checkpoint; {is_lost}"))? != "f")
        })?;
        cluster.start_node(&node)?;
        wait_event(cluster, &[&format!("{node} has fetched the transaction log"), "from the store"], SOON)?;
        checks::not_rebuilt(cluster)?;

        let clones = |events: String| {
            ensure!(events.contains("has a fresh copy of the data of"), "{events}");
            // A clone ends two WAL segments, and the primary keeps no more than that.
            wait_restorable(cluster).map(drop)
        };
        if backup_node != cluster.primary()? {
            clones(lose_copy(cluster, &backup_node)?).context("the backup is of the node's own files")?;
        }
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

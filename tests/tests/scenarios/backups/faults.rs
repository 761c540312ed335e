//! Base backups that meet a switchover, a damaged page, or a store that loses objects.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use rustix::process::Signal;
use serde_json::Value;
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, damage_and_wait, wait_restorable};
use trine_tests::torture::engine::TestedEngine;
use trine_tests::torture::restores::Restores;
use trine_tests::torture::run::{RunLimits, run};
use trine_tests::{Cluster, Options, process, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(60);

fn backups(store: &TestStore, cluster: &Cluster) -> Result<Vec<Value>> {
    store.json(cluster, &["backup", "list"])?["backups"].as_array().cloned().context("no backups")
}

#[test]
fn a_damaged_page_is_an_alarm_and_restores_avoid_its_backup() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("pages")?;
    let cluster = Cluster::up("store-pages", &store.options(Options::local()))?;
    wait_restorable(&cluster).with_context(|| cluster.describe())?;
    // The first backup would be suspect if it were of the damaged node.
    let first = backups(&store, &cluster)?.remove(0);
    let node = cluster.status()?.standbys().into_iter().find(|node| first["node"] != node.as_str());
    let (primary, node) = (cluster.primary()?, node.context("no standby")?);
    let sql = cluster.sql(&primary, "app")?;
    sql.value("create table t with (autovacuum_enabled = off) as select generate_series(1, 1000) as n")?;
    let path = sql.value("select pg_relation_filepath('t')")?;
    let written = sql.value("checkpoint; select pg_current_wal_flush_lsn()")?;
    let standby = cluster.sql(&node, "app")?;
    let has_applied = format!("select pg_last_wal_replay_lsn() >= '{written}'");
    wait_until("the standby to apply the checkpoint", SOON, || Ok(standby.value(&has_applied)? == "t"))?;
    standby.value("checkpoint")?;

    // Otherwise the copy would be replaced while the backup ends.
    cluster.trine_ok(&["pause", "--reason", "to look at the damage"])?;
    let file = File::options().write(true).open(cluster.node(&node).data().join(&path))?;
    file.write_all_at(&[0xAB; 100], 3 * 8192 - 100)?;
    let damage = format!("block 2 of {path} has a wrong checksum");
    let fails = |arguments: &[&str], words: &str| {
        let refused = cluster.trine(arguments)?;
        let said = String::from_utf8_lossy(&refused.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(!refused.status.success() && said.contains(words), "{said}");
        Ok(())
    };
    fails(&["backup", "--node", &node], "copy is damaged")?;
    cluster.wait_status("the damage to be a problem", SOON, |status| {
        let problem = status.node(&node).and_then(|shown| shown.problem.as_ref());
        status.health == "degraded" && problem.is_some_and(|text| text.contains(&damage))
    })?;
    // Only a backup with a name is made of such a copy.
    fails(&["backup", "--name", "damaged", "--node", &node], &damage)?;
    let all = backups(&store, &cluster)?;
    let names_it = all.iter().map(|backup| backup["damage"].as_str().map(|text| text.starts_with(&damage)));
    ensure!(names_it.eq([None, Some(true)]), "{all:?}");
    wait_event(&cluster, &[&damage], SOON)?;
    ensure!(store.restored_value(&cluster, "latest", "select sum(n) from t")? == "500500");

    cluster.trine_ok(&["resume"])?;
    wait_event(&cluster, &[&format!("{node} needs a whole new copy"), &damage], SOON)?;
    cluster.wait_status("the new copy", SOON, |status| {
        let is_sound = |text: &String| !text.contains("its copy is damaged");
        status.node(&node).is_some_and(|shown| shown.state == "running" && shown.problem.iter().all(is_sound))
    })?;
    let copy = || cluster.sql(&node, "app")?.value("select sum(n) from t");
    wait_until("the rows of the new copy", SOON, || Ok(copy()? == "500500"))?;
    cluster.trine_ok(&["backup", "--node", &node])?;
    cluster.wait_healthy().map(drop)
}

#[test]
fn a_failed_verify_and_a_lost_piece_raise_the_alarm_and_are_repaired() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("lost")?;
    let cluster = Cluster::up("store-lost", &store.options(Options::local()))?;
    cluster.sql(&cluster.primary()?, "app")?.value("create table t as select generate_series(1, 1000)")?;
    let damage = || {
        File::options().write(true).open(&store.objects_with("/pack-")?[0])?.write_all_at(b"damage", 99)?;
        ensure!(!store.trine(&cluster, &["backup", "verify"])?.status.success());
        // The next backup of a standby would begin in the WAL file of this piece.
        Ok(fs::remove_file(store.objects_with("/log/")?.pop().context("no piece")?)?)
    };
    damage_and_wait(&cluster, damage).with_context(|| cluster.describe())?;
    ensure!(backups(&store, &cluster)?[0]["has_log"] == false);
    ensure!(store.restored_value(&cluster, "latest", "select count(*) from t")? == "1000");

    fs::rename(store.objects(), store.objects().with_extension("away"))?;
    fs::create_dir_all(store.objects())?;
    let check = cluster.command().args(["store", "check", "--config"]).arg(cluster.config("n1")).output()?;
    ensure!(!check.status.success(), "a bare mount point passes the check");
    Ok(())
}

#[test]
fn a_base_backup_resumes_after_a_switchover() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("switch")?;
    let cluster = Cluster::up("store-switch", &store.options(Options::local()).set("store.backup_mb_s=12"))?;
    wait_restorable(&cluster).with_context(|| cluster.describe())?;
    let before = cluster.status()?;
    let [node, successor] = &before.standbys()[..] else { return Err(anyhow!("no two standbys")) };

    std::thread::scope(|scope| {
        let backup = scope.spawn(|| cluster.trine_ok(&["backup", "--name", "resumed", "--node", node]));
        // While its session is stopped, the backup reads the files, but can't end.
        let reading = "select max(pid) from pg_stat_activity \
            where state = 'idle' and query like '%segment_size%data_checksums%'";
        let sql = cluster.sql(node, "postgres")?;
        let session = wait_for("the session of the backup", SOON, || Ok(sql.value(reading)?.parse().ok()))?;
        process::signal(session, Signal::STOP)?;
        let switched = cluster.trine_ok(&["switchover", "--to", successor]).and_then(|_| {
            cluster
                .sql(successor, "app")?
                .value("create table later as select 'after the switchover' as note")
        });
        // The session is gone if the database has restarted.
        let _ = process::signal(session, Signal::CONT);
        switched.and(backup.join().map_err(|_| anyhow!("the thread has panicked"))?)
    })?;

    ensure!(cluster.node(node).agent_log().contains("waits to resume"), "the backup was not interrupted");
    let all = backups(&store, &cluster)?;
    let stored =
        |backup: Option<&Value>| backup.and_then(|b| b["stored_bytes"].as_u64()).context("no backup");
    let (first, resumed) = (stored(all.first())?, stored(all.iter().find(|b| b["name"] == "resumed"))?);
    ensure!(resumed < first * 3 / 2, "the blocks were stored twice: {resumed} bytes, not {first}");
    store.json(&cluster, &["backup", "verify"])?;
    ensure!(store.restored_value(&cluster, "name:resumed", "table later")? == "after the switchover");
    Ok(())
}

/// The end of a torture, when the database is idle.
fn delete_each_kind_of_object(engine: TestedEngine) -> Result<()> {
    let _lock = lock_machine()?;
    let store = &TestStore::create("deleted")?;
    let restores = Restores { store, count: 0, epoch_ends: Some(0), has_faults: true };
    let cluster = Cluster::up("store-deleted", &restores.options(engine.options()?))?;
    let limits = RunLimits { faults: Some(0), restores: Some(restores), ..RunLimits::default() };
    let record = run(&cluster, engine, 1, limits, |line| println!("{line}"));
    ensure!(record.wrong.is_empty(), "{:?}\n{}", record.wrong, cluster.describe());
    Ok(())
}

#[test]
fn postgres_repairs_each_deleted_object() -> Result<()> {
    delete_each_kind_of_object(TestedEngine::Postgres)
}

#[test]
fn mariadb_repairs_each_deleted_object() -> Result<()> {
    delete_each_kind_of_object(TestedEngine::Mariadb)
}

#[test]
fn a_volume_repairs_each_deleted_object() -> Result<()> {
    delete_each_kind_of_object(TestedEngine::Redis)
}

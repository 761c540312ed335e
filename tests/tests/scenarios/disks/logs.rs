//! The database's log and its temporary files on disks of their own.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::{TestDatabase, mysql_folder};
use trine_tests::replica::TestReplica;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, verify_deep, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, DiskKind, Options, scenario, wait_until};

use crate::restore::{commit_step, with_cluster};

const SOON: Duration = Duration::from_secs(90);
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const REDIS: TestDatabase = TestDatabase::Volume("redis");

fn with_disks(database: TestDatabase) -> Options {
    let places = ["n1/wal", "n2/wal", "n3/wal", "n1/tmp", "n2/tmp", "n3/tmp"];
    Options { disks: places.map(|place| (place, DiskKind::Small(2000))).into(), ..Options::network() }
        .with(database)
}

type WaitAcked<'a> = &'a dyn Fn() -> Result<()>;

/// A scenario in which clients write all the time, and must lose nothing.
fn with_writes(
    name: &str,
    options: Options,
    database: TestDatabase,
    body: fn(&Cluster, WaitAcked<'_>) -> Result<()>,
) {
    if database == REDIS {
        redis_scenario(name, options, |s| {
            let clients = s.clients()?;
            body(&s.cluster, &|| clients.wait_acked(50))
        });
    } else {
        scenario(name, &options, |s| {
            let writer = s.writer()?;
            body(&s.cluster, &|| writer.wait_acked(50))
        });
    }
}

/// The folders that databases have on a disk.
fn folders_on(disk: &Path) -> Result<Vec<PathBuf>> {
    Ok(fs::read_dir(disk)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
}

fn link_in(cluster: &Cluster, dir: &Path) -> PathBuf {
    dir.join(match cluster.test_database() {
        TestDatabase::Postgres => "data/pg_wal",
        TestDatabase::Volume(_) => "volume/journal",
        _ => "data/.trine-log",
    })
}

/// The folder of a node's log, which must be the only one on its log disk.
fn only_log(cluster: &Cluster, dir: &Path) -> Result<PathBuf> {
    let log = link_in(cluster, dir).canonicalize()?;
    let found = folders_on(&dir.join("wal").canonicalize()?)?;
    ensure!(found == [log.as_path()], "the log is {log:?}, and the disk has {found:?}");
    Ok(log)
}

fn a_copy_counts_only_with_its_log(database: TestDatabase, name: &str) {
    with_writes(name, with_disks(database), database, |cluster, wait_acked| {
        let standbys = cluster.wait_healthy()?.standbys();
        let (primary, stale, lost) = (cluster.primary()?, &*standbys[0], &*standbys[1]);
        let (dir, temp) = (&cluster.node(lost).dir, cluster.node(&primary).dir.join("tmp"));
        cluster.kill_node(stale)?;
        wait_acked()?;
        cluster.kill_nodes(&[&primary, lost])?;
        fs::remove_dir_all(only_log(cluster, dir)?)?;
        fs::remove_dir_all(&folders_on(&temp)?[0])?;

        // These two are a majority, but only the third has the last commits.
        [stale, lost].iter().try_for_each(|node| cluster.start_node(node))?;
        cluster.forget_epoch();
        cluster.wait_status("the incomplete copy", SOON, |status| {
            status.node(lost).is_some_and(|node| node.state == "rejoining")
        })?;
        cluster.start_node(&primary)?;
        wait_event(cluster, &[&format!("{lost} needs a whole new copy")], SOON)?;
        wait_acked()?;
        cluster.wait_healthy()?;
        ensure!(cluster.is_on_volume() || folders_on(&temp)?.len() == 1, "no folder for temporary files");

        let before = only_log(cluster, dir)?;
        cluster.trine_ok(&["node", "rebuild", lost])?;
        wait_until("a new log", SOON, || Ok(only_log(cluster, dir).is_ok_and(|log| log != before)))
    });
}

/// After a crash, so that each log is needed.
fn the_log_moves_out_and_back(database: TestDatabase, name: &str) {
    with_writes(name, Options::network().with(database), database, |cluster, wait_acked| {
        for is_out in [true, false] {
            cluster.wait_healthy()?;
            cluster.kill_nodes(&NODES)?;
            for node in cluster.nodes() {
                let disk = cluster.dir().join(format!("log-of-{}", node.name));
                if is_out {
                    fs::create_dir(&disk)?;
                    symlink(disk, node.dir.join("wal"))?;
                } else {
                    fs::remove_file(node.dir.join("wal"))?;
                    let mut accept = cluster.command();
                    accept.args(["disk", "accept", "log", "--plain", "--yes", "--config"]);
                    let output = accept.arg(cluster.config(&node.name)).output()?;
                    ensure!(output.status.success(), "{output:?}");
                }
                cluster.start_node(&node.name)?;
            }
            wait_until("the moves", SOON, || {
                Ok(cluster.nodes().iter().all(|node| link_in(cluster, &node.dir).is_symlink() == is_out))
            })?;
            wait_acked()?;
        }
        cluster.wait_healthy()?;
        // A new copy would hide a log that the move has spoiled.
        let failed =
            cluster.nodes().iter().find(|node| node.agent_log().contains("can't start the database"));
        ensure!(failed.is_none(), "a start has failed: {failed:?}");
        Ok(())
    });
}

fn the_store_and_a_replica_get_the_log(cluster: &Cluster, store: &TestStore) -> Result<()> {
    commit_step(cluster, "a")?;
    cluster.trine_ok(&["switchover"])?;
    commit_step(cluster, "b")?;
    wait_restorable(cluster)?;
    verify_deep(cluster)?;
    if cluster.is_on_volume() {
        return Ok(());
    }
    if cluster.test_database() == TestDatabase::Postgres {
        cluster.sql(&cluster.primary()?, "app")?.value("grant select on steps to app")?;
    }
    let mut replica = TestReplica::new(cluster, store, &[])?;
    if cluster.test_database() == TestDatabase::Mysql {
        replica.arguments.push(format!("--set=engine.bin_dir={}", mysql_folder().join("quick").display()));
    }
    let dir = replica.dir.join("replica");
    fs::create_dir_all(dir.join("wal"))?;
    replica.start()?;
    for (step, count) in [("c", "3"), ("d", "4")] {
        commit_step(cluster, step)?;
        replica.wait_result("select count(*) from steps", count)?;
    }
    only_log(cluster, &dir).map(drop)
}

#[test]
fn a_lost_log_on_postgres() {
    a_copy_counts_only_with_its_log(TestDatabase::Postgres, "p-lost-log");
}

#[test]
fn a_lost_log_on_a_volume() {
    a_copy_counts_only_with_its_log(REDIS, "v-lost-log");
}

#[test]
fn a_moved_log_on_mariadb() {
    the_log_moves_out_and_back(TestDatabase::Mariadb, "m-moved-log");
}

#[test]
fn a_lost_log_on_the_others() {
    a_copy_counts_only_with_its_log(TestDatabase::Mariadb, "m-lost-log");
    a_copy_counts_only_with_its_log(TestDatabase::Mysql, "y-lost-log");
}

#[test]
fn a_moved_log_on_the_others() {
    the_log_moves_out_and_back(TestDatabase::Postgres, "p-moved-log");
    the_log_moves_out_and_back(REDIS, "v-moved-log");
    the_log_moves_out_and_back(TestDatabase::Mysql, "y-moved-log");
}

#[test]
fn backups_and_replicas() -> Result<()> {
    let all = [REDIS, TestDatabase::Postgres, TestDatabase::Mariadb, TestDatabase::Mysql];
    all.into_iter().try_for_each(|database| {
        with_cluster("log-store", with_disks(database), the_store_and_a_replica_get_the_log)
    })
}

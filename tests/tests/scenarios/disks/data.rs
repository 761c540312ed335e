//! The data and the agent's state on disks of their own.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::namespace::run;
use trine_tests::replica::TestReplica;
use trine_tests::solo::solo_scenario;
use trine_tests::store::{TestStore, verify_deep, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, DiskKind, Options, scenario, wait_until};

use crate::restore::{check_steps, commit_step, with_cluster};

const SOON: Duration = Duration::from_secs(90);
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const REDIS: TestDatabase = TestDatabase::Volume("redis");

/// The seed node has mounted disks. They are in memory like the other nodes, or it would count as slow.
fn with_disks(database: TestDatabase) -> Options {
    let data = if matches!(database, TestDatabase::Volume(_)) { "n1/volume" } else { "n1/data" };
    let disks = vec![(data, DiskKind::Small(2000)), ("n1/state", DiskKind::Small(500))];
    Options { disks, ..Options::network() }.with(database)
}

fn place(cluster: &Cluster) -> &'static str {
    if cluster.is_on_volume() { "volume" } else { "data" }
}

fn on_node(cluster: &Cluster, node: &str, arguments: &[&str]) -> Result<String> {
    run(cluster.command().args(arguments).arg("--config").arg(cluster.config(node)))
}

/// Waits for the alarm about an empty mount point, which must stay empty.
fn wait_alarm(cluster: &Cluster, at: &Path) -> Result<()> {
    let words = format!("disk is not at {}", at.display());
    wait_until("the alarm", SOON, || {
        let said = String::from_utf8(cluster.trine(&["alarms", "--json"])?.stdout)?;
        Ok(said.contains("disk-missing/n1") && said.contains(&words))
    })?;
    let folders: Vec<_> = fs::read_dir(at)?.flatten().filter(|entry| entry.path().is_dir()).collect();
    ensure!(folders.is_empty(), "the node has written to the root disk: {folders:?}");
    Ok(())
}

fn a_node_waits_for_its_own_disks(cluster: &Cluster) -> Result<()> {
    let place = place(cluster);
    commit_step(cluster, "a")?;
    let disk = cluster.disk_of(&format!("n1/{place}")).context("no disk")?;
    let (link, elsewhere) = (cluster.node("n2").dir.join(place), cluster.node("n2").dir.join("elsewhere"));
    fs::create_dir(disk.at().join("lost+found"))?;
    cluster.kill_node("n2")?;
    fs::rename(&link, &elsewhere)?;
    symlink(&elsewhere, &link)?;
    cluster.start_node("n2")?;
    wait_until("the moved files", SOON, || Ok(elsewhere.join(place).exists()))?;
    cluster.wait_healthy()?;
    cluster.trine_ok(&["node", "rebuild", "n2"])?;
    ensure!(link.is_symlink(), "the rebuild has replaced the link");
    cluster.wait_healthy()?;

    cluster.kill_node("n1")?;
    disk.unmount()?;
    cluster.start_node("n1")?;
    wait_alarm(cluster, disk.at())?;
    let accept = || on_node(cluster, "n1", &["disk", "accept", "data"]);
    ensure!(accept().is_err_and(|error| error.to_string().contains("no disk is mounted")));
    disk.mount_empty()?;
    fs::create_dir(disk.at().join("lost+found"))?;
    ensure!(on_node(cluster, "n1", &["disk", "list"]).is_err(), "an empty disk passes for the old one");
    accept()?;
    cluster.wait_healthy()?;
    ensure!(disk.at().join(place).exists());
    cluster.trine_ok(&["switchover", "--to", "n1"])?;
    cluster.wait_healthy()?;
    check_steps(cluster, "a")
}

fn a_restore_and_a_replica_stay_on_their_disks(cluster: &Cluster, store: &TestStore) -> Result<()> {
    commit_step(cluster, "a")?;
    let time = wait_restorable(cluster)?;
    verify_deep(cluster)?;
    let copy = cluster.node("n1").dir.join(place(cluster)).join(place(cluster));
    ensure!(fs::metadata(&copy)?.mode() & 0o007 == 0, "all users can enter {}", copy.display());
    if !cluster.is_on_volume() {
        let mut replica = TestReplica::new(cluster, store, &[])?;
        let (dir, disk) = (replica.dir.join("replica"), replica.dir.join("disk"));
        fs::create_dir_all(&dir)?;
        symlink(&disk, dir.join("data"))?;
        replica.start()?;
        wait_until("the replica to wait", SOON, || Ok(replica.log().contains("the data disk is not at")))?;
        fs::create_dir(&disk)?;
        replica.wait_result("select 1", "1")?;
        ensure!(disk.join("data").exists());
    }
    commit_step(cluster, "b")?;
    wait_restorable(cluster)?;
    cluster.kill_nodes(&NODES)?;
    on_node(cluster, "n1", &["restore", "--in-place", "--yes", "test", "--to", &time])?;
    let dir = &cluster.node("n1").dir;
    let number = fs::read_to_string(dir.join("incarnation"))?.trim().to_owned();
    for place in [place(cluster), "state"] {
        ensure!(dir.join(format!("{place}/before-restore-{number}/{place}")).exists(), "no old {place}");
    }
    for node in ["n2", "n3"] {
        on_node(cluster, node, &["restore", "--in-place", "--yes", "test", "--join", &number])?;
    }
    NODES.iter().try_for_each(|node| cluster.start_node(node))?;
    cluster.forget_epoch();
    cluster.wait_healthy()?;
    check_steps(cluster, "a")
}

#[test]
fn an_empty_mount_point_is_no_missing_copy() {
    scenario("p-own-disk", &with_disks(TestDatabase::Postgres), |s| {
        a_node_waits_for_its_own_disks(&s.cluster)
    });
}

#[test]
fn an_empty_mount_point_on_the_others() {
    redis_scenario("v-own-disk", with_disks(REDIS), |s| a_node_waits_for_its_own_disks(&s.cluster));
    scenario("m-own-disk", &with_disks(TestDatabase::Mariadb), |s| {
        a_node_waits_for_its_own_disks(&s.cluster)
    });
    scenario("y-own-disk", &with_disks(TestDatabase::Mysql), |s| a_node_waits_for_its_own_disks(&s.cluster));
}

#[test]
fn disks_are_unmounted_under_a_running_node() {
    let disks = ["n1/data", "n1/state", "n2", "n3"].map(|place| (place, DiskKind::Ext4)).into();
    scenario("unmounted", &Options { disks, ..Options::network() }, |s| {
        let (cluster, writer) = (&s.cluster, s.writer()?);
        for place in ["n1/data", "n1/state"] {
            let disk = cluster.disk_of(place).context("no disk")?;
            disk.unmount()?;
            wait_alarm(cluster, disk.at())?;
            writer.wait_acked(20)?;
            disk.mount_again()?;
            cluster.wait_healthy()?;
        }
        Ok(())
    });
}

#[test]
fn restores_and_replicas() -> Result<()> {
    [TestDatabase::Postgres, REDIS, TestDatabase::Mariadb].into_iter().try_for_each(|database| {
        with_cluster("disk-store", with_disks(database), a_restore_and_a_replica_stay_on_their_disks)
    })
}

#[test]
fn a_group_of_one_takes_the_store_only_on_a_new_disk() {
    solo_scenario("solo-disk", Options::network(), |group| {
        group.machines.add_disk("n1/node/data", DiskKind::Ext4)?;
        let disk = group.machines.disk_of("n1/node/data").context("no disk")?;
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        let dsn = group.writers("n1")?;
        group.writer(&dsn)?.stop()?;
        let ids = group.ids(&dsn)?;
        group.stop(&mut instance)?;
        disk.mount_empty()?;
        let mut instance = group.start("n1")?;
        group.wait_said("n1", &["status"], "the data disk is not at")?;
        group.trine("n1", &["disk", "accept", "data"])?;
        group.wait_serving("n1")?;
        ensure!(group.ids(&dsn)? == ids && disk.at().join("data/PG_VERSION").exists());
        group.stop(&mut instance)
    });
}

//! Logs on disks that are smaller than what is written.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::scenario::wait_event;
use trine_tests::store::{StoreOutage, TestStore, verify_deep, wait_restorable};
use trine_tests::{Cluster, DiskKind, Options, checks, scenario, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const DISK_MIB: u32 = 2000;

fn own_disks() -> Options {
    Options { disks: NODES.map(|node| (node, DiskKind::Small(DISK_MIB))).into(), ..Options::network() }
}

fn leave_free(cluster: &Cluster, mib: u32) -> Result<()> {
    NODES.iter().filter_map(|node| cluster.disk_of(node)).try_for_each(|disk| {
        let space = rustix::fs::statvfs(disk.at())?;
        disk.resize(u32::try_from(((space.f_blocks - space.f_bfree) * space.f_frsize) >> 20)? + mib)
    })
}

fn write_log(cluster: &Cluster, mib: u32) -> Result<()> {
    let session = NodeSession::of(cluster, &cluster.primary()?)?;
    session.rows("create table if not exists app.large (i int primary key, n int, b longblob)")?;
    session.rows("replace into app.large values (1, 0, repeat('x', 1 << 20))")?;
    (0..mib / 2).try_for_each(|_| session.rows("update app.large set n = n + 1").map(drop))
}

/// Waits until the binary log and the relay log of these nodes are small.
fn wait_trimmed(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    let is_log = |file: &fs::DirEntry| {
        ["binlog.", "received."].iter().any(|name| file.file_name().to_string_lossy().starts_with(name))
    };
    nodes.iter().try_for_each(|node| {
        wait_until(&format!("small logs on {node}"), SOON, || {
            let logs = fs::read_dir(cluster.node(node).data())?.flatten().filter(is_log);
            Ok(logs.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>() < 68 << 20)
        })
    })
}

fn wait_held(cluster: &Cluster, holder: &str) -> Result<()> {
    let names = |alarm: &&String| alarm.contains("binlogs") && alarm.contains(&format!("kept for {holder}."));
    wait_until("the holder's name", SOON, || {
        // The copy for a base backup may free its space at any time.
        leave_free(cluster, 270)?;
        Ok(cluster.status()?.alarms.iter().filter(names).count() >= 2)
    })
}

fn logs_go_unless_a_node_needs_them(cluster: &Cluster) -> Result<()> {
    leave_free(cluster, 340)?;
    cluster.kill_node("n3")?;
    write_log(cluster, 70)?;
    wait_held(cluster, "n3")?;
    leave_free(cluster, 290)?;
    cluster.start_node("n3")?;
    checks::not_rebuilt(cluster)?;
    wait_trimmed(cluster, &NODES)
}

#[test]
fn postgres_gives_up_the_log_of_a_lost_node_before_the_disk_is_full() {
    let small = ["max_wal_size=48MB", "min_wal_size=32MB", "wal_keep_size=0"];
    let options = small.iter().fold(own_disks(), |o, setting| o.set(&format!("engine.parameters.{setting}")));
    scenario("lost-log", &options.set("sync.grace_ms=1000"), |s| {
        let (cluster, before) = (&s.cluster, s.cluster.wait_healthy()?);
        let (sql, lost) = (cluster.sql(&cluster.primary()?, "app")?, before.standbys().remove(0));
        leave_free(cluster, 340)?;
        cluster.kill_node(&lost)?;
        cluster.wait_status("a sync rule without the node", SOON, |s| !s.sync.standbys.contains(&lost))?;
        // 400 MiB of log.
        for _ in 0..25 {
            sql.rows("select pg_logical_emit_message(true, 'test', '')")?;
            sql.rows("select pg_switch_wal(); checkpoint; select pg_sleep(0.1)")?;
        }
        wait_event(cluster, &["has given up the WAL", &lost], SOON)?;
        cluster.start_node(&lost)?;
        ensure!(cluster.wait_healthy()?.epoch == before.epoch, "the primary has moved");
        Ok(())
    });
}

#[test]
fn mariadb_11_removes_logs_for_room_and_by_age() {
    let options = own_disks().set("engine.bin_dir=/var/cache/trine-mariadb-11/bin");
    scenario_on(TestDatabase::Mariadb, "log-room", options, |s| {
        logs_go_unless_a_node_needs_them(&s.cluster)?;
        // By default, this version lets nothing expire on a server without replicas.
        let standby = NodeSession::of(&s.cluster, &s.cluster.wait_healthy()?.standbys()[0])?;
        let newest = standby.value("show master status")?;
        standby.rows("set global binlog_expire_logs_seconds = 1")?;
        wait_until("the files to expire", SOON, || {
            standby.rows("flush local binary logs")?;
            Ok(standby.value("show binary logs")? > newest)
        })
    });
}

fn the_store_keeps_its_log_and_a_lost_node_does_not(database: TestDatabase) {
    let store = TestStore::create(&format!("room-{database:?}")).unwrap();
    scenario_on(database, "log-holders", store.options(own_disks()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        logs_go_unless_a_node_needs_them(cluster)?;
        let outage = StoreOutage::begin(&store, store.objects())?;
        write_log(cluster, 70)?;
        wait_held(cluster, "the store")?;
        drop(outage);
        wait_trimmed(cluster, &NODES)?;

        cluster.kill_node("n3")?;
        cluster.wait_status("a rule without n3", SOON, |s| s.sync.standbys.len() == 1)?;
        for _ in 0..10 {
            write_log(cluster, 40)?;
            wait_restorable(cluster)?;
        }
        leave_free(cluster, DISK_MIB)?;
        cluster.start_node("n3")?;
        cluster.wait_healthy()?;
        wait_event(
            cluster,
            &["n3 has fetched the transaction log that the primary no longer has from the store"],
            SOON,
        )?;
        checks::not_rebuilt(cluster)?;
        let events = format!("{:?}", cluster.events()?);
        ensure!(!events.contains("has a gap"), "{events}");
        verify_deep(cluster).map(drop)
    });
}

#[test]
fn mariadb() {
    the_store_keeps_its_log_and_a_lost_node_does_not(TestDatabase::Mariadb);
}

#[test]
fn mysql() {
    the_store_keeps_its_log_and_a_lost_node_does_not(TestDatabase::Mysql);
}

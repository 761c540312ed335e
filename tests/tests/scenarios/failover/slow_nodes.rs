//! Nodes that work, but slowly.

use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::{Writer, wait_event};
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, DiskKind, Options, WriterOptions, now_ns, scenario, wait_until};

/// The rule needs 25 s. The rest is for a saturated machine.
const SOON: Duration = Duration::from_secs(120);

fn on_disks() -> Options {
    Options { disks: vec![("n1", DiskKind::Freezable)], ..Options::network().with_measured_strain() }
}

fn lead(cluster: &Cluster, node: &str) -> Result<()> {
    if cluster.wait_healthy()?.primary.as_deref() != Some(node) {
        cluster.trine_ok(&["switchover", "--to", node])?;
    }
    cluster.wait_healthy().map(drop)
}

/// Waits until a command prints all of these texts, wherever it wraps its lines.
fn wait_output(cluster: &Cluster, command: &str, texts: &[&str]) -> Result<()> {
    wait_until(&format!("`trine {command}` to say {texts:?}"), SOON, || {
        let output = String::from_utf8(cluster.trine(&[command])?.stdout)?;
        let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(texts.iter().all(|text| output.contains(text)))
    })
}

fn is_left(cluster: &Cluster, because: &str) -> Result<()> {
    let began = now_ns();
    wait_output(cluster, "status", &["degraded", "n1: its", because])?;
    wait_event(cluster, &["because n1 is slow"], SOON)?;
    cluster.wait_status("another primary", SOON, |now| {
        now.health != "unavailable" && now.primary.as_ref().is_some_and(|primary| primary != "n1")
    })?;
    let seconds = (now_ns() - began) / 1_000_000_000;
    println!("left after {seconds} s: {:?}", cluster.status()?.alarms);
    Ok(())
}

/// Ends with the move. The scenarios below also wait until the alarm is over, and compare the copies.
#[test]
fn a_primary_whose_database_is_throttled_is_left() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up("slow-left", &on_disks().with_unequal_disks())?;
    lead(&cluster, "n1")?;
    let options = WriterOptions { dsn: cluster.writers()?, ..WriterOptions::default() };
    let writer = Writer::start(cluster.client_namespace(), options)?;
    writer.wait_acked(10)?;
    cluster.trine_ok(&["set", "slow.min_flush_ms=5", "--yes"])?;
    let _slow = cluster.slow_database_disk("n1", 10)?;
    is_left(&cluster, "slow: a flush")?;
    writer.wait_acked(100)
}

/// The agent's own probes stay fast.
fn throttled_database(name: &str, options: &Options, writes_a_second: u32) {
    scenario(name, options, |s| {
        lead(&s.cluster, "n1")?;
        let writer = s.writer()?;
        writer.wait_acked(300)?;
        let slow = s.cluster.slow_database_disk("n1", writes_a_second)?;
        is_left(&s.cluster, "slow: a flush")?;
        ensure!(slow.hits()? > 0, "no write has met the limit");
        writer.wait_acked(300)
    });
}

#[test]
fn a_throttled_postgres_is_left() {
    throttled_database("slow-database", &on_disks(), 10);
}

#[test]
fn a_throttled_mariadb_is_left() {
    throttled_database("m-slow-database", &on_disks().with(TestDatabase::Mariadb), 10);
}

/// MySQL needs a dozen writes for a flush. With 10 a second it counts as hung, and fails over.
#[test]
fn a_throttled_mysql_is_left() {
    throttled_database("y-slow-database", &on_disks().with(TestDatabase::Mysql), 40);
}

#[test]
fn a_throttled_volume_is_left() {
    redis_scenario("v-slow-disk", on_disks(), |s| {
        lead(&s.cluster, "n1")?;
        let clients = s.clients()?;
        clients.wait_acked(300)?;
        let _slow = s.cluster.slow_disk("n1", 10)?;
        is_left(&s.cluster, "slow: a flush")?;
        clients.wait_acked(300)
    });
}

#[test]
fn a_slow_primary_stays_while_moves_are_off() {
    scenario("slow-stays", &on_disks(), |s| {
        lead(&s.cluster, "n1")?;
        s.cluster.trine_ok(&["set", "slow.switchover=false", "--yes"])?;
        let _writer = s.writer()?;
        let _slow = s.cluster.slow_disk("n1", 10)?;
        wait_output(&s.cluster, "status", &["It stays the primary: slow.switchover is false"])?;
        s.cluster.trine_ok(&["set", "slow.switchover=true", "--yes"])?;
        is_left(&s.cluster, "slow: a flush")
    });
}

#[test]
fn a_slow_standby_is_named_and_nothing_moves() {
    scenario("slow-standby", &on_disks(), |s| {
        lead(&s.cluster, "n2")?;
        let (epoch, _writer) = (s.cluster.status()?.epoch, s.writer()?);
        let slow = s.cluster.slow_database_disk("n1", 5)?;
        wait_output(&s.cluster, "status", &["degraded", "n1: its", "slow: a flush"])?;
        wait_output(&s.cluster, "doctor", &["much slower than the others"])?;
        drop(slow);
        ensure!(s.cluster.wait_status("health", SOON, |now| now.is_healthy())?.epoch == epoch);
        Ok(())
    });
}

#[test]
fn a_primary_behind_a_slow_network_is_left() {
    scenario("slow-network", &Options::network(), |s| {
        lead(&s.cluster, "n1")?;
        s.writer()?.wait_acked(3000)?;
        s.cluster.switch().delay("n1", Duration::from_millis(30), Duration::ZERO)?;
        is_left(&s.cluster, "network is slow")?;
        s.cluster.switch().heal()
    });
}

/// The primary may lose its lease before the verdict.
#[test]
fn a_lossy_primary_is_left_with_one_alarm() {
    for per_mille in [150, 300] {
        scenario(&format!("lossy-{per_mille}"), &Options::network(), |s| {
            lead(&s.cluster, "n1")?;
            s.writer()?.wait_acked(2000)?;
            s.cluster.query_only(&["n2", "n3"]);
            s.cluster.switch().lose_packets("n1", per_mille)?;
            s.cluster.wait_status("one alarm, and another primary", SOON, |now| {
                matches!(now.alarms.as_slice(), [one] if one.contains("n1: its network is slow"))
                    && now.primary.as_ref().is_some_and(|primary| primary != "n1")
            })?;
            s.cluster.query_only(&[]);
            s.cluster.switch().heal()?;
            s.cluster.wait_status("health", SOON, |now| now.is_healthy()).map(drop)
        });
    }
}

#[test]
fn a_saturated_primary_is_not_slow() {
    scenario("saturated", &on_disks(), |s| {
        lead(&s.cluster, "n1")?;
        let (dsn, began) = (s.cluster.writers()?, now_ns());
        let writer = s.writer_with(WriterOptions { dsn, clients: 48, pace_ms: 0, ..Default::default() })?;
        while now_ns() - began < 60_000_000_000 {
            writer.wait_acked(1000)?;
        }
        let events = s.cluster.trine_ok(&["events"])?;
        ensure!(!events.contains(" slow"), "{events}");
        Ok(())
    });
}

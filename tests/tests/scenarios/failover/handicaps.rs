//! What the cluster takes away from a node that is slow, or in an avoided zone.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{Cluster, TestDatabase};
use trine_tests::scenario::scenario_without_rebuild;
use trine_tests::volume::redis_scenario;
use trine_tests::{DiskKind, Options, on_both, scenario};

const SOON: Duration = Duration::from_secs(90);

#[test]
fn the_primary_leaves_an_avoided_zone_and_stays_out() {
    scenario("avoided", &Options::local(), |s| {
        let writer = s.writer()?;
        let old = s.cluster.wait_healthy()?.primary.context("no primary")?;
        let status: trine_api::Status = serde_json::from_str(&s.cluster.trine_ok(&["status", "--json"])?)?;
        let zone = &status.node(&old.parse()?).context("no such node")?.zone;
        s.cluster.trine_ok(&["zone", "avoid", zone, "--for", "1h", "--yes"])?;
        s.cluster
            .wait_status("another primary", SOON, |now| now.primary.as_ref().is_some_and(|p| *p != old))?;
        s.cluster.wait_healthy()?;
        s.cluster.trine_ok(&["switchover"])?;
        ensure!(s.cluster.primary()? != old, "the switchover has led back into the zone");
        writer.wait_acked(20)
    });
}

/// The checkpoint outlasts the time in which the API answers.
#[test]
fn a_switchover_does_not_wait_for_an_endless_checkpoint() {
    scenario("endless-checkpoint", &Options::local(), |s| {
        let writer = s.writer()?;
        let old = s.cluster.wait_healthy()?.primary.context("no primary")?;
        let checkpointer = "select pid from pg_stat_activity where backend_type = 'checkpointer'";
        s.cluster.signal(s.cluster.sql(&old, "postgres")?.value(checkpointer)?.parse()?, Signal::STOP)?;
        s.cluster.trine_ok(&["switchover"])?;
        ensure!(s.cluster.primary()? != old);
        writer.wait_acked(20)
    });
}

fn equal_disks() -> Options {
    Options {
        disks: ["n1", "n2", "n3"].map(|node| (node, DiskKind::Freezable)).into(),
        ..Options::network().with_measured_strain()
    }
}

/// The pause keeps the cluster from moving by itself.
fn a_person_leaves_slow_n1(cluster: &Cluster, writes_a_second: u32) -> Result<()> {
    ensure!(cluster.wait_healthy()?.primary.as_deref() == Some("n1"));
    cluster.trine_ok(&["pause", "--reason", "a test"])?;
    let slow = cluster.slow_disk("n1", writes_a_second)?;
    cluster.wait_status("a verdict, and another leader of consensus", SOON, |now| {
        now.more.get("troubles").is_some_and(|all| all.to_string().contains("slow/n1"))
            && now.more.get("leader").and_then(|name| name.as_str()).is_some_and(|name| name != "n1")
    })?;
    ensure!(cluster.primary()? == "n1", "the disk has counted as hung, not as slow");
    cluster.trine_ok(&["switchover", "--to", "n3"])?;
    let log = cluster.node("n1").agent_log();
    log.lines().filter(|line| line.contains("handing over")).for_each(|line| println!("{line}"));
    ensure!(log.contains("without a checkpoint") && !log.contains("; it is killed"), "{log}");
    drop(slow);
    cluster.trine_ok(&["resume"]).map(drop)
}

fn slow_primary(database: TestDatabase) {
    let name = format!("quick-{database:?}").to_lowercase();
    // MySQL queues more writes. At 20 a second, the agent's probe can wait 5 s behind them.
    let writes_a_second = if matches!(database, TestDatabase::Mysql) { 60 } else { 20 };
    scenario_without_rebuild(&name, &equal_disks().with(database), |s| {
        let writer = s.writer()?;
        a_person_leaves_slow_n1(&s.cluster, writes_a_second)?;
        writer.wait_acked(50)
    });
}

on_both!(slow_primary);

#[test]
fn slow_primary_of_postgres() {
    slow_primary(TestDatabase::Postgres);
}

#[test]
fn slow_primary_of_a_volume() {
    redis_scenario("v-quick", equal_disks(), |s| {
        let clients = s.clients()?;
        a_person_leaves_slow_n1(&s.cluster, 20)?;
        clients.wait_acked(50)
    });
}

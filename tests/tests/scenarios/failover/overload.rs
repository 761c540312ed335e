//! Overload is no failure.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use trine_tests::checks::select;
use trine_tests::cluster::TestDatabase;
use trine_tests::{DiskKind, Options, Scenario, now_ns, scenario, wait_until};

const CLIENTS: usize = 80;

/// Each node has a quarter of a core, and no right to a higher priority. Each client runs `statement` in new
/// sessions, for `seconds`.
fn stays_up(name: &str, database: TestDatabase, statement: &str, seconds: u64) {
    remove_capability_from_bounding_set(CapabilitySet::SYS_NICE).unwrap();
    scenario(name, &Options::local().with_measured_strain().with(database), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let (epoch, dsn) = (cluster.wait_healthy()?.epoch, cluster.writers()?);
        ensure!(String::from_utf8(cluster.trine(&["doctor"])?.stdout)?.contains("higher priority"));
        let (mut nodes, primary) = (["n1", "n2", "n3"], cluster.primary()?);
        nodes.sort_by_key(|node| *node != primary);
        let limits = nodes.map(|node| cluster.starve(node, 25));
        let limits = limits.into_iter().collect::<Result<Vec<_>>>()?;
        // A real limit is there before the agent starts.
        wait_until("the primary to see its limit", Duration::from_secs(60), || {
            Ok(cluster.node(&primary).agent_log().contains("the lease follows the CPU limit"))
        })?;
        let end = now_ns() + seconds * 1_000_000_000;
        let client = || {
            while now_ns() < end {
                select(cluster, &dsn, statement, Duration::from_secs(300))?;
            }
            anyhow::Ok(())
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
            clients.into_iter().try_for_each(|client| client.join().unwrap())
        })?;
        ensure!(limits[0].hits()? > 50, "the primary had enough processor time");
        drop(limits);
        writer.wait_acked(10)?;
        has_epoch(s, epoch)
    });
}

fn has_epoch(s: &Scenario, epoch: u64) -> Result<()> {
    ensure!(s.cluster.wait_healthy()?.epoch == epoch, "a failover: {}", s.cluster.trine_ok(&["events"])?);
    Ok(())
}

const HEAVY: &str = "select sum(length(md5(n::text))) from generate_series(1, 50000) n";

#[test]
fn heavy_queries_cause_no_failover() {
    stays_up("overload", TestDatabase::Postgres, HEAVY, 10);
}

#[test]
fn queries_that_outlast_all_time_limits_cause_no_failover() {
    let long = "select count(*) from (select generate_series(1, 2000000)) x";
    stays_up("long-overload", TestDatabase::Postgres, long, 10);
}

#[test]
fn a_storm_of_logins_causes_no_failover() {
    stays_up("login-storm", TestDatabase::Postgres, "select 1", 40);
}

#[test]
fn heavy_queries_on_mariadb_and_mysql_cause_no_failover() {
    for database in [TestDatabase::Mariadb, TestDatabase::Mysql] {
        stays_up("m-overload", database, "select benchmark(200000, sha2('x', 256))", 30);
    }
}

#[test]
fn disks_that_all_hang_for_a_while_cause_no_failover() {
    let disks = ["n1", "n2", "n3"].map(|node| (node, DiskKind::Freezable));
    scenario(
        "all-slow",
        &Options { disks: disks.to_vec(), ..Options::network().with_measured_strain() },
        |s| {
            let (epoch, writer) = (s.cluster.wait_healthy()?.epoch, s.writer()?);
            let disks = disks.map(|(node, _)| s.cluster.disk_of(node).unwrap());
            for _ in 0..3 {
                disks.iter().try_for_each(|disk| disk.freeze())?;
                std::thread::sleep(Duration::from_secs(9));
                disks.iter().try_for_each(|disk| disk.thaw())?;
                writer.wait_acked(10)?;
            }
            has_epoch(s, epoch)
        },
    );
}

//! Real clusters that any user can run: they need no namespace, no mount and no fixed port.

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::scenario_with;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, Scenario, WriterReport, checks};

/// Without privileges, the agents have no higher priority than whatever else runs on the machine.
const LONG_LEASE: &str = "timing.lease_ms=4000";

fn switch_over_and_lose_the_primary(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    // The base backup is complete, so the restore must take the rows from the log of all three epochs.
    wait_restorable(cluster)?;
    let writer = s.light_writer()?;
    writer.wait_acked(20)?;

    let first = cluster.primary()?;
    cluster.trine_ok(&["switchover"])?;
    let (epoch, second) = (cluster.wait_healthy()?.epoch, cluster.primary()?);
    ensure!(second != first, "{first} still leads");
    writer.wait_acked(20)?;

    cluster.kill_node(&second)?;
    cluster.wait_new_primary(epoch)?;
    writer.wait_acked(20)?;
    ensure!(cluster.node(&second).agent_log().contains("measured load strain=1"), "the strain is not pinned");
    cluster.start_node(&second)
}

fn survives(name: &str, database: TestDatabase) -> Result<()> {
    let (store, options) = (TestStore::create(name)?, Options::loopback().with(database).set(LONG_LEASE));
    let restore = |s: &Scenario, reports: &[WriterReport]| {
        wait_restorable(&s.cluster)?;
        s.cluster.trine_ok(&["local", "down"])?;
        Cluster::create(&format!("{name}-restored"), &options)?.watched(|new| {
            let (dir, ports) = (new.dir().to_string_lossy(), new.port_arguments());
            let mut arguments = vec!["restore", "--dir", &dir, "--set", LONG_LEASE];
            arguments.extend(ports.iter().map(String::as_str));
            store.json(new, &arguments)?;
            checks::nothing_lost(new, reports)
        })
    };
    scenario_with(name, &store.options(options.clone()), switch_over_and_lose_the_primary, restore);
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL: make test runs it"]
fn postgres_keeps_all_rows_in_a_switchover_a_failover_and_a_restore() -> Result<()> {
    survives("postgres", TestDatabase::Postgres)
}

#[test]
#[ignore = "needs MariaDB: make test runs it"]
fn mariadb_keeps_all_rows_in_a_switchover_a_failover_and_a_restore() -> Result<()> {
    survives("mariadb", TestDatabase::Mariadb)
}

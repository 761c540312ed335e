//! What happens to a cluster in a year, while clients write. Their ledgers are checked at the end.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::{TestDatabase, trine_binary};
use trine_tests::scenario::{Scenario, scenario_mut, wait_event};
use trine_tests::store::{TestStore, verify_deep, wait_restorable};
use trine_tests::{Cluster, Options};

fn change(cluster: &Cluster, command: &str) -> Result<()> {
    cluster.trine_ok(&command.split(' ').chain(["--yes"]).collect::<Vec<_>>()).map(drop)
}

fn expect(cluster: &Cluster, voters: usize, name: &str, value: &str) -> Result<()> {
    let status = cluster.wait_healthy()?;
    ensure!(status.nodes.len() == voters && status.nodes.iter().all(|node| node.voter), "{status:?}");
    for node in cluster.nodes() {
        let found = cluster.parameter(&node.name, name)?;
        ensure!(found.starts_with(value), "{name} is {found} on {}", node.name);
    }
    Ok(())
}

/// `parameter` needs a restart. `upgrade` gets a cluster of five.
fn live(s: &mut Scenario, parameter: &str, upgrade: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let first = s.light_writer()?;
    wait_event(&s.cluster, &["feature level 4:"], Duration::from_secs(60))?;
    change(&s.cluster, &format!("set engine.parameters.{parameter}=70 timing.lease_ms=3s"))?;
    expect(&s.cluster, 3, parameter, "70")?;

    s.cluster.add_node("n4")?;
    s.cluster.add_node("n5")?;
    let lost = s.cluster.wait_healthy()?.standbys().remove(0);
    s.cluster.kill_node(&lost)?;
    s.cluster.replace_node_at_new_address(&lost)?;
    expect(&s.cluster, 5, parameter, "70")?;

    for secret in ["password superuser", "token", "ca --prepare", "ca", "password app"] {
        first.wait_acked(10)?;
        change(&s.cluster, &format!("rotate {secret}"))?;
    }
    // The application is deployed with its new password.
    let second = s.light_writer()?;
    first.stop()?;

    upgrade(&s.cluster)?;
    second.wait_acked(10)?;

    let (standby, primary) = (s.cluster.wait_healthy()?.standbys().remove(0), s.cluster.primary()?);
    s.cluster.remove_nodes(&[&primary, &standby])?;
    expect(&s.cluster, 3, parameter, "70")?;

    // After all this, the cluster still does what it is there for.
    let (before, primary) = (s.cluster.wait_healthy()?, s.cluster.primary()?);
    ensure!(before.more["settings"]["lease_ms"] == 3000);
    s.cluster.kill_node(&primary)?;
    s.cluster.wait_new_primary(before.epoch)?;
    second.wait_acked(10)?;
    s.cluster.start_node(&primary)?;
    wait_restorable(&s.cluster)?;
    verify_deep(&s.cluster).map(drop)
}

fn live_on(database: TestDatabase) -> Result<()> {
    let (store, folder) = (TestStore::create("year")?, tempfile::tempdir()?);
    let (installed, new) = (folder.path().join("trine"), folder.path().join("new"));
    fs::copy(trine_binary()?, &installed)?;
    let options = Options { version: Some(installed.clone()), ..Options::local().with(database) };
    scenario_mut("year", &store.options(options), |s| {
        live(s, "back_log", |cluster| {
            fs::copy(trine_binary()?, &new).and_then(|_| fs::rename(&new, &installed))?;
            change(cluster, "upgrade")?;
            for node in cluster.nodes() {
                // The link to a program that was replaced ends with "(deleted)".
                ensure!(fs::read_link(format!("/proc/{}/exe", cluster.agent(&node.name)?))? == installed);
            }
            Ok(())
        })
    });
    Ok(())
}

#[test]
fn mariadb_lives_a_year() -> Result<()> {
    live_on(TestDatabase::Mariadb)
}

#[test]
fn mysql_lives_a_year() -> Result<()> {
    live_on(TestDatabase::Mysql)
}

#[test]
fn postgres_lives_a_year() -> Result<()> {
    let store = TestStore::create("year")?;
    let options = store.options(Options::local().set("engine.bin_dir=/var/cache/trine-postgresql-17/bin"));
    scenario_mut("year", &options, |s| {
        live(s, "max_connections", |cluster| {
            change(cluster, "upgrade --major 18 --timeout 180")?;
            expect(cluster, 5, "server_version", "18.")
        })
    });
    Ok(())
}

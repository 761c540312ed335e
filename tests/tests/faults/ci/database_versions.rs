//! One short life of a cluster on each version of a database that people run, beside the machine's own.
//! `scripts/test.sh` installs these versions.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, checks, scenario};

fn check_version(cluster: &Cluster, version: &str) -> Result<()> {
    let rows = checks::select(cluster, &cluster.writers()?, "select version()", Duration::from_secs(30))?;
    ensure!(rows[0][0].as_ref().is_some_and(|said| said.starts_with(version)), "not {version}: {rows:?}");
    Ok(())
}

fn fails_over_and_is_restored(database: TestDatabase, name: &str, version: &str) {
    let programs = format!("engine.bin_dir=/var/cache/trine-{name}/bin");
    let options = Options::network().with(database).set(&programs);
    let store = TestStore::create(name).unwrap();
    scenario(name, &store.options(options.clone()), |s| {
        let cluster = &s.cluster;
        check_version(cluster, version)?;
        let writer = s.writer()?;
        wait_restorable(cluster)?;

        let (epoch, lost) = (cluster.status()?.epoch, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(epoch)?;
        writer.wait_acked(50)?;
        cluster.start_node(&lost)?;
        checks::not_rebuilt(cluster)?;

        cluster.trine_ok(&["backup"])?;
        // These rows are only in the log.
        writer.wait_acked(50)?;
        let written = writer.stop()?;
        let time = wait_restorable(cluster)?;

        let new = Cluster::create("restored", &options)?;
        new.init(&options)?;
        store.json(cluster, &["restore", "--to", &time, "--config", &new.config("n1").to_string_lossy()])?;
        new.nodes().iter().try_for_each(|node| new.start_node(&node.name))?;
        new.wait_healthy().with_context(|| new.describe())?;
        check_version(&new, version)?;
        checks::nothing_lost(&new, &[written])
    });
}

#[test]
fn postgres_17() {
    fails_over_and_is_restored(TestDatabase::Postgres, "postgresql-17", "PostgreSQL 17.");
}

#[test]
fn postgres_18() {
    fails_over_and_is_restored(TestDatabase::Postgres, "postgresql-18", "PostgreSQL 18.");
}

#[test]
fn mariadb_11() {
    fails_over_and_is_restored(TestDatabase::Mariadb, "mariadb-11", "11.");
}

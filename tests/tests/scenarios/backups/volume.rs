//! Backups and restores of real clusters on a replicated volume.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::redis::{RedisReply, RedisSession};
use trine_tests::store::{TestStore, store_status, verify_deep, wait_restorable};
use trine_tests::volume::{copies, redis_scenario};
use trine_tests::{Cluster, Options};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn request(cluster: &Cluster, command: &'static [&'static str]) -> Result<RedisReply> {
    cluster.as_client(async move |dsn| {
        RedisSession::connect(&dsn, Duration::from_secs(10)).await?.request(command).await
    })
}

/// The list that the clients of a scenario write.
fn ledger(cluster: &Cluster) -> Result<Vec<RedisReply>> {
    match request(cluster, &["LRANGE", "ledger", "0", "-1"])? {
        RedisReply::Array(values) => Ok(values),
        other => bail!("LRANGE has answered {other:?}"),
    }
}

/// Runs `trine restore --dir`, which starts the new cluster.
fn restore_locally(store: &TestStore, preset: &'static str, arguments: &[&str]) -> Result<Cluster> {
    let new = Cluster::create("restored", &Options::local().volume(preset))?;
    let dir = new.dir().to_string_lossy().into_owned();
    store.json(&new, &[&["restore", "--dir", &dir], arguments].concat()).with_context(|| new.describe())?;
    Ok(new)
}

fn check_no_gap(store: &TestStore, cluster: &Cluster) -> Result<()> {
    let list = store.json(cluster, &["backup", "list"])?;
    ensure!(list["restorable"].as_array().is_some_and(|windows| windows.len() == 1), "a gap: {list}");
    Ok(())
}

#[test]
fn each_target_has_exactly_its_values_across_a_failover_and_a_lost_shipper() -> Result<()> {
    let store = TestStore::create("v-times")?;
    redis_scenario("v-store-times", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;

        // The primary is lost before its last commits are in the store.
        let (clients, (primary, epoch)) = (s.clients()?, s.primary()?);
        clients.wait_acked(100)?;
        cluster.kill_node(&primary)?;
        cluster.wait_new_primary(epoch)?;
        clients.wait_acked(100)?;
        cluster.start_node(&primary)?;
        clients.stop()?;
        cluster.wait_healthy()?;
        wait_restorable(cluster)?;
        // The status has the position of a node's last report, which may be older than the last commit.
        let list = store.json(cluster, &["backup", "list"])?;
        let position = list["restorable"][0]["to"]["position"].as_str().context("no window")?.to_owned();
        cluster.wait_status("the position of the store", Duration::from_secs(30), |status| {
            status.nodes.iter().all(|node| node.position.as_ref() == Some(&position))
        })?;
        let mut expected = vec![(position, ledger(cluster)?)];

        // Redis replaces its files during a base backup. Then the shipper is lost.
        let clients = s.clients()?;
        request(cluster, &["BGREWRITEAOF"])?;
        cluster.trine_ok(&["backup"])?;
        let shipper = store_status(cluster)?["shipper"].as_str().context("no shipper")?.to_owned();
        cluster.kill_node(&shipper)?;
        clients.wait_acked(100)?;
        clients.stop()?;
        expected.push((wait_restorable(cluster)?, ledger(cluster)?));
        cluster.start_node(&shipper)?;

        // The volume is idle during this backup.
        let clients = s.clients()?;
        clients.stop()?;
        cluster.wait_healthy()?;
        cluster.trine_ok(&["backup", "--name", "idle"])?;
        expected.push(("name:idle".to_owned(), ledger(cluster)?));
        s.clients()?.stop()?;
        wait_restorable(cluster)?;
        let verified = verify_deep(cluster)?;
        ensure!(verified["checks"][0] == "start", "{verified}");
        ensure!(!cluster.node("n1").dir.join("verify").exists(), "the test restore has left its folder");

        check_no_gap(&store, cluster)?;
        let list = store.json(cluster, &["backup", "list"])?;
        ensure!(list["backups"][1]["kind"] == "incremental", "{list}");
        for (target, values) in expected {
            let found = ledger(&restore_locally(&store, "redis", &["--to", &target])?)?;
            ensure!(found == values, "--to {target} has {} values, not {}", found.len(), values.len());
        }
        store.json(cluster, &["backup", "verify"]).map(drop)
    });
    Ok(())
}

#[test]
fn a_restored_cluster_fails_over_and_ships_into_its_own_folder() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("v-nothing")?;
    let old = Cluster::up("v-store-old", &store.options(Options::local().volume("redis")))?;
    // Nothing is written after the first base backup, and yet the status must be true.
    wait_restorable(&old)?;
    store.json(&old, &["restore", "--dry-run"])?;
    request(&old, &["RPUSH", "ledger", "a"])?;
    wait_restorable(&old)?;
    let series = |cluster: &Cluster| -> Result<String> {
        Ok(format!("{}/", store_status(cluster)?["series"].as_str().context("no series")?))
    };
    let (old_series, old_epoch) = (series(&old)?, old.status()?.epoch);
    drop(old);

    let restore_into = |name: &str, preset| -> Result<_> {
        let options = store.options(Options::network().volume(preset));
        let new = Cluster::create(name, &options)?;
        new.init(&options)?;
        let restored = store.trine(&new, &["restore", "--config", &new.config("n1").to_string_lossy()])?;
        Ok((new, restored.status.success(), String::from_utf8_lossy(&restored.stderr).into_owned()))
    };
    let (_, is_restored, said) = restore_into("v-store-other", "sqlite")?;
    ensure!(!is_restored && said.contains("the backups are of the preset \"redis\""), "{said}");
    let (new, is_restored, said) = restore_into("v-store-new", "redis")?;
    ensure!(is_restored, "{said}");
    let again = store.trine(&new, &["restore", "--config", &new.config("n1").to_string_lossy()])?;
    ensure!(again.status.code() == Some(3), "a restore went onto a copy");

    NODES.iter().try_for_each(|node| new.start_node(node))?;
    let status = new.wait_healthy().with_context(|| new.describe())?;
    ensure!(status.epoch > old_epoch);
    request(&new, &["RPUSH", "ledger", "b"])?;
    wait_restorable(&new).with_context(|| new.describe())?;
    new.trine_ok(&["failover"])?;
    new.wait_new_primary(status.epoch)?;
    new.wait_healthy()?;
    request(&new, &["RPUSH", "ledger", "c"])?;
    wait_restorable(&new)?;
    let (new_series, values) = (series(&new)?, ledger(&new)?);
    ensure!(new_series != old_series && values.len() == 3, "{new_series}: {values:?}");
    copies::identical(&new)?;

    ensure!(ledger(&restore_locally(&store, "redis", &["--cluster", &new_series])?)? == values);
    ensure!(ledger(&restore_locally(&store, "redis", &["--cluster", &old_series])?)? == values[..1]);
    Ok(())
}

#[test]
fn a_database_with_the_password_in_its_data_is_restored_with_this_password() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("v-password")?;
    let old = Cluster::up("v-store-password", &store.options(Options::local().volume("firebird")))?;
    wait_restorable(&old)?;
    let secrets: toml::Table = fs::read_to_string(old.node("n1").dir.join("secrets.toml"))?.parse()?;
    let file = store.key_file().with_file_name("password");
    fs::write(&file, format!("{}\n", secrets["app_password"].as_str().context("no password")?))?;
    drop(old);

    let refusal = restore_locally(&store, "firebird", &[]).err().context("restored without the password")?;
    ensure!(format!("{refusal:#}").contains("--password-file"), "{refusal:#}");
    // Firebird counts as ready only after a login with the password.
    restore_locally(&store, "firebird", &["--password-file", &file.to_string_lossy()])?
        .wait_healthy()
        .map(drop)
}

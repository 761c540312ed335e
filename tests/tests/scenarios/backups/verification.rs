//! A cluster restores and checks its newest backup by itself.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::store::{TestStore, store_status, verify_deep, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::{Options, scenario, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(90);

#[test]
fn a_backup_is_verified_by_itself_and_a_damaged_page_is_found() -> Result<()> {
    let store = TestStore::create("verify")?;
    let options = store.options(Options::local()).set("store.verify_every_h=1");
    let options = options.set("engine.parameters.max_prepared_transactions=5");
    scenario("store-verify", &options, |s| {
        let cluster = &s.cluster;
        let verified = || Ok(store_status(cluster)?.get("last_verified_ms").and_then(|ms| ms.as_u64()));
        let first = wait_for("the first verification", SOON, verified)?;
        for node in cluster.nodes() {
            ensure!(!node.data().with_file_name("verify").exists(), "{} keeps its test copy", node.name);
        }

        // What a user sets for all sessions must not stop the checks.
        let primary = cluster.sql(&cluster.primary()?, "app")?;
        primary.rows("create table t as select g from generate_series(1, 1000) g; create index on t (g)")?;
        primary.rows("alter database app set default_transaction_read_only = on")?;
        let file = primary.value("select pg_relation_filepath('t')")?;
        primary.rows("vacuum freeze t")?;
        primary.rows("checkpoint")?;
        let function = "create or replace function f(int) returns int immutable language plpgsql as";
        primary.rows(&format!("{function} 'begin return 1; end'; create index on t (f(g))"))?;
        primary.rows(&format!("{function} 'begin raise data_corrupted; end'"))?;
        primary.rows("create table locked (g int)")?;
        primary.rows("begin; truncate locked; prepare transaction 'open'")?;
        wait_restorable(cluster)?;
        ensure!(store.restored_value(cluster, "latest", "select gid from pg_prepared_xacts")? == "open");
        let config = cluster.config("n1");
        let deep = ["backup", "verify", "--deep", "--json", "--config", &config.to_string_lossy()];
        let passed = cluster.command().args(deep).output()?;
        let said = String::from_utf8_lossy(&passed.stdout);
        ensure!(said.contains("pg_amcheck"), "{said}{}", String::from_utf8_lossy(&passed.stderr));

        // The disk of the shipper damages a page. The store keeps the damaged page without a fault of its
        // own.
        let shipper = store_status(cluster)?["shipper"].as_str().context("no shipper")?.to_owned();
        let session = cluster.sql(&shipper, "app")?;
        wait_until("the replay", SOON, || Ok(session.value("select to_regclass('locked')")? == "locked"))?;
        session.rows("checkpoint")?;
        let table = File::options().write(true).open(cluster.node(&shipper).data().join(file))?;
        table.write_all_at(b"damaged", 8000)?;
        // With a later LSN, the page passes the check of the backup. Only the test restore finds the damage.
        table.write_all_at(&1_u32.to_ne_bytes(), 0)?;
        // Without the records of the earlier verifications, the next one is due.
        let series = store_status(cluster)?["series"].as_str().context("no series")?.to_owned();
        fs::remove_dir_all(store.objects().join(series).join("verified"))?;
        cluster.trine_ok(&["backup", "--full", "--node", &shipper])?;
        store.json(cluster, &["backup", "verify"])?;
        cluster.wait_status("the failed test restore", SOON, |status| {
            let troubles = status.more.get("troubles").map(ToString::to_string).unwrap_or_default();
            !status.is_healthy()
                && troubles.contains("test restore has failed")
                && troubles.contains("checksum")
        })?;
        wait_until("no verification in the status", SOON, || Ok(verified()?.is_none()))?;

        // A good backup ends the problem.
        primary.rows("rollback prepared 'open'")?;
        primary.rows("drop table t; alter database app reset all")?;
        cluster.trine_ok(&["backup", "--full", "--node", &shipper])?;
        ensure!(wait_for("the next verification", SOON, verified)? > first);
        cluster.wait_healthy().map(drop)
    });
    Ok(())
}

#[test]
fn a_store_that_was_never_verified_raises_the_alarm() -> Result<()> {
    let store = TestStore::create("unverified")?;
    redis_scenario("store-unverified", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        cluster.wait_healthy()?;
        let restart = || {
            cluster.kill_nodes(&["n1", "n2", "n3"])?;
            cluster.nodes().iter().try_for_each(|node| cluster.start_node(&node.name))
        };

        // The store is older than two weeks now, and the shipper waits 10 min before its first test restore.
        let series = store_status(cluster)?["series"].as_str().context("no series")?.to_owned();
        let path = store.objects().join(series).join("store.json");
        let mut descriptor: serde_json::Value = serde_json::from_slice(&fs::read(&path)?)?;
        descriptor["created_ms"] = 0.into();
        descriptor["signature"].take();
        let fresh = store.key_file().with_file_name("store.json");
        fs::write(&fresh, descriptor.to_string())?;
        fs::rename(fresh, path)?;
        restart()?;
        cluster.wait_status("the alarm", SOON, |status| {
            let troubles = status.more.get("troubles").map(ToString::to_string).unwrap_or_default();
            status.health == "degraded" && troubles.contains("has passed a test restore yet")
        })?;

        verify_deep(cluster)?;
        restart()?;
        wait_until("the verification", SOON, || Ok(store_status(cluster)?["last_verified_ms"].is_u64()))
    });
    Ok(())
}

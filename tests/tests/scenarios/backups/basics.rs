//! Backups and restores of real clusters.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::wait_event;
use trine_tests::store::{S3_CREDENTIALS, S3Server, TestStore, store_status, wait_restorable};
use trine_tests::{Cluster, Options, checks, namespace, postgres, process, scenario, wait_until};

const SOON: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const STEPS: &str = "select string_agg(step, ',' order by step) from steps";

fn on_primary(cluster: &Cluster, statement: &str) -> Result<String> {
    cluster.sql(&cluster.primary()?, "app")?.value(statement)
}

/// Commits a row. Returns the position after the commit.
fn add_step(cluster: &Cluster, step: &str) -> Result<String> {
    on_primary(
        cluster,
        &format!("create table if not exists steps (step text); insert into steps values ('{step}')"),
    )?;
    on_primary(cluster, "select pg_current_wal_flush_lsn()")
}

pub(super) fn shipper(cluster: &Cluster) -> Result<String> {
    Ok(store_status(cluster)?["shipper"].as_str().context("no shipper")?.to_owned())
}

#[test]
fn a_cluster_comes_back_from_the_url_and_the_key_alone() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("nothing")?;
    let old = Cluster::up("store-nothing", &store.options(Options::local()))?;
    on_primary(&old, "create table big as select g as id, md5(g::text) from generate_series(1, 300000) g")?;
    on_primary(&old, "create index on big (md5)")?;
    wait_restorable(&old)?;
    // Another node goes on when the shipper is lost.
    let lost = Some(shipper(&old)?).filter(|node| old.primary().is_ok_and(|primary| primary != *node));
    let lost = lost.or(old.status()?.standbys().pop()).context("no standby")?;
    old.kill_node(&lost)?;
    add_step(&old, "a")?;
    wait_restorable(&old)?;
    ensure!(shipper(&old)? != lost);
    drop(old);

    let new = Cluster::create("store-machines", &Options::network())?;
    let nodes = new.nodes().iter().map(|node| format!("--node={0}={1},zone={0}", node.name, node.address));
    let arguments: Vec<String> = nodes.chain([format!("--out={}", new.dir().display())]).collect();
    let restore = |more: &[&str]| -> Result<(Option<i32>, String)> {
        let all = ["restore"].into_iter().chain(arguments.iter().map(String::as_str));
        let output = store.trine(&new, &all.chain(more.iter().copied()).collect::<Vec<_>>())?;
        Ok((output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned()))
    };
    // The first run fails after it has created the folders.
    let series = fs::read_dir(store.objects())?.next().context("no series")??.path();
    fs::rename(series.join("data"), series.join("away"))?;
    let (code, said) = restore(&[])?;
    ensure!(code == Some(1) && new.config("n3").exists(), "{said}");
    fs::rename(series.join("away"), series.join("data"))?;
    let (code, said) = restore(&["--set=timing.lease_ms=2000"])?;
    ensure!(code == Some(2) && said.contains("other arguments"), "{said}");
    let (code, said) = restore(&[])?;
    ensure!(code == Some(0) && said.contains("This machine is n1"), "{said}");
    NODES.iter().try_for_each(|node| new.start_node(node))?;
    new.wait_healthy().with_context(|| new.describe())?;
    add_step(&new, "b")?;
    ensure!(on_primary(&new, STEPS)? == "a,b" && on_primary(&new, "select count(*) from big")? == "300000");
    checks::copies_identical(&new)?;
    checks::amcheck(&new)?;
    let again = store.trine(&new, &["restore", "--config", &new.config("n1").to_string_lossy()])?;
    ensure!(!again.status.success() && restore(&[])?.0 == Some(2), "a restore went into a running cluster");
    Ok(())
}

#[test]
fn each_time_and_position_is_restored_across_failovers() -> Result<()> {
    let store = TestStore::create("times")?;
    scenario("store-times", &store.options(Options::local()), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        wait_restorable(cluster)?;
        let mut expected = vec![(add_step(cluster, "a")?, "a")];

        // The primary is lost before its last commit is in the store.
        expected.push((add_step(cluster, "b")?, "a,b"));
        let (before, lost) = (cluster.status()?, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        cluster.start_node(&lost)?;
        cluster.wait_healthy()?;
        add_step(cluster, "c")?;
        expected.push((wait_restorable(cluster)?, "a,b,c"));

        cluster.trine_ok(&["switchover"])?;
        cluster.wait_healthy()?;
        add_step(cluster, "d")?;
        cluster.trine_ok(&["backup", "--name", "after-d"])?;
        expected.push(("name:after-d".to_owned(), "a,b,c,d"));

        // The whole cluster restarts, so no node remembers how far the store has the log.
        cluster.kill_nodes(&NODES)?;
        NODES.iter().try_for_each(|node| cluster.start_node(node))?;
        cluster.wait_healthy()?;
        wait_restorable(cluster)?;
        cluster.trine_ok(&["backup"])?;
        add_step(cluster, "e")?;
        expected.push((wait_restorable(cluster)?, "a,b,c,d,e"));
        on_primary(cluster, "drop table steps")?;
        wait_restorable(cluster)?;

        let list = store.json(cluster, &["backup", "list"])?;
        ensure!(list["restorable"].as_array().is_some_and(|windows| windows.len() == 1), "a gap: {list}");
        ensure!(
            list["backups"].as_array().and_then(|all| all.last()).is_some_and(|b| b["kind"] == "incremental")
        );
        for (target, steps) in expected {
            let found = store.restored_value(cluster, &target, STEPS)?;
            ensure!(found == steps, "--to {target} has {found}, not {steps}");
        }
        store.json(cluster, &["backup", "verify"]).map(drop)
    });
    Ok(())
}

#[test]
fn log_that_no_node_has_any_more_is_a_declared_gap() -> Result<()> {
    let store = TestStore::create("gap")?;
    let small = ["max_slot_wal_keep_size=64MB", "wal_keep_size=0", "min_wal_size=32MB"];
    let options =
        small.iter().fold(Options::local(), |o, setting| o.set(&format!("engine.parameters.{setting}")));
    scenario("store-gap", &store.options(options), |s| {
        let cluster = &s.cluster;
        add_step(cluster, "a")?;
        let before = wait_restorable(cluster)?;
        let away = store.objects().with_extension("away");
        fs::rename(store.objects(), &away)?;
        // This is what an unmounted file system leaves behind.
        fs::create_dir_all(store.objects())?;
        let in_gap = add_step(cluster, "b")?;
        cluster.wait_status("the lag to be a problem", SOON, |status| status.health == "degraded")?;
        let has_lost = "select count(*) from pg_replication_slots where slot_name = 'trine__store' \
            and restart_lsn <= ";
        wait_until("all nodes to remove the log", Duration::from_secs(120), || {
            on_primary(cluster, "update steps set step = step; select pg_switch_wal()")?;
            let mut kept = BTreeSet::new();
            for node in NODES {
                let sql = cluster.sql(node, "postgres")?;
                kept.insert(sql.value(&format!("checkpoint; {has_lost} '{in_gap}'"))?);
            }
            Ok(kept.iter().all(|count| count == "0"))
        })?;
        ensure!(
            store.trine(cluster, &["backup", "list"])?.status.code() == Some(2),
            "a series in the mount point"
        );
        fs::remove_dir_all(store.objects())?;
        fs::rename(&away, store.objects())?;
        wait_event(cluster, &["the store has a gap"], SOON)?;
        add_step(cluster, "c")?;
        wait_restorable(cluster)?;

        let refused = store.trine(cluster, &["restore", "--dry-run", "--to", &in_gap])?;
        let said = String::from_utf8_lossy(&refused.stderr);
        ensure!(refused.status.code() == Some(3) && said.contains("then a gap"), "{said}");
        let last_before =
            store.json(cluster, &["backup", "list"])?["restorable"][0]["to"]["position"].clone();
        let last_before = last_before.as_str().with_context(|| format!("no window before {before}"))?;
        ensure!(store.restored_value(cluster, last_before, STEPS)? == "a");
        ensure!(store.restored_value(cluster, "latest", STEPS)? == "a,b,c");
        Ok(())
    });
    Ok(())
}

#[test]
fn no_commit_waits_for_s3_and_the_log_has_no_gap_afterwards() -> Result<()> {
    let program = S3Server::program()?;
    let _lock = lock_machine()?;
    let mut store = TestStore::create("s3")?;
    store.url = S3Server::URL.to_owned();
    let cluster = Cluster::create("store-s3", &Options::local())?;
    let server = S3Server::start(&cluster, &program)?;
    let mut up = cluster.command();
    up.envs(S3_CREDENTIALS).args(["local", "up", "--dir"]).arg(cluster.dir());
    namespace::run(
        up.args(store.options(Options::local()).set.iter().flat_map(|setting| ["--set", setting])),
    )?;
    wait_restorable(&cluster).with_context(|| cluster.describe())?;

    process::signal(server.pid(), Signal::STOP)?;
    add_step(&cluster, "a")?;
    cluster.wait_status("the lag to be a problem", SOON, |status| status.health == "degraded")?;
    let frozen = store_status(&cluster)?;
    ensure!(
        frozen["behind_seconds"].as_f64() > Some(3.0) && frozen["behind_bytes"].as_u64() > Some(0),
        "{frozen}"
    );
    cluster.trine_ok(&["failover"])?;
    cluster.wait_status("a primary", SOON, |status| status.health != "unavailable")?;
    add_step(&cluster, "b")?;
    process::signal(server.pid(), Signal::CONT)?;

    wait_restorable(&cluster).with_context(|| cluster.describe())?;
    cluster.wait_healthy()?;
    let list = store.json(&cluster, &["backup", "list"])?;
    ensure!(list["restorable"].as_array().is_some_and(|windows| windows.len() == 1), "a gap: {list}");
    ensure!(store.restored_value(&cluster, "latest", STEPS)? == "a,b");
    Ok(())
}

#[test]
fn a_base_backup_resumes_after_an_outage_of_the_store() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("resume")?;
    let cluster = Cluster::up("store-resume", &store.options(Options::local()).set("store.backup_mb_s=8"))?;
    wait_restorable(&cluster).with_context(|| cluster.describe())?;
    add_step(&cluster, "a")?;
    let node = &cluster.status()?.standbys().pop().context("no standby")?;
    let data = fs::read_dir(store.objects())?.next().context("an empty store")??.path().join("data");
    let away = store.objects().with_file_name("away");
    // A file in the place of the folder fails each write of a backup, and none of the log.
    fs::rename(&data, &away)?;
    fs::write(&data, "")?;

    std::thread::scope(|scope| {
        let backup = scope.spawn(|| cluster.trine_ok(&["backup", "--name", "resumed", "--node", node]));
        let is_interrupted = || Ok(cluster.node(node).agent_log().contains("waits to resume"));
        wait_until("the backup to miss the store", SOON, is_interrupted)?;
        // With a link, the folder comes back in one step.
        let link = store.objects().with_file_name("link");
        std::os::unix::fs::symlink(&away, &link)?;
        fs::rename(&link, &data)?;
        backup.join().map_err(|_| anyhow::anyhow!("the thread has panicked"))?
    })?;

    store.json(&cluster, &["backup", "verify"])?;
    ensure!(store.restored_value(&cluster, "name:resumed", STEPS)? == "a");
    Ok(())
}

#[test]
fn nodes_with_different_stores_are_not_healthy() -> Result<()> {
    let (store, other) = (TestStore::create("same")?, TestStore::create("other")?);
    scenario("store-differs", &store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        let node = cluster.status()?.standbys().swap_remove(0);
        let restart_with = |url: &str| {
            cluster.kill_node(&node)?;
            cluster.edit_config(&node, |config| config["store"]["url"] = url.into())?;
            cluster.start_node(&node)
        };
        restart_with(&other.url)?;
        let problem = format!("{node} does not use the same store");
        wait_until("the difference to be reported", SOON, || {
            Ok(cluster.trine_ok(&["status", "--json"])?.contains(&problem))
        })?;
        ensure!(!cluster.status()?.is_healthy());
        add_step(cluster, "a")?;
        wait_restorable(cluster)?;
        ensure!(store.restored_value(cluster, "latest", STEPS)? == "a");

        cluster.edit_config(&node, |config| {
            config["store"].as_table_mut().unwrap().insert("retention_days".into(), 1.into());
        })?;
        restart_with(&store.url)?;
        let problem = format!("store.retention_days is 1 on {node}, but 7 on");
        wait_until("the other retention to be reported", SOON, || {
            Ok(cluster.trine_ok(&["status", "--json"])?.contains(&problem))
        })?;
        ensure!(!cluster.status()?.is_healthy());
        cluster.edit_config(&node, |config| config["store"]["retention_days"] = 7.into())?;

        // A primary without a store can't report that the backups have stopped.
        let settings = fs::read_to_string(cluster.config(&node))?;
        cluster.kill_node(&node)?;
        cluster.edit_config(&node, |config| drop(config.remove("store")))?;
        cluster.start_node(&node)?;
        wait_until("the switchover", SOON, || {
            Ok(cluster.trine(&["switchover", "--to", &node])?.status.success())
        })?;
        wait_until("the standbys to report the primary", SOON, || {
            Ok(cluster.trine_ok(&["status", "--json"])?.contains("archives no transaction log to the store"))
        })?;
        ensure!(!cluster.status()?.is_healthy());
        fs::write(cluster.config(&node), settings)?;
        restart_with(&store.url)
    });
    Ok(())
}

#[test]
fn awkward_logs_and_a_damaged_backup_are_restored() -> Result<()> {
    let store = TestStore::create("awkward")?;
    let options = Options::local().set(&format!("engine.parameters.{}", postgres::room_for_origins()?));
    scenario("store-awkward", &store.options(options), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        on_primary(cluster, "select pg_replication_origin_create('o' || g) from generate_series(1, 12) g")?;
        on_primary(
            cluster,
            "select pg_replication_origin_advance('o' || g, '0/1') from generate_series(1, 12) g",
        )?;
        add_step(cluster, "a")?;
        // This target is in the first record of a WAL file, if nothing else is written meanwhile.
        let next_file = "'0/0'::pg_lsn + ceil((pg_switch_wal() - '0/0') / 16777216) * 16777216";
        let in_first_record = on_primary(cluster, &format!("select {next_file} + 50"))?;
        add_step(cluster, "b")?;
        cluster.trine_ok(&["backup", "--full"])?;
        add_step(cluster, "c")?;
        wait_restorable(cluster)?;
        ensure!(store.restored_value(cluster, &in_first_record, STEPS)? == "a");

        let list = store.json(cluster, &["backup", "list"])?;
        let newest =
            list["backups"].as_array().and_then(|all| all.last()?["id"].as_str()).context("no backup")?;
        let series = list["series"].as_str().context("no series")?;
        fs::write(store.objects().join(format!("{series}/data/{newest}/{newest}/pack-0")), vec![0; 9 << 20])?;
        let verified = store.trine(cluster, &["backup", "verify"])?;
        ensure!(!verified.status.success() && String::from_utf8_lossy(&verified.stdout).contains("pack-0"));
        ensure!(store.restored_value(cluster, "latest", STEPS)? == "a,b,c");
        Ok(())
    });
    Ok(())
}

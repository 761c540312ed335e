//! What `trine set` has set takes effect at once, and outlives the consensus group.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::cluster::DATABASE_PORT;
use trine_tests::replica::TestReplica;
use trine_tests::solo::solo_scenario;
use trine_tests::sql::Sql;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, wait_until};

use super::{SOON, expect, in_place, name_of, with_cluster};

const WORK_MEM: &str = "select current_setting('work_mem')";

fn set(cluster: &Cluster, values: &[&str]) -> Result<()> {
    cluster.trine_ok(&[&["set", "--yes"], values].concat()).map(drop)
}

fn doctor(cluster: &Cluster) -> Result<String> {
    Ok(String::from_utf8(cluster.trine(&["doctor", "--json"])?.stdout)?)
}

/// Waits until each node's database has this value.
fn wait_work_mem(cluster: &Cluster, wanted: &str) -> Result<()> {
    let has_it = |node: &str| Ok(cluster.sql(node, "app")?.value(WORK_MEM)? == wanted);
    cluster.nodes().iter().try_for_each(|node| wait_until(wanted, SOON, || has_it(&node.name)))
}

fn an_edited_file_is_named(cluster: &Cluster) -> Result<()> {
    let original = fs::read_to_string(cluster.config("n3"))?;
    cluster.edit_config("n3", |config| {
        config["members"][2].as_table_mut().unwrap().insert("priority".into(), 7.into());
        config.insert("metrics".into(), toml::Table::from_iter([("public".into(), true.into())]).into());
    })?;
    let wait_finding = |words: &str| wait_until(words, SOON, || Ok(doctor(cluster)?.contains(words)));
    wait_finding("metrics.public is true in trine.toml now")?;
    cluster.kill_node("n3").and_then(|()| cluster.start_node("n3"))?;
    wait_finding("metrics.public is true on n3, but false on n1, n2")?;
    wait_finding("`trine set metrics.public=false`")?;
    let status = || cluster.trine_ok(&["status", "--json"]);
    wait_until("the unheeded priority", SOON, || Ok(status()?.contains("members.n3.priority=7")))?;
    ensure!(serde_json::from_str::<Value>(&status()?)?["nodes"][2]["priority"] == 100);
    fs::write(cluster.config("n3"), "nonsense")?;
    cluster.query_only(&["n1"]);
    wait_finding("would not start again")?;
    cluster.query_only(&[]);
    fs::write(cluster.config("n3"), original)?;
    cluster.wait_healthy()?;
    set(cluster, &["metrics.public=false"])?;
    wait_until("the end of the findings", SOON, || Ok(!doctor(cluster)?.contains("metrics.public")))
}

fn a_limit_changes_without_a_restart(cluster: &Cluster, store: &TestStore) -> Result<()> {
    let (client, uri) = (TestReplica::new(cluster, store, &[])?, cluster.writer_at(&["n2"])?);
    set(cluster, &["endpoint.proxy_protocol=true"])?;
    wait_until("the need for a PROXY header", SOON, || Ok(client.query_at(&uri, "select 1").is_err()))?;
    cluster.trine_ok(&["unset", "endpoint.proxy_protocol", "--yes"])?;
    wait_until("a plain session", SOON, || Ok(client.query_at(&uri, "select 1")? == "1"))
}

#[test]
fn settings_are_compared_obeyed_and_kept_by_a_restore_in_place() -> Result<()> {
    with_cluster("set-kept", Options::local(), |cluster, store| {
        an_edited_file_is_named(cluster)?;
        a_limit_changes_without_a_restart(cluster, store)?;
        let before = wait_restorable(cluster)?;
        set(cluster, &["engine.parameters.work_mem=7MB", "members.n2.priority=50"])?;
        cluster.trine_ok(&["token", "create", "colleague", "--role", "viewer"])?;

        expect(&in_place(cluster, None, &["--to", &before, "--yes", &name_of(cluster)?]).output()?, 0, "")?;
        wait_work_mem(cluster, "7MB")?;
        ensure!(cluster.trine_ok(&["token", "list"])?.contains("colleague"));
        let status: Value = serde_json::from_str(&cluster.trine_ok(&["status", "--json"])?)?;
        ensure!(status["nodes"][1]["priority"] == 50, "{status}");
        ensure!(!doctor(cluster)?.contains("priority"));
        Ok(())
    })
}

#[test]
fn the_next_instance_and_a_clone_have_what_was_set() {
    solo_scenario("set-solo", Options::network(), |group| {
        let mut first = group.start("n1")?;
        group.wait_serving("n1")?;
        group.trine("n1", &["set", "engine.parameters.work_mem=7MB", "sync.grace_ms=4321", "--yes"])?;
        group.trine("n1", &["token", "create", "colleague", "--role", "viewer"])?;
        group.stop(&mut first)?;

        let mut second = group.start("n2")?;
        group.wait_serving("n2")?;
        ensure!(Sql::open(&group.dir("n2").join("node"), DATABASE_PORT, "app")?.value(WORK_MEM)? == "7MB");
        group.wait_said("n2", &["token", "list"], "colleague")?;
        group.wait_said("n2", &["settings"], "4321")?;
        group.stop(&mut second)?;

        let clone = Cluster::create_single("set-clone", &Options::local())?;
        let done = group.store.trine(&clone, &["clone", "--dir", &clone.dir().to_string_lossy()])?;
        expect(&done, 0, "keeps        engine.parameters.work_mem").with_context(|| clone.describe())?;
        wait_work_mem(&clone, "7MB")?;
        ensure!(!clone.trine_ok(&["token", "list"])?.contains("colleague"));
        clone.trine_ok(&["unset", "engine.parameters.work_mem", "--yes"])?;
        wait_work_mem(&clone, "4MB")
    });
}

#[test]
fn a_replica_that_runs_and_a_new_cluster_have_what_was_set() -> Result<()> {
    with_cluster("set-copies", Options::local(), |cluster, store| {
        let mut replica = TestReplica::new(cluster, store, &["--set=engine.parameters.temp_buffers=2MB"])?;
        replica.start()?;
        replica.wait_result(WORK_MEM, "4MB")?;
        set(cluster, &["engine.parameters.work_mem=7MB", "engine.parameters.temp_buffers=9MB"])?;
        set(cluster, &["engine.parameters.max_connections=321", "store.retention_days=9"])?;
        let all =
            format!("{WORK_MEM} || current_setting('temp_buffers') || current_setting('max_connections')");
        replica.wait_result(&all, "7MB2MB321")?;
        wait_restorable(cluster)?;

        let new = Cluster::create("set-new", &Options::local())?;
        expect(&store.trine(&new, &["restore", "--dir", &new.dir().to_string_lossy()])?, 0, "keeps")?;
        ensure!(new.sql("n3", "app")?.value(&all)? == "7MB9MB321");
        Ok(())
    })
}

//! The members change while clients write.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{Cluster, TestDatabase};
use trine_tests::scenario::{Scenario, scenario_mut};
use trine_tests::{Options, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(60);

fn expect_voters(cluster: &Cluster, expected: &[&str]) -> Result<()> {
    cluster.wait_status("the voters", SOON, |now| {
        let voters = now.nodes.iter().filter(|node| node.voter);
        voters.clone().count() == expected.len() && voters.into_iter().all(|n| expected.contains(&&*n.name))
    })?;
    cluster.wait_healthy().map(drop)
}

/// Whether the database of `node` accepts the certificate in a node's folder for replication.
fn may_replicate(cluster: &Cluster, node: &str, folder: &Path) -> Result<bool> {
    let (host, tls) = (&cluster.node(node).address, folder.join("tls").display().to_string());
    let to = format!(
        "host={host} port=6500 user=trine_replication replication=true sslmode=require \
         sslcert={tls}/database.pem sslkey={tls}/database.key"
    );
    let output =
        cluster.client_namespace().command("psql".as_ref()).args([&to, "-c", "IDENTIFY_SYSTEM"]).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() || said.contains("certificate authentication failed"), "{said}");
    Ok(output.status.success())
}

#[test]
fn machines_come_and_go_without_a_restart_of_another_node() {
    scenario_mut("members", &Options::network(), |s| {
        let writer = s.writer()?;
        let cluster = &mut s.cluster;
        let agent = cluster.agent("n2")?;
        let plan =
            cluster.trine_ok(&["node", "replace", "n3", "--address=10.77.0.9", "--zone=a", "--dry-run"])?;
        ensure!(plan.contains("Zone a has a majority"), "{plan}");
        cluster.kill_node("n3")?;
        cluster.replace_node_at_new_address("n3")?;
        ensure!(may_replicate(cluster, "n2", &cluster.node("n3").dir)?);
        ensure!(!may_replicate(cluster, "n2", &cluster.dir().join("removed/n3-1"))?);

        cluster.add_node("n4")?;
        expect_voters(cluster, &["n1", "n2", "n3"])?;
        cluster.trine_ok(&["node", "remove", "n1", "--yes", "--timeout=120"])?;
        wait_until("the end of n1", SOON, || Ok(cluster.node("n1").processes().is_empty()))?;
        ensure!(cluster.node("n1").agent_log().contains("trine: this machine was removed"));
        ensure!(!may_replicate(cluster, "n2", &cluster.node("n1").dir)?);
        cluster.forget("n1")?;
        expect_voters(cluster, &["n2", "n3", "n4"])?;
        wait_until("the slot of n1 to go", SOON, || {
            let primary = cluster.sql(&cluster.status()?.primary.context("no primary")?, "postgres")?;
            Ok(primary.value("select count(*) from pg_replication_slots where slot_name ~ 'n1'")? == "0")
        })?;
        writer.wait_acked(10)?;
        ensure!(cluster.agent("n2")? == agent, "n2 has restarted");
        cluster.query_only(&["n4"]);
        // No other node answers for n4 if a busy machine holds it up.
        let events =
            wait_for("the events of n4", SOON, || cluster.trine_ok(&["events", "--after", "0"]).map(Some))?;
        ensure!(events.contains("cluster test created"), "{events}");
        Ok(())
    });
}

fn grow_and_shrink(s: &mut Scenario) -> Result<()> {
    let writer = s.light_writer()?;
    let cluster = &mut s.cluster;
    cluster.remove_nodes(&["n1", "n3"])?;
    expect_voters(cluster, &["n2"])?;
    for name in ["n1", "n3", "n4", "n5"] {
        cluster.add_node(name)?;
        writer.wait_acked(10)?;
    }
    expect_voters(cluster, &["n1", "n2", "n3", "n4", "n5"])?;
    cluster.replace_node_at_new_address("n4")?;
    cluster.kill_nodes(&["n1"])?;
    cluster.remove_nodes(&["n1", "n3"])?;
    expect_voters(cluster, &["n2", "n4", "n5"])
}

#[test]
fn postgres_grows_and_shrinks() {
    scenario_mut("grow", &Options::local(), grow_and_shrink);
}

#[test]
fn mariadb_grows_and_shrinks() {
    scenario_mut("m-grow", &Options::local().with(TestDatabase::Mariadb), grow_and_shrink);
}

#[test]
fn mysql_grows_and_shrinks() {
    scenario_mut("y-grow", &Options::local().with(TestDatabase::Mysql), grow_and_shrink);
}

#[test]
fn a_node_finds_its_way_back_to_members_that_it_does_not_know() {
    scenario_mut("way-back", &Options::local(), |s| {
        let cluster = &mut s.cluster;
        cluster.kill_node("n3")?;
        cluster.add_node("n4")?;
        cluster.add_node("n5")?;
        cluster.remove_nodes(&["n1", "n2"])?;
        ensure!(!fs::exists(cluster.node("n3").dir.join("state/specification.json"))?);
        cluster.start_node("n3")?;
        expect_voters(cluster, &["n3", "n4", "n5"])?;
        s.writer()?.wait_acked(10)
    });
}

//! Two nodes are lost for good, and a person goes on with the third.

use std::fs;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::checks::select;
use trine_tests::cluster::TestDatabase;
use trine_tests::machine_lock::lock_machine;
use trine_tests::{Cluster, Options, wait_until};

use crate::restore::{check_steps, commit_step};

const SOON: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Removes the copy of a node that does not run.
pub(crate) fn remove_copy(cluster: &Cluster, node: &str) -> Result<()> {
    let folder = if cluster.is_on_volume() { "volume" } else { "data" };
    Ok(fs::remove_dir_all(cluster.node(node).dir.join(folder))?)
}

/// Accepts the loss of the other nodes, which do not run. They come back without data once `survivor` leads.
pub(crate) fn go_on_with(cluster: &Cluster, survivor: &str) -> Result<()> {
    let lost = || NODES.into_iter().filter(|node| *node != survivor);
    lost().try_for_each(|node| remove_copy(cluster, node))?;
    cluster.forget_epoch();
    let before = cluster.wait_status("the survivor's agent", SOON, |_| true)?.epoch;
    let mut failover = start_failover(cluster)?;
    wait_until("the survivor to lead", SOON * 2, || {
        let leads = cluster.status().is_ok_and(|now| now.epoch > before && now.primary.is_some());
        Ok(leads || failover.try_wait()?.is_some())
    })?;
    // The command waits a while for writes, and these need a standby.
    lost().try_for_each(|node| cluster.start_node(node))?;
    let output = failover.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && said.contains(&format!("{survivor} continues")), "{said}");
    // The votes of the other nodes count from the next epoch on, which begins by itself.
    cluster.wait_status("the next epoch", SOON, |now| now.epoch > before + 100)?;
    cluster.wait_healthy().map(drop)
}

/// Starts a failover with data loss in a local cluster.
pub(crate) fn start_failover(cluster: &Cluster) -> Result<Child> {
    let mut command = cluster.command();
    command.args(["failover", "--accept-data-loss", "--yes", "--dir"]).arg(cluster.dir());
    Ok(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
}

/// The power fails, and only one machine comes back: first a standby, then a primary.
fn only_one_node_comes_back(name: &str, options: &Options) -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up(name, options)?;
    let run = || {
        for (step, all, was_primary) in [("a", "a", false), ("b", "ab", true)] {
            let standbys = cluster.wait_healthy()?.standbys();
            let survivor = &if was_primary { cluster.primary()? } else { standbys[0].clone() };
            // So the survivor has the commit in any case.
            cluster.kill_node(&standbys[1])?;
            commit_step(&cluster, step)?;
            cluster.kill_nodes(&NODES)?;
            cluster.start_node(survivor)?;
            go_on_with(&cluster, survivor)?;
            check_steps(&cluster, all)?;
        }
        anyhow::Ok(())
    };
    run().with_context(|| cluster.describe())
}

#[test]
fn postgres_goes_on_with_a_node_that_has_restarted() -> Result<()> {
    only_one_node_comes_back("survivor", &Options::local())
}

/// Nobody comes back for a while.
fn serves_alone(name: &str, options: &Options) -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up(name, options)?;
    let run = || {
        let (standbys, primary) = (cluster.wait_healthy()?.standbys(), cluster.primary()?);
        cluster.kill_node(&standbys[1])?;
        let client = |sql| select(&cluster, &cluster.writer_at(&[&standbys[0]])?, sql, SOON);
        if !cluster.is_on_volume() {
            client("create table steps (step char(1) primary key)")?;
        }
        commit_step(&cluster, "a")?;
        cluster.kill_node(&primary)?;
        let said = cluster.trine_ok(&["failover", "--accept-data-loss", "--yes"])?;
        ensure!(said.contains("--write-alone"), "{said}");
        if !cluster.is_on_volume() {
            let refusal = format!("{:?}", client("insert into steps values ('x')"));
            ensure!(refusal.contains("read-only"), "{refusal}");
            ensure!(client("select step from steps")? == [[Some("a".to_owned())]], "the row is missing");
        }
        check_steps(&cluster, "a")?;
        let epoch = cluster.status()?.epoch;
        cluster.trine_ok(&["failover", "--accept-data-loss", "--write-alone", "--yes"])?;
        commit_step(&cluster, "b")?;
        ensure!(cluster.status()?.epoch == epoch, "the flag has caused another failover");
        [&primary, &standbys[1]].iter().try_for_each(|node| cluster.start_node(node))?;
        cluster.wait_status("the end of the exception", SOON, |now| {
            let is_strict = !now.alarms.iter().any(|alarm| alarm.contains("--write-alone"));
            now.epoch > epoch && now.is_healthy() && is_strict
        })?;
        wait_until("both rows", SOON, || Ok(check_steps(&cluster, "ab").is_ok()))
    };
    run().with_context(|| cluster.describe())
}

#[test]
fn postgres_serves_alone() -> Result<()> {
    serves_alone("alone", &Options::local())
}

#[test]
fn mariadb_serves_alone() -> Result<()> {
    serves_alone("m-alone", &Options::local().with(TestDatabase::Mariadb))
}

#[test]
fn mysql_serves_alone() -> Result<()> {
    serves_alone("y-alone", &Options::local().with(TestDatabase::Mysql))
}

#[test]
fn a_volume_serves_alone() -> Result<()> {
    serves_alone("v-alone", &Options::local().volume("redis"))
}

#[test]
fn mariadb_goes_on_with_a_node_that_has_restarted() -> Result<()> {
    only_one_node_comes_back("m-survivor", &Options::local().with(TestDatabase::Mariadb))
}

#[test]
fn mysql_goes_on_with_a_node_that_has_restarted() -> Result<()> {
    only_one_node_comes_back("y-survivor", &Options::local().with(TestDatabase::Mysql))
}

#[test]
fn a_volume_goes_on_with_a_node_that_has_restarted() -> Result<()> {
    only_one_node_comes_back("v-survivor", &Options::local().volume("redis"))
}

/// The primary has not restarted, but has lost its lease with the other nodes.
#[test]
fn a_fenced_primary_goes_on() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up("survivor-fenced", &Options::local())?;
    let (standbys, primary) = (cluster.wait_healthy()?.standbys(), cluster.primary()?);
    commit_step(&cluster, "a")?;
    cluster.kill_nodes(&[&standbys[0], &standbys[1]])?;
    cluster
        .wait_status("the fence", SOON, |now| now.node(&primary).is_some_and(|n| n.database_pid.is_none()))?;
    go_on_with(&cluster, &primary)
        .and_then(|()| check_steps(&cluster, "a"))
        .with_context(|| cluster.describe())
}

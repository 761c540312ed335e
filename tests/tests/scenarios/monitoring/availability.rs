//! The cluster counts the seconds in which its clients can't write, and tells planned ones apart.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use trine_tests::checks::select;
use trine_tests::cluster::TestDatabase;
use trine_tests::health_poller::{HEALTH_PORT, get};
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, Options, now_ns, on_both, scenario, scenario_on, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(60);
/// An open transaction that holds up a switchover for 5 s.
const OPEN_TRANSACTION: &str = "select pg_sleep(60)";

/// The seconds without writes in the present month, and the planned ones.
fn lost_seconds(report: &Value) -> Result<(u64, u64)> {
    let summary = &report["summary"];
    let number = |name: &str| summary[name].as_u64().with_context(|| format!("no {name}: {report}"));
    Ok((number("seconds_without_writes")?, number("planned_seconds")?))
}

/// Waits until the report meets a condition.
fn wait_report(cluster: &Cluster, what: &str, is_it: impl Fn(&Value) -> Result<bool>) -> Result<Value> {
    wait_for(what, SOON, || {
        let report = serde_json::from_str(&cluster.trine_ok(&["availability", "--json"])?)?;
        Ok(is_it(&report)?.then_some(report))
    })
}

/// Two of three nodes are lost, so no node may lead until one of them is back.
#[test]
fn an_outage_is_counted_and_a_switchover_is_planned() {
    scenario("availability", &Options::local(), |s| {
        let cluster = &s.cluster;
        let status = cluster.wait_healthy()?;
        let dsn = cluster.writers()?;
        let report = wait_report(cluster, "the first minute", |report| Ok(report["days"][0].is_object()))?;
        let (before, _) = lost_seconds(&report)?;

        let standbys = status.standbys();
        let lost = [status.primary.as_deref().context("a healthy cluster has a primary")?, &standbys[0]];
        let began = now_ns();
        cluster.kill_nodes(&lost)?;
        cluster.query_only(&[&standbys[1]]);
        wait_report(cluster, "10 s without writes", |report| Ok(lost_seconds(report)?.0 >= before + 10))?;
        lost.iter().try_for_each(|node| cluster.start_node(node))?;
        wait_until("an answer of the writer endpoint", SOON, || {
            select(cluster, &dsn, "select 1", Duration::from_secs(20)).map(|_| true)
        })?;
        let outage = Duration::from_nanos(now_ns() - began).as_secs();
        cluster.query_only(&[]);
        cluster.wait_healthy()?;
        // The first probe in the outage begins up to 1 s after the loss. After the outage, the first writes
        // may take longer than half a second.
        let is_right = |lost: u64| (outage.saturating_sub(5)..=outage + 5).contains(&lost);
        // A report from the last seconds of the outage has the right length, and the events from before it.
        let opening = cluster.events()?.into_iter().rfind(|event| event["kind"] == "availability");
        let opening = opening.context("no event says that the primary is open")?["number"].clone();
        let report = wait_report(cluster, &format!("an outage of {outage} s with its events"), |report| {
            let outages = report["outages"].as_array().context("no outages")?;
            let events =
                outages.iter().filter(|o| o["planned"] == false).flat_map(|o| o["events"].as_array());
            let has_ended = events.flatten().any(|number| *number == opening);
            Ok(is_right(lost_seconds(report)?.0.saturating_sub(before)) && has_ended)
        })?;
        println!("availability: {outage} s, {report}");

        let (before, planned) = lost_seconds(&report)?;
        std::thread::scope(|scope| {
            let client = scope.spawn(|| select(cluster, &dsn, OPEN_TRANSACTION, SOON));
            let superuser = cluster.sql(&cluster.primary()?, "app")?;
            wait_until("the transaction to be open", SOON, || {
                let open = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
                Ok(superuser.value(open)? != "0")
            })?;
            cluster.trine_ok(&["switchover"])?;
            ensure!(client.join().expect("the client").is_err(), "a transaction survived the switchover");
            anyhow::Ok(())
        })?;
        let report =
            wait_report(cluster, "planned seconds", |report| Ok(lost_seconds(report)?.1 >= planned + 3))?;
        ensure!(lost_seconds(&report)?.0 <= before + 2, "the switchover counts as unplanned: {report}");
        Ok(())
    });
}

fn wait_probe(cluster: &Cluster, node: &str) -> Result<()> {
    let address = SocketAddr::new(cluster.node(node).address.parse()?, HEALTH_PORT);
    wait_until("a successful probe", SOON, || {
        let metrics = cluster.client_namespace().enter(move || get(address, "/metrics"))?;
        Ok(metrics.contains("trine_probe_database_seconds_count"))
    })
}

/// MariaDB greets before TLS begins, and Redis expects TLS at once.
#[test]
fn the_probes_of_a_volume_are_answered() -> Result<()> {
    let _lock = trine_tests::machine_lock::lock_machine()?;
    ["mariadb", "redis"].into_iter().try_for_each(|preset| {
        let cluster = Cluster::up(&format!("probes-{preset}"), &Options::local().volume(preset))?;
        wait_probe(&cluster, &cluster.wait_healthy()?.standbys()[0])
    })
}

on_both!(commits_that_wait_are_counted_by_encrypted_probes);

/// The databases of both standbys hang. The primary still answers, but acknowledges no commit.
fn commits_that_wait_are_counted_by_encrypted_probes(database: TestDatabase) {
    scenario_on(database, "availability", Options::local().set("endpoint.tls='require'"), |s| {
        let cluster = &s.cluster;
        let standbys = cluster.wait_healthy()?.standbys();
        wait_probe(cluster, &standbys[0])?;
        let session = NodeSession::of(cluster, &cluster.primary()?)?;
        let databases: Vec<u32> =
            standbys.iter().map(|node| cluster.database(node)).collect::<Result<_>>()?;
        let signal = |signal| databases.iter().try_for_each(|pid| cluster.signal(*pid, signal));
        let (before, _) = lost_seconds(&wait_report(cluster, "the first report", |_| Ok(true))?)?;
        signal(Signal::STOP)?;
        std::thread::scope(|scope| {
            scope.spawn(move || session.rows("create table app.waits (id int primary key)"));
            let counted =
                wait_report(
                    cluster,
                    "5 s without writes",
                    |report| Ok(lost_seconds(report)?.0 >= before + 5),
                );
            signal(Signal::CONT).and(counted.map(drop))
        })
    });
}

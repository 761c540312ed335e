//! A mistake shows at once, and its repair needs nothing that is lost.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::checks::select;
use trine_tests::cluster::TestDatabase;
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::{scenario_mut, wait_event};
use trine_tests::{Cluster, Options, scenario, wait_until};

const SOON: Duration = Duration::from_secs(60);

fn said(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = cluster.trine(arguments)?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn is_rolled_back(cluster: &Cluster, setting: &str) -> Result<()> {
    let answer = said(cluster, &["set", setting, "--yes"])?;
    ensure!(answer.contains("a client with the defaults now fails"), "{answer}");
    let reader = cluster.endpoints()?.reader;
    wait_until("a reader", SOON, || select(cluster, &reader, "select 1", SOON).map(|_| true))
}

#[test]
fn postgres_rolls_back_what_clients_cannot_use_and_names_a_bad_spare_and_a_crash() {
    let options = Options::local().set("replace.spares=['/nonexistent']");
    scenario("mistakes", &options, |s| {
        let cluster = &s.cluster;
        is_rolled_back(cluster, "engine.parameters.default_transaction_isolation=serializable")?;
        // No session can load this library. Not every build has it.
        let setting = "engine.parameters.session_preload_libraries=sepgsql";
        let has_library = "select (pg_stat_file(setting || '/sepgsql.so', true)).size > 0 is true \
                           from pg_config where name = 'PKGLIBDIR'";
        if cluster.sql("n1", "app")?.value(has_library)? == "t" {
            is_rolled_back(cluster, setting)?;
        } else {
            ensure!(said(cluster, &["set", setting, "--yes"])?.contains("sepgsql is not installed"));
        }
        cluster.trine_ok(&["set", "engine.parameters.idle_session_timeout=500ms", "--yes"])?;
        let idle = "select count(*) from pg_stat_activity where usename = 'trine' and state = 'idle' and \
                    state_change < now() - interval '0.6 s'";
        wait_until("an idle session of the agent", SOON, || {
            Ok(cluster.sql("n1", "app")?.value(idle)? != "0")
        })?;
        cluster.trine_ok(&["unset", "engine.parameters.idle_session_timeout", "--yes"])?;
        ensure!(said(cluster, &["doctor"])?.contains("/nonexistent can't be used"));
        let session = cluster.sql(&cluster.wait_healthy()?.standbys()[0], "app")?;
        cluster.signal(session.value("select pg_backend_pid()")?.parse()?, Signal::KILL)?;
        wait_event(cluster, &["has crashed", "signal 9", "select pg_backend_pid()"], SOON).map(drop)
    });
}

#[test]
fn mariadb_rolls_back_what_clients_cannot_use() {
    scenario("m-mistakes", &Options::local().with(TestDatabase::Mariadb), |s| {
        is_rolled_back(&s.cluster, "engine.parameters.init_connect='select * from nothing'")
    });
}

#[test]
fn a_database_that_writes_outside_its_volume_is_not_healthy() -> Result<()> {
    let _lock = lock_machine()?;
    let args = "database.args=['--bind', '{address}', '--port', '{port}', '--appendonly', 'yes']";
    let options = Options { starts_healthy: false, ..Options::network().volume("redis").set(args) };
    let cluster = Cluster::up("outside", &options)?;
    wait_until("the alarm", SOON, || {
        let status = said(&cluster, &["status"])?;
        Ok(status.contains("degraded")
            && status.contains("appendonly.aof")
            && status.contains("loses all data"))
    })?;
    wait_until("a refused switchover", SOON, || {
        Ok(said(&cluster, &["switchover"])?.contains("loses all data"))
    })
}

#[test]
fn a_stopped_cluster_moves_to_new_addresses_and_replaces_a_lost_ca() {
    scenario_mut("moved", &Options::network(), |s| {
        s.writer()?.stop()?;
        let cluster = &mut s.cluster;
        // From now on, the files no longer name the members, and only the file of n4 has n4.
        cluster.add_node("n4")?;
        cluster.move_to_new_addresses()?;
        wait_until("the new addresses", SOON, || {
            let status = cluster.status()?;
            Ok(cluster
                .nodes()
                .iter()
                .all(|n| status.node(&n.name).is_some_and(|now| now.address == n.address)))
        })?;
        cluster.wait_healthy()?;

        let (old, new) = (cluster.dir().join("ca"), cluster.dir().join("new-ca"));
        fs::remove_file(old.join("ca.key"))?;
        let folder = format!("--ca-dir={}", new.display());
        cluster.trine_ok(&["rotate", "ca", "--lost-key", &folder])?;
        let copies = cluster.nodes().iter().map(|node| node.dir.join("tls")).chain([old]);
        copies.into_iter().try_for_each(|to| fs::copy(new.join("ca.pem"), to.join("ca.pem")).map(drop))?;
        wait_until("the rotation", SOON, || {
            cluster.trine_ok(&["rotate", "ca", &folder, "--yes"]).map(|_| true)
        })?;
        let trusted = fs::read_to_string(cluster.node("n2").dir.join("tls/ca.pem"))?;
        ensure!(trusted.matches("BEGIN").count() == 1 && trusted == fs::read_to_string(new.join("ca.pem"))?);
        Ok(())
    });
}

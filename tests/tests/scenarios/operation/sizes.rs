//! What changes with the size of the machine and of the buffers.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use trine_platform::{BootClock, Clock as _, MachineSize};
use trine_tests::cluster::TestDatabase;
use trine_tests::disks::DiskKind;
use trine_tests::namespace::run;
use trine_tests::{Cluster, Options, checks, scenario, wait_until};

const SOON: Duration = Duration::from_secs(90);
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The percentage that gives each of three nodes about so many MiB here, and the exact share.
fn percent_for(wanted_mib: u64) -> (u64, u64) {
    let memory = MachineSize::read("/".as_ref()).memory >> 20;
    let percent = (wanted_mib * 300).div_ceil(memory).min(100);
    (percent, memory * percent / 300)
}

fn setting(cluster: &Cluster, key: &str) -> Result<Value> {
    let view: Value = serde_json::from_str(&cluster.trine_ok(&["settings", key, "--json"])?)?;
    Ok(view["settings"][0].clone())
}

fn all_have(cluster: &Cluster, name: &str, value: &str) -> Result<()> {
    for node in NODES {
        let found = cluster.parameter(node, name)?;
        ensure!(found == value, "{node} has {name} = {found}, not {value}");
    }
    Ok(())
}

#[test]
fn new_nodes_share_their_machine_and_a_persons_value_wins() {
    let (percent, share) = percent_for(1100);
    let options = Options::network().set(&format!("engine.machine_percent={percent}"));
    scenario("fitted", &options.set("engine.parameters.work_mem=5MB"), |s| {
        let (cluster, buffers) = (&s.cluster, format!("{}MB", share / 4));
        all_have(cluster, "shared_buffers", &buffers)?;
        all_have(cluster, "max_connections", "200")?;
        all_have(cluster, "work_mem", "5MB")?;
        let shown = setting(cluster, "shared_buffers")?;
        ensure!(shown["value"] == format!("{buffers:?}") && shown["source"] == "default", "{shown}");
        ensure!(cluster.trine_ok(&["settings"])?.contains(&format!("= {share} MiB of memory / 4")));

        // The timeouts of the standbys are their own.
        let (primary, standby) = (cluster.primary()?, cluster.wait_healthy()?.standbys().remove(0));
        ensure!(cluster.parameter(&standby, "wal_receiver_timeout")? == "5s");
        for name in ["wal_receiver_timeout", "wal_sender_timeout"] {
            ensure!(cluster.parameter(&primary, name)? == "1min", "{name}");
        }
        Ok(())
    });
}

fn opts_in(database: TestDatabase, name: &str, wanted: impl Fn(u64) -> String) {
    let (percent, share) = percent_for(1600);
    scenario("opts-in", &Options::network().with(database), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        // The file of an earlier version does not have the key.
        let standby = cluster.wait_healthy()?.standbys().remove(0);
        cluster.kill_node(&standby)?;
        cluster.edit_config(&standby, |file| {
            drop(file["engine"].as_table_mut().unwrap().remove("machine_percent"))
        })?;
        cluster.start_node(&standby)?;
        cluster.wait_healthy()?;
        let said = String::from_utf8(cluster.trine(&["doctor"])?.stdout)?;
        ensure!(said.contains(&format!("{name} would be")) && said.contains("machine_percent=100"), "{said}");
        ensure!(cluster.parameter(&standby, name)? != wanted(share));
        cluster.trine_ok(&["set", &format!("engine.machine_percent={percent}"), "--yes"])?;
        all_have(cluster, name, &wanted(share))?;
        checks::not_rebuilt(cluster)
    });
}

fn pool(share: u64) -> String {
    ((((share - 1024) * 3 / 4) >> 7) << 27).to_string()
}

#[test]
fn an_existing_mariadb_opts_in() {
    opts_in(TestDatabase::Mariadb, "innodb_buffer_pool_size", pool);
}

#[test]
fn an_existing_postgres_opts_in() {
    opts_in(TestDatabase::Postgres, "shared_buffers", |share| format!("{}MB", share / 4));
}

#[test]
fn an_existing_mysql_opts_in() {
    opts_in(TestDatabase::Mysql, "innodb_buffer_pool_size", pool);
}

/// The agent gives a stop 30 s without progress, and the engine 60 s.
#[test]
fn a_standby_that_writes_for_more_than_a_minute_stops_cleanly() {
    let options = Options { disks: vec![("n3/data", DiskKind::Ext4)], ..Options::network() };
    let options = options.with_unequal_disks().set("engine.parameters.checkpoint_timeout=1h");
    scenario("long-stop", &options, |s| {
        let cluster = &s.cluster;
        let session = cluster.sql(&cluster.primary()?, "app")?;
        session.rows("create table t as select generate_series(1, 500000); checkpoint")?;
        let end = session.value("select pg_current_wal_lsn()")?;
        let has_all = format!("select (pg_last_wal_replay_lsn() >= '{end}')::text");
        wait_until("the replay", SOON, || Ok(cluster.sql("n3", "app")?.value(&has_all)? == "true"))?;
        // A throttle's queue has no limit. With the whole table in it, a single write would take a
        // minute, as on a disk that hangs.
        let table = cluster.node("n3").data().join(session.value("select pg_relation_filepath('t')")?);
        run(Command::new("chattr").arg("+S").arg(table))?;
        let (slow, began) = (cluster.slow_database_disk("n3", 25)?, BootClock.now());
        cluster.signal(cluster.agent("n3")?, Signal::TERM)?;
        wait_until("the stop", 10 * SOON, || Ok(cluster.node("n3").processes().is_empty()))?;
        let log = fs::read_to_string(cluster.node("n3").dir.join("log/database.log"))?;
        ensure!(log.trim_end().ends_with("database system is shut down"), "{log}");
        let took = BootClock.now().since(began);
        ensure!(took > Duration::from_secs(65), "the disk is too fast: {took:?}");
        drop(slow);
        cluster.start_node("n3")
    });
}

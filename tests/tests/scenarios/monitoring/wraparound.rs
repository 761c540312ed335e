//! PostgreSQL runs out of transaction IDs. A plain server then answers reads, also after a restart, and runs
//! `VACUUM`.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::{Cluster, Options, namespace, postgres, wait_until};

use super::incidents::{as_superuser, wait_said};
use crate::sessions::client::{Session, WRITER};

/// The transactions in one file of `pg_xact`.
const PER_FILE: u64 = 1 << 20;

const PREPARED: &str = "max_prepared_transactions=5";

fn run(program: &str, arguments: &[&str]) -> Result<String> {
    namespace::run(postgres::program(program)?.args(arguments))
}

/// Runs statements in single-user mode, which has no autovacuum.
fn run_alone(data: &str, sql: &str) -> Result<()> {
    let script = format!("{data}.sql");
    fs::write(&script, sql)?;
    let mut server = postgres::program("postgres")?;
    server.args(["--single", "-c", "exit_on_error=on", "-c", PREPARED, "-D", data, "postgres"]);
    let output = server.stdin(fs::File::open(script)?).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Makes a data directory a few thousand transactions before the stop. A prepared transaction locks a table
/// that `VACUUM` would have to freeze.
fn prepare(data: &str) -> Result<()> {
    run("initdb", &["-D", data, "-U", "postgres", "-A", "trust", "-N", "--data-checksums"])?;
    run_alone(data, "create table stuck ()")?;
    let reserve = if fs::read_to_string(format!("{data}/PG_VERSION"))?.trim() == "13" { 1 } else { 3 };
    let next = (1 << 31) - reserve * 1_000_000 - 6000;
    run("pg_resetwal", &["-x", &next.to_string(), "-D", data])?;
    let states = format!("{data}/pg_xact/{:04X}", next / PER_FILE);
    fs::write(&states, vec![0; PER_FILE as usize / 4])?;
    postgres::chown_to_postgres(states.as_ref())?;
    run_alone(data, "begin; lock stuck in share update exclusive mode; prepare transaction 'forgotten'")
}

#[test]
fn it_is_announced_and_no_remedy_stops_the_reads() -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::network().set(&format!("engine.parameters.{PREPARED}"));
    let options = options.set("engine.parameters.autovacuum_naptime=2");
    let cluster = Cluster::create("wraparound", &options)?;
    cluster.init(&options)?;
    let old = cluster.dir().join("old");
    fs::create_dir(&old)?;
    postgres::chown_to_postgres(&old)?;
    let data = old.join("data").to_string_lossy().into_owned();
    prepare(&data)?;
    namespace::run(cluster.command().args(["adopt", "--data", &data, "--config"]).arg(cluster.config("n1")))?;
    cluster.nodes().iter().try_for_each(|node| cluster.start_node(&node.name))?;
    cluster.watched(|cluster| {
        let soon = Duration::from_secs(120);
        let before = cluster.wait_status("two standbys", soon, |s| s.sync.standbys.len() == 2)?;
        let run = |sql: &str| Session::open(cluster, "n1", WRITER)?.run(sql);
        run("create table t as select 7 as n")?;
        let title = "Transaction ID wraparound is imminent";
        wait_said(cluster, &["degraded", title, "transaction IDs: 99 % used", "in the database postgres"])?;

        ensure!(run("do $$ begin loop perform txid_current(); commit; end loop; end $$").is_err());
        wait_said(cluster, &["unavailable", &format!("Clients can't write. {title}")])?;
        cluster.trine_ok(&["switchover"])?;
        ensure!(run("table t")? == "7" && run("insert into t values (8)").is_err());
        let lost = cluster.primary()?;
        cluster.wait_status("two standbys", soon, |s| s.sync.standbys.len() == 2)?;
        cluster.kill_node(&lost)?;
        cluster.start_node(&lost)?;
        cluster.wait_new_primary(before.epoch + 1)?;
        wait_until("a read after a failover", soon, || Ok(run("table t")? == "7"))?;

        as_superuser(cluster, "rollback prepared 'forgotten'")?;
        as_superuser(cluster, "vacuum")?;
        cluster.wait_healthy()?;
        run("insert into t values (8)").map(drop)
    })
}

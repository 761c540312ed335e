//! Outages and dangers in which no node fails. A client is the control, and the status must name the cause.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, Options, Scenario, chain, scenario, wait_for};

use crate::sessions::client::{Session, WRITER};
use crate::sessions::drivers::is_postgres;
use crate::sessions::{COUNT, create_tables};

const SOON: Duration = Duration::from_secs(150);

/// Waits until the text of `trine status` has all these words, and returns it in one line.
pub(super) fn wait_said(cluster: &Cluster, words: &[&str]) -> Result<String> {
    wait_for(&format!("the status to say {words:?}"), SOON, || {
        let status = cluster.trine_ok(&["status"])?;
        let said = status.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(words.iter().all(|word| said.contains(word)), "{status}");
        println!("{status}");
        Ok(Some(said))
    })
}

/// Runs a statement on the primary.
pub(crate) fn as_superuser(cluster: &Cluster, sql: &str) -> Result<()> {
    let primary = cluster.primary()?;
    match is_postgres(cluster) {
        true => cluster.sql(&primary, "postgres")?.rows(sql).map(drop),
        false => NodeSession::of(cluster, &primary)?.rows(sql).map(drop),
    }
}

fn commit(cluster: &Cluster) -> Result<String> {
    Session::open(cluster, "n1", WRITER)?.run(COUNT)
}

fn the_primary_is_read_only(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let [set, setting] = match is_postgres(cluster) {
        true => ["alter database app set", "default_transaction_read_only"],
        false => ["set global", "read_only"],
    };
    as_superuser(cluster, &format!("{set} {setting} = on"))?;
    ensure!(commit(cluster).is_err());
    let cause = format!("! the primary refuses writes: {setting} is on");
    wait_said(
        cluster,
        &["unavailable", "Clients can't write. The primary is read-only.", &cause, "s without writes"],
    )?;
    let (status, doctor) = (cluster.status()?, cluster.trine(&["doctor"])?);
    ensure!(
        status.more["writable"] == false && status.more["availability"]["percent"] != 100.0,
        "{status:?}"
    );
    let found = String::from_utf8(doctor.stdout)?;
    ensure!(
        doctor.status.code() == Some(1) && found.contains("critical The primary is read-only"),
        "{found}"
    );
    as_superuser(cluster, &format!("{set} {setting} = off"))?;
    commit(cluster).map(drop)
}

fn a_leak_takes_all_connections(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let mut leaked = Vec::new();
    // The probes need a connection now and then, and leave it to the leak afterwards.
    wait_for("all connections to be in use", SOON, || {
        while let Ok(mut session) = Session::open(cluster, "n2", WRITER) {
            if is_postgres(cluster) {
                session.run("set application_name = leaky")?;
            }
            leaked.push(session);
        }
        Ok((cluster.status()?.health == "unavailable").then_some(()))
    })?;
    ensure!(commit(cluster).is_err());
    let holder = if is_postgres(cluster) { "the program leaky (user app)" } else { "user app" };
    wait_said(cluster, &["Clients can't write. Connections are running out", holder, "of these are idle"])?;
    drop(leaked);
    cluster.wait_healthy()?;
    commit(cluster).map(drop)
}

fn a_migration_blocks_its_table(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let mut forgotten = Session::open(cluster, "n1", WRITER)?;
    let id = forgotten.run(if is_postgres(cluster) {
        "select pg_backend_pid()"
    } else {
        "select connection_id()"
    })?;
    forgotten.run("begin")?;
    forgotten.run(COUNT)?;
    let _migration = Session::open(cluster, "n2", WRITER)?.repeat("alter table counter add m int".to_owned());
    let waiter = Session::open(cluster, "n3", WRITER)?.repeat(COUNT.to_owned());
    let head = format!("{}/{id}", cluster.primary()?);
    wait_said(
        cluster,
        &["Some clients wait.", "2 sessions wait for locks", &format!("behind the session {head} ")],
    )?;
    cluster.trine_ok(&["top", "--end", &head])?;
    waiter.wait_more("the update").map(drop)
}

fn app_is_locked_out(s: &Scenario) -> Result<()> {
    let [lock, unlock] = match is_postgres(&s.cluster) {
        true => ["alter role app nologin", "alter role app login"],
        false => ["alter user app account lock", "alter user app account unlock"],
    };
    as_superuser(&s.cluster, lock)?;
    wait_said(&s.cluster, &["degraded", "Whether writes work is unknown.", "turns the probes away"])?;
    as_superuser(&s.cluster, unlock)
}

fn incidents(database: TestDatabase, name: &str) {
    let options = Options::network().with(database).set("engine.parameters.max_connections=40");
    scenario(name, &options, |s| {
        let mut session = create_tables(&s.cluster)?;
        session.run(match is_postgres(&s.cluster) {
            // The column ends long before its sequence.
            true => {
                "create sequence ids start 2000000000; \
                     create table orders (id int primary key default nextval('ids'))"
            }
            false => "create table orders (id int auto_increment primary key) auto_increment = 2000000000",
        })?;
        session.run("insert into orders values (default)")?;
        drop(session);
        let figures = wait_said(
            &s.cluster,
            &["healthy", "version: ", "size: ", "disk: ", "memory: ", "connections: "],
        )?;
        ensure!(!figures.contains("! "), "{figures}");
        let done: Result<()> =
            chain!(s: the_primary_is_read_only, a_leak_takes_all_connections, a_migration_blocks_its_table);
        done?;
        // Nobody has run `trine doctor` for this.
        wait_said(&s.cluster, &["A sequence is running out", "93 % used"])?;
        app_is_locked_out(s).context("app_is_locked_out")
    });
}

#[test]
fn postgres() {
    incidents(TestDatabase::Postgres, "incidents");
}

#[test]
fn mariadb() {
    incidents(TestDatabase::Mariadb, "m-incidents");
}

#[test]
fn mysql() {
    incidents(TestDatabase::Mysql, "y-incidents");
}

/// The superuser puts the guard back, and the row is in no binlog.
#[test]
fn a_mysql_standby_that_somebody_has_written_to_is_not_promoted_with_the_row() {
    scenario("y-unguarded", &Options::network().with(TestDatabase::Mysql), |s| {
        let cluster = &s.cluster;
        create_tables(cluster)?;
        let [_, standby, _] = crate::sessions::in_turn(cluster)?;
        let sql = "set global super_read_only = off; set sql_log_bin = 0, transaction_read_only = off; \
                   insert into app.counter values (2, 2); set global super_read_only = on";
        let mut shell = cluster.command();
        shell.args(["sql", "--config"]).arg(cluster.config(standby)).args(["--", "-e", sql]);
        wait_for("the table on the standby", SOON, || {
            NodeSession::of(cluster, standby)?
                .rows("select 1 from app.counter")
                .map(|rows| rows.first().cloned())
        })?;
        trine_tests::namespace::run(&mut shell)?;
        trine_tests::scenario::wait_event(cluster, &["set read_only on the standby", standby], SOON)?;
        // It is refused, or it waits for the new copy.
        println!("{:?}", cluster.trine(&["switchover", "--to", standby])?);
        ensure!(Session::open(cluster, "n1", WRITER)?.run("select count(*) from counter")? == "1");
        wait_for("the new copy", SOON, || {
            Ok((NodeSession::of(cluster, standby)?.rows("select 1 from app.counter")?.len() == 1)
                .then_some(()))
        })
    });
}

//! Outages and dangers in which no node fails. A client is the control, and the status must name the cause.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::redis::{RedisReply, RedisSession};
use trine_tests::sql::SecretsFile;
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, Options, Scenario, chain, on_both, scenario, scenario_on, wait_for};

use crate::sessions::client::{Session, WRITER};
use crate::sessions::drivers::is_postgres;
use crate::sessions::{COUNT, create_tables};

const SOON: Duration = Duration::from_secs(150);

/// Waits until the text of `trine status` has all these words, and returns it in one line.
pub(crate) fn wait_said(cluster: &Cluster, words: &[&str]) -> Result<String> {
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

fn a_dump_holds_the_read_lock(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let dump = NodeSession::of(cluster, &cluster.primary()?)?;
    if cluster.test_database() == TestDatabase::Mariadb {
        // This is what the probes meet during a copy for another node.
        dump.rows("do get_lock('trine backup', 0); backup stage start; backup stage block_ddl")?;
        std::thread::sleep(Duration::from_secs(15));
        ensure!(commit(cluster).is_ok() && cluster.status()?.health == "healthy");
        dump.rows("backup stage end; do release_all_locks()")?;
    }
    dump.rows("flush tables with read lock")?;
    // Nobody else waits for the lock.
    wait_said(cluster, &["unavailable", "Clients can't write.", "a session holds the global read lock"])?;
    let writer = Session::open(cluster, "n1", WRITER)?.repeat(COUNT.to_owned());
    let holders = dump.rows(
        "select processlist_id from performance_schema.metadata_locks join performance_schema.threads on \
         thread_id = owner_thread_id where object_type in ('BACKUP', 'GLOBAL') and lock_status = 'GRANTED'",
    )?;
    as_superuser(cluster, &format!("kill {}", holders[0][0]))?;
    writer.wait_more("a commit").map(drop)
}

/// MariaDB lets these statements pass.
fn a_flush_waits_for_a_report(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let mut report = Session::open(cluster, "n1", WRITER)?;
    let head = format!("{}/{}", cluster.primary()?, report.run("select connection_id()")?);
    let _report = report.repeat("select sleep(600) from counter".to_owned());
    wait_for("the report", SOON, || Ok(cluster.trine_ok(&["top"])?.contains("sleep(600)").then_some(())))?;
    ensure!(as_superuser(cluster, "set lock_wait_timeout = 1; flush local tables").is_err());
    let one = Session::open(cluster, "n1", WRITER)?.repeat(COUNT.to_owned());
    let _other = Session::open(cluster, "n2", WRITER)?.repeat(COUNT.to_owned());
    wait_said(cluster, &["Some clients wait.", &format!("behind the session {head} ")])?;
    cluster.trine_ok(&["top", "--end", &head])?;
    one.wait_more("a commit").map(drop)
}

fn an_account_reaches_its_limit(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let password = SecretsFile::read(&cluster.node("n1").dir)?.app_password;
    let (create, alter) = match is_postgres(cluster) {
        true => (
            format!("create role shop login password '{password}' in role app"),
            "alter role shop connection limit",
        ),
        false => (
            format!("create user shop identified by '{password}'; grant select on app.* to shop"),
            "alter user shop with max_user_connections",
        ),
    };
    as_superuser(cluster, &create)?;
    as_superuser(cluster, &format!("{alter} 10"))?;
    let open = || Session::open_as(cluster, "shop", "n1", WRITER);
    let _pool = (0..10).map(|_| open()).collect::<Result<Vec<_>>>()?;
    ensure!(open().is_err());
    wait_said(cluster, &["A limit is nearly reached", " shop: 100 % used, 0 of 10 left"])?;
    as_superuser(cluster, &format!("{alter} 20"))?;
    open().map(drop)
}

fn a_prepared_transaction_is_forgotten(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    Session::open(cluster, "n1", WRITER)?.run("begin; lock table counter; prepare transaction 'orphan'")?;
    let one = Session::open(cluster, "n1", WRITER)?.repeat(COUNT.to_owned());
    let _other = Session::open(cluster, "n2", WRITER)?.repeat(COUNT.to_owned());
    wait_said(cluster, &["Some clients wait.", "behind a prepared transaction"])?;
    cluster.sql(&cluster.primary()?, "app")?.rows("rollback prepared 'orphan'")?;
    one.wait_more("a commit").map(drop)
}

fn a_rule_locks_the_application_out(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    cluster.trine_ok(&["set", "--yes", "engine.hba=['host app app 192.0.2.0/24 scram-sha-256']"])?;
    wait_for("the alarm", SOON, || {
        ensure!(commit(cluster).is_err());
        let status = cluster.trine_ok(&["status"])?;
        Ok((status.contains("Logins are refused") && status.contains("login rules")).then_some(()))
    })?;
    ensure!(cluster.trine_ok(&["logs", "--agent", "--grep", "refused"])?.contains("pg_hba.conf"));
    cluster.trine_ok(&["unset", "--yes", "engine.hba"])?;
    commit(cluster).map(drop)
}

#[test]
fn postgres_refuses_or_blocks_some_clients() {
    scenario("refusals", &Options::network().set("engine.parameters.max_prepared_transactions=5"), |s| {
        create_tables(&s.cluster)?;
        chain!(s: an_account_reaches_its_limit, a_prepared_transaction_is_forgotten,
            a_rule_locks_the_application_out)
    });
}

#[test]
fn the_certificate_of_the_endpoints_has_expired() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let issue = |days: &str| {
        let script = "chmod 755 .
            [ -e key ] || openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out key
            openssl x509 -new -key key -subj /CN=db -days $0 -extfile <(echo subjectAltName=DNS:db) -out new
            mv new cert";
        trine_tests::namespace::run(
            std::process::Command::new("bash").args(["-ec", script, days]).current_dir(&folder),
        )
    };
    issue("90")?;
    let file = |name| format!("endpoint.{name}_file={:?}", folder.path().join(name));
    scenario("old-certificate", &Options::local().set(&file("cert")).set(&file("key")), |s| {
        issue("0")?;
        wait_said(&s.cluster, &["degraded", "A certificate expires soon", "endpoint.cert_file has expired"])?;
        issue("90")?;
        s.cluster.wait_healthy().map(drop)
    });
    Ok(())
}

fn prepared_statements_leak(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let allow =
        |n| cluster.trine_ok(&["set", "--yes", &format!("engine.parameters.max_prepared_stmt_count={n}")]);
    allow(50)?;
    let mut session = Session::open(cluster, "n1", WRITER)?;
    ensure!((0..51).any(|n| session.run(&format!("prepare s{n} from 'select 1'")).is_err()));
    wait_said(cluster, &["A limit is nearly reached", "prepared statements: 100 % used"])?;
    allow(1000)?;
    session.run("prepare one_more from 'select 1'").map(drop)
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
        Session::open(&s.cluster, "n1", WRITER)?.run(match is_postgres(&s.cluster) {
            true => "alter table orders alter id type bigint",
            false => "alter table orders modify id bigint auto_increment",
        })?;
        s.cluster.trine(&["doctor"])?;
        wait_for("the end of the alarm", Duration::from_secs(45), || {
            Ok((!s.cluster.trine_ok(&["status"])?.contains("93 % used")).then_some(()))
        })?;
        app_is_locked_out(s).context("app_is_locked_out")
    });
}

fn locks_and_leaks(database: TestDatabase) {
    scenario_on(database, "leaks", Options::network(), |s| {
        create_tables(&s.cluster)?;
        if database == TestDatabase::Mysql {
            a_flush_waits_for_a_report(s)?;
        }
        chain!(s: prepared_statements_leak, an_account_reaches_its_limit, a_dump_holds_the_read_lock)
    });
}

on_both!(locks_and_leaks);

#[test]
fn redis_is_out_of_memory() {
    redis_scenario("v-incidents", Options::local(), |s| {
        let request = |command: &'static [&'static str]| {
            s.cluster
                .as_client(async move |dsn| RedisSession::connect(&dsn, SOON).await?.request(command).await)
        };
        let epoch = s.cluster.wait_healthy()?.epoch;
        request(&["CONFIG", "SET", "maxmemory", "1"])?;
        ensure!(request(&["SET", "a", "1"]).is_err());
        wait_said(&s.cluster, &["unavailable", "Clients can't write.", "OOM command not allowed"])?;
        ensure!(s.cluster.status()?.epoch == epoch, "a failover can't help");
        request(&["CONFIG", "SET", "maxmemory", "0"])?;
        s.cluster.wait_healthy()?;
        ensure!(request(&["DBSIZE"])? == RedisReply::Integer(0), "the probes have stored something");
        Ok(())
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

//! Read replicas of real clusters.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{TestDatabase, mysql_folder};
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::NodeSession;
use trine_tests::replica::TestReplica;
use trine_tests::sql::SecretsFile;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{
    Cluster, Options, Scenario, WriterOptions, on_both, process, scenario, scenario_on, wait_until,
};

const SOON: Duration = Duration::from_secs(60);
const STEPS: &str = "select step from steps order by step";

fn on_primary(cluster: &Cluster, replica: &TestReplica<'_>, statement: &str) -> Result<String> {
    replica.query_at(&cluster.writer_at(&[&cluster.primary()?])?, statement)
}

fn add_step(cluster: &Cluster, replica: &TestReplica<'_>, step: &str) -> Result<()> {
    on_primary(cluster, replica, "create table if not exists steps (step char(1) primary key)")?;
    on_primary(cluster, replica, &format!("insert into steps values ('{step}')")).map(drop)
}

fn pieces(store: &TestStore) -> Result<Vec<PathBuf>> {
    let series = fs::read_dir(store.objects())?.next().context("no series")??.path();
    Ok(fs::read_dir(series.join("log"))?.flatten().map(|entry| entry.path()).collect())
}

fn check_refused<T>(result: Result<T>, words: &str) -> Result<()> {
    let said = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
    ensure!(said.contains(words), "expected a refusal with {words:?}, got {said:?}");
    Ok(())
}

/// One copy lasts through a failover, a kill of the replica, a crash of its database, and an outage of the
/// store.
fn follow_with_one_copy(s: &Scenario, store: &TestStore, replica: &mut TestReplica<'_>) -> Result<()> {
    let cluster = &s.cluster;
    replica.arguments.push("--max-staleness-ms=4000".to_owned());
    replica.start()?;
    // On a small machine, four MySQL servers can't apply more.
    let options = WriterOptions { dsn: cluster.writers()?, pace_ms: 60, ..WriterOptions::default() };
    let count = format!("select count(*) from {}", options.table);
    let writer = s.writer_with(options.clone())?;
    // An idle MariaDB or MySQL ships nothing, so its replica would get stale.
    let trickle =
        s.writer_with(WriterOptions { table: "trickle".into(), clients: 1, pace_ms: 200, ..options })?;
    add_step(cluster, replica, "a")?;
    replica.wait_result(STEPS, "a")?;
    let first = replica.wait_state("serving")?;
    check_refused(trine_tests::namespace::run(&mut replica.command()), "another replica runs")?;
    wait_until("a write to be refused", SOON, || {
        check_refused(replica.query_at(&replica.uri, "delete from steps"), "read-only").map(|()| true)
    })?;

    let (before, lost) = (cluster.status()?, cluster.primary()?);
    cluster.kill_node(&lost)?;
    cluster.wait_new_primary(before.epoch)?;
    cluster.start_node(&lost)?;
    add_step(cluster, replica, "b")?;
    replica.wait_result(STEPS, "a,b")?;
    println!("before the failover: {first}\nafter it: {}", replica.wait_state("serving")?);

    replica.end(Signal::KILL)?;
    add_step(cluster, replica, "c")?;
    replica.start()?;
    replica.wait_result(STEPS, "a,b,c")?;
    let database = replica.wait_state("serving")?["database_pid"].as_u64().context("no database")?;
    process::kill(database.try_into()?)?;
    writer.stop()?;
    add_step(cluster, replica, "d")?;
    replica.wait_result(STEPS, "a,b,c,d")?;
    replica.wait_result(&count, &on_primary(cluster, replica, &count)?)?;

    let away = store.objects().with_extension("away");
    fs::rename(store.objects(), &away)?;
    replica.wait_state("stale")?;
    wait_until("a session to be refused", SOON, || {
        check_refused(replica.query_at(&replica.uri, STEPS), "more than 4 s old").map(|()| true)
    })?;
    add_step(cluster, replica, "e")?;
    fs::rename(&away, store.objects())?;
    replica.wait_result(STEPS, "a,b,c,d,e")?;
    trickle.stop()?;

    ensure!(replica.end(Signal::TERM)?.success() && replica.processes().is_empty(), "no clean stop");
    ensure!(replica.copies() == 1, "the replica has made {} copies", replica.copies());
    Ok(())
}

#[test]
fn postgres_follows_and_makes_a_new_copy_after_a_gap() -> Result<()> {
    let store = TestStore::create("replica")?;
    scenario("replica", &store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        let mut replica = TestReplica::new(cluster, &store, &[])?;
        follow_with_one_copy(s, &store, &mut replica)?;

        add_step(cluster, &replica, "f")?;
        wait_restorable(cluster)?;
        let expired = pieces(&store)?;
        // A base backup needs the log from the beginning of the file with the last checkpoint.
        cluster.sql(&cluster.primary()?, "postgres")?.value("select pg_switch_wal(); checkpoint")?;
        cluster.trine_ok(&["backup"])?;
        expired.iter().try_for_each(fs::remove_file)?;
        replica.start()?;
        replica.wait_result(STEPS, "a,b,c,d,e,f")?;
        ensure!(replica.copies() == 2);

        // The database refuses the replica's own role even if the endpoint is bypassed.
        let direct = format!("host={}/replica/run/db port=6500 user=trine dbname=app", replica.dir.display());
        check_refused(replica.query_at(&direct, STEPS), "pg_hba.conf rejects")?;
        let password = SecretsFile::read(&cluster.node("n1").dir)?.superuser_password;
        let own = format!("postgresql://trine_admin:{password}@{}:6433/app", TestReplica::ADDRESS);
        wait_until("the administrator to be refused", SOON, || {
            check_refused(replica.query_at(&own, STEPS), "own accounts").map(|()| true)
        })
    });
    Ok(())
}

#[test]
fn a_replica_refuses_whom_the_nodes_refuse() -> Result<()> {
    const NODES: [&str; 3] = ["n1", "n2", "n3"];
    let _lock = lock_machine()?;
    let store = TestStore::create("replica-door")?;
    let options = store.options(Options::local()).set(r#"engine.hba=["local postgres app reject"]"#);
    let cluster = Cluster::up("replica-door", &options)?;
    let weaker = r#"--set=engine.hba=["local all all scram-sha-256"]"#;
    let mut replica = TestReplica::new(&cluster, &store, &[weaker])?;

    let above = replica.dir.parent().context("no parent")?.to_owned();
    fs::set_permissions(&above, PermissionsExt::from_mode(0o777))?;
    replica.start()?;
    ensure!(replica.wait_ended()?.code() == Some(2) && replica.log().contains("who can change"));
    fs::set_permissions(&above, PermissionsExt::from_mode(0o755))?;

    replica.start()?;
    replica.wait_result("select 1", "1")?;
    let rejected = replica.uri.replace(":6433/app", ":6433/postgres");
    check_refused(replica.query_at(&rejected, "select 1"), "pg_hba.conf rejects")?;

    cluster.kill_nodes(&NODES)?;
    for node in NODES {
        cluster.edit_config(node, |config| {
            let endpoint = config.entry("endpoint").or_insert_with(|| toml::Table::new().into());
            endpoint.as_table_mut().unwrap().insert("tls".into(), "require".into());
        })?;
        cluster.start_node(node)?;
    }
    wait_until("a session without TLS to be refused", SOON, || {
        check_refused(replica.query_at(&replica.uri, "select 1"), "only encrypted").map(|()| true)
    })?;
    replica.wait_state("serving")?;
    ensure!(replica.end(Signal::TERM)?.success() && replica.copies() == 1);
    Ok(())
}

#[test]
fn a_replica_has_the_parameters_in_the_files_of_the_nodes() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("replica-zone")?;
    let options = (store.options(Options::local()))
        .set("engine.parameters.timezone=Asia/Tokyo")
        .set("engine.parameters.effective_cache_size=77MB");
    let cluster = Cluster::up("replica-zone", &options)?;
    let mut replica = TestReplica::new(&cluster, &store, &[])?;
    replica.start()?;
    replica.wait_state("serving")?;
    let asked = "select concat(current_setting('timezone'), ' ', current_setting('effective_cache_size') = \
        '77MB')";
    let found = replica.query_at(&replica.uri, asked)?;
    ensure!(found == "Asia/Tokyo f", "{found}");
    Ok(())
}

#[test]
fn a_replica_without_the_rows_of_a_memory_table_serves_nobody() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("replica-memory")?;
    let cluster =
        Cluster::up("replica-memory", &store.options(Options::local().with(TestDatabase::Mariadb)))?;
    let session = NodeSession::of(&cluster, &cluster.primary()?)?;
    session.rows("create table app.m (i int primary key) engine = memory")?;
    session.rows("insert into app.m values (1)")?;
    cluster.trine_ok(&["backup"])?;
    let mut replica = TestReplica::new(&cluster, &store, &["--max-staleness-ms=0"])?;
    replica.start()?;
    let count = || replica.query_at(&replica.uri, "select count(*) from m");
    wait_until(
        "a verdict",
        SOON,
        || Ok(replica.log().contains("change app.m to InnoDB") || count().is_ok()),
    )?;
    ensure!(count().is_err(), "the replica counts {:?}", count());
    session.rows("alter table app.m engine = innodb")?;
    cluster.trine_ok(&["backup"])?;
    replica.wait_result("select count(*) from m", "1")
}

#[test]
fn a_replica_never_shows_a_commit_that_no_standby_has() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("replica-tail")?;
    let cluster = Cluster::up("replica-tail", &store.options(Options::local()))?;
    wait_restorable(&cluster)?;
    let mut replica = TestReplica::new(&cluster, &store, &["--max-staleness-ms=0"])?;
    replica.start()?;
    add_step(&cluster, &replica, "a")?;
    replica.wait_result(STEPS, "a")?;

    // No standby gets the next commit, so it is the primary's turn to ship.
    let (before, lost) = (cluster.status()?, cluster.primary()?);
    let receivers = before.standbys().iter().map(|n| cluster.backend(n, "walreceiver")).collect::<Vec<_>>();
    let receivers = receivers.into_iter().collect::<Result<Vec<_>>>()?;
    receivers.iter().try_for_each(|pid| cluster.signal(*pid, Signal::STOP))?;
    let sql = cluster.sql(&lost, "app")?;
    wait_until("the primary to lose its standbys", SOON, || {
        Ok(sql.value("select count(*) from pg_stat_replication")? == "0")
    })?;
    sql.value("set synchronous_commit = off; insert into steps values ('x')")?;
    let shown = || replica.query_at(&replica.uri, STEPS);
    wait_until("the commit to be shipped or held back", SOON, || {
        let status = String::from_utf8(cluster.trine(&["status", "--json"])?.stdout)?;
        Ok(status.contains("too few standbys have it") || shown()? != "a")
    })?;
    ensure!(shown()? == "a", "the replica shows what a failover takes back");
    cluster.kill_node(&lost)?;
    receivers.iter().try_for_each(|pid| cluster.signal(*pid, Signal::CONT))?;
    cluster.wait_new_primary(before.epoch)?;
    add_step(&cluster, &replica, "b")?;
    replica.wait_result(STEPS, "a,b")?;
    ensure!(replica.copies() == 1);
    Ok(())
}

fn a_replica_follows(database: TestDatabase) {
    let store = TestStore::create(&format!("replica-{database:?}")).unwrap();
    scenario_on(database, "replica", store.options(Options::local()), |s| {
        wait_restorable(&s.cluster)?;
        let mut replica = TestReplica::new(&s.cluster, &store, &[])?;
        if database == TestDatabase::Mysql {
            // A process that names the folder of a node is killed with this node.
            let secrets = store.key_file().with_file_name("secrets.toml");
            fs::copy(s.cluster.node("n1").dir.join("secrets.toml"), &secrets)?;
            replica.arguments.push(format!("--password-file={}", secrets.display()));
            replica
                .arguments
                .push(format!("--set=engine.bin_dir={}", mysql_folder().join("quick").display()));
        }
        follow_with_one_copy(s, &store, &mut replica)?;
        // The log changes a row that no base backup has.
        let session = NodeSession::of(&s.cluster, &s.cluster.primary()?)?;
        session.rows("create table app.m (i int primary key) engine = memory")?;
        session.rows("insert into app.m values (1)")?;
        s.cluster.trine_ok(&["backup"])?;
        session.rows("update app.m set i = 2")?;
        store.json(&s.cluster, &["backup", "verify"])?;
        on_primary(&s.cluster, &replica, "drop table m").map(drop)
    });
}

on_both!(a_replica_follows);

#[test]
fn discarded_commits_disappear_and_a_restore_in_place_ends_the_replica() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("replica-loss")?;
    let options = store.options(Options::local()).set("sync.durability=available");
    let cluster = Cluster::up("replica-loss", &options)?;
    wait_restorable(&cluster)?;
    let mut replica = TestReplica::new(&cluster, &store, &[])?;
    replica.start()?;
    add_step(&cluster, &replica, "a")?;
    replica.wait_result(STEPS, "a")?;

    // The primary goes on alone, and ships this commit.
    let (before, lost) = (cluster.status()?, cluster.primary()?);
    let receivers = before.standbys().iter().map(|n| cluster.backend(n, "walreceiver")).collect::<Vec<_>>();
    let receivers = receivers.into_iter().collect::<Result<Vec<_>>>()?;
    receivers.iter().try_for_each(|pid| cluster.signal(*pid, Signal::STOP))?;
    let sql = cluster.sql(&lost, "app")?;
    wait_until("the primary to lose its standbys", SOON, || {
        Ok(sql.value("select count(*) from pg_stat_replication")? == "0")
    })?;
    sql.value("insert into steps values ('x')")?;
    replica.wait_result(STEPS, "a,x")?;
    // Otherwise a standby may take the commit from the store, and nothing is discarded.
    let (objects, away) = (store.objects(), store.objects().with_extension("away"));
    fs::rename(&objects, &away)?;
    cluster.kill_node(&lost)?;
    receivers.iter().try_for_each(|pid| cluster.signal(*pid, Signal::CONT))?;
    wait_until("the forced failover", SOON, || {
        cluster.trine_ok(&["failover", "--accept-data-loss", "--yes"]).map(|_| true)
    })?;
    cluster.wait_new_primary(before.epoch)?;
    fs::rename(&away, &objects)?;
    add_step(&cluster, &replica, "b")?;
    replica.wait_result(STEPS, "a,b")?;
    ensure!(replica.copies() == 2);

    cluster.start_node(&lost)?;
    let time = wait_restorable(&cluster)?;
    add_step(&cluster, &replica, "c")?;
    replica.wait_result(STEPS, "a,b,c")?;
    let name: serde_json::Value = serde_json::from_str(&cluster.trine_ok(&["status", "--json"])?)?;
    let mut restore = cluster.command();
    restore.args([
        "restore",
        "--in-place",
        "--to",
        &time,
        "--yes",
        name["cluster"].as_str().context("no name")?,
    ]);
    trine_tests::namespace::run(restore.arg("--dir").arg(cluster.dir()))?;
    ensure!(replica.wait_ended()?.code() == Some(1) && replica.log().contains("has ended: after a restore"));
    replica.start()?;
    replica.wait_result(STEPS, "a,b")
}

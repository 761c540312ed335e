//! No password of the cluster reaches a log, no other user of the machine reads a secret, and `app` sees no
//! statements of other accounts.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::solo::solo_scenario;
use trine_tests::sql::SecretsFile;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, scenario, scenario_on, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(60);

fn check_log(cluster: &Cluster, log: &str) -> Result<()> {
    let secrets = SecretsFile::read(&cluster.node("n1").dir)?;
    let leak =
        log.lines().find(|l| l.contains(&secrets.superuser_password) || l.contains(&secrets.app_password));
    ensure!(leak.is_none(), "a password is in {leak:?}");
    Ok(())
}

/// `app` lacks this grant, and doctor names it once `run` has given it.
fn check_grant<T>(cluster: &Cluster, grant: &str, run: impl Fn(&str) -> Result<T>) -> Result<()> {
    let doctor = || anyhow::Ok(String::from_utf8(cluster.trine(&["doctor", "--json"])?.stdout)?);
    ensure!(!doctor()?.contains("app sees the statements"), "a new cluster has such a grant");
    run(grant)?;
    ensure!(doctor()?.contains(grant), "doctor does not name `{grant}`");
    Ok(())
}

#[test]
fn postgres_keeps_its_passwords() {
    scenario("secrets", &Options::local().set("engine.parameters.log_statement=ddl"), |s| {
        let primary = s.cluster.primary()?;
        let sql = s.cluster.sql(&primary, "app")?;
        sql.rows("alter role app createdb")?;
        wait_until("the repair of the roles", SOON, || {
            Ok(sql.value("select count(*) from pg_roles where rolname = 'app' and rolcreatedb")? == "0")
        })?;
        let log = fs::read_to_string(s.cluster.node(&primary).dir.join("log/database.log"))?;
        ensure!(log.contains("alter role trine "), "the repair is not logged");
        check_log(&s.cluster, &log)?;
        sql.rows("alter database app set default_transaction_read_only = on")?;
        let doctor = String::from_utf8(s.cluster.trine(&["doctor", "--json"])?.stdout)?;
        ensure!(doctor.contains("read-only by default"), "{doctor}");
        sql.rows("alter database app reset default_transaction_read_only")?;
        // The grant of 0.1.0 is taken back. An operator's stays.
        sql.rows("revoke pg_read_all_settings, pg_stat_scan_tables from app; grant pg_monitor to app")?;
        wait_until("the end of the old grant", SOON, || {
            let has = |role| sql.value(&format!("select pg_has_role('app', '{role}', 'member')::text"));
            Ok(has("pg_read_all_stats")? == "false" && has("pg_read_all_settings")? == "true")
        })?;
        check_grant(&s.cluster, "grant pg_monitor to app", |grant| sql.rows(grant))
    });
}

fn keeps_its_passwords(database: TestDatabase) {
    let options = Options::local()
        .set("engine.parameters.general_log=ON")
        .set("engine.parameters.general_log_file=general.log");
    scenario_on(database, "secrets", options, |s| {
        s.cluster.wait_healthy()?;
        let sql = NodeSession::of(&s.cluster, &s.cluster.primary()?)?;
        sql.rows("drop user trine_admin@localhost")?;
        wait_until("the repair of the accounts", SOON, || {
            Ok(sql.value("select count(*) from mysql.user where user = 'trine_admin'")? == "1")
        })?;
        for node in s.cluster.nodes() {
            check_log(&s.cluster, &String::from_utf8_lossy(&fs::read(node.data().join("general.log"))?))?;
        }
        check_grant(&s.cluster, "grant process on *.* to 'app'@'%'", |grant| sql.rows(grant))
    });
}

#[test]
fn mariadb_keeps_its_passwords() {
    keeps_its_passwords(TestDatabase::Mariadb);
}

/// The user and the group `nobody`.
const STRANGER: u32 = 65534;

/// A stranger tries each file that has the word `hush`, also in folders that can't be listed.
fn check_hidden(folder: &Path) -> Result<()> {
    let found = Command::new("grep").args(["-rlsF", "--exclude=ballast", "hush-"]).arg(folder).output()?;
    let files = String::from_utf8(found.stdout)?;
    ensure!(!files.is_empty(), "no file has the secret");
    let mut stranger = Command::new("grep");
    stranger.uid(STRANGER).gid(STRANGER).args(["-lsF", "-e", "hush-", "-e", "BEGIN CERTIFICATE"]);
    // The certificate shows that the stranger gets into the node's folder.
    let open = ["n1/tls/ca.pem", "node/tls/ca.pem"].map(|name| folder.join(name));
    let read = String::from_utf8(stranger.args(open).args(files.lines()).output()?.stdout)?;
    ensure!(read.lines().count() == 1 && read.ends_with("ca.pem\n"), "a stranger reads:\n{read}");
    for process in trine_tests::process::all() {
        let line = fs::read(format!("/proc/{}/cmdline", process.pid)).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        ensure!(!(process.belongs_to(folder) && line.contains("hush-")), "a stranger reads {line}");
    }
    Ok(())
}

/// Checks a cluster as it is, and after a start with the modes of 0.3.0.
fn check_hidden_also_after_an_upgrade(cluster: &Cluster) -> Result<()> {
    check_hidden(cluster.dir())?;
    cluster.kill_node("n2")?;
    let open = "mkdir before-restore-1 && cp -r state before-restore-1 && { cp -r conf before-restore-1; \
        chmod -R a+rX trine.toml state conf volume before-restore-1 log/agent.log; true; }";
    let opened = Command::new("sh").args(["-c", open]).current_dir(&cluster.node("n2").dir).output()?;
    ensure!(opened.status.success(), "{opened:?}");
    cluster.start_node("n2")?;
    wait_for("n2 to close its files", SOON, || check_hidden(cluster.dir()).map(Some))?;
    cluster.wait_healthy().map(drop)
}

#[test]
fn no_stranger_reads_a_parameter_of_postgres_or_its_replica() -> Result<()> {
    let store = TestStore::create("hidden")?;
    scenario("hidden", &store.options(Options::local()).set("engine.parameters.app.a=hush-file"), |s| {
        s.cluster.trine_ok(&[
            "set",
            "engine.parameters.app.b=hush-set",
            "endpoint.reader_consistency=eventual",
            "--yes",
        ])?;
        wait_restorable(&s.cluster)?;
        s.cluster.trine_ok(&["local", "scale", "1"])?;
        check_hidden_also_after_an_upgrade(&s.cluster)?;
        let mut status = Command::new(trine_tests::cluster::trine_binary()?);
        status.uid(STRANGER).gid(STRANGER).args(["status", "--config"]).arg(s.cluster.config("n1"));
        let said = String::from_utf8(status.output()?.stderr)?;
        ensure!(said.contains("sudo"), "{said}");
        s.cluster.trine_ok(&["local", "scale", "0"]).map(drop)
    });
    Ok(())
}

#[test]
fn no_stranger_reads_a_parameter_of_mariadb() {
    let options = Options::local().set("engine.parameters.report_password=hush-file");
    scenario_on(TestDatabase::Mariadb, "hidden", options, |s| check_hidden_also_after_an_upgrade(&s.cluster));
}

#[test]
fn no_stranger_reads_the_data_of_a_volume() {
    scenario("hidden-volume", &Options::local().volume("postgres"), |s| {
        let primary = s.cluster.node(&s.cluster.primary()?);
        let mut file = fs::File::create(primary.data().join("row"))?;
        std::io::Write::write_all(&mut file, b"hush-row").and_then(|()| file.sync_all())?;
        drop(file);
        check_hidden_also_after_an_upgrade(&s.cluster)
    });
}

#[test]
fn no_stranger_reads_a_parameter_of_a_group_of_one() {
    solo_scenario("hidden-solo", Options::network(), |group| {
        let file = group.store.key_file().with_file_name("settings.toml");
        fs::write(&file, "[engine.parameters]\n'app.a' = 'hush-file'")?;
        let mut instance = group.start_with("n1", &["--config", &file.to_string_lossy()])?;
        group.wait_serving("n1")?;
        check_hidden(&group.dir("n1"))?;
        group.stop(&mut instance)
    });
}

#[test]
fn mysql_keeps_its_passwords() {
    keeps_its_passwords(TestDatabase::Mysql);
}

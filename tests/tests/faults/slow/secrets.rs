//! No password of the cluster reaches a log, and `app` sees no statements of other accounts.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options, scenario, scenario_on, wait_until};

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

mod soak {
    use super::*;

    #[test]
    fn mysql_keeps_its_passwords() {
        keeps_its_passwords(TestDatabase::Mysql);
    }
}

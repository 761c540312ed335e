//! One workload of statements, routines and rights gets the same answers before and after a move into a newer
//! version. The old server is the control, so the workloads name no answers.
//!
//! The lines before `-- workload` are run once by the old server's superuser. Each later one is `SESSION USER
//! DATABASE: STATEMENT`, after a `!` if it must fail. An indented line continues the one before, and a line
//! that begins with `mariadb> ` or `mysql> ` is only for this engine.

use std::collections::BTreeMap;

use super::*;
use crate::sessions::client::Session;

/// The statements for the set-up, and the workload.
fn parts(file: &str, engine: &str) -> Result<[Vec<String>; 2]> {
    let (set_up, workload) = file.split_once("\n-- workload\n").context("no workload")?;
    let (own, other) = (format!("{engine}> "), if engine == "mysql" { "mariadb> " } else { "mysql> " });
    Ok([set_up, workload].map(|part| {
        let part = part.replace("\n ", " ");
        let lines = part.lines().filter(|line| !(line.is_empty() || line.starts_with("--")));
        lines
            .filter(|line| !line.starts_with(other))
            .map(|line| line.trim_start_matches(&own).into())
            .collect()
    }))
}

/// `url` has the places `USER` and `DATABASE`.
fn answers(cluster: &Cluster, url: &str, workload: &[String]) -> Result<Vec<String>> {
    let (mut sessions, mut all) = (BTreeMap::new(), Vec::new());
    for line in workload {
        let (who, statement) = line.trim_start_matches('!').split_once(": ").context(line.clone())?;
        let [name, user, database] = who.split_whitespace().collect::<Vec<_>>()[..] else {
            anyhow::bail!("no session, user and database: {line}")
        };
        let url = url.replace("USER", user).replace("DATABASE", database);
        let session = sessions.remove(name).map_or_else(|| Session::at(cluster, url), Ok);
        let answer = session.and_then(|session| sessions.entry(name).or_insert(session).rows(statement));
        ensure!(answer.is_err() == line.starts_with('!'), "{line}: {answer:?}");
        all.push(match answer {
            Ok(rows) => format!("{rows:?}"),
            Err(error) => match error.downcast_ref::<tokio_postgres::Error>().and_then(|e| e.code()) {
                Some(state) => state.code().to_owned(),
                None => trine_tests::mariadb::code(&error).ok_or(error)?.to_string(),
            },
        });
    }
    Ok(all)
}

/// `close` ends the writes of the old server.
fn compare(
    cluster: &Cluster,
    (options, source, old): (&Options, &str, &str),
    workload: &[String],
    close: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let before = answers(cluster, old, workload).context("on the old server")?;
    cluster.follow(options, &[source])?;
    cluster.wait_site("is_well", true)?;
    ensure!(answers(cluster, old, workload)? == before, "the workload can't be repeated");
    close()?;
    cluster.trine_ok(&["promote", "--wait", "60s"])?;
    cluster.wait_site("stage", ())?;
    cluster.wait_healthy()?;
    let new = old.replace(HOST, "10.77.0.2").replace(":5432", ":6432").replace(":3306", ":6432");
    let after = answers(cluster, &new, workload).context("in the cluster")?;
    let changed: Vec<_> =
        workload.iter().zip(before.iter().zip(&after)).filter(|(_, (a, b))| a != b).collect();
    ensure!(changed.is_empty(), "{changed:#?}");
    Ok(())
}

fn postgres_into(major: u32) -> Result<()> {
    let options = Options::network().set(&format!("engine.bin_dir=/var/cache/trine-postgresql-{major}/bin"));
    let [set_up, workload] = parts(include_str!("same_answers/postgres.sql"), "postgres")?;
    with_source(&options, |cluster, folder| {
        let (source, login) = (plain_postgres(cluster, folder)?, format!("postgres:{SECRET}"));
        let mut admin = Session::at(cluster, postgres_url(&login, "app"))?;
        for statement in &set_up {
            match statement.strip_prefix("\\c ") {
                Some(database) => admin = Session::at(cluster, postgres_url(&login, database))?,
                None => drop(admin.rows(statement)?),
            }
        }
        drop(admin);
        let old = postgres_url("USER:well-known", "DATABASE?sslmode=require");
        compare(cluster, (&options, &source, &old), &workload, || {
            let close = "select format('alter role %I nologin', rolname) from pg_roles \
                where rolcanlogin and not rolsuper";
            let mut admin = Session::at(cluster, postgres_url(&login, "postgres"))?;
            admin.run(close)?.lines().try_for_each(|statement| admin.run(statement).map(drop))
        })
    })
}

fn mysql_into(database: TestDatabase, programs: &str) -> Result<()> {
    let options =
        Options::network().with(database).set(&format!("engine.bin_dir=/var/cache/trine-{programs}"));
    let engine = if database == TestDatabase::Mysql { "mysql" } else { "mariadb" };
    let [set_up, workload] = parts(include_str!("same_answers/mysql.sql"), engine)?;
    with_source(&options, |cluster, folder| {
        let root = plain_mysql(cluster, folder, database, &[])?;
        root.rows("use app")?;
        set_up.iter().try_for_each(|statement| root.rows(statement).map(drop))?;
        let old = format!("mysql://USER:well-known@{HOST}:3306/DATABASE?ssl-mode=required");
        compare(cluster, (&options, &mysql_source(cluster), &old), &workload, || {
            // A function of the workload is a superuser's.
            let switch = if database == TestDatabase::Mysql { "super_read_only" } else { "tx_read_only" };
            root.rows(&format!("set global read_only = on, {switch} = on")).map(drop)
        })
    })
}

#[test]
fn postgres_into_19() -> Result<()> {
    postgres_into(19)
}

#[test]
fn mariadb_10_11_into_11_8() -> Result<()> {
    mysql_into(TestDatabase::Mariadb, "mariadb-11/bin")
}

#[test]
fn mysql_8_0_into_8_4() -> Result<()> {
    mysql_into(TestDatabase::Mysql, "mysql-8.4/quick")
}

#[test]
fn postgres_into_18() -> Result<()> {
    postgres_into(18)
}

#[test]
fn mysql_8_0_into_9() -> Result<()> {
    mysql_into(TestDatabase::Mysql, "mysql/quick")
}

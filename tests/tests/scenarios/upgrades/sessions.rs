//! What a planned restart of the databases or the agents does to sessions.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::wait_event;
use trine_tests::{Options, scenario, wait_until};

use super::under_load::{WITHIN, install_claiming, mariadb_that_claims, programs, refused, starts};
use crate::sessions::application::Application;
use crate::sessions::client::{READER, Session, WRITER, cancel, server_of, sleep_and_cancel_texts};
use crate::sessions::{COUNT, NODES, create_tables};

/// A package of the same series replaces the server's file. Then all sessions must go on.
fn restarts_only_the_databases(database: TestDatabase, folder: &Path, server: &str) {
    let options = Options::network().with(database).set(&format!("engine.bin_dir={}", folder.display()));
    scenario("minor", &options, |s| {
        let (cluster, mut session) = (&s.cluster, create_tables(&s.cluster)?);
        wait_event(cluster, &["feature level 4:"], WITHIN)?;
        let driver = match database {
            TestDatabase::Postgres => ("django", "load.py", "libpq", 1),
            _ => ("connector_pool", "load.py", "sqlalchemy", 5),
        };
        let mut application = Application::start(cluster, driver, &cluster.node("n2").address)?;
        let mut commits = || application.wait_commits_on(&server_of(cluster, &cluster.primary()?)?);
        commits()?;
        let mut clients = Vec::new();
        for node in NODES {
            clients.push(Session::open(cluster, node, WRITER)?.repeat(COUNT.into()));
            clients.push(Session::open(cluster, node, READER)?.repeat("select n from counter".into()));
        }
        let before = cluster.wait_healthy()?;
        fs::write(folder.join(server), fs::read(folder.join(server))?)?;
        // The former primary of MariaDB must not follow a newer one.
        fs::write(folder.join("claim"), r"s/\(Ver 10.11\).[0-9]*/\1.99/")?;
        if database == TestDatabase::Mariadb {
            refused(cluster, &[], "still runs 10.11")?;
            fs::write(folder.join("arguments"), "--version=10.11.99-MariaDB")?;
            wait_until("the standby", WITHIN, || cluster.trine_ok(&["upgrade", "--dry-run"]).map(|_| true))?;
        }
        cluster.trine_ok(&["upgrade", "--yes"])?;
        let after = cluster.wait_healthy()?;
        ensure!(starts(cluster) == [1; 3] && after.epoch == before.epoch + 1);
        ensure!(before.nodes.iter().zip(&after.nodes).all(|(old, new)| old.database_pid != new.database_pid));
        ensure!(cluster.trine_ok(&["upgrade"])?.contains("nothing to upgrade"));
        commits()?;
        clients.iter().try_for_each(|client| client.wait_more("another answer").map(drop))?;
        application.finish(&mut session)
    });
}

#[test]
fn a_minor_version_of_postgres_ends_no_session() -> Result<()> {
    let (folder, real) = (tempfile::tempdir_in("/tmp")?, std::path::PathBuf::from(programs(17)));
    install_claiming(folder.path(), &real, &real.join("postgres"), "")?;
    restarts_only_the_databases(TestDatabase::Postgres, folder.path(), "postgres");
    Ok(())
}

#[test]
fn a_minor_version_of_mariadb_ends_no_session() -> Result<()> {
    restarts_only_the_databases(TestDatabase::Mariadb, mariadb_that_claims("")?.path(), "mariadbd");
    Ok(())
}

#[test]
fn an_agent_restarts_only_after_a_long_statement() {
    scenario("long-statement", &Options::local(), |s| {
        let (cluster, standby) = (&s.cluster, s.cluster.wait_healthy()?.standbys().remove(0));
        let (mut builder, _idle) =
            (Session::open(cluster, &standby, WRITER)?, Session::open(cluster, &standby, WRITER)?);
        let (key, (sleep, cancelled)) = (builder.cancel_key(), sleep_and_cancel_texts(cluster));
        std::thread::scope(|scope| {
            let statement = scope.spawn(|| builder.run(sleep));
            // A younger statement is left to the closing endpoint.
            let age =
                "select 1 from pg_stat_activity where wait_event = 'PgSleep' and now() - query_start > '1 s'";
            wait_until("its first second", WITHIN, || {
                Ok(!cluster.sql(&cluster.primary()?, "app")?.rows(age)?.is_empty())
            })?;
            let change = scope.spawn(|| cluster.trine_ok(&["set", "api.names=['db.test']", "--yes"]));
            let words = format!("{standby} restarts after a statement of app");
            wait_until(&words, WITHIN, || Ok(cluster.trine_ok(&["settings"])?.contains(&words)))?;
            cancel(cluster, &standby, WRITER, key)?;
            let answer = format!("{:?}", statement.join().unwrap());
            ensure!(answer.contains(cancelled), "{answer}");
            change.join().unwrap()
        })?;
        ensure!(starts(cluster) == [2; 3]);
        wait_event(cluster, &[&standby, "2 ended between transactions, 0 cut off"], WITHIN).map(drop)
    });
}

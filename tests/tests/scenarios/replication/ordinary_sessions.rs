//! What ordinary sessions of MariaDB and MySQL must not be able to do to a copy.

use std::time::Duration;

use anyhow::{Result, ensure};
use mysql_async::{ChangeUserOpts, Conn};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::{NodeSession, code, connect, text_rows};
use trine_tests::solo::solo_scenario;
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options, checks, on_both, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(60);
const READ_ONLY: u16 = 1290;

on_both!(no_reader_writes_to_the_log_of_a_standby, no_reader_ends_a_prepared_transaction);

fn run(session: &NodeSession, statements: &str) -> Result<()> {
    statements.split("; ").try_for_each(|statement| session.rows(statement).map(drop))
}

fn instance_of(cluster: &Cluster, node: &str) -> Result<String> {
    let place = cluster.nodes().iter().position(|other| other.name == node);
    Ok(cluster.endpoints()?.instances.swap_remove(place.unwrap()))
}

/// Whether the session is logged. If it is not, it runs what a read-only database would log.
async fn is_logged(session: &mut Conn) -> Result<bool> {
    if text_rows(session, "select @@sql_log_bin + 0").await? == [[Some("1".to_owned())]] {
        return Ok(true);
    }
    text_rows(session, "create temporary table app.report (id int)").await?;
    text_rows(session, "analyze table app.report").await.map(|_| false)
}

/// Whether a session is logged after its login, two resets, and a change to `user`.
fn logged(cluster: &Cluster, uri: String, user: &'static str) -> Result<Vec<bool>> {
    cluster.as_client(async move |_| {
        let mut session = connect(&uri, SOON).await?;
        let mut found = vec![is_logged(&mut session).await?];
        for _ in 0..2 {
            session.reset().await?;
            found.push(is_logged(&mut session).await?);
        }
        let other = ChangeUserOpts::new().with_user(Some(user.into())).with_pass(Some("pw".into()));
        session.change_user(other).await?;
        found.push(is_logged(&mut session).await?);
        Ok(found)
    })
}

fn no_reader_writes_to_the_log_of_a_standby(database: TestDatabase) {
    let options = Options::local().set("engine.parameters.init_connect='set @own = 1'");
    scenario_on(database, "unlogged", options, |s| {
        let (cluster, status) = (&s.cluster, s.cluster.wait_healthy()?);
        let (primary, standbys) = (cluster.primary()?, status.standbys());
        let (session, is_mysql) = (NodeSession::of(cluster, &primary)?, database == TestDatabase::Mysql);
        // The database runs no `init_connect` for this user.
        let right = if is_mysql { "connection_admin" } else { "connection admin" };
        run(&session, "create user watch identified by 'pw'; grant all on app.* to watch")?;
        if !is_mysql {
            run(&session, "create user boss identified by 'pw'; create role top; grant all on *.* to top")?;
            run(&session, "grant top to boss; set default role top for boss")?;
        }
        run(&session, &format!("grant {right} on *.* to watch; create table app.last (a int primary key)"))?;
        for standby in &standbys {
            wait_until("the users", SOON, || {
                run(&NodeSession::of(cluster, standby)?, "desc app.last").map(|()| true)
            })?;
        }
        let (reader, instance) = (cluster.endpoints()?.reader, instance_of(cluster, &standbys[0])?);
        let of_watch = format!("mysql://watch:pw@{}", instance.rsplit_once('@').unwrap().1);
        for uri in [reader, instance.clone(), of_watch] {
            let found = logged(cluster, uri.clone(), "watch")?;
            ensure!(found == [false; 4], "{uri}: {found:?}");
        }
        ensure!(logged(cluster, instance_of(cluster, &primary)?, "watch")? == [true; 4]);
        // What a superuser writes to a standby must be noticed.
        ensure!(is_mysql || logged(cluster, instance.clone(), "boss")? == [false, false, false, true]);

        // This standby's database starts again, and has no primary to follow.
        let old = cluster.database(&standbys[0])?;
        cluster.trine_ok(&["pause", "--reason", "a test"])?;
        cluster.kill_node(&primary)?;
        cluster.signal(old, rustix::process::Signal::KILL)?;
        let local = || NodeSession::of(cluster, &standbys[0]);
        wait_until("the init_connect of a standby", SOON, || {
            Ok(cluster.database(&standbys[0])? != old
                && local()?.value("select @@global.init_connect")?.contains("begin_session"))
        })?;
        cluster.start_node(&primary)?;
        wait_until("a resume", SOON, || cluster.trine_ok(&["resume"]).map(|_| true))?;
        checks::not_rebuilt(cluster)
    });
}

/// A transaction manager that recovers at the wrong endpoint.
fn no_reader_ends_a_prepared_transaction(database: TestDatabase) {
    scenario_on(database, "xa-reader", Options::local(), |s| {
        let (cluster, standby) = (&s.cluster, s.cluster.wait_healthy()?.standbys().remove(0));
        let (primary, local) = (cluster.primary()?, NodeSession::of(cluster, &standby)?);
        let session = NodeSession::of(cluster, &primary)?;
        run(&session, "create table app.t (a int primary key)")?;
        run(&session, "xa start 'x'; insert into app.t values (1); xa end 'x'; xa prepare 'x'")?;
        wait_until("the prepared transaction", SOON, || Ok(local.rows("xa recover")?.len() == 1))?;
        let (reader, writer) = (instance_of(cluster, &standby)?, instance_of(cluster, &primary)?);
        cluster.as_client(async move |_| {
            let (mut reader, mut writer) = (connect(&reader, SOON).await?, connect(&writer, SOON).await?);
            for statement in ["xa rollback 'x'", "do 0; XA COMMIT 'x'", "xa start 'y'"] {
                let error = text_rows(&mut reader, statement).await.err();
                ensure!(error.as_ref().and_then(code) == Some(READ_ONLY), "{statement}: {error:?}");
            }
            ensure!(text_rows(&mut reader, "xa recover").await?.len() == 1);
            let error = text_rows(&mut writer, "create procedure p() xa rollback 'x'").await.err();
            ensure!(error.as_ref().and_then(code) == Some(1674), "{error:?}");
            for statement in ["xa start 'y'", "insert into t values (2)", "xa end 'y'", "xa prepare 'y'"] {
                text_rows(&mut writer, statement).await?;
            }
            text_rows(&mut writer, "xa commit 'y'").await.map(drop)
        })?;
        session.rows("xa commit 'x'")?;
        wait_until("both rows", SOON, || Ok(local.value("select count(*) from app.t")? == "2"))?;
        checks::not_rebuilt(cluster)
    });
}

#[test]
fn a_group_of_one_keeps_an_account_for_localhost_off_the_network() {
    solo_scenario("solo-hosts", Options::network().with(TestDatabase::Mariadb), |group| {
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        let dir = group.dir("n1").join("node");
        let password = SecretsFile::read(&dir)?.superuser_password;
        let session = NodeSession::open(&dir.join("run/db/mysqld.sock"), "trine", Some(password))?;
        for (user, host, expected) in [("web", "%", None), ("dba", "localhost", Some(1045))] {
            session.rows(&format!("grant all on app.* to {user}@'{host}' identified by 'pw'"))?;
            let all = group.writers("n1")?;
            let uri = format!("mysql://{user}:pw@{}", all.split(['@', ',']).nth(1).unwrap());
            let login = async move || Ok(connect(&uri, SOON).await.err());
            let error = group.machines.client_namespace().block_on(login)?;
            ensure!(error.as_ref().map(code) == expected.map(Some), "{user}: {error:?}");
        }
        group.stop(&mut instance)
    });
}

//! The endpoints of MariaDB and MySQL behave like one server: cancels, and logins with RSA.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use mysql_async::{ChangeUserOpts, Conn};
use trine_tests::cluster::{TestDatabase, mysql_folder};
use trine_tests::mariadb::{NodeSession, code, connect, rows};
use trine_tests::{Cluster, Options, on_both, scenario_on, wait_until};

const LONG: Duration = Duration::from_secs(60);

on_both!(cancels_and_logins_work_on_every_node);

fn uri(user: &str, node: u8, port: u16) -> String {
    format!("mysql://{user}:a-password-longer-than-the-nonce@127.0.0.{node}:{port}")
}

async fn error_of(conn: &mut Conn, statement: &str) -> Option<u16> {
    rows::<u8>(conn, statement).await.err().map(|error| code(&error).unwrap_or(0))
}

/// Cancels a statement on each of the reader endpoint's `databases`, through the endpoint `other`.
pub(crate) async fn cancel_everywhere(reader: &str, other: &str, databases: usize) -> Result<()> {
    let (mut servers, mut sleepers) = (BTreeSet::new(), Vec::new());
    while servers.len() < databases || sleepers.len() < 6 {
        ensure!(sleepers.len() < 200, "the sessions are only on {servers:?}");
        let mut conn = connect(reader, LONG).await?;
        let (id, server) = rows::<(u32, u64)>(&mut conn, "select connection_id(), @@server_id").await?[0];
        ensure!(id == conn.id(), "{id} is not the number of the greeting");
        servers.insert(server);
        let sleep = async move {
            error_of(&mut conn, "select sleep(600)").await;
            conn
        };
        sleepers.push((id, tokio::spawn(sleep)));
    }
    let mut killer = connect(other, LONG).await?;
    for (id, sleeper) in sleepers {
        ensure!(!sleeper.is_finished(), "another session's cancel has ended {id}");
        // The statement may not have begun yet.
        for attempt in (0..).take_while(|_| !sleeper.is_finished()) {
            ensure!(attempt < 600, "the statement of {id} goes on");
            rows::<u8>(&mut killer, &format!("kill query {id}")).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let mut conn = sleeper.await?;
        rows::<u8>(&mut conn, "select 1").await?;
        rows::<u8>(&mut killer, &format!("kill {id}")).await?;
        ensure!(error_of(&mut conn, "select 1").await.is_some(), "the session {id} goes on");
    }
    Ok(())
}

async fn only_the_owner_and_administrators_kill() -> Result<()> {
    let mut target = connect(&uri("shop", 1, 6433), LONG).await?;
    let kill = format!("kill query {}", target.id());
    let mut killer = connect(&uri("boss", 2, 6433), LONG).await?;
    ensure!(error_of(&mut killer, &kill).await.is_none());
    killer.change_user(ChangeUserOpts::new().with_user(Some("guest".into()))).await?;
    ensure!(error_of(&mut killer, &kill).await == Some(1095));
    // A database's own number counts only in a session that has listed this database's processes.
    let own = rows::<u32>(&mut target, "select connection_id() + 0").await?[0];
    let kill = format!("kill query {own}");
    ensure!(error_of(&mut target, &kill).await == Some(1094));
    rows::<u32>(&mut target, "select id from information_schema.processlist").await?;
    ensure!(error_of(&mut target, &kill).await == Some(1317));
    Ok(())
}

/// No database has seen the passwords of these users.
fn first_logins_work(cluster: &Cluster) -> Result<()> {
    for (user, tls) in [("fresh", "DISABLED"), ("old", "DISABLED"), ("old", "REQUIRED")] {
        for (password, answer) in [("wrong", "Access denied"), ("right", "42")] {
            let mut client = cluster.client_namespace().command(mysql_folder().join("bin/mysql").as_os_str());
            client.args(["--no-defaults", "-h127.0.0.2", "-P6432", "--get-server-public-key", "-u", user]);
            client.args([&format!("-p{password}"), &format!("--ssl-mode={tls}"), "-Ne", "select 42"]);
            let said = format!("{:?}", client.output()?);
            ensure!(said.contains(answer), "{user}, {tls}, {password}: {said}");
        }
    }
    Ok(())
}

fn cancels_and_logins_work_on_every_node(database: TestDatabase) {
    scenario_on(database, "one-server", Options::local(), |s| {
        let cluster = &s.cluster;
        let root = NodeSession::of(cluster, &cluster.primary()?)?;
        if database == TestDatabase::Mysql {
            root.rows("create user fresh identified by 'right'")?;
            root.rows("create user old identified with sha256_password by 'right'")?;
            first_logins_work(cluster)?;
        }
        for user in ["shop", "guest", "boss"] {
            root.rows(&format!("create user {user} identified by 'a-password-longer-than-the-nonce'"))?;
        }
        root.rows("grant super on *.* to boss; create database done")?;
        for node in cluster.nodes() {
            let there = NodeSession::of(cluster, &node.name)?;
            wait_until("the users on each node", LONG, || Ok(there.rows("use done").is_ok()))?;
        }
        let (mut servers, mut open) = (BTreeSet::new(), Vec::new());
        wait_until("both standbys behind the reader endpoint", LONG, || {
            let mut session = super::client::Session::at(cluster, uri("shop", 2, 6433))?;
            servers.extend(session.rows("select @@server_id from dual where @@read_only")?);
            // A node prefers its own standby while that is not the busier one.
            open.push(session);
            Ok(servers.len() == 2)
        })?;
        drop(open);
        cluster.client_namespace().block_on(async || {
            cancel_everywhere(&uri("shop", 2, 6433), &uri("shop", 3, 6433), 2).await?;
            only_the_owner_and_administrators_kill().await.context("the rights to kill")
        })
    });
}

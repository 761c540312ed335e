//! A second application: its users, its database and its extensions.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use mysql_async::prelude::Queryable;
use serde_json::Value;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, Options, on_both, scenario, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(60);
/// Every character that SQL or a URI gives a meaning.
const ODD: &str = "Ö'\"`\\%_ ;@/$$";

/// Runs statements as a client.
fn run(cluster: &Cluster, uri: &str, sql: &str) -> Result<()> {
    let (uri, sql) = (uri.to_owned(), sql.to_owned());
    cluster.client_namespace().block_on(async move || {
        if uri.starts_with("mysql") {
            let mut session = mysql_async::Conn::from_url(format!("{uri}?prefer_socket=false")).await?;
            return Ok(session.query_drop(sql).await?);
        }
        let (client, connection) = tokio_postgres::connect(&uri, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        Ok(client.batch_execute(&sql).await?)
    })
}

fn fails<T>(outcome: Result<T>, why: &str) -> Result<()> {
    let error = format!("{:#}", outcome.err().with_context(|| format!("no error says {why:?}"))?);
    ensure!(error.contains(why), "{error}");
    Ok(())
}

/// Runs a command, and returns the writer's URI that it prints.
fn uri_from(cluster: &Cluster, command: &[&str]) -> Result<String> {
    let outcome: Value = serde_json::from_str(&cluster.trine_ok(&[command, &["--json"]].concat())?)?;
    Ok(outcome.pointer("/uris/writer").and_then(Value::as_str).context("no URI")?.to_owned())
}

/// Expects a privileged user `boss`. Returns the URI of an owner.
fn set_up_and_use(cluster: &Cluster) -> Result<String> {
    let trine = |command: &[&str]| cluster.trine_ok(command);
    trine(&["database", "create", "s_op", "--dry-run"])?;
    let owner = uri_from(cluster, &["database", "create", "s_op"])?;
    run(cluster, &owner, "create table early (id serial primary key, n int)")?;
    let reader = uri_from(cluster, &["user", "create", "reports", "--database", "s_op", "--read-only"])?;
    let writer = uri_from(cluster, &["user", "create", "web", "--database", "s_op"])?;
    run(cluster, &owner, "create table late (id serial primary key, n int)")?;
    let file = cluster.dir().join("password");
    std::fs::write(&file, ODD)?;
    let odd = uri_from(cluster, &["user", "create", ODD, "--password-file", &file.to_string_lossy()])?;
    trine(&["database", "create", ODD, "--owner", ODD])?;
    trine(&["database", "create", "shop", "--owner", ODD])?;

    trine(&["switchover"])?;
    cluster.wait_healthy()?;
    run(cluster, &odd, "create table t (id int primary key)")?;
    for table in ["early", "late"] {
        let insert = format!("insert into {table} (n) values (1)");
        run(cluster, &writer, &insert)?;
        run(cluster, &reader, &format!("select * from {table}"))?;
        let lift = if reader.starts_with("mysql") { "" } else { "set transaction read write;" };
        fails(run(cluster, &reader, &format!("{lift}{insert}")), "denied")?;
    }
    fails(run(cluster, &writer, "create table t (id int)"), "denied")?;
    // As a pattern, s_op would match shop.
    for other in ["/app", "/shop"] {
        let (server, _) = owner.rsplit_once('/').context("no database")?;
        fails(run(cluster, &format!("{server}{other}"), "select 1"), "denied")?;
    }

    let renewed = uri_from(cluster, &["user", "password", "web"])?;
    run(cluster, &renewed, "select * from late")?;
    fails(run(cluster, &writer, "select 1"), "password")?;
    fails(trine(&["user", "password", "boss"]), "more than an application's user")?;
    fails(trine(&["user", "password", "trine_admin"]), "reserved")?;
    fails(trine(&["user", "drop", ODD, "--yes"]), "owns the database")?;
    fails(trine(&["database", "drop", ODD]), "needs a confirmation")?;
    for (kind, name) in [("database", ODD), ("database", "shop"), ("user", ODD), ("user", "web")] {
        trine(&[kind, "drop", name, "--yes"])?;
    }
    let users = trine(&["user", "list"])?;
    ensure!(users.contains("s_op (read-only)") && !users.contains("web") && !users.contains('Ö'), "{users}");
    wait_until("an event with its actor", SOON, || {
        let is_drop = |event: &Value| event.to_string().contains("the user web is dropped");
        Ok(cluster.events()?.iter().any(|event| is_drop(event) && event.pointer("/actor/name").is_some()))
    })?;
    Ok(owner)
}

#[test]
fn postgres_serves_a_second_application() {
    let options = Options::local().set(r#"engine.allowed_extensions=["pg_buffercache", "absent"]"#);
    scenario("applications", &options, |s| {
        let cluster = &s.cluster;
        cluster.wait_healthy()?;
        cluster
            .sql(&cluster.primary()?, "app")?
            .rows("create user boss in role pg_execute_server_program")?;
        let owner = set_up_and_use(cluster)?;

        let create = |name| run(cluster, &owner, &format!("create extension {name}; drop extension {name}"));
        create("hstore")?;
        fails(create("pgrowlocks"), "permission denied")?;
        let findings = String::from_utf8(cluster.trine(&["doctor", "--json"])?.stdout)?;
        // Before version 18, only Debian's builds can have such a list.
        let sql = cluster.sql(&cluster.primary()?, "app")?;
        let settings = "select name from pg_settings where name ~ '^extension_(control_path|destdir)$'";
        if sql.rows(settings)?.is_empty() {
            ensure!(findings.contains("has neither extension_control_path"), "{findings}");
            return fails(create("pg_buffercache"), "permission denied");
        }
        create("pg_buffercache")?;
        ensure!(findings.contains("absent is not installed"), "{findings}");
        cluster.trine_ok(&["set", r#"engine.allowed_extensions=["pgrowlocks"]"#, "--yes"])?;
        wait_until("the new list", SOON, || Ok(create("pgrowlocks").is_ok()))?;
        fails(create("pg_buffercache"), "permission denied")?;
        cluster.trine_ok(&["set", "engine.allowed_extensions=[]", "--yes"])?;
        wait_until("the empty list", SOON, || Ok(fails(create("pgrowlocks"), "permission denied").is_ok()))?;
        Ok(())
    });
}

fn serves_a_second_application(database: TestDatabase) {
    scenario_on(database, "applications", Options::local(), |s| {
        let sql = NodeSession::of(&s.cluster, &s.cluster.primary()?)?;
        sql.rows("create user boss identified by 'boss'")?;
        sql.rows("grant file on *.* to boss")?;
        drop(sql);
        set_up_and_use(&s.cluster)?;
        // The standbys have applied all of it.
        s.cluster.trine_ok(&["verify"]).map(drop)
    });
}

on_both!(serves_a_second_application);

//! What `trine doctor` finds in real databases, and what it reports if it can't examine a node.

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Options, Scenario, scenario};

/// The part of `trine doctor --json` that the tests read.
#[derive(Debug, Deserialize)]
struct Findings {
    findings: Vec<Finding>,
    examined: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    severity: String,
    what: String,
    nodes: Vec<String>,
    places: Vec<String>,
}

fn examine(s: &Scenario) -> Result<Findings> {
    let text = s.cluster.trine_ok(&["doctor", "--json"])?;
    let mut found: Findings = serde_json::from_str(&text).with_context(|| text.clone())?;
    // The free space of this machine's disk does not depend on the tests, so this finding is ignored.
    found.findings.retain(|f| f.what != "little free space on a disk" && !f.what.ends_with("(disk-filling)"));
    for what in ["the cluster has no backups", "the cluster has no notifications"] {
        let at = found.findings.iter().position(|f| f.what == what && f.severity == "note");
        found.findings.remove(at.with_context(|| format!("doctor does not say that {what}"))?);
    }
    Ok(found)
}

/// `trine check` knows the ports and the files of a running node as its own.
fn check_running(s: &Scenario) -> Result<()> {
    let done = s.cluster.command().args(["check", "--config"]).arg(s.cluster.config("n1")).output()?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stdout));
    Ok(())
}

/// Checks that a finding names this place on this node, and has this severity.
fn must_name(found: &Findings, severity: &str, place: &str, node: &str) -> Result<()> {
    let is_it =
        |f: &&Finding| f.places.iter().any(|p| p.contains(place)) && f.nodes.iter().any(|n| n == node);
    let it = found
        .findings
        .iter()
        .find(is_it)
        .with_context(|| format!("{place} on {node} is not named: {found:?}"))?;
    ensure!(it.severity == severity, "{place} on {node} is a {}", it.severity);
    Ok(())
}

/// Prints the findings as a person sees them.
fn show(s: &Scenario) -> Result<()> {
    let text = s.cluster.trine_ok(&["doctor"])?;
    println!("{text}");
    ensure!(text.lines().all(|l| l.chars().count() <= 80), "a line is longer than 80 columns");
    Ok(())
}

fn tables_and_settings(database: TestDatabase) {
    let name = if database == TestDatabase::Mysql { "y-doctor" } else { "m-doctor" };
    scenario(name, &Options::local().with(database), |s| {
        let status = s.cluster.wait_healthy()?;
        s.writer()?.wait_acked(50)?;
        check_running(s)?;
        let found = examine(s)?;
        ensure!(found.findings.is_empty(), "a new cluster is in order: {found:?}");
        ensure!(found.examined.len() == 3, "not every node was asked: {found:?}");
        let (primary, standby) = (s.cluster.primary()?, status.standbys()[0].clone());
        let (writes, reads) =
            (NodeSession::of(&s.cluster, &primary)?, NodeSession::of(&s.cluster, &standby)?);
        for statement in [
            "create table app.keyless (a int)",
            "create table app.unique_key (a int not null unique)",
            "create table app.old (a int primary key) engine = MyISAM",
            "create event app.nightly on schedule every 1 day disable on slave do select 1",
            "create user dba@'%' identified by 'a-password'",
            "grant super on *.* to dba@'%'",
        ] {
            writes.rows(statement)?;
        }
        writes.rows("create table app.gone (a int primary key) engine = MEMORY")?;
        reads.rows("set global sync_binlog = 0")?;
        for statement in [
            "xa start 'left-open'",
            "insert into app.unique_key values (1)",
            "xa end 'left-open'",
            "xa prepare 'left-open'",
        ] {
            writes.rows(statement)?;
        }
        let found = examine(s)?;
        writes.rows("xa rollback 'left-open'")?;
        must_name(&found, "warning", "left-open", &primary)?;
        for place in ["app.keyless", "app.gone", "app.old (MyISAM)", "app.nightly"] {
            must_name(&found, "warning", place, &primary)?;
        }
        must_name(&found, "warning", "sync_binlog", &standby)?;
        must_name(&found, "note", "'dba'@'%'", &primary)?;
        let all = format!("{found:?}");
        ensure!(
            !all.contains("unique_key") && !all.contains("trine.epoch"),
            "what is in order is named: {all}"
        );
        ensure!(found.findings.len() == 7, "{found:#?}");
        show(s)?;
        reads.rows("set global sync_binlog = 1")?;
        writes.rows("drop table if exists app.keyless, app.gone, app.old, app.unique_key")?;
        writes.rows("drop event app.nightly")?;
        // A node that is down is reported, and the other nodes are examined anyway.
        s.cluster.kill_node(&standby)?;
        let found = examine(s)?;
        must_name(&found, "warning", "", &standby)?;
        ensure!(found.examined.len() == 2, "{found:?}");
        show(s)?;
        s.cluster.start_node(&standby)
    });
}

#[test]
fn mariadb() {
    tables_and_settings(TestDatabase::Mariadb);
}

#[test]
fn postgres() {
    scenario("doctor", &Options::local(), |s| {
        let status = s.cluster.wait_healthy()?;
        s.writer()?.wait_acked(50)?;
        check_running(s)?;
        let found = examine(s)?;
        ensure!(found.findings.is_empty(), "a new cluster is in order: {found:?}");
        ensure!(found.examined.len() == 3, "not every node was asked: {found:?}");
        let (primary, standby) = (s.cluster.primary()?, status.standbys()[0].clone());
        let sql = s.cluster.sql(&primary, "app")?;
        sql.rows("create unlogged table public.scratch as select 1")?;
        sql.rows("alter role app set synchronous_commit = off")?;
        sql.rows("select pg_create_physical_replication_slot('tool')")?;
        s.cluster.sql(&standby, "postgres")?.rows("alter system set wal_receiver_status_interval = '2s'")?;
        s.cluster.sql(&standby, "postgres")?.rows("alter system set max_files_per_process = 900")?;
        s.cluster.sql(&standby, "postgres")?.rows("select pg_reload_conf()")?;
        let found = examine(s)?;
        must_name(&found, "note", "app.public.scratch", &primary)?;
        must_name(&found, "warning", "role app (synchronous_commit = off)", &primary)?;
        must_name(&found, "warning", "wal_receiver_status_interval", &standby)?;
        must_name(&found, "note", "tool (physical)", &primary)?;
        must_name(&found, "note", "max_files_per_process", &standby)?;
        ensure!(found.findings.len() == 6, "{found:#?}");
        show(s)?;
        sql.rows("select pg_drop_replication_slot('tool')")?;
        sql.rows("alter role app reset synchronous_commit")?;
        sql.rows("drop table public.scratch").map(drop)
    });
}

#[test]
fn mysql() {
    tables_and_settings(TestDatabase::Mysql);
}

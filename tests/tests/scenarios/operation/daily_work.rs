//! What an operator does every day, from a machine that has only a token.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::cluster::TestDatabase;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, Scenario, chain, scenario, wait_until};

use crate::sessions::client::{LONG, Session, WRITER};
use crate::sessions::drivers::is_postgres;
use crate::sessions::{NODES, in_turn};

fn fails_with(cluster: &Cluster, arguments: &[&str], code: i32, words: &str) -> Result<()> {
    let output = cluster.trine(arguments)?;
    let said = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(output.status.code() == Some(code) && said.contains(words), "{arguments:?}: {output:?}");
    Ok(())
}

/// Returns the file of a new token.
fn token(cluster: &Cluster, role: &str) -> Result<String> {
    let file = cluster.dir().join(role);
    std::fs::write(&file, cluster.trine_ok(&["token", "create", role, "--role", role])?)?;
    Ok(file.to_string_lossy().into_owned())
}

fn logs_are_read_and_followed(s: &Scenario) -> Result<()> {
    let (cluster, [primary, standby, _]) = (&s.cluster, in_turn(&s.cluster)?);
    cluster.query_only(&[standby]);
    ensure!(
        cluster.trine_ok(&["logs", primary, "--agent", "--grep", "THE AGENT RUNS"])?.lines().count() == 1
    );
    ensure!(cluster.trine_ok(&["logs", standby, "-n", "2"])?.lines().count() == 2);
    fails_with(cluster, &["logs", "n9"], 2, "n9")?;
    fails_with(cluster, &["logs", "--token-file", &token(cluster, "operator")?], 1, "admin")?;

    let mut follow = cluster.api_command(&["logs", "--follow", "--grep", "needle"])?;
    let mut follower = follow.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(follower.stdout.take().context("no output")?).lines();
    let log = cluster.node(primary).dir.join("log/database.log");
    let mut log = std::fs::File::options().append(true).open(log)?;
    let read = ["one", "two"].into_iter().try_for_each(|word| {
        std::io::Write::write_all(&mut log, format!("hay\nneedle {word} \x1b[2J\n").as_bytes())?;
        let line = lines.next().context("the command has ended")??;
        ensure!(line == format!("needle {word} \\u001b[2J"), "{line}");
        Ok(())
    });
    follower.kill()?;
    follower.wait()?;
    cluster.query_only(&[]);
    read
}

fn databases_restart_in_turn(s: &Scenario) -> Result<()> {
    let (cluster, [_, standby, _]) = (&s.cluster, in_turn(&s.cluster)?);
    let pids = || NODES.map(|node| (cluster.agent(node).ok(), cluster.database(node).ok()));
    let (before, epoch) = (pids(), cluster.status()?.epoch);
    s.light_writer()?;
    cluster.trine_ok(&["reboot", standby])?;
    let after = pids();
    for ((node, old), new) in NODES.iter().zip(before).zip(after) {
        ensure!(old.0 == new.0 && (old.1 != new.1) == (*node == standby), "{before:?}, then {after:?}");
    }
    ensure!(cluster.wait_healthy()?.epoch == epoch);
    cluster.trine_ok(&["restart", "--all"])?;
    ensure!(cluster.wait_healthy()?.epoch == epoch + 1);
    let last = pids();
    ensure!(
        after.iter().zip(last).all(|(old, new)| old.0 == new.0 && old.1 != new.1),
        "{after:?}, then {last:?}"
    );

    // Two standbys come before the primary.
    let order = cluster.api_command(&["restart", "--all"])?.stderr(Stdio::piped()).spawn()?;
    wait_until("the cancellation", LONG, || cluster.trine_ok(&["cancel"]).map(|_| true))?;
    let said = String::from_utf8(order.wait_with_output()?.stderr)?;
    ensure!(said.contains("has not restarted") && cluster.wait_healthy()?.epoch == epoch + 1, "{said}");

    // The gate keeps the last standby.
    let [_, standby, lost] = in_turn(cluster)?;
    cluster.kill_node(lost)?;
    cluster.wait_status("one standby", LONG, |status| status.sync.standbys.len() == 1)?;
    fails_with(cluster, &["restart", standby], 3, lost)?;
    cluster.start_node(lost)
}

fn a_backup_is_held_released_and_deleted(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    wait_restorable(cluster)?;
    cluster.trine_ok(&["snapshot", "create", "--name", "precious"])?;
    wait_until("the hold", LONG, || {
        cluster.trine_ok(&["store", "hold", "add", "audit", "--to", "name:precious"]).map(|_| true)
    })?;
    ensure!(cluster.trine_ok(&["backup", "list"])?.contains("the hold audit keeps"));
    fails_with(cluster, &["backup", "delete", "precious", "--yes"], 3, "audit")?;
    fails_with(cluster, &["store", "hold", "remove", "audit"], 3, "--yes")?;
    let operator = cluster.dir().join("operator").to_string_lossy().into_owned();
    fails_with(
        cluster,
        &["store", "hold", "remove", "audit", "--yes", "--token-file", &operator],
        1,
        "admin",
    )?;
    cluster.trine_ok(&["store", "hold", "remove", "audit", "--yes"])?;
    cluster.trine_ok(&["backup", "delete", "precious", "--yes"])?;
    let list: Value = serde_json::from_str(&cluster.trine_ok(&["backup", "list", "--json"])?)?;
    ensure!(list["holds"] == Value::Array(Vec::new()) && !list.to_string().contains("precious"), "{list}");
    Ok(())
}

fn an_idle_blocker_is_shown(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let lock =
        if is_postgres(cluster) { "select pg_advisory_lock(7)" } else { "select get_lock('seven', 600)" };
    let mut holder = Session::open(cluster, "n1", WRITER)?;
    let id = holder.run(if is_postgres(cluster) {
        "select pg_backend_pid()"
    } else {
        "select connection_id()"
    })?;
    holder.run(lock)?;
    let waiter = Session::open(cluster, "n2", WRITER)?.repeat(lock.to_owned());
    let name = format!("{}/{id} ", cluster.primary()?);
    wait_until("the holder's row", LONG, || {
        let top = cluster.trine_ok(&["top"])?;
        ensure!(top.lines().any(|line| line.starts_with(&name) && line.contains(" idle ")), "{top}");
        Ok(true)
    })?;
    cluster.trine_ok(&["top", "--end", name.trim()])?;
    waiter.wait_more("the lock").map(drop)
}

fn a_database_gets_its_locale(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let (locale, query) = match is_postgres(cluster) {
        true => ("C", "select datcollate || datctype from pg_database where datname = 'synapse'"),
        false => (
            "utf8mb4_bin",
            "select repeat(default_collation_name, 2) from information_schema.schemata \
             where schema_name = 'synapse'",
        ),
    };
    fails_with(
        cluster,
        &["database", "create", "synapse", "--locale", "xx_XX.UTF-8"],
        1,
        "nothing was changed",
    )?;
    fails_with(cluster, &["database", "create", "synapse", "--locale", "C' --"], 2, "can't be a locale")?;
    ensure!(!cluster.trine_ok(&["user", "list"])?.contains("synapse"));
    cluster.trine_ok(&["database", "create", "synapse", "--owner", "app", "--locale", locale])?;
    ensure!(Session::open(cluster, "n1", WRITER)?.run(query)? == locale.repeat(2));
    Ok(())
}

fn daily_work(database: TestDatabase, name: &str) -> Result<()> {
    let store = TestStore::create(name)?;
    scenario(name, &store.options(Options::network().with(database)), |s| {
        chain!(s: logs_are_read_and_followed, an_idle_blocker_is_shown, a_database_gets_its_locale,
            a_backup_is_held_released_and_deleted, databases_restart_in_turn)
    });
    Ok(())
}

#[test]
fn postgres() -> Result<()> {
    daily_work(TestDatabase::Postgres, "daily")
}

#[test]
fn mariadb() -> Result<()> {
    daily_work(TestDatabase::Mariadb, "m-daily")
}

#[test]
fn mysql() -> Result<()> {
    daily_work(TestDatabase::Mysql, "y-daily")
}

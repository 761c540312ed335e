//! Failovers while standbys still apply their log.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, Options, on_both, scenario, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(90);

on_both!(
    the_table_is_named_and_the_copy_that_differs_is_passed_over,
    a_slow_standby_acknowledges_at_once,
    a_cut_transaction_is_received_anew,
    commits_after_a_cut_transaction_survive_a_crash
);

/// Waits until the status advises to wait, and says these words about `node`.
fn is_called_waiting(cluster: &Cluster, node: &str, words: &str) -> Result<()> {
    cluster.wait_status("the advice to wait", Duration::from_secs(30), |status| {
        let problem = status.node(node).and_then(|node| node.problem.as_ref());
        status.alarms.iter().any(|alarm| alarm.contains("still apply their log"))
            && problem.is_some_and(|problem| problem.contains(words))
    })?;
    let said = format!("{:?} {:?}", cluster.trine(&["failover"])?, cluster.trine(&["status"])?);
    ensure!(!["data-loss", "safely", "history"].iter().any(|word| said.contains(word)), "{said}");
    Ok(())
}

fn release_applier(cluster: &Cluster, node: &str) -> Result<()> {
    let release = || NodeSession::of(cluster, node)?.rows("set global max_connect_errors = 77");
    wait_until("the applier to be released", SOON, || Ok(release().is_ok()))
}

fn the_table_is_named_and_the_copy_that_differs_is_passed_over(database: TestDatabase) {
    scenario_on(database, "slow-apply", Options::local(), |s| {
        let cluster = &s.cluster;
        let (status, lost) = (cluster.wait_healthy()?, cluster.primary()?);
        let standbys = status.standbys();
        let session = NodeSession::of(cluster, &lost)?;
        // A fresh clone would be no witness. And without the pause, an outvoted copy is rebuilt at once.
        wait_until("equal copies", SOON, || cluster.trine_ok(&["verify"]).map(|_| true))?;
        cluster.trine_ok(&["pause", "--reason", "a test"])?;
        let own = session.value("select @@server_id")?;
        let odd = NodeSession::of(cluster, &standbys[0])?.value("select @@server_id")?;
        for statement in [
            "create table app.odd (i int primary key)",
            "create table app.slow (i int)",
            "insert into app.slow values (1), (2)",
            // On a standby, the second row takes until the test changes a setting.
            &format!(
                "create function app.held(i int) returns int begin while i = 2 and @@global.server_id <> \
                 {own} and @@global.max_connect_errors <> 77 do do sleep(0.1); end while; return i + 2; end"
            ),
            "set session binlog_format = statement",
            &format!("insert into app.odd values (@@global.server_id = {odd})"),
        ] {
            session.rows(statement)?;
        }
        let said = format!("{:?}", cluster.trine(&["verify"])?);
        ensure!(said.contains(&format!("differs on {}: its copy is rebuilt", standbys[0])), "{said}");
        cluster.wait_status("the verdict", SOON, |now| {
            let problem = now.node(&standbys[0]).and_then(|node| node.problem.as_ref());
            problem.is_some_and(|text| text.contains("its copy is damaged"))
        })?;
        session.rows("update app.slow set i = app.held(i)")?;
        for standby in &standbys {
            let session = NodeSession::of(cluster, standby)?;
            let sleeps = "select count(*) from information_schema.processlist where state = 'User sleep'";
            wait_until("the applier to be held", SOON, || Ok(session.value(sleeps)? == "1"))?;
        }
        cluster.kill_node(&lost)?;
        is_called_waiting(cluster, &standbys[1], "(table app.slow, rows changed so far: ")?;
        release_applier(cluster, &standbys[0])?;
        let sealed = format!("sealed epoch={}", status.epoch + 1);
        wait_until("the seal of the copy that differs", SOON, || {
            Ok(cluster.node(&standbys[0]).agent_log().contains(&sealed))
        })?;
        release_applier(cluster, &standbys[1])?;
        let primary = cluster.wait_new_primary(status.epoch)?.primary;
        ensure!(primary.as_ref() == standbys.get(1), "{primary:?} is elected");

        cluster.trine_ok(&["resume"])?;
        cluster.start_node(&lost)?;
        release_applier(cluster, &lost)?;
        cluster.wait_status("the end of the alarm", 2 * SOON, |s| s.is_healthy() && s.alarms.is_empty())?;
        let row = NodeSession::of(cluster, &standbys[0])?.value("select i from app.odd")?;
        ensure!(row == "0", "the outvoted copy was not replaced");
        Ok(())
    });
}

/// Holds the applier of a standby until [`release_applier`]. Returns the primary, that standby and the other.
fn hold_one_applier(cluster: &Cluster) -> Result<[String; 3]> {
    let (standbys, primary) = (cluster.wait_healthy()?.standbys(), cluster.primary()?);
    let (session, slow) = (NodeSession::of(cluster, &primary)?, NodeSession::of(cluster, &standbys[0])?);
    let id = slow.value("select @@server_id")?;
    for statement in [
        "create table app.slow (i serial, pad longtext)",
        &format!(
            "create function app.held() returns int begin while @@global.server_id = {id} and \
             @@global.max_connect_errors <> 77 do do sleep(0.1); end while; return 1; end"
        ),
        "set session binlog_format = statement",
        "insert into app.slow values (app.held(), '')",
    ] {
        session.rows(statement)?;
    }
    let sleeps = "select count(*) from information_schema.processlist where state = 'User sleep'";
    wait_until("the applier to be held", SOON, || Ok(slow.value(sleeps)? == "1"))?;
    Ok([primary, standbys[0].clone(), standbys[1].clone()])
}

fn a_slow_standby_acknowledges_at_once(database: TestDatabase) {
    scenario_on(database, "one-slow", Options::local(), |s| {
        let cluster = &s.cluster;
        s.light_writer()?.stop()?;
        let ([lost, slow, fast], epoch) = (hold_one_applier(cluster)?, cluster.status()?.epoch);
        let all = "select count(*) from app.slow";
        wait_until("the other standby", SOON, || Ok(NodeSession::of(cluster, &fast)?.value(all)? == "1"))?;
        cluster.kill_node(&lost)?;
        let next = cluster.wait_new_primary(epoch)?;
        let writer = s.writer()?;
        writer.wait_acked(100)?;
        writer.stop()?;
        ensure!(NodeSession::of(cluster, &slow)?.value(all)? == "0", "the applier was not held");

        // Only the relay log of the slow standby has the last commits.
        cluster.kill_nodes(&[&fast, &slow])?;
        [&lost, &slow].into_iter().try_for_each(|node| cluster.start_node(node))?;
        release_applier(cluster, &slow)?;
        ensure!(cluster.wait_new_primary(next.epoch)?.primary == Some(slow));
        cluster.start_node(&fast)
    });
}

/// Fails over while a standby with a held applier has half a transaction, and commits a 202nd row. Returns
/// what [`hold_one_applier`] does.
fn commit_after_cut(cluster: &Cluster) -> Result<[String; 3]> {
    let ([lost, slow, fast], epoch) = (hold_one_applier(cluster)?, cluster.status()?.epoch);
    // The sockets on the way take only a part of the transaction.
    let agent = cluster.agent(&slow)?;
    cluster.signal(agent, Signal::STOP)?;
    let rows = ["(repeat('x', 100000))"; 200].join(",");
    NodeSession::of(cluster, &lost)?.rows(&format!("insert into app.slow (pad) values {rows}"))?;
    cluster.kill_node(&lost)?;
    cluster.signal(agent, Signal::CONT)?;
    cluster.wait_new_primary(epoch)?;
    NodeSession::of(cluster, &fast)?.rows("insert into app.slow (pad) values ('')")?;
    Ok([lost, slow, fast])
}

fn commits_after_a_cut_transaction_survive_a_crash(database: TestDatabase) {
    scenario_on(database, "cut-crash", Options::local(), |s| {
        let cluster = &s.cluster;
        let ([lost, slow, fast], epoch) = (commit_after_cut(cluster)?, cluster.status()?.epoch);
        ensure!(cluster.node(&slow).agent_log().contains("ahead of the applier"));
        cluster.kill_nodes(&[&fast, &slow])?;
        [&lost, &slow].into_iter().try_for_each(|node| cluster.start_node(node))?;
        release_applier(cluster, &slow)?;
        ensure!(cluster.wait_new_primary(epoch)?.primary.as_ref() == Some(&slow));
        ensure!(NodeSession::of(cluster, &slow)?.value("select count(*) from app.slow")? == "202");
        cluster.start_node(&fast)
    });
}

fn a_cut_transaction_is_received_anew(database: TestDatabase) {
    scenario_on(database, "cut-slow", Options::local(), |s| {
        let cluster = &s.cluster;
        let [lost, slow, _] = commit_after_cut(cluster)?;
        release_applier(cluster, &slow)?;
        let count = || NodeSession::of(cluster, &slow)?.value("select count(*) from app.slow");
        wait_until("each row once", SOON, || Ok(count()? == "202"))?;
        let log = cluster.node(&slow).agent_log();
        ensure!(log.contains("ahead of the applier") && !log.contains("has to be rebuilt"));
        cluster.start_node(&lost)
    });
}

#[test]
fn postgres_says_how_much_is_left() {
    scenario("slow-replay", &Options::local(), |s| {
        let cluster = &s.cluster;
        let (status, lost) = (cluster.wait_healthy()?, cluster.primary()?);
        let slow = &status.standbys()[0];
        let replay = cluster.backend(slow, "startup")?;
        cluster.signal(replay, Signal::STOP)?;
        cluster.sql(&lost, "app")?.rows("create table public.t as select generate_series(1, 1000)")?;
        let (sql, lags) = (
            cluster.sql(slow, "app")?,
            "select 1 where pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()",
        );
        wait_until("the log to arrive", SOON, || Ok(!sql.rows(lags)?.is_empty()))?;
        cluster.kill_node(&lost)?;
        is_called_waiting(cluster, slow, "KiB are left")?;
        cluster.signal(replay, Signal::CONT)?;
        cluster.wait_new_primary(status.epoch)?;
        cluster.start_node(&lost)
    });
}

//! MariaDB and MySQL with their own replication. These are the faults that lose data if the replication is
//! managed wrongly.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::figures::measure;
use trine_tests::mariadb::NodeSession;
use trine_tests::process::Process;
use trine_tests::{
    Options, Scenario, StatusOutput, WriterOptions, chain, checks, on_both, scenario_on, wait_until,
};

const SOON: Duration = Duration::from_secs(30);

on_both!(
    node_lost_under_load,
    database_killed_under_load,
    primaries_fail_with_commits_on_their_way,
    the_primary_is_isolated_or_lost_with_a_standby,
    standbys_stop_and_the_primary_moves
);

fn primary(s: &Scenario) -> Result<(String, StatusOutput)> {
    let status = s.cluster.wait_healthy()?;
    Ok((status.primary.clone().context("a healthy cluster has a primary")?, status))
}

/// Kills a part of the primary four times under load. No acknowledged row is lost, and the old primary does
/// not come back with rows of its own.
fn killed_under_load(database: TestDatabase, name: &str, kill: impl Fn(&Scenario, &str) -> Result<()>) {
    scenario_on(database, name, Options::local(), |s| {
        let writer = s.writer_with(WriterOptions {
            clients: 8,
            pace_ms: 0,
            dsn: s.cluster.writers()?,
            ..Default::default()
        })?;
        for _ in 0..4 {
            let (primary, status) = primary(s)?;
            writer.wait_acked(200)?;
            kill(s, &primary)?;
            s.cluster.wait_new_primary(status.epoch)?;
            writer.wait_acked(100)?;
            if s.cluster.agent(&primary).is_err() {
                s.cluster.start_node(&primary)?;
            }
        }
        let pause = writer.stop()?.summary().longest_gap_s;
        println!("{name}: the longest pause of writes {pause:.2} s");
        Ok(())
    });
}

fn database_killed_under_load(database: TestDatabase) {
    killed_under_load(database, "database", |s, primary| {
        s.cluster.signal(s.cluster.database(primary)?, Signal::KILL)
    });
}

fn node_lost_under_load(database: TestDatabase) {
    killed_under_load(database, "node", |s, primary| s.cluster.kill_node(primary));
}

fn primaries_fail_with_commits_on_their_way(database: TestDatabase) {
    scenario_on(database, "lagging", Options::local(), |s| {
        chain!(
            s: database_and_agent_frozen_and_thawed_after_the_failover,
            a_candidate_that_lags_applies_what_it_has_first,
            what_was_received_and_not_applied_survives_the_end_of_every_database
        )
    });
}

/// A database and its agent stop in the middle of commits, and go on after another node has become the
/// primary. A commit that the old database then answers with OK would be lost.
fn database_and_agent_frozen_and_thawed_after_the_failover(s: &Scenario) -> Result<()> {
    let (primary, status) = primary(s)?;
    let standbys = status.standbys();
    let others: Vec<&str> = standbys.iter().map(String::as_str).collect();
    let writer = s.balanced_writer()?;
    // Clients that wait for the answers of this node.
    s.writer_with(WriterOptions {
        dsn: s.cluster.writer_at(&[&primary])?,
        pace_ms: 2,
        ..Default::default()
    })?
    .wait_acked(50)?;
    let (database, agent) = (s.cluster.database(&primary)?, s.cluster.agent(&primary)?);
    s.cluster.signal(agent, Signal::STOP)?;
    s.cluster.signal(database, Signal::STOP)?;
    s.cluster.query_only(&others);
    s.cluster.wait_new_primary(status.epoch)?;
    writer.wait_acked(100)?;
    s.cluster.signal(database, Signal::CONT)?;
    s.cluster.signal(agent, Signal::CONT)?;
    s.cluster.query_only(&[]);
    wait_until("the old primary's database to end", SOON, || Ok(!Process::alive(database)))?;
    s.cluster.wait_healthy().map(drop)
}

fn the_primary_is_isolated_or_lost_with_a_standby(database: TestDatabase) {
    scenario_on(database, "isolated", Options::network(), |s| {
        chain!(
            s: primary_isolated_acknowledges_nothing,
            primary_and_a_standby_lost_together_is_refused
        )
    });
}

/// A primary is isolated. Its clients wait, and no commit is answered with OK. The clients also can't read
/// data that no other node has.
fn primary_isolated_acknowledges_nothing(s: &Scenario) -> Result<()> {
    let (primary, status) = primary(s)?;
    let standbys = status.standbys();
    let others: Vec<&str> = standbys.iter().map(String::as_str).collect();
    let writer = s.balanced_writer()?;
    let own = s.cluster.node_namespace(&primary);
    let inside = WriterOptions { dsn: s.cluster.writer_at(&[&primary])?, pace_ms: 2, ..Default::default() };
    let inside = s.writer_in(own, inside)?;
    inside.wait_acked(20)?;
    s.cluster.query_only(&others);
    s.cluster.switch().cut(&primary)?;
    let next = s.cluster.wait_new_primary(status.epoch)?;
    ensure!(next.primary.as_deref() != Some(&primary), "a primary without a majority leads");
    writer.wait_acked(100)?;
    let there = inside.progress().acked;
    writer.wait_acked(100)?;
    ensure!(inside.progress().acked == there, "a primary that is cut off has acknowledged");
    let read = checks::select_in(own, &s.cluster.writer_at(&[&primary])?, "select 1", Duration::from_secs(2));
    ensure!(read.is_err(), "a primary that is cut off answers a read: {read:?}");
    s.cluster.switch().heal()?;
    s.cluster.query_only(&[]);
    s.cluster.wait_healthy()?;
    inside.wait_acked(10)
}

fn standbys_stop_and_the_primary_moves(database: TestDatabase) {
    scenario_on(database, "standbys", Options::local(), |s| {
        chain!(
            s: writes_go_on_with_one_standby_and_wait_without,
            standbys_restarted_one_after_the_other,
            switchover_to_each_node_in_turn,
            switchover_with_a_transaction_left_open
        )
    });
}

/// With one standby down, the cluster reports the loss, and writes go on. With both standbys down, writes
/// wait until one standby is back.
fn writes_go_on_with_one_standby_and_wait_without(s: &Scenario) -> Result<()> {
    let (primary, status) = primary(s)?;
    let standbys = status.standbys();
    let impatient =
        WriterOptions { dsn: s.cluster.writers()?, answer_timeout_ms: 1000, ..Default::default() };
    let writer = s.writer_with(impatient)?;
    s.cluster.kill_node(&standbys[0])?;
    let degraded = s.cluster.wait_status("the loss to be noticed", SOON, |s| s.health == "degraded")?;
    ensure!(degraded.epoch == status.epoch, "a lost standby ended epoch {}", status.epoch);
    writer.wait_acked(200)?;
    // Stops only the database. Without this node's agent, there would be no majority, and so no primary.
    let database = s.cluster.database(&standbys[1])?;
    s.cluster.signal(database, Signal::STOP)?;
    let refused = |n: u64| {
        let before = writer.progress().unknown;
        wait_until("clients to give up", SOON, || Ok(writer.progress().unknown >= before + n))
    };
    // The writer reports its progress only from time to time. By the end of the first round, it has
    // reported everything that was acknowledged before.
    refused(4)?;
    let before = writer.progress().acked;
    refused(4)?;
    ensure!(writer.progress().acked == before, "commits were acknowledged that no standby had");
    s.cluster.signal(database, Signal::CONT)?;
    writer.wait_acked(50)?;
    s.cluster.start_node(&standbys[0])?;
    println!("m-standbys: {primary} led, epoch {}", s.cluster.wait_healthy()?.epoch);
    writer.wait_acked(50)
}

/// Both standbys have received changes that they can't apply. The elected standby applies these changes
/// first, and opens then.
fn a_candidate_that_lags_applies_what_it_has_first(s: &Scenario) -> Result<()> {
    let (primary, status) = primary(s)?;
    let writer = s.writer()?;
    let locals: Vec<NodeSession> =
        status.standbys().iter().map(|n| NodeSession::of(&s.cluster, n)).collect::<Result<_>>()?;
    locals.iter().try_for_each(|l| l.rows("lock tables app.ledger read").map(drop))?;
    writer.wait_acked(500)?;
    s.cluster.kill_node(&primary)?;
    s.cluster.wait_status("the next epoch to begin", SOON, |s| s.epoch > status.epoch)?;
    for local in locals {
        // The agent may have ended this session, because the session was in its way.
        let _ = local.rows("unlock tables");
    }
    s.cluster.wait_new_primary(status.epoch)?;
    writer.wait_acked(100)?;
    s.cluster.start_node(&primary)
}

/// Some acknowledged rows are only in the relay logs of standbys that have not applied them, and the
/// databases of these standbys are killed, too. MariaDB discards a relay log when it starts.
fn what_was_received_and_not_applied_survives_the_end_of_every_database(s: &Scenario) -> Result<()> {
    let (primary, status) = primary(s)?;
    let writer = s.writer()?;
    let standbys = status.standbys();
    let locals: Vec<NodeSession> =
        standbys.iter().map(|n| NodeSession::of(&s.cluster, n)).collect::<Result<_>>()?;
    locals.iter().try_for_each(|l| l.rows("lock tables app.ledger read").map(drop))?;
    // Only an applier can repeat this statement as one transaction, and its rows exceed MariaDB's
    // `max_allowed_packet`. They wait behind the writer's rows.
    writer.wait_acked(20)?;
    let large = "create table app.large (i int primary key, a longtext) \
                     select i, repeat('x', 7 << 20) a from (select 1 i union select 2) two";
    NodeSession::of(&s.cluster, &primary)?.rows(large)?;
    let behind = |local: &NodeSession| local.value("select max(id) from app.ledger");
    let before: Vec<String> = locals.iter().map(behind).collect::<Result<_>>()?;
    writer.wait_acked(500)?;
    let after: Vec<String> = locals.iter().map(behind).collect::<Result<_>>()?;
    ensure!(before == after, "the standbys were to apply nothing: {before:?}, {after:?}");
    s.cluster.kill_node(&primary)?;
    for standby in &standbys {
        s.cluster.signal(s.cluster.database(standby)?, Signal::KILL)?;
    }
    drop(locals);
    s.cluster.wait_new_primary(status.epoch)?;
    writer.wait_acked(100)?;
    s.cluster.start_node(&primary)
}

fn switchover_to_each_node_in_turn(s: &Scenario) -> Result<()> {
    let writer =
        s.writer_with(WriterOptions { dsn: s.cluster.writers()?, clients: 8, ..Default::default() })?;
    for to in primary(s)?.1.standbys() {
        s.cluster.trine_ok(&["switchover", "--to", &to])?;
        let status = s.cluster.wait_healthy()?;
        ensure!(status.primary.as_deref() == Some(&to), "switched to {to}, and {:?} leads", status.primary);
        writer.wait_acked(50)?;
    }
    Ok(())
}

/// A switchover would cut off work. So the switchover is given up, and its message says whose work it is.
/// Clients notice nothing, and the work can finish.
fn switchover_with_a_transaction_left_open(s: &Scenario) -> Result<()> {
    let writer = s.light_writer()?;
    let (primary, status) = primary(s)?;
    let to = status.standbys()[0].clone();
    let (cluster, dsn) = (&s.cluster, s.cluster.writers()?);
    let superuser = NodeSession::of(cluster, &primary)?;
    superuser.rows("create table app.other (id int primary key)")?;
    let refused = |reasons: &[&str]| -> Result<()> {
        let o = cluster.trine(&["switchover", "--to", &to, "--timeout", "1"])?;
        let said = String::from_utf8_lossy(&o.stderr).trim().to_owned();
        println!("switchover to {to}: {}: {said}", o.status);
        ensure!(
            !o.status.success() && reasons.iter().all(|r| said.contains(r)),
            "not for {reasons:?}: {o:?}"
        );
        let now = cluster.wait_status("a primary after the switchover", SOON, |s| s.primary.is_some())?;
        ensure!(
            now.epoch == status.epoch && now.primary.as_deref() == Some(&primary),
            "refused, and {now:?}"
        );
        writer.wait_acked(20)
    };
    std::thread::scope(|scope| {
        // A transaction that contains a change, and that its client has left open.
        let open = NodeSession::of(cluster, &primary)?;
        open.rows("start transaction")?;
        open.rows("insert into app.other values (1)")?;
        wait_until("the transaction to be old", SOON, || {
            let old = "select count(*) from information_schema.innodb_trx \
                           where trx_rows_modified > 0 and trx_started <= now() - interval 5 second";
            Ok(superuser.value(old)? != "0")
        })?;
        refused(&["transaction open for", "1 changed rows", "nothing was changed"])?;
        open.rows("commit")?;

        // A change of a table, which waits for a client that reads the table. The change has only just
        // begun.
        open.rows("start transaction")?;
        open.rows("select * from app.other")?;
        let statement = "alter table app.other add column more int";
        let change = scope.spawn(|| checks::select(cluster, &dsn, statement, Duration::from_secs(60)));
        wait_until("the table's change to wait", SOON, || {
            let waits = "select count(*) from information_schema.processlist where info like 'alter \
                    table app.other%'";
            Ok(superuser.value(waits)? != "0")
        })?;
        refused(&["runs DDL", "alter table app.other"])?;
        open.rows("commit")?;
        change.join().expect("the client").context("the table's change was cut off")?;

        // A write that runs is waited for. It ends only after other clients have written meanwhile.
        open.rows("select get_lock('write', 0)")?;
        let statement = "update app.other set id = 1 + get_lock('write', 120)";
        let write = scope.spawn(|| checks::select(cluster, &dsn, statement, Duration::from_secs(120)));
        let runs = "select count(*) from information_schema.processlist where state = 'User lock'";
        wait_until("the write to run", SOON, || Ok(superuser.value(runs)? != "0"))?;
        let mut command = cluster.command();
        command.args(["switchover", "--to", &to, "--dir"]).arg(cluster.dir());
        let mut switchover = command.stderr(Stdio::piped()).spawn()?;
        let mut notes = BufReader::new(switchover.stderr.take().context("no pipe")?).lines();
        let note = notes.next().context("no note")??;
        ensure!(note.contains("has to wait") && note.contains("update app.other"), "{note}");
        writer.wait_acked(20)?;
        drop(open);
        write.join().expect("the client").context("the write was cut off")?;
        ensure!(switchover.wait()?.success(), "{:?}", notes.collect::<Vec<_>>());
        writer.wait_acked(50)?;
        let now = cluster.wait_healthy()?;
        ensure!(now.primary.as_deref() == Some(&to), "with nothing in the way, {:?} leads", now.primary);
        let rows =
            NodeSession::of(cluster, &to)?.value("select count(*) from app.other where more is null")?;
        ensure!(rows == "1", "the row of the long transaction is not on the new primary");
        Ok(())
    })?;
    only_force_cuts_ddl(s, &to)
}

fn only_force_cuts_ddl(s: &Scenario, primary: &str) -> Result<()> {
    let (cluster, dsn) = (&s.cluster, s.cluster.writers()?);
    let reader = NodeSession::of(cluster, primary)?;
    reader.rows("start transaction")?;
    reader.rows("select * from app.other")?;
    let statement = "/* a\nmigration */ -- step\nALTER TABLE app.other ADD COLUMN cut int";
    std::thread::scope(|scope| {
        let change = scope.spawn(|| checks::select(cluster, &dsn, statement, Duration::from_secs(120)));
        wait_until("the dry run to name the DDL", SOON, || {
            let o = cluster.trine(&["switchover", "--dry-run"])?;
            Ok(String::from_utf8_lossy(&o.stderr).contains("of app runs DDL"))
        })?;
        cluster.trine_ok(&["switchover", "--force"])?;
        ensure!(change.join().expect("the client").is_err() && cluster.primary()? != primary);
        Ok(())
    })
}

/// Two of three copies are lost, so the cluster must not choose a primary by itself.
fn primary_and_a_standby_lost_together_is_refused(s: &Scenario) -> Result<()> {
    let (primary, status) = primary(s)?;
    let standbys = status.standbys();
    let (lost, left) = (standbys[0].as_str(), standbys[1].as_str());
    let writer = s.writer()?;
    writer.wait_acked(50)?;
    s.cluster.kill_nodes(&[&primary, lost])?;
    std::fs::remove_dir_all(s.cluster.node(lost).data())?;
    s.cluster.start_node(lost)?;
    // Consensus has a majority again, but too few nodes have the data.
    let why = |s: &StatusOutput| s.health == "unavailable" && !s.alarms.is_empty();
    let told = s.cluster.wait_status("the cluster to say why it elects nobody", SOON, why)?;
    println!("m-two-lost: {:?}", told.alarms);
    let refused = s.cluster.trine(&["failover", "--to", left, "--timeout", "10"])?;
    ensure!(refused.status.code() == Some(3), "refused for safety is exit 3, this was {}", refused.status);
    let asked = s.cluster.trine(&["failover", "--to", left, "--accept-data-loss"])?;
    ensure!(asked.status.code() == Some(3), "without a person's word it is refused: {}", asked.status);
    println!("m-two-lost: {}", String::from_utf8_lossy(&asked.stderr));
    // When the old primary is back, which has everything, a node may lead.
    s.cluster.start_node(&primary)?;
    s.cluster.wait_new_primary(status.epoch)?;
    writer.wait_acked(50)
}

/// Restarts the standbys one after the other, as for a new version. Each time, the standby that has just come
/// back is the only one that can acknowledge. This standby lacks the latest changes, so commits wait until it
/// has received them. That must be fast.
fn standbys_restarted_one_after_the_other(s: &Scenario) -> Result<()> {
    let writer = s.writer_with(WriterOptions {
        clients: 8,
        pace_ms: 0,
        dsn: s.cluster.writers()?,
        ..Default::default()
    })?;
    let (_, status) = primary(s)?;
    let standbys = status.standbys();
    for standby in standbys.iter().cycle().take(3 * standbys.len()) {
        let agent = s.cluster.agent(standby)?;
        s.cluster.signal(agent, Signal::TERM)?;
        wait_until(&format!("{standby}'s agent to end"), SOON, || Ok(!Process::alive(agent)))?;
        s.cluster.start_node(standby)?;
        s.cluster.wait_healthy()?;
    }
    let now = s.cluster.status()?;
    ensure!(now.epoch == status.epoch, "a standby's restart ended epoch {}", status.epoch);
    let pause = writer.stop()?.summary().longest_gap_s;
    let database = s.cluster.test_database();
    measure(&format!("pause when a standby of {database:?} restarts, s"), pause, 5.0);
    Ok(())
}

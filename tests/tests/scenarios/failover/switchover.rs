//! A planned change of the primary.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::checks::select;
use trine_tests::{Options, Scenario, WriterOptions, chain, checks, scenario, wait_until};

const SOON: Duration = Duration::from_secs(30);

#[test]
fn switchovers_are_done_or_refused() {
    scenario("switchover", &Options::local(), |s| {
        chain!(
            s: switchover_to_each_node_in_turn,
            what_makes_no_sense_is_refused,
            to_a_target_whose_receiver_hangs,
            to_a_target_whose_replay_hangs
        )
    });
}

fn switchover_to_each_node_in_turn(s: &Scenario) -> Result<()> {
    let writer = s.writer_with(WriterOptions {
        dsn: s.cluster.endpoints()?.writer,
        clients: 8,
        ..WriterOptions::default()
    })?;
    for to in s.cluster.wait_healthy()?.standbys() {
        s.cluster.trine_ok(&["switchover", "--to", &to])?;
        let status = s.cluster.wait_healthy()?;
        ensure!(status.primary.as_deref() == Some(&to), "switched to {to}, and {:?} leads", status.primary);
        writer.wait_acked(50)?;
    }
    checks::not_rebuilt(&s.cluster)
}

fn what_makes_no_sense_is_refused(s: &Scenario) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().expect("a healthy cluster has a primary");
    let standby = status.standbys()[0].clone();
    let writer = s.writer()?;
    let unknown = s.cluster.trine(&["switchover", "--to", "n9"])?;
    ensure!(!unknown.status.success(), "switched to a node that does not exist");
    ensure!(String::from_utf8_lossy(&unknown.stderr).contains("n9"), "the error does not name n9");
    s.cluster.kill_node(&standby)?;
    s.cluster.wait_status("the lost node to be noticed", SOON, |s| s.health == "degraded")?;
    let lost = s.cluster.trine(&["switchover", "--to", &standby])?;
    ensure!(!lost.status.success(), "switched to a node that is lost");
    ensure!(String::from_utf8_lossy(&lost.stderr).contains(&standby), "the error does not name {standby}");
    writer.wait_acked(50)?;
    let now = s.cluster.status()?;
    ensure!(
        now.primary.as_deref() == Some(&primary) && now.epoch == status.epoch,
        "a refused switchover changed something"
    );
    s.cluster.start_node(&standby)
}

/// Asks for a switchover. It is done, or it is refused and nothing changes, or the election passes over the
/// target and the command names the winner. In each case, clients go on writing.
fn done_or_refused(s: &Scenario, to: &str, writer: &trine_tests::Writer) -> Result<()> {
    let before = s.cluster.status()?;
    let o = s.cluster.trine(&["switchover", "--to", to])?;
    let now = s.cluster.wait_status("a primary after the switchover", SOON, |s| s.primary.is_some())?;
    let said = String::from_utf8_lossy(&o.stderr);
    println!("switchover to {to}: {}: {}", o.status, said.trim());
    if o.status.success() {
        ensure!(now.primary.as_deref() == Some(to), "said done, and {:?} leads", now.primary);
    } else if now.epoch != before.epoch {
        let winner = now.primary.unwrap_or_default();
        ensure!(said.contains(&format!("{winner} is the primary")), "{winner} leads: {said}");
    }
    writer.wait_acked(50)
}

#[test]
fn with_a_hung_archive_command() {
    let options = Options::local()
        .set("engine.parameters.archive_mode=on")
        .set("engine.parameters.archive_command=sleep 1000");
    scenario("hung-archiver", &options, |s| {
        let writer = s.writer()?;
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().expect("a healthy cluster has a primary");
        // Finishes a segment of the log, so that there is something to archive.
        s.cluster.sql(&primary, "app")?.rows("select pg_switch_wal()")?;
        wait_until("the archive command to hang", SOON, || {
            Ok(s.cluster.node(&primary).processes().iter().any(|p| p.title.contains("sleep 1000")))
        })?;
        done_or_refused(s, &status.standbys()[0], &writer)
    });
}

fn to_a_target_with_a_frozen(s: &Scenario, process: &str) -> Result<()> {
    let writer = s.writer()?;
    let target = s.cluster.wait_healthy()?.standbys()[0].clone();
    let frozen = s.cluster.backend(&target, process)?;
    s.cluster.signal(frozen, Signal::STOP)?;
    writer.wait_acked(50)?;
    let outcome = done_or_refused(s, &target, &writer);
    s.cluster.signal(frozen, Signal::CONT)?;
    outcome
}

fn to_a_target_whose_receiver_hangs(s: &Scenario) -> Result<()> {
    to_a_target_with_a_frozen(s, "walreceiver")
}

fn to_a_target_whose_replay_hangs(s: &Scenario) -> Result<()> {
    to_a_target_with_a_frozen(s, "startup")
}

/// A long transaction does not delay a switchover for ever, and nothing that was acknowledged is lost.
#[test]
fn with_a_transaction_left_open() {
    scenario("open-transaction", &Options::local(), |s| {
        let writer = s.writer()?;
        let status = s.cluster.wait_healthy()?;
        let target = status.standbys()[0].clone();
        let dsn = s.cluster.endpoints()?.writer;
        let cluster = &s.cluster;
        std::thread::scope(|scope| {
            let long = scope.spawn(|| {
                trine_tests::checks::select(cluster, &dsn, "select pg_sleep(60)", Duration::from_secs(60))
            });
            let superuser = s.cluster.sql(status.primary.as_deref().unwrap_or_default(), "app")?;
            wait_until("the long statement to run", SOON, || {
                let n =
                    superuser.value("select count(*) from pg_stat_activity where wait_event = 'PgSleep'")?;
                Ok(n != "0")
            })?;
            let plan = cluster.trine_ok(&["switchover", "--dry-run"])?;
            ensure!(plan.contains("user app") && plan.contains("it is in a transaction or a"), "{plan}");
            let said = cluster.trine_ok(&["switchover", "--to", &target])?;
            let ended = "1 ended because it is in a transaction";
            ensure!(said.contains(ended) && !said.contains(" 0 moved"), "{said}");
            ensure!(long.join().expect("the client").is_err(), "a statement survived the end of its primary");
            wait_until("the event", SOON, || Ok(cluster.trine_ok(&["events"])?.contains(ended)))?;
            writer.wait_acked(50)?;
            Ok(())
        })?;
        only_force_cuts_ddl(s, &target)
    });
}

fn only_force_cuts_ddl(s: &Scenario, primary: &str) -> Result<()> {
    s.cluster.wait_healthy()?;
    let migration = s.cluster.sql(primary, "app")?;
    migration.rows("begin; create table half_done (i int)")?;
    migration.rows("select 1")?;
    let o = s.cluster.trine(&["switchover", "--dry-run"])?;
    let said = String::from_utf8_lossy(&o.stderr);
    ensure!(o.status.code() == Some(3) && said.contains("transaction with DDL"), "{o:?}");
    migration.rows("insert into half_done values (1)")?;
    s.cluster.trine_ok(&["switchover", "--force"])?;
    ensure!(migration.rows("commit").is_err() && s.cluster.primary()? != primary);
    Ok(())
}

#[test]
fn ddl_is_not_cut_off() {
    scenario("ddl", &Options::local(), |s| {
        let (writer, epoch) = (s.writer()?, s.cluster.wait_healthy()?.epoch);
        let (cluster, dsn) = (&s.cluster, s.cluster.endpoints()?.writer);
        let run = |sql: &str| select(cluster, &dsn, sql, 4 * SOON);
        let other = cluster.sql(&cluster.primary()?, "app")?;
        let is_blocked = || Ok(other.value("select count(*) from pg_locks where not granted")? != "0");
        let refused = |seconds: &str, why: &str| -> Result<()> {
            let o = cluster.trine(&["switchover", "--timeout", seconds])?;
            ensure!(!o.status.success() && String::from_utf8_lossy(&o.stderr).contains(why), "{o:?}");
            Ok(())
        };
        run("create table t (i int)")?;
        other.rows("begin; /* keeps no lock */ GRANT select on t to public")?;
        refused("1", "is idle in a transaction with DDL")?;
        other.rows("commit; begin; insert into t values (1)")?;
        cluster.trine_ok(&["switchover", "--dry-run"])?;
        std::thread::scope(|scope| {
            let index = scope.spawn(|| run("create index concurrently on t (i)"));
            wait_until("the index to wait", SOON, is_blocked)?;
            refused("1", "runs DDL")?;
            other.rows("commit; select pg_advisory_lock(1), pg_advisory_lock(2)")?;
            index.join().expect("the client")?;

            // This DDL begins only in the pause.
            let block = "do $$ begin perform pg_advisory_lock(1); execute 'drop table t'; \
                perform pg_advisory_lock(2); end $$";
            let late = scope.spawn(move || run(block));
            wait_until("the block to wait", SOON, is_blocked)?;
            let switchover = scope.spawn(|| refused("60", "was given up"));
            wait_until("the pause", SOON, || Ok(cluster.trine_ok(&["events"])?.contains("switchover from")))?;
            other.rows("select pg_advisory_unlock(1)")?;
            switchover.join().expect("the command")?;
            other.rows("select pg_advisory_unlock(2)")?;
            late.join().expect("the client")
        })?;
        ensure!(cluster.status()?.epoch == epoch, "the primary has changed");
        writer.wait_acked(50)
    });
}

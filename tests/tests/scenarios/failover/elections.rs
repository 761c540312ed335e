//! Elections. The node whose data reaches furthest is elected, then the node with the highest priority, and
//! never a node that must not lead. Also tests what happens to a log that reaches further than the log of the
//! new primary.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::figures::measure;
use trine_tests::scenario::wait_event;
use trine_tests::{
    Options, Scenario, StatusOutput, WriterOptions, now_ns, postgres, process, scenario, wait_for, wait_until,
};

const SOON: Duration = Duration::from_secs(30);

fn by_priority(priorities: [u32; 3]) -> Options {
    Options { priorities: Some(priorities), ..Options::network() }
}

/// Makes n1 the primary of a healthy cluster.
fn led_by_n1(s: &Scenario) -> Result<StatusOutput> {
    let status = s.cluster.wait_healthy()?;
    if status.primary.as_deref() == Some("n1") {
        return Ok(status);
    }
    s.cluster.trine_ok(&["switchover", "--to", "n1"])?;
    s.cluster.wait_status("n1 to lead a healthy cluster", SOON, |s| {
        s.is_healthy() && s.primary.as_deref() == Some("n1")
    })
}

/// Stops the replication of n2, lets n1 write with n3's acknowledgements, and kills n1. Returns the epoch of
/// n1.
fn n3_gets_ahead_of_n2(s: &Scenario) -> Result<u64> {
    let status = led_by_n1(s)?;
    let writer = s.writer()?;
    s.cluster.signal(s.cluster.backend("n2", "walreceiver")?, Signal::STOP)?;
    writer.wait_acked(100)?;
    s.cluster.kill_node("n1")?;
    Ok(status.epoch)
}

#[test]
fn the_advanced_standby_wins_whatever_its_priority() {
    scenario("advanced-wins", &by_priority([100, 90, 10]), |s| {
        let epoch = n3_gets_ahead_of_n2(s)?;
        let status = s.cluster.wait_new_primary(epoch)?;
        ensure!(status.primary.as_deref() == Some("n3"), "n3 was ahead, and {:?} leads", status.primary);
        s.cluster.start_node("n1")
    });
}

#[test]
fn among_equals_priority_decides() {
    scenario("priority", &by_priority([100, 10, 90]), |s| {
        let status = led_by_n1(s)?;
        s.cluster.kill_node("n1")?;
        let status = s.cluster.wait_new_primary(status.epoch)?;
        ensure!(status.primary.as_deref() == Some("n3"), "both were equal, and {:?} leads", status.primary);
        s.cluster.start_node("n1")?;
        s.writer()?.wait_acked(20)
    });
}

#[test]
fn priority_zero_hands_its_data_on_and_never_leads() {
    scenario("priority-zero", &by_priority([100, 90, 0]), |s| {
        let epoch = n3_gets_ahead_of_n2(s)?;
        let status = s.cluster.wait_status("an open primary after n1", SOON, |s| {
            s.epoch > epoch && s.primary.is_some() && s.more.get("writable").is_none_or(|w| *w == true)
        })?;
        ensure!(
            status.primary.as_deref() == Some("n2"),
            "n3 must never lead, and {:?} leads",
            status.primary
        );
        s.cluster.start_node("n1")
    });
}

/// Gives n1 a log that no other node has. Both standbys receive nothing, so nothing of this log is
/// acknowledged. The log is larger than the socket buffers, whose content the standbys still receive. Then n1
/// is lost, and its successor continues with a different log.
fn n1_diverges(s: &Scenario, size: u32) -> Result<()> {
    let status = led_by_n1(s)?;
    let writer = s.writer()?;
    let superuser = s.cluster.sql("n1", "app")?;
    superuser.rows(&format!(
        "create table big as select g, repeat('x', 500) as t from generate_series(1, {size}) g"
    ))?;
    let receivers = [s.cluster.backend("n2", "walreceiver")?, s.cluster.backend("n3", "walreceiver")?];
    for r in receivers {
        s.cluster.signal(r, Signal::STOP)?;
    }
    let before: u64 = lsn(&superuser.value("select pg_current_wal_flush_lsn()")?)?;
    // This update never gets an answer, and all of its log is on n1's disk.
    let update = s.cluster.sql("n1", "app")?;
    let waiting = std::thread::spawn(move || update.rows("update big set t = t || 'y'"));
    wait_until("n1 to have written what nobody else has", SOON, || {
        let waits = superuser.value(
            "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and query like 'update big%'",
        )?;
        Ok(waits != "0" && lsn(&superuser.value("select pg_current_wal_flush_lsn()")?)? > before)
    })?;
    s.cluster.kill_node("n1")?;
    let answer = waiting.join().expect("the waiting thread");
    ensure!(answer.is_err(), "an update that no standby had was answered with OK");
    for r in receivers {
        s.cluster.signal(r, Signal::CONT)?;
    }
    s.cluster.wait_new_primary(status.epoch)?;
    writer.wait_acked(50)
}

fn lsn(text: &str) -> Result<u64> {
    let (high, low) = text.split_once('/').with_context(|| format!("no LSN: {text}"))?;
    Ok((u64::from_str_radix(high, 16)? << 32) + u64::from_str_radix(low, 16)?)
}

#[test]
fn old_primary_with_writes_of_its_own_is_rewound() {
    scenario("rewound", &Options::network(), |s| {
        // Linux lets the buffers of a connection grow to 36 MB, and the update writes 650 bytes for each row.
        n1_diverges(s, 80_000)?;
        // A catalog that nobody has changed since the copies were made.
        let untouched = || fs::metadata(s.cluster.node("n1").data().join("base/1/1255"))?.modified();
        let before = untouched()?;
        s.cluster.start_node("n1")?;
        s.cluster.wait_healthy()?;
        let event = wait_event(&s.cluster, &["n1 was rewound to the transaction log of"], SOON)?;
        let copied: u64 = event["evidence"]["copied bytes"].as_str().context("no bytes")?.parse()?;
        let whole =
            "select (select sum(pg_database_size(oid)) from pg_database) + sum(size) from pg_ls_waldir()";
        let whole: u64 = s.cluster.sql(&s.cluster.primary()?, "app")?.value(whole)?.parse()?;
        ensure!((1..whole - (16 << 20)).contains(&copied), "{copied} of {whole} bytes were copied");
        ensure!(untouched()? == before, "a file without changes was copied");
        let kept = s.cluster.node("n1").dir.join("kept");
        let aside = fs::read_dir(&kept).map(Iterator::count).unwrap_or(0);
        ensure!(aside > 0, "what the rewind cut off was not kept aside in {}", kept.display());
        Ok(())
    });
}

/// A `pg_rewind` that stops in the middle of its work, says so in a file beside it, and never ends.
const REWIND_THAT_STOPS: &str = r#"#!/bin/sh
"$(/usr/bin/dirname "$0")/pg_rewind.real" "$@" &
/bin/sleep 0.05
kill -STOP $!
: > "$0.stopped"
wait
/bin/sleep 1000
"#;

#[test]
fn interrupted_rewind_is_cloned_anew() {
    scenario("rewind-interrupted", &Options::network(), |s| {
        n1_diverges(s, 150_000)?;
        let programs = s.cluster.dir().join("bin");
        let rewind = programs.join("pg_rewind");
        fs::create_dir(&programs)?;
        for program in fs::read_dir(postgres::bin_dir()?)? {
            let program = program?;
            symlink(program.path(), programs.join(program.file_name()))?;
        }
        fs::rename(&rewind, programs.join("pg_rewind.real"))?;
        fs::write(&rewind, REWIND_THAT_STOPS)?;
        // The database's user runs the script, and writes the file.
        fs::set_permissions(&rewind, Permissions::from_mode(0o755))?;
        fs::set_permissions(&programs, Permissions::from_mode(0o777))?;
        let bin_dir = programs.display().to_string();
        s.cluster.edit_config("n1", |t| {
            let engine = t.get_mut("engine").and_then(toml::Value::as_table_mut).expect("[engine]");
            engine.insert("bin_dir".into(), bin_dir.into());
        })?;
        s.cluster.start_node("n1")?;
        wait_until("a rewind that stops", SOON, || Ok(programs.join("pg_rewind.stopped").exists()))?;
        s.cluster.kill_node("n1")?;
        s.cluster.start_node("n1")?;
        wait_event(&s.cluster, &["n1 needs a whole new copy", "half rewound"], SOON).map(drop)
    });
}

/// Two of three copies are lost, so the cluster must not choose a primary by itself. A person may do so, and
/// is told first what this could cost.
#[test]
fn primary_and_a_standby_lost_is_refused_until_a_person_accepts_it() {
    scenario("two-lost", &Options::network(), |s| {
        let status = led_by_n1(s)?;
        let writer = s.writer()?;
        writer.wait_acked(50)?;
        // All copies are equal. So the person's decision costs nothing, and the usual checks can follow at
        // the end.
        drop(writer.stop()?);
        let end = s.cluster.sql("n1", "app")?.value("select pg_current_wal_flush_lsn()")?;
        for n in ["n2", "n3"] {
            let sql = s.cluster.sql(n, "app")?;
            wait_until(&format!("{n} to have all"), SOON, || {
                Ok(sql.value(&format!("select pg_last_wal_receive_lsn() >= '{end}'"))? == "t")
            })?;
        }
        s.cluster.kill_nodes(&["n1", "n2"])?;
        fs::remove_dir_all(s.cluster.node("n2").data())?;
        s.cluster.start_node("n2")?;
        let n3 = s.cluster.agent("n3")?;
        let (used, began) = (process::processor_seconds(n3)?, now_ns());
        // Consensus has a majority again, but too few nodes have the data.
        let told = wait_for("the cluster to say why it elects nobody", SOON, || {
            let status = s.cluster.status()?;
            Ok((status.health == "unavailable" && !status.alarms.is_empty()).then_some(status))
        })?;
        println!("two-lost: {:?}", told.alarms);
        let elapsed = Duration::from_nanos(now_ns() - began).as_secs_f64();
        let busy = (process::processor_seconds(n3)? - used) / elapsed;
        measure("agent that waits for an election, cores", busy, 0.4);
        let refused = s.cluster.trine(&["failover", "--to", "n3", "--timeout", "10"])?;
        ensure!(!refused.status.success(), "a failover without proof was carried out");
        ensure!(
            refused.status.code() == Some(3),
            "refused for safety is exit 3, this was {}",
            refused.status
        );
        let now = s.cluster.status()?;
        ensure!(now.health == "unavailable", "it opened without a person's word: {now:?}");
        let asked = s.cluster.trine(&["failover", "--to", "n3", "--accept-data-loss"])?;
        ensure!(asked.status.code() == Some(3), "without a person's word it is refused: {}", asked.status);
        let told = String::from_utf8_lossy(&asked.stderr);
        ensure!(
            told.contains("furthest position ever reported") && told.contains("s of commits"),
            "the estimate says nothing of what n1 had: {told}"
        );
        let o = s.cluster.trine_ok(&["failover", "--to", "n3", "--accept-data-loss", "--yes"])?;
        println!("two-lost: {o}");
        let now = s.cluster.wait_new_primary(status.epoch)?;
        ensure!(now.primary.as_deref() == Some("n3"), "n3 had the only copy, and {:?} leads", now.primary);
        s.cluster.start_node("n1")?;
        s.writer_with(WriterOptions {
            dsn: s.cluster.endpoints()?.writer,
            table: "ledger".into(),
            ..WriterOptions::default()
        })?
        .wait_acked(50)
    });
}

/// Two of three machines are lost, and the majority with them. A person continues with the remaining
/// node, and need not know which node that is. The other nodes join this node when they come back.
#[test]
fn a_person_goes_on_with_the_only_node_that_is_left() {
    scenario("majority-lost", &Options::network(), |s| {
        let status = led_by_n1(s)?;
        // n3 has less log than the other nodes. The difference is larger than n3's socket buffers.
        s.cluster.signal(s.cluster.backend("n3", "walreceiver")?, Signal::STOP)?;
        let sql = s.cluster.sql("n1", "app")?;
        sql.rows("create table big as select g, repeat('x', 500) as t from generate_series(1, 40000) g")?;
        s.cluster.kill_nodes(&["n1", "n2"])?;
        s.cluster.signal_node("n3", Signal::CONT)?;
        println!("majority-lost: {}", s.cluster.trine_ok(&["failover", "--accept-data-loss", "--yes"])?);
        let now = s.cluster.status()?;
        ensure!(now.epoch > status.epoch && now.primary.as_deref() == Some("n3"), "{:?} leads", now.primary);
        for back in ["n1", "n2"] {
            s.cluster.start_node(back)?;
        }
        s.cluster.wait_healthy().map(drop)
    });
}

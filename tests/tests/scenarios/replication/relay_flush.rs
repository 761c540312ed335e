//! What a standby of MariaDB or MySQL has acknowledged is on its disk. A kill can't show this, because the
//! kernel keeps what was written.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{TestDatabase, trine_binary};
use trine_tests::disks::DiskKind;
use trine_tests::mariadb::NodeSession;
use trine_tests::namespace::run;
use trine_tests::process::Process;
use trine_tests::{Cluster, Options, Writer, WriterOptions, checks, on_both, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(60);
const STANDBYS: [&str; 2] = ["n2", "n3"];

on_both!(
    a_power_cut_loses_nothing,
    a_restart_keeps_what_follows_a_repeated_xid,
    a_failed_flush_acknowledges_nothing_and_a_skipped_one_loses_rows
);

fn with_disks() -> Options {
    Options { disks: STANDBYS.map(|node| (node, DiskKind::Freezable)).into(), ..Options::network() }
        .with_unequal_disks()
}

fn restart_with(cluster: &Cluster, node: &str, program: &Path) -> Result<()> {
    cluster.kill_node(node)?;
    cluster.install(node, Some(program));
    cluster.start_node(node)?;
    wait_until("its database", SOON, || NodeSession::of(cluster, node).map(|_| true))?;
    cluster.wait_healthy().map(drop)
}

fn relay_files(cluster: &Cluster, node: &str) -> Result<BTreeSet<PathBuf>> {
    let files = fs::read_dir(cluster.node(node).data())?.flatten().map(|entry| entry.path());
    Ok(files.filter(|path| path.to_string_lossy().contains("/received.0")).collect())
}

/// Makes a stopped node forget how far commits were acknowledged, so that a shorter log can be elected.
fn remove_floor(cluster: &Cluster, node: &str) -> Result<()> {
    let file = cluster.node(node).dir.join("state/floor.json");
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(())
}

/// Loses the primary, and the power of standbys that have applied nothing. Counts the lost rows. With the
/// floors, a loss may stop the election instead.
fn rows_lost_in_a_power_cut(cluster: &Cluster, keeps_floors: bool) -> Result<usize> {
    if cluster.wait_healthy()?.primary.as_deref() != Some("n1") {
        cluster.trine_ok(&["switchover", "--to", "n1"])?;
    }
    let epoch = cluster.wait_healthy()?.epoch;
    let options = WriterOptions { dsn: cluster.writer_at(&["n1"])?, clients: 8, ..Default::default() };
    let writer = Writer::start(cluster.client_namespace(), options)?;
    writer.wait_acked(20)?;
    let readers = [NodeSession::of(cluster, "n2")?, NodeSession::of(cluster, "n3")?];
    for reader in &readers {
        wait_until("the table", SOON, || reader.rows("lock tables app.ledger read").map(|_| true))?;
    }
    for node in STANDBYS {
        writer.wait_acked(50)?;
        let last = relay_files(cluster, node)?.pop_last();
        NodeSession::of(cluster, node)?.rows("flush local relay logs")?;
        ensure!(relay_files(cluster, node)?.pop_last() > last, "the relay log was not rotated");
    }
    writer.wait_acked(100)?;
    // A seal would apply the relay log, and so make it durable.
    STANDBYS.iter().try_for_each(|node| cluster.signal_node(node, Signal::STOP))?;
    cluster.kill_nodes(&["n1"])?;
    for node in STANDBYS {
        cluster.disk_of(node).context("no disk")?.cut_power(|| cluster.kill_nodes(&[node]))?;
    }
    let acked = writer.stop()?;
    // Now and then, a file ends within an event, with zeros, or with a hole and a block that was written.
    let torn = [1, 0, 0, 0, 30, 1, 0, 0, 0, 200, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7];
    let holed = [&[0; 4096][..], &torn].concat();
    for (node, tail) in [("n2", &holed[..]), ("n3", &torn[..])] {
        let last = relay_files(cluster, node)?.pop_last().context("no relay log")?;
        let bytes = fs::read(&last)?;
        if bytes.len() % 4096 != 0 && !bytes.ends_with(&[0]) {
            fs::write(last, [&bytes, tail].concat())?;
        }
        if !keeps_floors {
            remove_floor(cluster, node)?;
        }
    }
    STANDBYS.iter().try_for_each(|node| cluster.start_node(node))?;
    let primary = cluster.wait_new_primary(epoch)?.primary.context("no primary")?;
    let rows = NodeSession::of(cluster, &primary)?.rows("select number from app.ledger")?.concat();
    cluster.start_node("n1")?;
    Ok(acked.acks.iter().filter(|ack| !rows.contains(&ack.id.to_string())).count())
}

fn a_power_cut_loses_nothing(database: TestDatabase) {
    scenario_on(database, "flush", with_disks(), |s| {
        ensure!(NodeSession::of(&s.cluster, "n2")?.value("select @@sync_relay_log")? == "0");
        ensure!(rows_lost_in_a_power_cut(&s.cluster, true)? == 0);
        Ok(())
    });
}

/// The standbys have applied nothing, and their relay logs end within an event of the last transaction.
fn a_restart_keeps_what_follows_a_repeated_xid(database: TestDatabase) {
    scenario_on(database, "xid", Options::local(), |s| {
        let (cluster, before) = (&s.cluster, s.cluster.wait_healthy()?);
        let lost = cluster.primary()?;
        let standbys: Vec<_> = ["n1", "n2", "n3"].into_iter().filter(|node| *node != lost).collect();
        let client = NodeSession::of(cluster, &lost)?;
        client.rows("create table app.t (name varchar(20) primary key)")?;
        let readers = [NodeSession::of(cluster, standbys[0])?, NodeSession::of(cluster, standbys[1])?];
        for reader in &readers {
            wait_until("the table", SOON, || reader.rows("lock tables app.t read").map(|_| true))?;
        }
        let insert = |name: &str| format!("insert into app.t values ('{name}')");
        for name in ["a", "b", "c"] {
            for step in ["xa start 'x'", &insert(name), "xa end 'x'", "xa prepare 'x'", "xa commit 'x'"] {
                client.rows(step)?;
            }
        }
        client.rows(&insert("d"))?;
        client.rows(&insert("unfinished"))?;
        let row_in = |node: &str| -> Result<(PathBuf, usize)> {
            let last = relay_files(cluster, node)?.pop_last().context("no relay log")?;
            let at = fs::read(&last)?.windows(10).rposition(|bytes| bytes == b"unfinished");
            Ok((last, at.context("the last row is not received")?))
        };
        for node in &standbys {
            wait_until("the last row", SOON, || row_in(node).map(|_| true))?;
        }
        standbys.iter().try_for_each(|node| cluster.signal_node(node, Signal::STOP))?;
        cluster.kill_nodes(&["n1", "n2", "n3"])?;
        for node in &standbys {
            let (file, at) = row_in(node)?;
            fs::File::options().write(true).open(file)?.set_len(at as u64 + 20)?;
            // A transaction that a crash cuts off was never acknowledged.
            remove_floor(cluster, node)?;
            cluster.start_node(node)?;
        }
        let primary = cluster.wait_new_primary(before.epoch)?.primary.context("no primary")?;
        NodeSession::of(cluster, &primary)?.rows(&insert("e"))?;
        for node in &standbys {
            let read = || NodeSession::of(cluster, node)?.value("select group_concat(name) from app.t");
            wait_until("the new row", SOON, || Ok(read()?.ends_with('e')))?;
            ensure!(read()? == "a,b,c,d,e", "{node} has {}", read()?);
        }
        let events = cluster.trine_ok(&["events"])?;
        ensure!(!events.contains("needs a whole new copy"), "{events}");
        cluster.start_node(&lost)
    });
}

fn a_failed_flush_acknowledges_nothing_and_a_skipped_one_loses_rows(database: TestDatabase) {
    scenario_on(database, "no-flush", with_disks(), |s| {
        let cluster = &s.cluster;
        let (fault, library) = (cluster.dir().join("fault"), cluster.dir().join("fault.so"));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/replication/relay_flush.c");
        let define = format!("-DFAULT=\"{}\"", fault.display());
        run(Command::new("cc").args(["-shared", "-fPIC", &define, source, "-o"]).arg(&library))?;
        let (mutant, trine) = (cluster.dir().join("mutant"), trine_binary()?);
        fs::write(&mutant, format!("#!/bin/sh\nLD_PRELOAD={library:?} exec {trine:?} \"$@\"\n"))?;
        fs::set_permissions(&mutant, fs::Permissions::from_mode(0o755))?;
        STANDBYS.iter().try_for_each(|node| restart_with(cluster, node, &mutant))?;
        let databases = [cluster.database("n2")?, cluster.database("n3")?];
        fs::write(&fault, "5")?;
        let written = checks::select(cluster, &cluster.writers()?, "create table t (i int)", SOON / 20);
        // A restarted standby has applied the commit, and may acknowledge it.
        ensure!(written.is_err() || !databases.into_iter().all(Process::alive), "it was acknowledged");
        wait_until("the failure", SOON, || {
            Ok(cluster.node("n2").agent_log().contains("flush the relay log"))
        })?;
        wait_until("the restarts", SOON, || Ok(!databases.into_iter().any(Process::alive)))?;
        fs::write(&fault, "0")?;
        ensure!(rows_lost_in_a_power_cut(cluster, false)? > 0, "the power cut proves nothing");
        Ok(())
    });
}

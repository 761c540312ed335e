//! Long runs with a store: points 3, 5, 6, 9 and 13 of "What the store must withstand" in
//! `docs/internals/proof.md`.
//!
//! `TRINE_TEST_SECONDS` sets the length of a run, and `TRINE_TEST_ROUNDS` the number of lost clusters.
//! `TRINE_TEST_OUTAGE_SECONDS` sets how long the store is down. Each test prints its figures before it judges
//! them.

use std::collections::BTreeSet;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::faulty_proxy::{FaultyProxy, SLOW_WRITE, StoreFault};
use trine_tests::figures::measure;
use trine_tests::machine_lock::lock_machine;
use trine_tests::replica::TestReplica;
use trine_tests::replica_reads::{ReplicaReads, count_rows};
use trine_tests::round::dose;
use trine_tests::store::{S3Server, TestStore, store_status, wait_restorable};
use trine_tests::wait::seconds_between;
use trine_tests::{
    Cluster, Options, Writer, WriterOptions, WriterReport, checks, now_ns, process, redis, wait_for,
    wait_until, writer,
};

/// The limit only ends a test that hangs.
const LONG: Duration = Duration::from_secs(120);
const TABLE: &str = "ledger";
const REDIS: TestDatabase = TestDatabase::Volume("redis");
/// The limit of the replicas' staleness, in seconds.
const MAX_STALENESS: f64 = 10.0;
/// The pause between two reads. It is no divisor of the store's interval, so the reads meet each phase of it.
const READ_PAUSE: Duration = Duration::from_millis(730);
/// How much the memory of a process may grow in a run, in MiB. A piece of the log has up to 4 MiB.
const MAX_GROWTH: f64 = 24.0;

/// Creates a module with one test of the function for each argument.
macro_rules! on_each {
    ($test:ident: $($name:ident = $argument:expr),+) => {
        mod $test {
            use super::*;
            $(#[test] fn $name() -> Result<()> { super::$test($argument) })+
        }
    };
}

on_each!(a_replica_keeps_its_bound: postgres = TestDatabase::Postgres, redis = REDIS);
on_each!(quick_changes_of_the_primary_leave_no_gap:
    postgres = TestDatabase::Postgres, mariadb = TestDatabase::Mariadb, redis = REDIS);
on_each!(a_node_that_thaws_changes_no_restore: primary = "primary", shipper = "shipper");
on_each!(the_loss_of_all_machines_costs_seconds:
    postgres = TestDatabase::Postgres, mariadb = TestDatabase::Mariadb, redis = REDIS);

fn parameter(variable: &str, default: u32) -> Result<u32> {
    std::env::var(variable).map_or(Ok(default), |text| text.parse().context(variable.to_owned()))
}

/// Calls `step` again and again for this time.
fn repeat_for(seconds: f64, mut step: impl FnMut() -> Result<()>) -> Result<()> {
    let start = now_ns();
    while seconds_between(start, now_ns()) < seconds {
        step()?;
    }
    Ok(())
}

/// Prints how the values are distributed. Returns the greatest.
fn print_figures(what: &str, mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    let at = |percent: usize| seconds.get(seconds.len().saturating_sub(1) * percent / 100).copied();
    let [median, p99, max] = [50, 99, 100].map(|percent| at(percent).unwrap_or(f64::NAN));
    println!("{what}: {} values, median {median:.2} s, p99 {p99:.2} s, max {max:.2} s", seconds.len());
    max
}

/// Runs `body`. After a failure, keeps the cluster's folder and describes the cluster.
fn explained<T>(cluster: &mut Cluster, body: impl FnOnce(&Cluster) -> Result<T>) -> Result<T> {
    body(cluster).inspect_err(|error| {
        cluster.keep_dir(Some(error));
        eprintln!("{}", cluster.describe());
    })
}

/// Starts a writer with one client, so that the order of the rows is that of the acknowledgements.
fn start_writer(cluster: &Cluster, table: &str, pace_ms: u64) -> Result<Writer> {
    let (dsn, table) = (cluster.writers()?, table.to_owned());
    let options = WriterOptions { dsn, table, clients: 1, pace_ms, ..WriterOptions::default() };
    let writer = Writer::start(cluster.client_namespace(), options)?;
    writer.wait_acked(1)?;
    Ok(writer)
}

/// Starts a replica, and waits until it has the writer's table.
fn start_replica<'a>(cluster: &'a Cluster, store: &'a TestStore) -> Result<TestReplica<'a>> {
    // A process that names a node's folder would be killed with this node.
    let secrets = store.key_file().with_file_name("secrets.toml");
    fs::copy(cluster.node("n1").dir.join("secrets.toml"), &secrets)?;
    let password = format!("--password-file={}", secrets.display());
    let limit = format!("--max-staleness-ms={}", MAX_STALENESS * 1000.0);
    let mut replica = TestReplica::new(cluster, store, &[&password, &limit, "--refresh-ms=3000"])?;
    replica.start()?;
    wait_until("a row on the replica", LONG, || Ok(count_rows(cluster, &replica.uri, TABLE)? > 0))?;
    Ok(replica)
}

fn wait_all_rows(cluster: &Cluster, replica: &TestReplica<'_>) -> Result<()> {
    let rows = count_rows(cluster, &cluster.writers()?, TABLE)?;
    wait_until("all rows on the replica", LONG, || Ok(count_rows(cluster, &replica.uri, TABLE)? == rows))
}

/// Restores the newest state into a new local cluster, and starts it.
fn restore(store: &TestStore, name: &str, options: &Options) -> Result<Cluster> {
    let new = Cluster::create(name, options)?;
    let dir = new.dir().to_string_lossy().into_owned();
    let settings = options.set.iter().flat_map(|setting| ["--set", setting]);
    let arguments: Vec<&str> = ["restore", "--dir", &dir].into_iter().chain(settings).collect();
    store.json(&new, &arguments).with_context(|| new.describe())?;
    Ok(new)
}

/// The number of the writer's last acknowledged rows that the cluster lacks. No other row may be missing.
fn lost_rows(cluster: &Cluster, report: &WriterReport) -> Result<usize> {
    let (dsn, table) = (cluster.writers()?, report.table.clone());
    let ids: BTreeSet<i64> = if cluster.is_on_volume() {
        cluster.as_client(async move |dsn| redis::written_ids(&dsn, &table).await)?.0
    } else {
        let rows = checks::select(cluster, &dsn, &writer::rows_sql(&dsn, &table), LONG)?;
        rows.iter().filter_map(|row| row[0].as_ref()?.parse().ok()).collect()
    };
    let lost = report.acks.iter().rev().take_while(|ack| !ids.contains(&ack.id)).count();
    let missing = report.acks.iter().filter(|ack| !ids.contains(&ack.id)).count();
    ensure!(missing == lost, "{} rows are missing before the last restored one", missing - lost);
    Ok(lost)
}

fn check_no_gap(cluster: &Cluster, store: &TestStore) -> Result<()> {
    wait_restorable(cluster)?;
    let list = store.json(cluster, &["backup", "list"])?;
    ensure!(list["restorable"].as_array().is_some_and(|windows| windows.len() == 1), "a gap: {list}");
    println!("base backups: {}", list["backups"].as_array().map_or(0, Vec::len));
    store.json(cluster, &["backup", "verify"]).map(drop)
}

/// The memory of some processes: at the beginning, and the most since then, in MiB.
struct Memory(Vec<(u32, f64, f64)>);

impl Memory {
    /// Of the agents, and then of the replica.
    fn of(cluster: &Cluster, replica: &TestReplica<'_>) -> Result<Self> {
        let pids = cluster.nodes().iter().map(|node| cluster.agent(&node.name)).chain([replica.pid()]);
        let first = |pid: Result<u32>| pid.and_then(|pid| Ok((pid, process::anonymous_mib(pid)?, 0.0)));
        pids.map(first).collect::<Result<_>>().map(Self)
    }

    fn sample(&mut self) -> Result<()> {
        self.0.iter_mut().try_for_each(|(pid, _, most)| {
            *most = most.max(process::anonymous_mib(*pid)?);
            Ok(())
        })
    }

    /// Prints the figures. Returns the greatest growth.
    fn print(&self) -> f64 {
        let each = self.0.iter().map(|(_, first, most)| format!("{first:.1} to {most:.1}"));
        println!("MiB of the agents and of the replica: {}", each.collect::<Vec<_>>().join(", "));
        self.0.iter().map(|(_, first, most)| most - first).fold(0.0, f64::max)
    }
}

fn a_replica_keeps_its_bound(database: TestDatabase) -> Result<()> {
    let (_lock, seconds) = (lock_machine()?, parameter("TRINE_TEST_SECONDS", dose(30, 600))?);
    let store = TestStore::create("bound")?;
    explained(&mut Cluster::up("bound", &store.options(Options::local().with(database)))?, |cluster| {
        let writer = start_writer(cluster, TABLE, 100)?;
        let replica = start_replica(cluster, &store)?;
        let (mut reads, mut memory) = (ReplicaReads::default(), Memory::of(cluster, &replica)?);
        repeat_for(seconds.into(), || {
            sleep(READ_PAUSE);
            reads.read(cluster, &replica.uri, TABLE)?;
            memory.sample()
        })?;
        let report = writer.stop()?;
        println!(
            "{database:?}, {seconds} s: {} commits, {} refusals",
            report.acks.len(),
            reads.refusals.len()
        );
        let (oldest, growth) = (print_figures("staleness", reads.ages(&report)), memory.print());
        ensure!(oldest <= MAX_STALENESS, "a session has seen data that was {oldest} s old");
        ensure!(reads.refusals.is_empty(), "the first refusal: {}", reads.refusals[0]);
        ensure!(growth < MAX_GROWTH && replica.copies() == 1);
        Ok(())
    })
}

/// Compares the lag in the status with the log that the proxy has seen.
#[derive(Default)]
struct LagCheck {
    /// Times at which the log was at least this long.
    ends: Vec<(u64, u64)>,
    /// For each status: by how many seconds the true lag was greater.
    understated: Vec<f64>,
    greatest: f64,
}

impl LagCheck {
    fn sample(&mut self, cluster: &Cluster, proxy: &FaultyProxy<'_>, log_end: u64) -> Result<()> {
        let asked_ns = now_ns();
        self.ends.push((asked_ns, log_end));
        // While consensus has no leader, no reports arrive.
        let told =
            wait_for(
                "the lag in the status",
                LONG,
                || Ok(store_status(cluster)?["behind_seconds"].as_f64()),
            )?;
        let stored = proxy.log_end();
        let lacking = self.ends.iter().find(|(_, end)| *end > stored);
        let lag = lacking.map_or(0.0, |(since_ns, _)| seconds_between(*since_ns, asked_ns));
        self.understated.push(lag - told);
        self.greatest = self.greatest.max(lag);
        Ok(())
    }
}

#[test]
fn no_fault_of_s3_delays_a_commit_hides_the_lag_or_leaves_a_gap() -> Result<()> {
    use StoreFault::{Conflicts, Down, Full, LostReplies, Slow, Storm};
    const FAULTS: [StoreFault; 6] = [Conflicts, Storm, Slow, LostReplies, Full, Down];
    /// Writes 256 KiB of log. So a backlog in memory would show.
    const BULK: &str = "select pg_logical_emit_message(true, 'test', repeat('x', 262144))";
    let program = S3Server::program()?;
    let (_lock, seconds) = (lock_machine()?, parameter("TRINE_TEST_SECONDS", dose(48, 900))?);
    // The outage must last longer than a replica may be stale.
    let outage = parameter("TRINE_TEST_OUTAGE_SECONDS", (seconds / 6).max(15))?;
    let mut store = TestStore::create("faulty")?;
    store.url = FaultyProxy::URL.to_owned();
    let options = store.options(Options::local());
    explained(&mut Cluster::create("faulty", &options)?, |cluster| {
        let _server = S3Server::start(cluster, &program)?;
        let proxy = FaultyProxy::start(cluster.client_namespace())?;
        cluster.local_up(&options)?;
        wait_restorable(cluster)?;
        let writer = start_writer(cluster, TABLE, 20)?;
        let replica = start_replica(cluster, &store)?;
        let sql = cluster.sql(&cluster.primary()?, "app")?;
        let (mut reads, mut memory) = (ReplicaReads::default(), Memory::of(cluster, &replica)?);
        let mut lag = LagCheck::default();
        let mut step = |lag: &mut LagCheck| {
            sleep(READ_PAUSE);
            sql.value(BULK)?;
            lag.sample(cluster, &proxy, sql.value("select pg_current_wal_flush_lsn() - '0/0'")?.parse()?)?;
            reads.read(cluster, &replica.uri, TABLE)?;
            memory.sample()
        };
        for fault in FAULTS {
            let _ = proxy.set_fault(Some(fault));
            let length = if matches!(fault, Down) { outage } else { seconds / 6 };
            repeat_for(length.into(), || step(&mut lag))?;
            let (hits, ended_ns) = (proxy.set_fault(None), now_ns());
            let end = lag.ends.last().context("no sample")?.1;
            while proxy.log_end() < end {
                ensure!(seconds_between(ended_ns, now_ns()) < LONG.as_secs_f64(), "the store stays behind");
                step(&mut lag)?;
            }
            let (greatest, after) = (std::mem::take(&mut lag.greatest), seconds_between(ended_ns, now_ns()));
            println!("{fault:?}: {hits} requests, lag up to {greatest:.1} s, caught up after {after:.1} s");
            ensure!(hits > 0);
        }
        let report = writer.stop()?;
        let latencies = report.acks.iter().map(|ack| seconds_between(ack.sent_ns, ack.acked_ns)).collect();
        let slowest = print_figures("commits", latencies);
        let understated = print_figures("the true lag minus the status", lag.understated);
        let (oldest, growth) = (print_figures("staleness", reads.ages(&report)), memory.print());
        println!("sessions that the replica has refused: {}", reads.refusals.len());
        ensure!(report.errors.is_empty() && slowest < SLOW_WRITE.as_secs_f64(), "{:?}", report.errors);
        // The status comes from the primary's last report.
        ensure!(understated < 2.0 && oldest <= MAX_STALENESS && growth < MAX_GROWTH);
        wait_all_rows(cluster, &replica)?;
        ensure!(replica.copies() == 1, "the replica has made {} copies", replica.copies());
        check_no_gap(cluster, &store)?;
        cluster.wait_healthy()?;
        let restored = store.restored_value(cluster, "latest", &format!("select count(*) from {TABLE}"))?;
        ensure!(restored == report.acks.len().to_string(), "{restored} of {} rows", report.acks.len());
        // A refused write is an outage. A missing object would count as damage, and end a base backup.
        for node in cluster.nodes() {
            ensure!(!node.agent_log().contains("the object is missing"), "{} reports damage", node.name);
        }
        Ok(())
    })
}

/// Freezes all processes of the node with this role, while the other nodes go on.
fn a_node_that_thaws_changes_no_restore(role: &str) -> Result<()> {
    let (_lock, seconds) = (lock_machine()?, parameter("TRINE_TEST_SECONDS", dose(20, 300))?);
    let (store, options) = (TestStore::create("thaw")?, Options::local());
    let report = explained(&mut Cluster::up("thaw", &store.options(options.clone()))?, |cluster| {
        wait_restorable(cluster)?;
        let (dsn, table) = (cluster.balanced_writer()?, TABLE.to_owned());
        let options = WriterOptions { dsn, table, clients: 1, pace_ms: 200, ..WriterOptions::default() };
        let writer = Writer::start(cluster.client_namespace(), options)?;
        writer.wait_acked(1)?;
        let shipper = store_status(cluster)?["shipper"].as_str().context("no shipper")?.to_owned();
        let frozen = if role == "primary" { cluster.primary()? } else { shipper };
        cluster.signal_node(&frozen, Signal::STOP)?;
        repeat_for(seconds.into(), || writer.wait_acked(10))?;
        cluster.signal_node(&frozen, Signal::CONT)?;
        let thawed_ns = now_ns();
        cluster.wait_healthy()?;
        let healthy = seconds_between(thawed_ns, now_ns());
        writer.wait_acked(25)?;
        let report = writer.stop()?;
        println!(
            "{role} frozen for {seconds} s: {} commits, healthy after {healthy:.1} s",
            report.acks.len()
        );
        check_no_gap(cluster, &store)?;
        checks::copies_identical(cluster)?;
        let count = format!("select count(*) from {TABLE}");
        let rows = count_rows(cluster, &cluster.writers()?, TABLE)?;
        ensure!(store.restored_value(cluster, "latest", &count)? == rows.to_string(), "not {rows} rows");
        Ok(report)
    })?;
    let lost = explained(&mut restore(&store, "thaw-restored", &options)?, |new| lost_rows(new, &report))?;
    ensure!(lost == 0, "the restored cluster lacks {lost} rows");
    Ok(())
}

/// Asks for a switchover or a failover in each second, as soon as the cluster accepts one.
fn change_primaries(cluster: &Cluster, seconds: f64) -> Result<Vec<f64>> {
    let mut durations = Vec::new();
    repeat_for(seconds, || {
        let (began_ns, command) = (now_ns(), ["switchover", "failover"][durations.len() % 2]);
        wait_until(command, LONG, || cluster.trine_ok(&[command]).map(|_| true))?;
        durations.push(seconds_between(began_ns, now_ns()));
        sleep(Duration::from_secs(1).saturating_sub(Duration::from_nanos(now_ns() - began_ns)));
        Ok(())
    })?;
    Ok(durations)
}

fn quick_changes_of_the_primary_leave_no_gap(database: TestDatabase) -> Result<()> {
    let (_lock, seconds) = (lock_machine()?, parameter("TRINE_TEST_SECONDS", dose(20, 300))?);
    let (store, options) = (TestStore::create("quick")?, Options::local().with(database));
    let report = explained(&mut Cluster::up("quick", &store.options(options.clone()))?, |cluster| {
        wait_restorable(cluster)?;
        let writer = start_writer(cluster, TABLE, 10)?;
        let replica = start_replica(cluster, &store)?;
        let mut durations = change_primaries(cluster, f64::from(seconds) / 2.0)?;

        cluster.wait_healthy()?;
        let shipper = store_status(cluster)?["shipper"].as_str().context("no shipper")?.to_owned();
        cluster.kill_node(&shipper)?;
        let copy = if cluster.is_on_volume() { "volume" } else { "data" };
        fs::remove_dir_all(cluster.node(&shipper).dir.join(copy))?;
        cluster.start_node(&shipper)?;
        durations.extend(change_primaries(cluster, f64::from(seconds) / 2.0)?);

        writer.wait_acked(10)?;
        let report = writer.stop()?;
        let epoch = cluster.wait_healthy()?.epoch;
        println!("{database:?}, {seconds} s: epoch {epoch}, {} commits", report.acks.len());
        print_figures("changes of the primary", durations);
        check_no_gap(cluster, &store)?;
        wait_all_rows(cluster, &replica)?;
        println!("copies of the replica: {}", replica.copies());
        Ok(report)
    })?;
    let lost = explained(&mut restore(&store, "quick-restored", &options)?, |new| lost_rows(new, &report))?;
    ensure!(lost == 0, "the restored cluster lacks {lost} rows");
    Ok(())
}

/// Each restored cluster ships to a new store, and is the next one to be destroyed.
fn the_loss_of_all_machines_costs_seconds(database: TestDatabase) -> Result<()> {
    let (_lock, rounds) = (lock_machine()?, parameter("TRINE_TEST_ROUNDS", dose(2, 10))?);
    let options = Options::local().with(database);
    let mut store = TestStore::create("lost0")?;
    let mut cluster = Cluster::up("lost0", &store.options(options.clone()))?;
    let (mut losses, mut restores) = (Vec::new(), Vec::new());
    for round in 1..=rounds {
        let report = explained(&mut cluster, |cluster| {
            // Nothing can be restored before the first base backup. The load begins after this wait.
            wait_restorable(cluster)?;
            let writer = start_writer(cluster, &format!("{TABLE}{round}"), 5)?;
            writer.wait_acked(300 + now_ns() % 200)?;
            cluster.kill_nodes(&["n1", "n2", "n3"])?;
            writer.stop()
        })?;
        drop(cluster);
        let (began_ns, name) = (now_ns(), format!("lost{round}"));
        let next = TestStore::create(&name)?;
        cluster = restore(&store, &name, &next.options(options.clone()))?;
        restores.push(seconds_between(began_ns, now_ns()));
        let lost = explained(&mut cluster, |cluster| lost_rows(cluster, &report))?;
        let acks = &report.acks[report.acks.len() - lost..];
        let span = acks.first().zip(acks.last());
        let loss = span.map_or(0.0, |(first, last)| seconds_between(first.acked_ns, last.acked_ns));
        println!("round {round}: {lost} of {} rows lost, {loss:.2} s", report.acks.len());
        losses.push(loss);
        store = next;
    }
    print_figures("until the new cluster runs", restores);
    let greatest = print_figures(&format!("{database:?}, lost"), losses);
    measure("commits lost with all machines, s", greatest, 2.0);
    Ok(())
}

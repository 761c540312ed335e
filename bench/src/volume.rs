//! Measures a database on a replicated volume, and compares it with the same database on a plain directory.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser;
use serde_json::json;
use trine_tests::cluster::DATABASE_PORT;
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run;
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options, now_ns, postgres, wait_until};

use crate::agents::{Agents, ProcessorTime};
use crate::comparison::{Comparison, head};
use crate::machine::seconds;
use crate::redis_failover;
use crate::results::{Results, Section};
use crate::statistics::Spread;

/// The address of the plain database. No node of a local cluster has this address.
const BASELINE_ADDRESS: &str = "127.0.0.9";
const BASELINE_PORT: u16 = 6590;

/// A long lease, so that no failover disturbs the measurement.
const LONG_LEASE: &str = "timing.lease_ms=10000";

/// The number of pages of 4 KiB that the write test writes, spread over a file of 1 GiB.
const PAGES: u64 = 5000;
const FILE_SIZE: u64 = 1 << 30;

/// The highest age of a node's report, in seconds.
const MAX_REPORT_AGE_S: f64 = 4.0;

#[derive(Parser, Clone, Copy)]
pub(crate) struct VolumeArguments {
    /// Number of rounds. Each round measures the volume and the plain directory once, one after the other.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Number of times that the primary's node is killed.
    #[arg(long, default_value_t = 10)]
    losses: usize,
    /// Length of one measurement of PostgreSQL, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u32,
}

/// Starts a cluster, and runs `measure` in its network, where the programs that it starts run as well.
fn on_cluster<T: Send + 'static>(
    options: &Options,
    measure: impl FnOnce(&Cluster) -> Result<T> + Send + 'static,
) -> Result<T> {
    let cluster = Arc::new(Cluster::up("bench-volume", options)?);
    let shared = Arc::clone(&cluster);
    cluster.client_namespace().enter(move || measure(&shared))
}

/// A database process on a plain directory. Dropping the value kills the process.
struct DatabaseProcess(Child);

impl Drop for DatabaseProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start_baseline_postgres(dir: &Path, password: &str) -> Result<DatabaseProcess> {
    let data = dir.join("plain-postgres");
    fs::create_dir_all(&data)?;
    postgres::chown_to_postgres(&data)?;
    let d = data.to_str().context("a path that is not text")?;
    let options = ["-U", "postgres", "-E", "UTF8", "--locale=C.UTF-8", "--data-checksums"];
    run(postgres::program("initdb")?.args(["-D", d]).args(options))?;
    let port = BASELINE_PORT.to_string();
    let arguments = ["-D", d, "-p", &port, "-h", BASELINE_ADDRESS, "-k", d];
    let child =
        postgres::program("postgres")?.args(arguments).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let baseline = DatabaseProcess(child);
    let sql = |sql: &str| {
        run(postgres::program("psql")?
            .args(["-h", d, "-p", &port, "-U", "postgres", "-d", "postgres", "-Atc", sql]))
    };
    wait_until("the plain PostgreSQL", Duration::from_secs(20), || Ok(sql("select 1").is_ok()))?;
    sql(&format!("create role app login superuser password '{password}'"))?;
    sql("create database app owner app")?;
    Ok(baseline)
}

fn pgbench(address: &str, port: u16, password: &str, arguments: &[&str]) -> Result<String> {
    let mut c = Command::new(postgres::bin_dir()?.join("pgbench"));
    c.env("PGPASSWORD", password).args(arguments);
    run(c.args(["-h", address, "-p", &port.to_string(), "-U", "app", "app"]))
}

fn tps(text: &str) -> Result<f64> {
    let line =
        text.lines().find(|l| l.starts_with("tps = ")).with_context(|| format!("pgbench said: {text}"))?;
    Ok(line.split_whitespace().nth(2).context("tps")?.parse()?)
}

fn measure_postgres(cluster: &Cluster, a: VolumeArguments) -> Result<(Vec<Comparison>, [ProcessorTime; 2])> {
    let primary = cluster.node(&cluster.primary()?);
    let (address, password) = (primary.address.as_str(), SecretsFile::read(&primary.dir)?.app_password);
    let baseline = start_baseline_postgres(cluster.dir(), &password)?;
    for (at, port) in [(address, DATABASE_PORT), (BASELINE_ADDRESS, BASELINE_PORT)] {
        pgbench(at, port, &password, &["-i", "-q", "-s", "10"])?;
    }
    let mut all = vec![
        Comparison::new("volume", "PostgreSQL, simple-update, 1 client", 0.8),
        Comparison::new("volume", "PostgreSQL, simple-update, 8 clients", 0.75),
    ];
    let agents = Agents::of(cluster)?;
    let mut used = <[ProcessorTime; 2]>::default();
    let seconds = a.seconds.to_string();
    for _ in 0..a.rounds {
        for ((compared, clients), used) in all.iter_mut().zip(["1", "8"]).zip(&mut used) {
            let arguments = ["-n", "-N", "-c", clients, "-j", "2", "-T", &seconds];
            let before = agents.processor_time()?;
            let volume = tps(&pgbench(address, DATABASE_PORT, &password, &arguments)?)?;
            for ((sum, after), before) in used.seconds.iter_mut().zip(agents.processor_time()?).zip(before) {
                *sum += after - before;
            }
            used.commits += volume * f64::from(a.seconds);
            compared.add(volume, tps(&pgbench(BASELINE_ADDRESS, BASELINE_PORT, &password, &arguments)?)?);
        }
    }
    drop(baseline);
    Ok((all, used))
}

fn redis(program: &str, address: &str, port: u16, password: &str, arguments: &[&str]) -> Result<String> {
    let mut c = Command::new(program);
    c.env("REDISCLI_AUTH", password).args(["-h", address, "-p", &port.to_string()]);
    if program == "redis-benchmark" {
        c.args(["-a", password]);
    }
    run(c.args(arguments))
}

/// Returns the number of SETs per second, from the last result in redis-benchmark's output.
fn sets_per_second(text: &str) -> Result<f64> {
    let line = text.split(['\r', '\n']).rfind(|l| l.contains("requests per second"));
    let line = line.with_context(|| format!("redis-benchmark said: {text}"))?;
    Ok(line.split_whitespace().nth(1).context("a number")?.parse()?)
}

/// Returns the measurements, the bytes of log that each peer received in the write test, and the highest peak
/// memory use of any agent, in MiB.
fn measure_redis(cluster: &Cluster, a: VolumeArguments) -> Result<(Vec<Comparison>, u64, f64)> {
    let primary = cluster.node(&cluster.primary()?);
    let (address, password) = (primary.address.as_str(), SecretsFile::read(&primary.dir)?.app_password);
    let data = cluster.dir().join("plain-redis");
    fs::create_dir_all(&data)?;
    let mut c = Command::new("redis-server");
    c.args([
        "--port",
        &BASELINE_PORT.to_string(),
        "--bind",
        BASELINE_ADDRESS,
        "--save",
        "",
        "--appendonly",
        "yes",
        "--dir",
    ])
    .arg(&data);
    c.args(["--requirepass", &password]).stdout(Stdio::null()).stderr(Stdio::null());
    let baseline = DatabaseProcess(c.spawn().context("starting redis-server")?);
    let password = password.as_str();
    let ping = || redis("redis-cli", BASELINE_ADDRESS, BASELINE_PORT, password, &["ping"]);
    wait_until("the plain Redis", Duration::from_secs(20), || {
        Ok(ping().is_ok_and(|said| said.contains("PONG")))
    })?;
    let mut all = vec![
        Comparison::new("volume", "Redis, appendfsync always, 50 clients", 0.8),
        Comparison::new("volume", "Redis, appendfsync everysec, 50 clients", 0.95),
    ];
    for _ in 0..a.rounds {
        for (compared, (policy, requests)) in
            all.iter_mut().zip([("always", "60000"), ("everysec", "300000")])
        {
            let arguments = ["-c", "50", "-n", requests, "-t", "set", "-d", "100", "-r", "100000", "-q"];
            let mut measured = [0.0; 2];
            for (rate, (at, port)) in
                measured.iter_mut().zip([(address, DATABASE_PORT), (BASELINE_ADDRESS, BASELINE_PORT)])
            {
                redis("redis-cli", at, port, password, &["config", "set", "appendfsync", policy])?;
                *rate = sets_per_second(&redis("redis-benchmark", at, port, password, &arguments)?)?;
            }
            compared.add(measured[0], measured[1]);
        }
    }
    drop(baseline);
    let sent = pages_sent(cluster, &primary.data())?;
    Ok((all, sent, Agents::of(cluster)?.peak_memory_mib()?))
}

/// Waits until all nodes have the same amount of log, and returns this amount in bytes. The amount must stay
/// the same for longer than `MAX_REPORT_AGE_S`, because the nodes' reports can be that old.
fn wait_equal_logs(cluster: &Cluster) -> Result<u64> {
    let (mut log, mut since) = (0, now_ns());
    wait_until("all nodes to have the same log", Duration::from_secs(60), || {
        let nodes = cluster.status()?.nodes;
        let positions: Vec<String> = nodes.into_iter().filter_map(|n| n.position).collect();
        let same = positions.len() == 3 && positions.iter().all(|p| *p == positions[0]);
        let now = positions.first().map_or(Ok(0), |p| u64::from_str_radix(&p.replace('/', ""), 16))?;
        if !same || now != log {
            (log, since) = (now, now_ns());
        }
        Ok(seconds(now_ns() - since) > MAX_REPORT_AGE_S)
    })?;
    Ok(log)
}

/// Writes pages at random places of a large file. Returns how many bytes of log each peer received for these
/// pages.
fn pages_sent(cluster: &Cluster, mounted: &Path) -> Result<u64> {
    let path = mounted.join("pages");
    let mut file = File::create_new(&path)?;
    let megabyte = vec![7; 1 << 20];
    for _ in 0..FILE_SIZE >> 20 {
        file.write_all(&megabyte)?;
    }
    file.sync_all()?;
    let before = wait_equal_logs(cluster)?;
    let mut random: u64 = 1;
    for n in 0..PAGES {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        file.write_all_at(&[u8::try_from(n % 251)?; 4096], (random >> 33) % (FILE_SIZE / 4096) * 4096)?;
    }
    file.sync_all()?;
    let sent = wait_equal_logs(cluster)? - before;
    fs::remove_file(path)?;
    Ok(sent)
}

pub(crate) fn run_all(a: VolumeArguments, results: &mut Results) -> Result<()> {
    let _lock = lock_machine()?;
    let began = now_ns();
    let steady = |preset| Options::local().volume(preset).set(LONG_LEASE);
    let (mut compared, used) = on_cluster(&steady("postgres"), move |c| measure_postgres(c, a))?;
    let (more, sent, memory) = on_cluster(&steady("redis"), move |c| measure_redis(c, a))?;
    compared.extend(more);
    let pauses = on_cluster(&Options::local().volume("redis"), move |c| {
        redis_failover::measure_node_loss(c, a.losses)
    })?;
    let pause = Spread::of(&pauses).context("no node was lost")?;
    let (rows, data) = Comparison::table(&compared)?;
    let megabytes = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
    let written = megabytes(PAGES * 4096);
    let [one, eight] = used.map(|u| u.per_commit());
    results.save(
        "Volume",
        Section {
            how: format!(
                "The database on the replicated volume of a local cluster of three, reached directly, and \
                 the same on a plain directory of the same disk, one after the other in each of {} rounds; \
                 medians, and medians of each round's ratio. All three nodes and the load share this \
                 machine; a commit waits for this node's disk and another's. {written} of random pages of 4 \
                 KiB over a file of 1 GiB sent {} of log to each of the two others (at most 25 MB wanted). \
                 The primary's node killed {} times under 4 writers, the start of Redis included: no write \
                 for {:.2} s in the median, {:.2} s at most (2 s wanted). Of the processors a commit took \
                 {:.0} us of the primary's agent and {:.0} us of each standby's with one client, {:.0} and \
                 {:.0} with eight. No agent had more than {:.0} MiB of memory, 1 GiB of pages included. \
                 {:.0} s in all.",
                a.rounds,
                megabytes(sent),
                pause.runs,
                pause.median,
                pause.most,
                one[0],
                one[1],
                eight[0],
                eight[1],
                memory,
                seconds(now_ns() - began)
            ),
            head: head("volume"),
            rows,
            data: json!({"ways": data, "pages": PAGES * 4096, "sent": sent, "node_lost": pause,
            "agent_memory_mib": memory,
                "agent_us_a_commit": {"primary, standby, 1 client": one,
                "primary, standby, 8 clients": eight}}),
        },
    )
}

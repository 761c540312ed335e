//! Measures commits of MariaDB or MySQL through the endpoint, and compares them with servers that have the
//! same settings and no agent.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use trine_tests::machine_lock::lock_machine;
use trine_tests::process::processor_seconds;
use trine_tests::{Cluster, Options, Writer, WriterOptions, now_ns};

use crate::baseline_mysql::BaselineMysql;
use crate::commits_arguments::CommitsArguments;
use crate::comparison::{Comparison, head};
use crate::machine::seconds;
use crate::results::{Results, Section};

/// How long the connected clients write before each measurement begins.
const WARM_UP: Duration = Duration::from_secs(1);

/// The aim for the ratio between the rate through the endpoint and the rate of the plain servers.
const AIM: f64 = 0.9;

/// The processor time that all agents together have used so far, in seconds.
fn agents_seconds(cluster: &Cluster) -> Result<f64> {
    cluster.nodes().iter().map(|n| processor_seconds(cluster.agent(&n.name)?)).sum()
}

/// A series of measurements. Each measurement inserts rows with ids of its own.
pub(crate) struct InsertBenchmark<'a> {
    /// The length of each measurement.
    time: Duration,
    cluster: &'a Cluster,
    next: i64,
}

impl<'a> InsertBenchmark<'a> {
    pub(crate) fn new(cluster: &'a Cluster, seconds: u32) -> Self {
        Self { time: Duration::from_secs(seconds.into()), cluster, next: 0 }
    }

    /// Measures the acknowledged inserts per second.
    pub(crate) fn rate(&mut self, dsn: &str, clients: usize) -> Result<f64> {
        self.next += 1;
        let first_id = self.next * 100_000_000;
        let options =
            WriterOptions { dsn: dsn.to_owned(), clients, first_id, pace_ms: 0, ..WriterOptions::default() };
        let writer = Writer::start(self.cluster.client_namespace(), options)?;
        writer.wait_acked(u64::try_from(clients)?)?;
        std::thread::sleep(WARM_UP);
        let from = now_ns();
        std::thread::sleep(self.time);
        let upto = now_ns();
        let report = writer.stop()?;
        ensure!(report.unknown.is_empty(), "inserts without an answer: {:?}", report.errors);
        let acked = report.acks.iter().filter(|ack| (from..upto).contains(&ack.acked_ns)).count();
        Ok(acked as f64 / seconds(upto - from))
    }
}

pub(crate) fn run(a: &CommitsArguments, results: &mut Results) -> Result<()> {
    a.engine.check_installed()?;
    let _lock = lock_machine()?;
    let cluster = Cluster::up("bench-commits", &Options::local().with(a.engine.database()))?;
    let primary = cluster.wait_healthy()?.primary.context("a healthy cluster has a primary")?;
    let baseline = BaselineMysql::start(&cluster, a.engine)?;
    let here = cluster.writer_at(&[&primary])?;
    let mut benchmark = InsertBenchmark::new(&cluster, a.seconds);
    let compare = |n: &usize| {
        Comparison::new("trine", if *n == 1 { "1 client".into() } else { format!("{n} clients") }, AIM)
    };
    let mut all: Vec<Comparison> = a.clients().iter().map(compare).collect();
    let (mut commits, mut used) = (0.0, 0.0);
    for _ in 0..a.rounds {
        for (compared, clients) in all.iter_mut().zip(a.clients()) {
            let (before, start) = (agents_seconds(&cluster)?, now_ns());
            let through = benchmark.rate(&here, *clients)?;
            // `used` also covers the time just before and after the measurement. Clients commit at the same
            // rate then, so these commits count too.
            commits += through * seconds(now_ns() - start);
            used += agents_seconds(&cluster)? - before;
            compared.add(through, benchmark.rate(&BaselineMysql::uri(), *clients)?);
        }
    }
    baseline.check_semisync()?;
    let (rows, data) = Comparison::table(&all)?;
    let us_a_commit = used / commits * 1e6;
    results.save(
        &a.engine.section("Commits"),
        Section {
            how: format!(
                "{} by its own replication. Each client inserts row after row, each a commit that a standby \
                 acknowledges; {} s through the writer endpoint on the primary's node, then {} s without any \
                 agent, {} rounds; medians, and medians of each round's ratio. \"Plain\" are three servers \
                 of this machine with the same settings, one acknowledgement of two standbys too, reached by \
                 TCP. Clients without TLS; the plain servers' replication has none either, the agents' has. \
                 Of the processors a commit took {us_a_commit:.0} us of all three agents together.",
                a.engine.version()?,
                a.seconds,
                a.seconds,
                a.rounds
            ),
            head: head("trine"),
            rows,
            data: json!({"ways": data, "settings": baseline.settings, "agents_us_a_commit": us_a_commit}),
        },
    )
}

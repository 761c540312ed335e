//! Measures commits of MariaDB or MySQL through the endpoint, and compares them with servers that have the
//! same settings and no agent.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::NodeSession;
use trine_tests::process::processor_seconds;
use trine_tests::{Cluster, Options, Writer, WriterOptions, now_ns};

use crate::baseline_mysql::BaselineMysql;
use crate::commits_arguments::CommitsArguments;
use crate::comparison::{Comparison, head};
use crate::engine::Engine;
use crate::machine::seconds;
use crate::results::{Results, Section};
use crate::statistics::Spread;
use crate::sysbench::Sysbench;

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
    let status = cluster.wait_healthy()?;
    let primary = status.primary.clone().context("a healthy cluster has a primary")?;
    let nodes = [primary.clone()].into_iter().chain(status.standbys());
    let nodes = nodes.map(|node| NodeSession::of(&cluster, &node)).collect::<Result<Vec<_>>>()?;
    let baseline = BaselineMysql::start(&cluster, a.engine)?;
    let galera = (a.engine == Engine::Mariadb).then(|| baseline.start_galera()).transpose()?;
    let mut ours = Sysbench::prepare(&cluster, &cluster.writer_at(&[&primary])?, &nodes)?;
    let mut plain = Sysbench::prepare(&cluster, &BaselineMysql::uri(), &baseline.servers)?;
    let mut galera = galera.as_ref().map(|(uri, all)| Sysbench::prepare(&cluster, uri, all)).transpose()?;
    let compare = |n: &usize| {
        Comparison::new("trine", if *n == 1 { "1 client".into() } else { format!("{n} clients") }, AIM)
    };
    let mut all: Vec<Comparison> = a.clients().iter().map(compare).collect();
    let mut of_galera = vec![Vec::new(); all.len()];
    let (mut commits, mut used) = (0.0, 0.0);
    for _ in 0..a.rounds {
        for ((compared, of_galera), clients) in all.iter_mut().zip(&mut of_galera).zip(a.clients()) {
            let before = agents_seconds(&cluster)?;
            let through = ours.rate(*clients, a.seconds)?;
            commits += through * f64::from(a.seconds);
            used += agents_seconds(&cluster)? - before;
            compared.add(through, plain.rate(*clients, a.seconds)?);
            of_galera.extend(galera.as_mut().map(|galera| galera.rate(*clients, a.seconds)).transpose()?);
        }
    }
    baseline.check_semisync()?;
    let (mut rows, data) = Comparison::table(&all)?;
    for (row, rates) in rows.iter_mut().zip(&of_galera) {
        row.push(Spread::of(rates).map_or_else(String::new, |rates| format!("{:.0}", rates.median)));
    }
    let us_a_commit = used / commits * 1e6;
    results.save(
        &a.engine.section("Commits"),
        Section {
            how: format!(
                "{}, sysbench oltp_write_only on 4 tables of 10,000 rows, {} rounds of {} s in turn; \
                 medians, and medians of each round's ratio. trine is reached by the writer endpoint on the \
                 primary's node. \"Plain\" are three servers with the same settings and lossless \
                 semi-synchronous replication, which do not flush the relay log. Only the agents use TLS. \
                 After a run, the standbys needed up to {:.1} s with trine, and {:.1} s without. A \
                 transaction took {us_a_commit:.0} us of processor time of all three agents together.",
                a.engine.version()?,
                a.rounds,
                a.seconds,
                ours.backlog,
                plain.backlog
            ),
            head: [head("trine"), vec!["Galera /s".into()]].concat(),
            rows,
            data: json!({"ways": data, "galera": of_galera, "settings": baseline.settings,
                "agents_us_a_commit": us_a_commit}),
        },
    )
}

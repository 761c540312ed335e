//! Compares two builds of trine: commits through the endpoint, and pauses of writes.
//!
//! The builds are measured in turn, each time on a new cluster. So a machine that is slow for a while slows
//! down both, and neither cluster takes processor time from the other.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;
use trine_tests::cluster::{build_name, trine_binary};
use trine_tests::machine_lock::lock_machine;
use trine_tests::{Cluster, Options};

use crate::commits::{self, pgbench};
use crate::engine::Engine;
use crate::faults::{self, Fault};
use crate::mysql_commits::InsertBenchmark;
use crate::results::{Results, Section};
use crate::statistics::Spread;

/// The number of clients that commit.
const CLIENTS: usize = 8;
/// pgbench's scale factor.
const SCALE: &str = "10";
/// The number of clients that write while a fault happens.
const WRITERS: usize = 1;

/// What is measured in each round.
const FIGURES: [&str; 4] = [
    "pause at a switchover, s",
    "pause when the primary's node is killed, s",
    "commits/s, endpoint of the primary's node",
    "commits/s, endpoint of another node",
];

#[derive(Args)]
pub(crate) struct CompareArguments {
    /// The program `trine` of the other build. The first build is that of `TRINE_BIN`.
    #[arg(long, value_name = "PATH")]
    against: PathBuf,
    /// The database.
    #[arg(long, value_enum, default_value_t)]
    engine: Engine,
    /// Number of rounds. Each round measures both builds, one after the other.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Length of one measurement of commits, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u32,
    /// Switchovers, and killed nodes, of each build in each round.
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

pub(crate) fn run(a: &CompareArguments, results: &mut Results) -> Result<()> {
    a.engine.check_installed()?;
    let other = a.against.canonicalize().with_context(|| format!("looking for {}", a.against.display()))?;
    let programs = [trine_binary()?, other];
    let names = [build_name(&programs[0])?, build_name(&programs[1])?];
    let _lock = lock_machine()?;
    let mut measured: [Vec<[f64; FIGURES.len()]>; 2] = [Vec::new(), Vec::new()];
    for round in 1..=a.rounds {
        let mut builds: Vec<_> = programs.iter().zip(&names).zip(&mut measured).collect();
        // Neither build is always the first.
        builds.rotate_left(round % 2);
        for ((program, name), figures) in builds {
            let new = measure_build(a, program).with_context(|| name.clone())?;
            for (what, figure) in FIGURES.iter().zip(new) {
                println!("round {round}: {name}: {what}: {figure:.3}");
            }
            figures.push(new);
        }
    }
    let (mut rows, mut data) = (Vec::new(), Vec::new());
    for (n, what) in FIGURES.iter().enumerate() {
        let [first, second] =
            measured.each_ref().map(|rounds| rounds.iter().map(|round| round[n]).collect::<Vec<f64>>());
        // The ratio is taken within each round. If the whole machine is slow for a while, both sides of the
        // ratio are slow.
        let ratios: Vec<f64> = first.iter().zip(&second).map(|(first, second)| first / second).collect();
        let spread = |all: &[f64]| Spread::of(all).context("no round");
        let (first, second, ratio) = (spread(&first)?, spread(&second)?, spread(&ratios)?);
        rows.push(vec![
            (*what).to_owned(),
            format!("{:.3}", first.median),
            format!("{:.3}", second.median),
            format!("{:.3}", ratio.median),
            format!("{:.3} to {:.3}", ratio.least, ratio.most),
        ]);
        data.push(json!({"what": what, "a": first, "b": second, "ratio": ratio}));
    }
    let [first, second] = &names;
    let load = match a.engine {
        Engine::Postgres => format!("pgbench (tpcb-like), scale {SCALE}"),
        Engine::Mariadb | Engine::Mysql => "one inserted row each".to_owned(),
    };
    results.save(
        &a.engine.section(&format!("Against {second}")),
        Section {
            how: format!(
                "A: {first}. B: {second}. {} rounds, in each of which both ran a new local cluster \
                 ({}). Medians, and medians of each round's ratio, with the range of the ratios. \
                 The pause of a round is the median of {} runs, with {WRITERS} client that inserts a row \
                 every 10 ms. Commits: {load}, {CLIENTS} clients, {} s, without TLS.",
                a.rounds,
                a.engine.name(),
                a.runs,
                a.seconds
            ),
            head: ["what", "A", "B", "A / B", "range"].map(str::to_owned).to_vec(),
            rows,
            data: json!({"builds": names, "figures": data}),
        },
    )
}

/// Measures one build on a new cluster. Returns the values of [`FIGURES`].
fn measure_build(a: &CompareArguments, program: &Path) -> Result<[f64; FIGURES.len()]> {
    let options = Options { version: Some(program.to_owned()), ..Options::local().with(a.engine.database()) };
    let cluster = Cluster::up("bench-two-builds", &options)?;
    measure_cluster(a, &cluster).inspect_err(|_| eprintln!("{}", cluster.describe()))
}

fn measure_cluster(a: &CompareArguments, cluster: &Cluster) -> Result<[f64; FIGURES.len()]> {
    let pause = |fault, runs| {
        let measured = faults::measure(cluster, a.engine, fault, WRITERS, runs)?;
        Ok::<_, anyhow::Error>(Spread::of(&measured.pauses).context("no run")?.median)
    };
    let switchover = pause(Fault::Switchover, 0..a.runs)?;
    let node_killed = pause(Fault::NodeKilled, a.runs..a.runs * 2)?;

    let status = cluster.wait_healthy()?;
    let primary = status.primary.clone().context("a healthy cluster has a primary")?;
    let standby = status.standbys().into_iter().next().context("a cluster of three has standbys")?;
    let (here, there) = (cluster.writer_at(&[&primary])?, cluster.writer_at(&[&standby])?);
    if a.engine != Engine::Postgres {
        let mut inserts = InsertBenchmark::new(cluster, a.seconds);
        return Ok([switchover, node_killed, inserts.rate(&here, CLIENTS)?, inserts.rate(&there, CLIENTS)?]);
    }
    pgbench(cluster, &["-i", "-q", "-s", SCALE], &here)?;
    cluster.wait_healthy()?;
    let commits = |uri: &str| commits::measure(a.seconds, CLIENTS, cluster, "tpcb-like", uri);
    Ok([switchover, node_killed, commits(&here)?, commits(&there)?])
}

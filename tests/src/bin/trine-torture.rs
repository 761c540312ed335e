//! Causes random faults from a seed on a real cluster under load. Then prints a table and a verdict.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser;
use trine_tests::Options;
use trine_tests::scenario::scenario_with;
use trine_tests::store::TestStore;
use trine_tests::torture::restores::Restores;
use trine_tests::torture::{
    HardwareShare, RunLimits, TestedEngine, TorturePlan, TortureRecord, chart, report, run,
};

/// Causes random faults on a cluster of three nodes in network namespaces: real agents, real databases, real
/// faults.
///
/// Clients append to a list and overwrite registers through the writer endpoints of all nodes while faults
/// happen. After each step, all faults are repaired, and the cluster must become healthy within 60 s without
/// any command. The answers that the clients received are checked exactly: no acknowledged write is lost, no
/// read is stale, the three copies are equal. The seed decides which faults happen, on which nodes, in which
/// order and for how long. Real processes and real time do the rest, so two runs with the same seed can find
/// different problems. Each planned kind of fault must be seen to take effect: a kind that has not is
/// repeated alone after the plan, and fails the run if it still does nothing.
///
/// Needs root, the database, iproute2 and iptables. Exit code 0: all checks passed. Exit code 1: a check
/// failed, and the output says which.
#[derive(Parser)]
#[command(name = "trine-torture", max_term_width = 100)]
struct Arguments {
    /// Database to test: one with its own replication, or one on a replicated volume
    #[arg(long, value_enum, default_value_t)]
    engine: TestedEngine,
    /// Seed of the random plan
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// End after this many faults [default: 20, if there is no time limit]
    #[arg(long)]
    faults: Option<usize>,
    /// End after this many seconds
    #[arg(long)]
    seconds: Option<u64>,
    /// Give the cluster a store with faults of its own, and restore this many random times and positions
    /// after the last fault. 0: no store
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    restores: usize,
    /// With a store, also restore the ends of this many epochs, each with the positions before and after it
    /// [default: all]
    #[arg(long, value_name = "COUNT")]
    epoch_ends: Option<usize>,
    /// Change no settings or secrets during the faults
    #[arg(long)]
    no_changes: bool,
    /// Run no clients with savepoints, long and prepared transactions, DDL, bulk loads and storms of logins
    #[arg(long)]
    no_applications: bool,
    /// Steps with slow, failing or missing disks, bad links, or too little processor time or memory
    #[arg(long, value_enum, default_value = "some")]
    hardware: HardwareShare,
    /// Steps with silent machines, links that half work, or power cuts that drop unflushed writes
    #[arg(long, value_enum, default_value = "some")]
    outages: HardwareShare,
    /// Steps in which a node crashes and one of its files is damaged (postgres, mariadb, mysql and redis)
    #[arg(long, value_enum, default_value = "some")]
    lies: HardwareShare,
    /// Keep the cluster's directory (a failed run always keeps it)
    #[arg(long)]
    keep: bool,
    /// Write the table, the picture and all numbers into this directory
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Only print the plan, one JSON object for each step
    #[arg(long)]
    plan: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let faults = arguments.faults.or(if arguments.seconds.is_none() { Some(20) } else { None });
    if arguments.plan {
        let plan = if arguments.restores > 0 { TorturePlan::with_store } else { TorturePlan::new };
        let steps = plan(arguments.seed, arguments.engine)
            .with_changes(!arguments.no_changes)
            .with_hardware(arguments.hardware)
            .with_outages(arguments.outages)
            .with_lies(arguments.lies)
            .faults(faults.unwrap_or(20));
        steps.iter().filter_map(|s| serde_json::to_string(s).ok()).for_each(|line| println!("{line}"));
        return ExitCode::SUCCESS;
    }
    if let Some(out) = &arguments.out
        && let Err(e) = fs::create_dir_all(out)
    {
        eprintln!("trine-torture: can't make {}: {e}", out.display());
        return ExitCode::from(2);
    }
    let limits = RunLimits {
        faults,
        time: arguments.seconds.map(Duration::from_secs),
        restores: None,
        hardware: arguments.hardware,
        outages: arguments.outages,
        lies: arguments.lies,
        has_changes: !arguments.no_changes,
        has_applications: !arguments.no_applications
            && matches!(
                arguments.engine,
                TestedEngine::Postgres | TestedEngine::Mariadb | TestedEngine::Mysql
            ),
    };
    // A failed scenario panics. The panic has already printed its message.
    let outcome = catch_unwind(AssertUnwindSafe(|| torture(&arguments, limits)));
    if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn torture(arguments: &Arguments, limits: RunLimits<'_>) {
    let options = arguments.engine.options().unwrap_or_else(|e| panic!("{e:#}"));
    let options = Options { keep: arguments.keep, ..arguments.hardware.options(options) };
    let (count, epoch_ends) = (arguments.restores, arguments.epoch_ends);
    let store = (count > 0).then(|| TestStore::create("torture").unwrap_or_else(|e| panic!("{e:#}")));
    let restores = store.as_ref().map(|store| Restores { store, count, epoch_ends, has_faults: true });
    let limits = RunLimits { restores, ..limits };
    let options = restores.into_iter().fold(options, |options, restores| restores.options(options));
    scenario_with(
        "torture",
        &options,
        |s| {
            eprintln!("seed {}, in {}", arguments.seed, s.cluster.dir().display());
            let record =
                run(&s.cluster, arguments.engine, arguments.seed, limits, |line| eprintln!("{line}"));
            println!("{}", report::markdown(&record));
            if let Some(out) = &arguments.out {
                keep(&record, s.cluster.dir(), out)?;
            }
            anyhow::ensure!(record.wrong.is_empty(), "seed {}: {}", record.seed, record.wrong.join("\n"));
            Ok(())
        },
        |s, _| {
            println!("The three copies are equal; {}.", arguments.engine.verify(&s.cluster)?);
            if arguments.keep {
                println!("kept: {}", s.cluster.dir().display());
            }
            Ok(())
        },
    );
}

/// Writes the table, the chart and the numbers. The day and the seed are part of the file names.
fn keep(record: &TortureRecord, cluster_dir: &Path, out: &Path) -> Result<()> {
    let day = record.began.split(' ').next().unwrap_or("undated");
    let engine = if record.engine == TestedEngine::Postgres {
        String::new()
    } else {
        format!("{}-", record.engine.name())
    };
    let path = |extension: &str| out.join(format!("torture-{day}-{engine}seed-{}.{extension}", record.seed));
    let write = |extension: &str, text: String| {
        let path = path(extension);
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    };
    let public =
        |text: String| report::without_paths(&text.replace(&format!("{}/", cluster_dir.display()), ""));
    write("md", public(report::markdown(record)))?;
    write("svg", chart::svg(record))?;
    write("json", public(serde_json::to_string(record)?) + "\n")?;
    eprintln!("written: {}", path("md").display());
    Ok(())
}

//! `trine-sim` runs simulated clusters, one seed after another. See docs/internals/proof.md.

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use clap::Parser;
use trine_sim::cluster::{
    Campaign, Plan, PlanRunner, Product, RunConditions, draw_operations, draw_sites, run_from_stdin,
};

/// Runs clusters of real agents over a simulated network, disks and databases. Each seed is one cluster, what
/// goes wrong with it, and what its clients see; the same seed is the same run, bit for bit.
#[derive(Parser)]
#[command(version)]
struct Args {
    /// How many seeds
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Whose habits the databases have
    #[arg(long, value_enum, default_value_t = Product::Postgres)]
    database: Product,
    /// Change settings and members during the faults
    #[arg(long)]
    changes: bool,
    /// Mix planned operations of all kinds with crashes
    #[arg(long, conflicts_with = "changes")]
    operations: bool,
    /// Two sites with a store, which switch, fail and are forced
    #[arg(long, conflicts_with_all = ["changes", "operations", "database"])]
    sites: bool,
    /// Only this seed, and its story
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Everything that is logged becomes part of the story
    #[arg(long)]
    verbose: bool,
    /// How many at a time; by default one for each core
    #[arg(long)]
    jobs: Option<usize>,
    /// Run each seed twice, and fail if the two stories differ in anything
    #[arg(long)]
    twice: bool,
    /// Go on after a failure
    #[arg(long)]
    keep_going: bool,
}

fn main() -> ExitCode {
    let done = match std::env::args().nth(1).as_deref() {
        // `trine-sim` starts itself with this argument, once for each run.
        Some("one") => run_from_stdin().map(|()| true),
        _ => run(&Args::parse()),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("trine-sim: {error}");
            ExitCode::from(2)
        }
    }
}

/// Returns a flag that becomes true at the first Ctrl-C.
fn interrupted() -> io::Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = stop.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _ = std::thread::Builder::new().name("ctrl-c".to_owned()).spawn(move || {
        if runtime.block_on(tokio::signal::ctrl_c()).is_ok() {
            flag.store(true, Relaxed);
        }
    })?;
    Ok(stop)
}

fn run(args: &Args) -> io::Result<bool> {
    let dir = tempfile::tempdir()?;
    let program = std::env::current_exe()?;
    if let Some(seed) = args.seed {
        let plan = Plan::from_seed(seed).with_product(args.database);
        let plan = if args.changes { plan.with_changes() } else { plan };
        let (plan, conditions) = match draw_operations(seed, args.database) {
            (plan, chores) if args.operations => (plan, RunConditions::with_chores(chores)),
            _ if args.sites => {
                let (plan, sites) = draw_sites(seed);
                (plan, RunConditions::with_sites(sites))
            }
            _ => (plan.clone(), RunConditions::drawn_for(&plan)),
        };
        let outcome = PlanRunner::new(&program, dir.path(), args.verbose)?.run_with(&plan, &conditions)?;
        conditions.chores.iter().flatten().for_each(|(at, chore)| println!("at {at} ms: {chore:?}"));
        println!("{plan}\n{}\n{outcome}", outcome.story);
        return Ok(outcome.failures.is_empty());
    }
    let jobs =
        args.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get));
    let runners =
        (0..jobs).map(|job| PlanRunner::new(&program, &dir.path().join(job.to_string()), args.verbose));
    let Args { from, seeds, database: product, changes, twice, keep_going, .. } = *args;
    let campaign = Campaign { from, seeds, product, changes, twice, keep_going };
    let (runners, stop) = (runners.collect::<io::Result<Vec<_>>>()?, interrupted()?);
    let run = match (args.operations, args.sites) {
        (true, _) => Campaign::run_operations,
        (_, true) => Campaign::run_sites,
        _ => Campaign::run,
    };
    let sum = run(campaign, &runners, &stop)?;
    println!("{sum}");
    Ok(sum.failed.is_empty())
}

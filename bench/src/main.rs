//! Measurements of a client's view: pauses, commits, steps.
//!
//! Every measurement runs real agents of the same build in its own network namespaces. It prints a table, and
//! writes the table to bench/results/ with a description of the machine. Measurements are not tests: no
//! result counts as a failure.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a measurement that can't go on ends, and says where"
)]

mod agents;
mod baseline_mysql;
mod baseline_postgres;
mod changes;
mod commits;
mod commits_arguments;
mod comparison;
mod consoles;
mod distances;
mod engine;
mod faults;
mod flood;
mod http;
mod idle;
mod machine;
mod mysql_commits;
mod observability;
mod probe;
mod process_use;
mod redis_failover;
mod results;
mod slow_primary;
mod statistics;
mod steps;
mod switchovers;
mod sysbench;
mod two_builds;
mod volume;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, Subcommand};

use crate::commits_arguments::CommitsArguments;
use crate::engine::Engine;
use crate::results::Results;

#[derive(Parser)]
#[command(about = "Measurements of a client's view: pauses, commits, steps.")]
struct Arguments {
    /// Directory for the results.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/results"))]
    results: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Writes through one endpoint, and prints what a client saw, as one JSON object.
    Probe(probe::ProbeArguments),
    /// How long writes pause: node lost, network cut, database killed, switchover, leader of consensus lost.
    Faults(faults::FaultsArguments),
    /// The pause of a switchover with many idle sessions, and under full load.
    Switchovers(switchovers::SwitchoversArguments),
    /// Commits and pauses with 1 ms and 2 ms between the zones.
    Distances(distances::DistancesArguments),
    /// Commits through the endpoint, and without the endpoint. On PostgreSQL also reads.
    Commits(CommitsArguments),
    /// What changes of settings and members cost writers.
    Changes {
        /// The database.
        #[arg(long, value_enum, default_value_t)]
        engine: Engine,
    },
    /// How long writers suffer from a primary with a slow disk.
    Slow,
    /// Memory and processor time of an idle agent.
    Idle(idle::IdleArguments),
    /// Agents at rest, scrapes, open consoles, and the console's files.
    Observability(observability::ObservabilityArguments),
    /// How much of the primary's lease is left at each renewal while another host floods the node.
    Flood(flood::FloodArguments),
    /// Duration of a step of the controller, with 7 nodes.
    Steps,
    /// Speed of a database on a replicated volume, and on a plain directory.
    Volume(volume::VolumeArguments),
    /// Commits and pauses of two builds of trine, in turn.
    Compare(two_builds::CompareArguments),
    /// All measurements except the probe and the comparison of two builds.
    All,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let mut results = Results::open(&arguments.results)?;
    match arguments.command {
        Command::Probe(a) => return probe::run(a),
        Command::Faults(a) => faults::run(&a, &mut results)?,
        Command::Switchovers(a) => switchovers::run(&a, &mut results)?,
        Command::Distances(a) => distances::run(&a, &mut results)?,
        Command::Commits(a) => commits::run(&a, &mut results)?,
        Command::Changes { engine } => changes::run(engine, &mut results)?,
        Command::Idle(a) => idle::run(&a, &mut results)?,
        Command::Observability(a) => observability::run(&a, &mut results)?,
        Command::Flood(a) => flood::run(&a, &mut results)?,
        Command::Slow => slow_primary::run(&mut results)?,
        Command::Steps => steps::run(&mut results)?,
        Command::Volume(a) => volume::run_all(a, &mut results)?,
        Command::Compare(a) => two_builds::run(&a, &mut results)?,
        Command::All => {
            steps::run(&mut results)?;
            slow_primary::run(&mut results)?;
            idle::run(&Parser::parse_from(["idle"]), &mut results)?;
            observability::run(&Parser::parse_from(["observability"]), &mut results)?;
            flood::run(&Parser::parse_from(["flood"]), &mut results)?;
            for engine in Engine::ALL {
                if let Err(e) = engine.check_installed() {
                    eprintln!("NOT MEASURED: {}: {e:#}", engine.name());
                    continue;
                }
                commits::run(&CommitsArguments::of(engine), &mut results)?;
                changes::run(engine, &mut results)?;
                faults::run(&faults::FaultsArguments::of(engine), &mut results)?;
            }
            switchovers::run(&Parser::parse_from(["switchovers"]), &mut results)?;
            distances::run(&Parser::parse_from(["distances"]), &mut results)?;
            volume::run_all(Parser::parse_from(["volume"]), &mut results)?;
        }
    }
    println!("kept in {}", results.markdown().display());
    Ok(())
}

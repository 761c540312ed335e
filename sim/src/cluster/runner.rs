//! Runs plans. Each run has its own process, because only the first run of a process is reproducible.

use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};
use tracing::Level;

use super::client::SharedHistory;
use super::conditions::RunConditions;
use super::machine::entropy;
use super::node::Folders;
use super::plan::Plan;
use super::simulation::{RunOutcome, Simulation};
use super::trace::{self, Trace};

/// The number of nodes in the largest cluster of any plan.
const NODES: usize = 5;

/// The task of a process, as it reads the task from its standard input.
#[derive(Debug, Serialize, Deserialize)]
struct RunRequest {
    plan: Plan,
    conditions: RunConditions,
    folders: PathBuf,
    verbose: bool,
}

/// Runs plans, one at a time.
#[derive(Debug)]
pub struct PlanRunner {
    program: PathBuf,
    folders: PathBuf,
    verbose: bool,
}

impl PlanRunner {
    /// Creates a runner. `program` must call [`run_from_stdin`] if its first argument is `one`. The nodes'
    /// folders are created in `folders`. `verbose`: the trace of a run contains debug messages too.
    ///
    /// # Errors
    /// The folders can't be created.
    pub fn new(program: &Path, folders: &Path, verbose: bool) -> io::Result<Self> {
        Folders::create(folders, NODES)?;
        Ok(Self { program: program.to_owned(), folders: folders.to_owned(), verbose })
    }

    /// Runs a plan.
    ///
    /// # Errors
    /// The process can't be started, or its standard input can't be written.
    pub fn run(&self, plan: &Plan) -> io::Result<RunOutcome> {
        self.run_with(plan, &RunConditions::default())
    }

    /// Runs a plan under further conditions.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub fn run_with(&self, plan: &Plan, conditions: &RunConditions) -> io::Result<RunOutcome> {
        let (own, conditions) = (plan.clone(), conditions.clone());
        let request =
            RunRequest { plan: own, conditions, folders: self.folders.clone(), verbose: self.verbose };
        let mut command = Command::new(&self.program);
        // The process has its own process group. So Ctrl-C does not stop the running simulations, and the
        // campaign ends after them.
        command.arg("one").process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(&serde_json::to_vec(&request)?)?;
        }
        let output = child.wait_with_output()?;
        match serde_json::from_slice(&output.stdout) {
            Ok(outcome) => Ok(outcome),
            Err(error) => {
                let failure =
                    format!("the process of seed {} ends with {}: {error}", plan.seed, output.status);
                Ok(RunOutcome { failures: vec![failure], ..RunOutcome::default() })
            }
        }
    }
}

/// Reads one task from the standard input, carries it out, and writes the outcome to the standard output.
///
/// # Errors
/// The task can't be read, or its run can't be started.
pub fn run_from_stdin() -> io::Result<()> {
    let mut text = Vec::new();
    io::stdin().read_to_end(&mut text)?;
    let request: RunRequest = serde_json::from_slice(&text)?;
    let level = if request.verbose { Level::DEBUG } else { Level::INFO };
    let outcome = run(&request.plan, &request.conditions, &Folders::open(&request.folders), level)?;
    io::stdout().write_all(&serde_json::to_vec(&outcome)?)
}

/// Runs a plan on its own thread. Only the first run of a process is reproducible, because some libraries
/// count their objects and use the count as randomness.
///
/// # Errors
/// The thread can't be started, or the folders can't be used.
fn run(plan: &Plan, conditions: &RunConditions, folders: &Folders, level: Level) -> io::Result<RunOutcome> {
    trace::install();
    let run = || {
        entropy::seed_thread(plan.seed);
        folders.reset()?;
        let trace = Trace::default();
        let capture = trace.capture_logs(level);
        let ran = catch_unwind(AssertUnwindSafe(|| match &conditions.sites {
            Some(sites) => super::sites::run(plan, sites, conditions.scrambles, folders, &trace),
            None => Simulation::new(plan, conditions, folders, &trace, SharedHistory::default()).run(),
        }));
        drop(capture);
        let mut outcome = ran.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().cloned();
            let text =
                text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned())).unwrap_or_default();
            RunOutcome { failures: vec![format!("a panic: {text}")], ..RunOutcome::default() }
        });
        (outcome.story, outcome.digest) = (trace.text(), trace.digest());
        Ok(outcome)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(format!("seed {}", plan.seed)).stack_size(8 << 20);
        thread
            .spawn_scoped(scope, run)?
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("a run's thread died")))
    })
}

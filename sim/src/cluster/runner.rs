//! Runs plans. Each run has its own process, because only the first run of a process is reproducible.

use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};
use tracing::Level;

use super::conditions::RunConditions;
use super::node::Folders;
use super::plan::Plan;
use super::simulation::{RunOutcome, run};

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

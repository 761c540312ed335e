//! Runs a program to its end, with a deadline. Makes the initial data of a database.

use std::path::Path;
use std::process::ExitStatus;
use std::{fs, io};

use tokio::process::Command;
use tokio::time::{Instant, timeout_at};
use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::files::{remove_file, remove_tree, sync_all};
use trine_engine_core::common::host_name;
use trine_engine_core::common::tool::says_disk_full;
use trine_engine_core::guard::blocking;
use trine_platform::RunningProgram;

use super::spec::{DatabaseSpec, Program};

/// How a program ended.
#[derive(Debug)]
pub(super) struct ProgramOutput {
    pub(super) status: ExitStatus,
    /// The program's stdout, then its stderr.
    pub(super) output: String,
}

/// Why a program did not run to its end.
#[derive(Debug)]
pub(super) enum RunError {
    Start(io::Error),
    Deadline(String),
}

impl DatabaseSpec {
    /// Runs a program as the database's user, with the database's environment, in `{run}`. The process group
    /// of the program is killed at the deadline, when the future is dropped, and after the program has ended.
    pub(super) async fn run(&self, program: &Program, deadline: Instant) -> Result<ProgramOutput, RunError> {
        let mut command = Command::new(&program.path);
        command.args(&program.args).env_clear().envs(self.env.iter().cloned());
        command.current_dir(&self.placeholders.run);
        host_name::configure(command.as_std_mut(), &self.env, self.agent_run(), self.account.change_to());
        Account::from_ids(None).configure_command(&mut command);
        let running = RunningProgram::start(&mut command).map_err(RunError::Start)?;
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let ended = timeout_at(deadline, running.collect(&mut out, &mut err)).await;
        let output = String::from_utf8_lossy(&[out, err].concat()).into_owned();
        match ended {
            Ok(status) => Ok(ProgramOutput { status: status.map_err(RunError::Start)?, output }),
            Err(_) => Err(RunError::Deadline(output)),
        }
    }

    /// Makes the initial data in `{data}`: runs the `init` commands, and makes the result durable. The folder
    /// must be missing or empty.
    ///
    /// # Errors
    /// [`EngineError::Tool`] contains the command that failed and its output. [`EngineError::DiskFull`].
    /// [`EngineError::IncompleteCopy`]: `{data}` is not empty, and stays as it is. After any other error
    /// `{data}` is empty.
    pub async fn initialise(&self) -> Result<(), EngineError> {
        let data = &self.placeholders.data;
        if fs::read_dir(data).is_ok_and(|mut d| d.next().is_some()) {
            return Err(EngineError::IncompleteCopy { path: data.clone(), why: "it is not empty".into() });
        }
        self.prepare()?;
        self.account.make_dir(data)?;
        let deadline = Instant::now() + self.init_deadline;
        for program in &self.init {
            if let Err(e) = self.run_init(program, deadline).await {
                let data = data.clone();
                blocking(move || clear_folder(&data)).await?;
                return Err(e);
            }
        }
        sync_all(data).await
    }

    async fn run_init(&self, program: &Program, deadline: Instant) -> Result<(), EngineError> {
        let name = program.path.display();
        let failed = |output: String| Err(EngineError::Tool { tool: "database.init", output });
        match self.run(program, deadline).await {
            Ok(ended) if ended.status.success() => Ok(()),
            Ok(ended) if says_disk_full(&ended.output) => Err(EngineError::DiskFull {
                path: self.placeholders.data.clone(),
                what: format!("{name} could not write"),
            }),
            Ok(ended) => failed(format!("{name} ended with {}: {}", ended.status, last_lines(&ended.output))),
            Err(RunError::Start(e)) => failed(format!("can't run {name}: {e}")),
            Err(RunError::Deadline(output)) => {
                failed(format!("{name} did not end within {:?}: {}", self.init_deadline, last_lines(&output)))
            }
        }
    }
}

/// The last lines of an output, joined to one line for an error.
pub(super) fn last_lines(output: &str) -> String {
    // The answer of a binary protocol also contains readable text.
    let output: String = output
        .chars()
        .filter(|c| *c == '\n' || !c.is_control() && *c != char::REPLACEMENT_CHARACTER)
        .collect();
    let lines: Vec<&str> = output.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    let last = lines.get(lines.len().saturating_sub(4)..).unwrap_or_default().join("; ");
    let cut = last.char_indices().rev().nth(499).map_or(0, |(i, _)| i);
    let text = trine_platform::strip_os_error_codes(last.get(cut..).unwrap_or_default());
    if text.is_empty() { "no output".to_owned() } else { text }
}

/// Removes everything in a folder.
pub fn clear_folder(folder: &Path) -> Result<(), EngineError> {
    let entries = fs::read_dir(folder).map_err(EngineError::io("read", folder))?;
    for entry in entries {
        let entry = entry.map_err(EngineError::io("read", folder))?;
        let is_folder = entry.file_type().is_ok_and(|t| t.is_dir());
        if is_folder { remove_tree(&entry.path())? } else { remove_file(&entry.path())? }
    }
    Ok(())
}

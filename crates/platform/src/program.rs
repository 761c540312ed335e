//! Runs programs, each in a process group of its own.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{ExitStatus, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::error_chain;

/// How long to wait for the rest of the output after the program has ended: a process that it has started may
/// keep the pipe open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);
/// How much of each output is kept, in bytes.
const MAX_OUTPUT: usize = 4 << 20;
/// How much of stderr an error repeats, in bytes.
const MAX_MESSAGE: usize = 1 << 10;

/// A program whose process group is killed when this value is dropped.
pub struct RunningProgram<'a> {
    child: Child,
    group: Option<Pid>,
    input: &'a [u8],
}

/// One of the outputs of a program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pipe {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Drop for RunningProgram<'_> {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl RunningProgram<'_> {
    /// Starts a program without input. It is a child of this thread, which matters for `PR_SET_PDEATHSIG`.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        Self::start_with(command.stdin(Stdio::null()))
    }

    fn start_with(command: &mut Command) -> io::Result<Self> {
        command.process_group(0).kill_on_drop(true).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        Ok(Self { child, group, input: &[] })
    }

    /// Passes the output to `take` until the pipes are closed, and lets the program's children live on.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn follow(mut self, take: impl FnMut(Pipe, &[u8])) -> io::Result<ExitStatus> {
        let status = self.wait(Duration::MAX, take).await?;
        self.group = None;
        Ok(status)
    }

    /// Waits for the program's end, and appends the beginning of each output to its vector. So a caller that
    /// gives up has what was written until then.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn collect(mut self, stdout: &mut Vec<u8>, stderr: &mut Vec<u8>) -> io::Result<ExitStatus> {
        let keep = |pipe, piece: &[u8]| {
            let kept = if pipe == Pipe::Stdout { &mut *stdout } else { &mut *stderr };
            kept.extend(piece.iter().take(MAX_OUTPUT.saturating_sub(kept.len())));
        };
        self.wait(OUTPUT_TIMEOUT, keep).await
    }

    async fn wait(&mut self, linger: Duration, mut take: impl FnMut(Pipe, &[u8])) -> io::Result<ExitStatus> {
        let (mut stdout, mut stderr) = (self.child.stdout.take(), self.child.stderr.take());
        let mut listen = pin!(async {
            let (mut out, mut err) = (vec![0; 4096], vec![0; 4096]);
            while stdout.is_some() || stderr.is_some() {
                tokio::select! {
                    piece = read(&mut stdout, &mut out), if stdout.is_some() => take(Pipe::Stdout, piece),
                    piece = read(&mut stderr, &mut err), if stderr.is_some() => take(Pipe::Stderr, piece),
                }
            }
        });
        let mut run = pin!(async {
            if let Some(mut stdin) = self.child.stdin.take() {
                // A program need not read what it does not want to know.
                let _ = stdin.write_all(self.input).await;
            }
            self.child.wait().await
        });
        tokio::select! {
            status = &mut run => {
                let _ = timeout(linger, listen).await;
                status
            }
            () = &mut listen => run.await,
        }
    }
}

/// Reads the next piece. At the end of the output, the piece is empty and the pipe is taken away.
async fn read<'a>(pipe: &mut Option<impl AsyncRead + Unpin>, buffer: &'a mut [u8]) -> &'a [u8] {
    if let Some(open) = pipe
        && let Ok(length @ 1..) = open.read(buffer).await
    {
        return buffer.get(..length).unwrap_or_default();
    }
    *pipe = None;
    &[]
}

/// Runs a program with `input` on stdin. Nothing of its process group is left when this future ends or is
/// dropped.
///
/// # Errors
/// The operating system's error.
pub async fn run_program(mut command: Command, input: &[u8]) -> io::Result<Output> {
    // A start waits until the kernel has read the program's file. If the disk hangs, the other tasks of this
    // thread must go on.
    let mut program =
        spawn_blocking(move || RunningProgram::start_with(command.stdin(Stdio::piped()))).await??;
    program.input = input;
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let status = program.collect(&mut stdout, &mut stderr).await?;
    Ok(Output { status, stdout, stderr })
}

/// One run of a program that the operator has configured.
pub struct ConfiguredProgram<'a> {
    /// The absolute path of the program.
    pub path: &'a Path,
    /// The arguments.
    pub args: &'a [String],
    /// The whole environment.
    pub environment: Vec<(OsString, OsString)>,
    /// The time limit for the program and all processes that it has started.
    pub timeout: Duration,
}

/// A program has not done its work.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// The program can't be run.
    #[error("can't run {}: {reason}", program.display())]
    Run {
        /// The program.
        program: PathBuf,
        /// The error of the operating system.
        reason: String,
    },
    /// The program is too slow, and was killed.
    #[error("{} has not finished within {seconds} s", program.display())]
    Timeout {
        /// The program.
        program: PathBuf,
        /// The limit in seconds.
        seconds: u64,
    },
    /// The program reports a failure.
    #[error("{} ended with {status}: {output}", program.display())]
    Failed {
        /// The program.
        program: PathBuf,
        /// How the program ended.
        status: ExitStatus,
        /// The beginning of what the program wrote to stderr.
        output: String,
    },
}

impl ConfiguredProgram<'_> {
    /// Runs the program as [`run_program`] does, and returns what it has written to stdout.
    pub async fn run(self, input: &[u8]) -> Result<String, ProgramError> {
        let (mut command, program) = (Command::new(self.path), self.path.to_owned());
        command.args(self.args).env_clear().envs(self.environment).current_dir("/");
        let Output { status, stdout, mut stderr } =
            match timeout(self.timeout, run_program(command, input)).await {
                Ok(Ok(output)) => output,
                Ok(Err(e)) => return Err(ProgramError::Run { program, reason: error_chain(&e) }),
                Err(_) => return Err(ProgramError::Timeout { program, seconds: self.timeout.as_secs() }),
            };
        if status.success() {
            return Ok(String::from_utf8_lossy(&stdout).into_owned());
        }
        stderr.truncate(MAX_MESSAGE);
        let mut output = String::from_utf8_lossy(&stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        if output.is_empty() {
            "it has written nothing to stderr".clone_into(&mut output);
        }
        Err(ProgramError::Failed { program, status, output })
    }
}

//! Runs the tools of a database.

use std::path::{Path, PathBuf};

use tokio::process::Command;
use trine_platform::{Pipe, RunningProgram};

use super::account::Account;
use crate::EngineError;

/// The environment of every process that is started. Only `PATH` comes from the agent's environment. Messages
/// are in English.
pub fn environment() -> Vec<(String, String)> {
    let path = std::env::var("PATH").unwrap_or_else(|_| "/usr/local/bin:/usr/bin:/bin".into());
    [("PATH", path.as_str()), ("LC_ALL", "C"), ("LANG", "C"), ("HOME", "/")]
        .map(|(k, v)| (k.to_owned(), v.to_owned()))
        .to_vec()
}

/// Sets up a tool or a private run: it runs as the database's user, without the agent's priority, and the
/// kernel kills it when the agent ends.
pub fn configure_command(command: &mut Command, account: &Account) {
    command.env_clear().envs(environment());
    account.configure_command(command);
}

/// One of the database's tools, run as the database's user.
pub struct Tool<'a> {
    /// The path of the program.
    pub program: PathBuf,
    /// The user that runs it.
    pub account: &'a Account,
    /// The working directory. Processes that are found there later are killed.
    pub workdir: &'a Path,
}

/// The output of a tool.
pub struct ToolOutput {
    /// Whether the tool has succeeded.
    pub ok: bool,
    /// The end of stdout and stderr together, in order of arrival.
    pub text: String,
    /// The end of stderr alone.
    pub stderr: String,
}

impl ToolOutput {
    /// The last lines of the output, for an error.
    pub fn last_lines(&self) -> String {
        let lines: Vec<&str> = self.text.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
        lines.get(lines.len().saturating_sub(6)..).unwrap_or_default().join("\n")
    }

    /// Whether the output says that the disk is full.
    pub fn is_disk_full(&self) -> bool {
        says_disk_full(&self.text)
    }
}

/// Whether the output of a program says that the disk is full.
pub fn says_disk_full(output: &str) -> bool {
    // The last text is the hint of the database after an incomplete write.
    let full = ["No space left on device", "Disk quota exceeded", "Check free disk space"];
    // The kernel gives the same error when it runs out of these.
    let others = ["shared memory", "semaphore"];
    let has_any = |line: &str, texts: &[&str]| texts.iter().any(|text| line.contains(text));
    output.lines().any(|line| has_any(line, &full) && !has_any(line, &others))
}

impl Tool<'_> {
    /// Runs the tool to its end, and calls `line` for each line of its output. Dropping the future kills the
    /// tool.
    pub async fn run(
        &self,
        args: &[String],
        mut line: impl FnMut(&str) + Send,
    ) -> Result<ToolOutput, EngineError> {
        let mut command = Command::new(&self.program);
        configure_command(command.args(args).current_dir(self.workdir), self.account);
        let failed = || EngineError::io("run", &self.program);
        let (mut text, mut errors) = (String::new(), String::new());
        let (mut of_out, mut of_err) = (LineSplitter::default(), LineSplitter::default());
        let take = |pipe, piece: &[u8]| {
            let piece = String::from_utf8_lossy(piece).replace('\r', "\n");
            append_output(&mut text, &piece);
            if pipe == Pipe::Stdout {
                of_out.push(&piece, &mut line);
            } else {
                of_err.push(&piece, &mut line);
                append_output(&mut errors, &piece);
            }
        };
        let program = RunningProgram::start(&mut command).map_err(failed())?;
        let status = program.follow(take).await.map_err(failed())?;
        Ok(ToolOutput { ok: status.success(), text, stderr: errors })
    }
}

/// How much of a tool's output is kept, in bytes.
const MAX_OUTPUT: usize = 64 << 10;

/// Appends `piece` to the kept output. Removes the beginning when the output is too long.
fn append_output(text: &mut String, piece: &str) {
    if text.len() > MAX_OUTPUT {
        let cut = text.char_indices().map(|(i, _)| i).find(|&i| i >= MAX_OUTPUT / 2).unwrap_or(0);
        text.drain(..cut);
    }
    text.push_str(piece);
}

/// Splits the output of one stream into lines. Holds the last line while it is incomplete.
#[derive(Default)]
struct LineSplitter(String);

impl LineSplitter {
    fn push(&mut self, piece: &str, line: &mut impl FnMut(&str)) {
        self.0.push_str(piece);
        while let Some(end) = self.0.find('\n') {
            let rest = self.0.split_off(end + 1);
            let whole = std::mem::replace(&mut self.0, rest);
            line(whole.trim_end());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_shared_memory_is_no_full_disk() {
        let fails_to = |what| {
            says_disk_full(&format!("selecting shared memory\ncould not {what}: No space left on device"))
        };
        assert!(fails_to("write to file \"pg_wal/xlogtemp.7\""));
        assert!(!fails_to("create shared memory segment"));
        assert!(!fails_to("resize shared memory segment \"/PostgreSQL.2\" to 26976 bytes"));
        assert!(!fails_to("create semaphores"));
    }
}

//! Reads processes from /proc, finds the processes of a node, and sends signals.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};

/// The state of a process at one moment.
#[derive(Clone, Debug)]
pub struct Process {
    /// The process id.
    pub pid: u32,
    /// The process id of the parent.
    pub parent: u32,
    /// The command line, joined by spaces. PostgreSQL's processes put their title here.
    pub title: String,
    /// The working directory. PostgreSQL's processes work in their data directory.
    pub cwd: PathBuf,
    /// The state as a letter: `R`, `S`, `D`, `T`, `Z`.
    pub state: char,
    /// The number of threads that have not ended. A killed process has the state `Z` as soon as its first
    /// thread has ended, and holds its files until its last thread has ended.
    pub threads: u32,
}

impl Process {
    fn read(pid: u32) -> Option<Self> {
        let base = PathBuf::from(format!("/proc/{pid}"));
        let stat = fs::read_to_string(base.join("stat")).ok()?;
        // The process name is in parentheses, and can contain any character.
        let mut after_name = stat.get(stat.rfind(')')? + 1..)?.split_whitespace();
        let state = after_name.next()?.chars().next()?;
        let parent = after_name.next()?.parse().ok()?;
        let threads = after_name.nth(15)?.parse().ok()?;
        let title = String::from_utf8_lossy(&fs::read(base.join("cmdline")).ok()?)
            .replace('\0', " ")
            .trim()
            .to_owned();
        let cwd = fs::read_link(base.join("cwd")).unwrap_or_default();
        Some(Self { pid, parent, title, cwd, state, threads })
    }

    /// Whether the process still exists. A zombie that has no other threads does not count.
    #[must_use]
    pub fn alive(pid: u32) -> bool {
        Self::read(pid).is_some_and(|p| !p.gone())
    }

    fn gone(&self) -> bool {
        self.state == 'Z' && self.threads <= 1
    }

    /// Whether the process belongs to the node with this directory: its agent, guard or database, or a tool
    /// that one of these runs.
    #[must_use]
    pub fn belongs_to(&self, node_dir: &Path) -> bool {
        let dir = node_dir.to_string_lossy();
        let named = self.title.match_indices(&*dir).any(|(at, _)| {
            // The path of n1's directory is also the beginning of the path of n10's directory.
            self.title
                .get(at + dir.len()..)
                .is_none_or(|rest| rest.is_empty() || rest.starts_with(['/', ' ']))
        });
        named || self.cwd.starts_with(node_dir)
    }
}

/// Returns all processes of this machine that can be read.
#[must_use]
pub fn all() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok()).filter_map(Process::read).collect()
}

/// Returns a process, its children, their children, and so on.
#[must_use]
pub fn tree(root: u32) -> Vec<Process> {
    let all = all();
    let mut found: Vec<Process> = all.iter().filter(|p| p.pid == root).cloned().collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|p| p.pid) {
        found.extend(all.iter().filter(|p| p.parent == parent && p.pid != root).cloned());
        next += 1;
    }
    found
}

/// The processor time that a process has used, in seconds.
///
/// # Errors
/// The process is gone.
pub fn processor_seconds(pid: u32) -> Result<f64> {
    stat_seconds(pid, 14)
}

/// The processor time of all children that a process has reaped, in seconds.
///
/// # Errors
/// The process is gone.
pub fn reaped_seconds(pid: u32) -> Result<f64> {
    stat_seconds(pid, 16)
}

/// The sum of a user time, which is this field of /proc/PID/stat, and the system time after it.
fn stat_seconds(pid: u32, field: usize) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let after_name = stat.rsplit_once(')').context("/proc/PID/stat")?.1;
    // The times are in ticks of 10 ms (USER_HZ). The state, which follows the name, is field 3.
    let ticks: u32 =
        after_name.split_whitespace().skip(field - 3).take(2).filter_map(|t| t.parse::<u32>().ok()).sum();
    Ok(f64::from(ticks) / 100.0)
}

/// The resident memory of a process that no file backs, in MiB.
///
/// # Errors
/// The process is gone.
pub fn anonymous_mib(pid: u32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
    Ok(kib.context("/proc/PID/status")?.trim().parse::<f64>()? / 1024.0)
}

/// Sends a signal to a process. If the process is already gone, this is not an error.
///
/// # Errors
/// This user may not send the signal.
pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let target = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .with_context(|| format!("{pid} is not a process number"))?;
    match kill_process(target, signal) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(e) => Err(e).with_context(|| format!("{signal:?} to process {pid}")),
    }
}

/// Kills a process with SIGKILL.
///
/// # Errors
/// This user may not kill the process.
pub fn kill(pid: u32) -> Result<()> {
    signal(pid, Signal::KILL)
}

/// Kills all these processes at once, with SIGKILL.
///
/// # Errors
/// This user may not kill one of the processes.
pub fn kill_all(processes: &[Process]) -> Result<()> {
    // As in a power cut, no process sees another one end.
    processes.iter().for_each(|p| drop(signal(p.pid, Signal::STOP)));
    processes.iter().try_for_each(|p| kill(p.pid))
}

/// The process id of this test run, for names that must differ between test runs.
#[must_use]
pub fn own_id() -> u32 {
    std::process::id()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_belongs_to_the_node_whose_directory_it_names() {
        let p = |title: &str, cwd: &str| Process {
            pid: 1,
            parent: 0,
            title: title.into(),
            cwd: cwd.into(),
            state: 'S',
            threads: 1,
        };
        let n1 = Path::new("/t/n1");
        assert!(p("trine agent --config /t/n1/trine.toml", "/").belongs_to(n1));
        assert!(p("postgres: n1: walsender", "/t/n1/data").belongs_to(n1));
        assert!(!p("trine agent --config /t/n10/trine.toml", "/t/n10").belongs_to(n1));
    }

    #[test]
    fn this_process_is_found() {
        assert!(Process::alive(own_id()));
        assert!(tree(own_id()).iter().any(|p| p.pid == own_id()));
    }
}
